//! Reads `archiveUrl` and `archiveEndpoint`. `object_store` panics on a URL or header that it
//! cannot use, so only plain characters pass.

use std::net::IpAddr;
use std::path::PathBuf;

use reqwest::Url;

use super::{Addressing, Location};

const URLS: &str = "s3://bucket/prefix, oss://bucket/prefix or file:///directory";
const NO_CREDENTIALS: &str =
    "no user, password or query; set archiveAccessKey and archiveSecretKey";
/// Providers that reject or discourage path-style requests.
const VIRTUAL_HOSTED: [&str; 4] = [
    ".amazonaws.com",
    ".amazonaws.com.cn",
    ".aliyuncs.com",
    ".myqcloud.com",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target {
    Directory(PathBuf),
    Bucket(Place),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) bucket: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    is_oss: bool,
}

/// Where a bucket's requests go.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Server {
    /// Its host includes the bucket if `is_virtual`.
    pub(super) url: String,
    pub(super) is_virtual: bool,
    pub(super) region: String,
}

/// A URL as it may be shown: without its user, password and query.
pub fn without_credentials(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    if scheme.eq_ignore_ascii_case("file://") && rest.starts_with('/') {
        return url.to_owned();
    }
    // A secret key may contain a slash, so this cannot stop at the end of the host.
    let (user, rest) = match rest.rsplit_once('@') {
        Some((_, rest)) => ("***@", rest),
        None => ("", rest),
    };
    match rest.split_once('?') {
        Some((rest, _)) => format!("{scheme}{user}{rest}?***"),
        None => format!("{scheme}{user}{rest}"),
    }
}

fn rejected(key: &str, value: &str, allowed: &str) -> String {
    let shown = without_credentials(value);
    format!("{key} = '{shown}' is not allowed: {allowed}")
}

fn is_plain(text: &str, others: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c) || others.contains(c);
    text.chars().all(is_allowed)
}

pub(super) fn target(url: &str) -> Result<Target, String> {
    let reject = |allowed: &str| rejected("archiveUrl", url, allowed);
    let (scheme, rest) = url.split_once(':').ok_or_else(|| reject(URLS))?;
    let scheme = scheme.to_ascii_lowercase();
    if scheme == "file" {
        // Both are ordinary characters of a directory's name.
        let parsed = Url::parse(&url.replace('#', "%23").replace('?', "%3F")).ok();
        let path = parsed.and_then(|it| it.to_file_path().ok());
        let path = path.filter(|it| rest.starts_with('/') && it.parent().is_some());
        let allowed = "file:// and an absolute path, such as file:///mnt/archive";
        return path.map(Target::Directory).ok_or_else(|| reject(allowed));
    }
    let ("s3" | "s3a" | "oss", Some(rest)) = (scheme.as_str(), rest.strip_prefix("//")) else {
        let hint = match scheme.starts_with("http") {
            true => "; the server belongs in archiveEndpoint",
            false => "",
        };
        return Err(reject(&format!("{URLS}{hint}")));
    };
    if rest.contains(['@', '?']) {
        return Err(reject(NO_CREDENTIALS));
    }
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric()) || !is_plain(bucket, "") {
        return Err(reject(
            "a bucket name of letters, digits, dots and hyphens; the server belongs in \
             archiveEndpoint",
        ));
    }
    let parts = || prefix.split('/').filter(|part| !part.is_empty());
    if parts().any(|part| !is_plain(part, "=") || matches!(part, "." | "..")) {
        return Err(reject("a prefix of letters, digits and - _ . = /"));
    }
    Ok(Target::Bucket(Place {
        bucket: bucket.to_owned(),
        prefix: parts().flat_map(|part| [part, "/"]).collect(),
        is_oss: scheme == "oss",
    }))
}

pub(super) fn aws_endpoint(service: &str, region: &str) -> String {
    let china = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{china}")
}

