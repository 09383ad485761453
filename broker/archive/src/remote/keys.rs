//! The credentials of an S3 client. No error shows a value.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use parking_lot::Mutex;
use raftmq_proto::properties_file;

use super::{Auth, Environment, Location, address};

/// The names in `archiveKeyPath`, in any letter case in a file.
const NAMES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];
const SETTINGS: [&str; 3] = [
    "archiveAccessKey",
    "archiveSecretKey",
    "archiveSecurityToken",
];
const RELOAD_PERIOD: Duration = Duration::from_secs(5);
const FILE_MAX: u64 = 64 * 1024;

/// Without credentials, `object_store` asks the metadata service. So only [`Auth::Instance`] may
/// leave the builder without any.
pub(super) fn configure(
    builder: AmazonS3Builder,
    location: &Location,
    environment: Environment<'_>,
) -> Result<AmazonS3Builder, String> {
    let given = [
        &location.access_key,
        &location.secret_key,
        &location.security_token,
    ];
    let given = given.map(|it| it.trim().to_owned());
    let (has_keys, path) = (given != [""; 3], location.key_path.trim());
    let sources = [has_keys, !path.is_empty(), location.auth != Auth::Keys];
    if sources.into_iter().filter(|it| *it).count() != 1 {
        return Err(
            "a bucket needs exactly one of: archiveAccessKey with archiveSecretKey, \
                    archiveKeyPath, or archiveAuth = instance, webIdentity or container"
                .to_owned(),
        );
    }
    let from_environment = |builder: AmazonS3Builder, key: Key, name: &str| {
        let value = environment(name)
            .ok_or_else(|| format!("archiveAuth needs ${name}, which is not set"))?;
        Ok::<_, String>(builder.with_config(key, value))
    };
    match location.auth {
        Auth::Keys => {
            let path = (!has_keys).then(|| PathBuf::from(path));
            let keys = path
                .as_deref()
                .map_or_else(|| checked(given, SETTINGS), read)?;
            let current = Mutex::new((Instant::now(), Arc::new(keys)));
            Ok(builder.with_credentials(Arc::new(Keys { path, current })))
        }
        Auth::Instance => Ok(builder),
        Auth::WebIdentity => {
            let region = builder.get_config_value(&Key::Region).unwrap_or_default();
            let sts = environment("AWS_ENDPOINT_URL_STS");
            let sts = sts.unwrap_or_else(|| address::aws_endpoint("sts", &region));
            let builder = builder.with_config(Key::StsEndpoint, sts);
            let builder = from_environment(builder, Key::RoleArn, "AWS_ROLE_ARN")?;
            let name = "AWS_WEB_IDENTITY_TOKEN_FILE";
            from_environment(builder, Key::WebIdentityTokenFile, name)
        }
        Auth::Container => {
            let name = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
            if environment(name).is_some() {
                return from_environment(builder, Key::ContainerCredentialsRelativeUri, name);
            }
            let name = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
            let builder = from_environment(builder, Key::ContainerCredentialsFullUri, name)?;
            let name = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
            from_environment(builder, Key::ContainerAuthorizationTokenFile, name)
        }
    }
}

fn checked(values: [String; 3], names: [&str; 3]) -> Result<AwsCredential, String> {
    let [key_id, secret_key, token] = values;
    for (value, name) in [(&key_id, names[0]), (&secret_key, names[1])] {
        if value.is_empty() {
            return Err(format!("{name} is missing"));
        }
    }
    // These become HTTP headers.
    for (value, name) in [(&key_id, names[0]), (&token, names[2])] {
        if !value.chars().all(|c| c.is_ascii_graphic()) {
            return Err(format!(
                "{name} may have only ASCII characters, and no whitespace"
            ));
        }
    }
    Ok(AwsCredential {
        key_id,
        secret_key,
        token: Some(token).filter(|it| !it.is_empty()),
    })
}

fn read(path: &Path) -> Result<AwsCredential, String> {
    let values = match path.is_dir() {
        true => of_directory(path),
        false => text_of(path).and_then(|text| of_lines(&text)),
    };
    let keys = values.map_err(|error| error.to_string());
    keys.and_then(|values| checked(values, NAMES))
        .map_err(|error| format!("archiveKeyPath = '{}': {error}", path.display()))
}

