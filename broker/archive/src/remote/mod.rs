//! From an operator's settings to a [`Bucket`]: an S3-compatible server, or a directory.

mod address;
mod directory;
mod failure;
mod keys;
mod s3;

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use crate::Bucket;
use address::Target;
pub use address::without_credentials;

/// Looks up an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The slowest transfer that still succeeds, in bytes per second.
const RATE_MIN: u64 = 64 * 1024;

/// For how long a request that transfers `bytes` may run.
fn time_limit(bytes: u64) -> Duration {
    Duration::from_secs(20 + bytes / RATE_MIN)
}

/// Where an archive is, and how to reach it. Each field is a config key; empty means unset.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Location {
    /// `archiveUrl`: `s3://bucket/prefix`, `oss://bucket/prefix` or `file:///directory`.
    pub url: String,
    /// `archiveEndpoint`: the server, unless it is AWS. Without a scheme it is `https`.
    pub endpoint: String,
    /// `archiveRegion`. It is required without an endpoint, and otherwise `us-east-1` by default.
    pub region: String,
    /// `archiveAddressing`.
    pub addressing: Addressing,
    /// `archiveTrustCertPath`: a PEM file with the CAs to trust instead of the system's.
    pub trust_cert_path: String,
    /// `archiveAuth`.
    pub auth: Auth,
    /// `archiveAccessKey`.
    pub access_key: String,
    /// `archiveSecretKey`.
    pub secret_key: String,
    /// `archiveSecurityToken`: the session token of temporary keys.
    pub security_token: String,
    /// `archiveKeyPath`: a file with the lines `AWS_ACCESS_KEY_ID=…`, `AWS_SECRET_ACCESS_KEY=…` and
    /// perhaps `AWS_SESSION_TOKEN=…`, or a directory with files of those names. It is read again
    /// while the bucket is in use, so keys can be rotated.
    pub key_path: String,
    /// No config key: for how long a request is repeated while the server throttles or fails. A
    /// member leaves it zero, because it reports the failure and tries again later.
    pub patience: Duration,
}

/// Where a request names its bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Addressing {
    /// In the host name for AWS, Alibaba Cloud and Tencent Cloud, otherwise in the path.
    #[default]
    Auto,
    /// `https://endpoint/bucket/object`
    Path,
    /// `https://bucket.endpoint/object`
    Virtual,
    /// `https://endpoint/object`, for a domain that is bound to one bucket.
    Domain,
}

impl FromStr for Addressing {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "" | "auto" => Ok(Addressing::Auto),
            "path" => Ok(Addressing::Path),
            "virtual" => Ok(Addressing::Virtual),
            "domain" => Ok(Addressing::Domain),
            _ => Err("auto, path, virtual or domain"),
        }
    }
}

/// The source of credentials. There is no fallback from one to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Auth {
    /// The keys of the [`Location`].
    #[default]
    Keys,
    /// The role of an EC2 instance, from its metadata service.
    Instance,
    /// The role in `$AWS_ROLE_ARN`, with the token in `$AWS_WEB_IDENTITY_TOKEN_FILE`.
    WebIdentity,
    /// The role of an ECS task or an EKS Pod Identity, by the `$AWS_CONTAINER_…` variables.
    Container,
}

impl FromStr for Auth {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "" | "keys" => Ok(Auth::Keys),
            "instance" => Ok(Auth::Instance),
            "webidentity" => Ok(Auth::WebIdentity),
            "container" => Ok(Auth::Container),
            _ => Err("keys, instance, webIdentity or container"),
        }
    }
}

impl Location {
    /// Validates the settings, and reads the files that they name. It sends no request, does not
    /// touch a `file://` directory, and needs no runtime.
    ///
    /// # Errors
    /// The config key that is wrong, and what is allowed. The text has no credentials.
    pub fn open(&self) -> Result<Bucket, String> {
        self.open_in(&|name| std::env::var(name).ok().filter(|it| !it.is_empty()))
    }

    fn open_in(&self, environment: Environment<'_>) -> Result<Bucket, String> {
        let url = self.url.trim();
        Ok(match address::target(url)? {
            Target::Directory(root) => Bucket::new(url, Arc::new(directory::Directory::new(root))),
            Target::Bucket(place) => {
                Bucket::new(url, Arc::new(s3::S3::new(self, &place, environment)?))
            }
        })
    }

    /// The directory of a valid `file://` URL.
    pub fn directory(&self) -> Option<PathBuf> {
        match address::target(self.url.trim()) {
            Ok(Target::Directory(root)) => Some(root),
            _ => None,
        }
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Location")
            .field("url", &without_credentials(&self.url))
            .field("endpoint", &without_credentials(&self.endpoint))
            .field("region", &self.region)
            .field("auth", &self.auth)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