pub(super) fn server(location: &Location, place: &Place) -> Result<Server, String> {
    let region = location.region.trim();
    if !is_plain(region, "") {
        return Err(rejected(
            "archiveRegion",
            region,
            "a name such as eu-west-1",
        ));
    }
    let given = location.endpoint.trim();
    let endpoint = match given {
        "" if place.is_oss => {
            let example = "oss-cn-hangzhou-internal.aliyuncs.com, or the bucket's own domain with \
                           archiveAddressing=domain";
            return Err(format!(
                "an oss:// URL needs archiveEndpoint, such as {example}"
            ));
        }
        "" if region.is_empty() => {
            let text = "an s3:// URL needs archiveRegion for AWS, or archiveEndpoint for another \
                        server";
            return Err(text.to_owned());
        }
        "" => aws_endpoint("s3", region),
        _ if given.contains("://") => given.to_owned(),
        _ => format!("https://{given}"),
    };
    let reject = |allowed: &str| rejected("archiveEndpoint", given, allowed);
    if endpoint.contains(['@', '?']) {
        return Err(reject(NO_CREDENTIALS));
    }
    let invalid = || reject("a URL such as https://minio.example.com:9000");
    let mut url = Url::parse(&endpoint).ok().ok_or_else(invalid)?;
    let host = url.host_str().unwrap_or_default().to_owned();
    let is_ip = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_valid = matches!(url.scheme(), "http" | "https")
        && (is_ip || is_plain(&host, ""))
        && is_plain(url.path(), "/")
        && url.fragment().is_none();
    if !is_valid {
        return Err(invalid());
    }
    let bucket = &place.bucket;
    let is_virtual = match location.addressing {
        Addressing::Path => false,
        Addressing::Virtual if is_ip => {
            return Err(reject("a host name, as archiveAddressing is virtual"));
        }
        Addressing::Virtual | Addressing::Domain => true,
        // A wildcard certificate does not cover a bucket name with dots.
        Addressing::Auto => {
            let is_known = VIRTUAL_HOSTED.iter().any(|it| host.ends_with(it));
            (is_known || place.is_oss) && !is_ip && !bucket.contains('.')
        }
    };
    // Consoles show the endpoint both with and without the bucket.
    if url.path().trim_matches('/') == bucket {
        url.set_path("");
    }
    let names_bucket =
        location.addressing == Addressing::Domain || host.starts_with(&format!("{bucket}."));
    if is_virtual && !names_bucket {
        let named = url.set_host(Some(&format!("{bucket}.{host}")));
        named.ok().ok_or_else(invalid)?;
    }
    Ok(Server {
        url: url.as_str().trim_end_matches('/').to_owned(),
        is_virtual,
        region: if region.is_empty() {
            "us-east-1"
        } else {
            region
        }
        .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(url: &str, endpoint: &str, region: &str) -> Result<String, String> {
        let location = Location {
            endpoint: endpoint.into(),
            region: region.into(),
            ..Location::default()
        };
        Ok(match target(url)? {
            Target::Directory(root) => root.display().to_string(),
            Target::Bucket(place) => {
                let server = server(&location, &place)?;
                let style = if server.is_virtual { "virtual" } else { "path" };
                format!("{} {style} {}", server.url, place.prefix)
            }
        })
    }

    #[test]
    fn addresses_are_resolved_as_providers_expect() {
        let oss = "https://b.oss-cn-hangzhou.aliyuncs.com virtual ";
        #[rustfmt::skip]
        let cases = [
            ("s3://b//x/y/", "", "eu-west-1", "https://b.s3.eu-west-1.amazonaws.com virtual x/y/"),
            ("s3://a.b", "", "cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn path "),
            ("S3://b/x", "http://[::1]:9000/", "", "http://[::1]:9000 path x/"),
            ("s3://b/x", "http://[::1]:9000/b/", "", "http://[::1]:9000 path x/"),
            ("s3://b", "b.example:9000", "", "https://b.example:9000 path "),
            ("oss://b", "oss-cn-hangzhou.aliyuncs.com", "", oss),
            ("s3://b", "b.oss-cn-hangzhou.aliyuncs.com", "", oss),
            ("file:///a b/c%20d#1", "", "", "/a b/c d#1"),
        ];
        for (url, endpoint, region, expected) in cases {
            assert_eq!(resolve(url, endpoint, region).unwrap(), expected);
        }
    }

    #[test]
    fn errors_name_the_key_and_no_credential() {
        for (url, endpoint, part) in [
            ("bucket/x", "", "archiveUrl = 'bucket/x'"),
            ("https://host/b", "", "belongs in archiveEndpoint"),
            ("s3://host:9000/b", "", "belongs in archiveEndpoint"),
            ("s3://id:hun/ter2@b/x", "", "'s3://***@b/x'"),
            ("s3://b?key=hunter2", "", "'s3://b?***'"),
            ("s3://b/../x", "", "a prefix of"),
            ("s3://b", "", "needs archiveRegion"),
            ("oss://b", "", "needs archiveEndpoint"),
            ("s3://b", "id:hunter2@host", "archiveEndpoint = '***@host'"),
            ("s3://b", "ftp://host", "a URL such as"),
            ("s3://b", "http://a{b", "a URL such as"),
            ("file://mnt/archive", "", "an absolute path"),
            ("file:archive", "", "an absolute path"),
            ("file://", "", "an absolute path"),
        ] {
            let error = resolve(url, endpoint, "").unwrap_err();
            assert!(error.contains(part) && !error.contains("ter2"), "{error}");
        }
    }
}