fn text_of(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    let file = std::fs::File::open(path)?;
    file.take(FILE_MAX).read_to_string(&mut text)?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

/// A mounted Kubernetes Secret.
fn of_directory(path: &Path) -> io::Result<[String; 3]> {
    let [id, secret, token] = NAMES.map(|name| match text_of(&path.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read,
    });
    Ok([id?, secret?, token?])
}

/// An environment file, or AWS's credentials file with one profile.
fn of_lines(text: &str) -> io::Result<[String; 3]> {
    let mut values = <[String; 3]>::default();
    for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
        let name = name.trim().trim_start_matches("export ");
        let mut known = NAMES.iter().zip(&mut values);
        if let Some((name, slot)) = known.find(|(it, _)| it.eq_ignore_ascii_case(name)) {
            if !slot.is_empty() {
                let text = format!("{name} occurs twice; the file must have a single profile");
                return Err(io::Error::other(text));
            }
            *slot = properties_file::clean_value(value).to_owned();
        }
    }
    Ok(values)
}

#[derive(derive_more::Debug)]
#[debug("Keys")]
struct Keys {
    path: Option<PathBuf>,
    /// With the time of the last attempt to read them.
    current: Mutex<(Instant, Arc<AwsCredential>)>,
}

impl Keys {
    fn path_if_due(&self) -> Option<PathBuf> {
        let path = self.path.as_ref()?;
        let read_at = &mut self.current.lock().0;
        (read_at.elapsed() >= RELOAD_PERIOD).then(|| {
            *read_at = Instant::now();
            path.clone()
        })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        if let Some(path) = self.path_if_due()
            && let Ok(read) = tokio::task::spawn_blocking(move || read(&path)).await
        {
            match read {
                Ok(keys) => self.current.lock().1 = Arc::new(keys),
                Err(error) => tracing::warn!(
                    error,
                    "cannot reload archiveKeyPath; keeping the previous keys"
                ),
            }
        }
        Ok(Arc::clone(&self.current.lock().1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn web_identity_uses_the_token_service_of_its_partition() {
        let location = Location {
            auth: Auth::WebIdentity,
            ..Location::default()
        };
        for (region, given, expected) in [
            ("eu-west-1", None, "https://sts.eu-west-1.amazonaws.com"),
            (
                "cn-north-1",
                None,
                "https://sts.cn-north-1.amazonaws.com.cn",
            ),
            (
                "cn-north-1",
                Some("https://sts.example"),
                "https://sts.example",
            ),
        ] {
            let environment = |name: &str| match name {
                "AWS_ENDPOINT_URL_STS" => given.map(str::to_owned),
                _ => Some(name.to_owned()),
            };
            let builder = configure(
                AmazonS3Builder::new().with_region(region),
                &location,
                &environment,
            );
            assert_eq!(
                builder
                    .unwrap()
                    .get_config_value(&Key::StsEndpoint)
                    .unwrap(),
                expected
            );
        }
    }

    #[test]
    fn keys_are_read_as_tools_write_them() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("keys");
        let of_file = |text: &str| {
            std::fs::write(&file, text).unwrap();
            read(&file).map(|it| (it.key_id, it.secret_key))
        };
        let profile = "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = a/b=\r\n";
        let shell = "\u{feff}export AWS_ACCESS_KEY_ID='id'\nAWS_SECRET_ACCESS_KEY=\"a/b=\" # ours";
        for text in [profile, shell] {
            assert_eq!(of_file(text), Ok(("id".into(), "a/b=".into())));
        }
        for (text, part) in [
            (profile.repeat(2), "a single profile"),
            ("AWS_ACCESS_KEY_ID=id".into(), "ACCESS_KEY is missing"),
            (profile.replace("= id", "= i\u{e9}"), "only ASCII"),
        ] {
            let error = of_file(&text).unwrap_err();
            assert!(error.contains(part) && !error.contains("a/b"), "{error}");
        }
    }

    #[tokio::test]
    async fn rotated_keys_replace_the_old_ones_and_broken_ones_do_not() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name, text| std::fs::write(directory.path().join(name), text).unwrap();
        write(NAMES[0], "old\n");
        write(NAMES[1], "secret\n");
        let keys = Keys {
            path: Some(directory.path().into()),
            current: Mutex::new((Instant::now(), Arc::new(read(directory.path()).unwrap()))),
        };
        for text in ["new\n", ""] {
            write(NAMES[0], text);
            keys.current.lock().0 = Instant::now() - RELOAD_PERIOD;
            assert_eq!(keys.get_credential().await.unwrap().key_id, "new");
        }
    }
}
