//! Rejects requests that another site makes through a user's browser. Pure.

use std::net::IpAddr;

use hyper::header::{CONTENT_TYPE, HOST, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, StatusCode};

use crate::http::{Failure, Result, header};

/// A site can point its own name at this console (DNS rebinding), so only known names pass.
pub(crate) fn check_host(headers: &HeaderMap, hosts: &[String]) -> Result<()> {
    let given = header(headers, HOST).unwrap_or_default();
    let name = host_name(given).unwrap_or_default();
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if is_address || name.eq_ignore_ascii_case("localhost") || is_listed(&name, hosts) {
        return Ok(());
    }
    let text = format!("the host '{given}' is not allowed: start the console with --host NAME");
    Err(Failure::new(StatusCode::FORBIDDEN, text))
}

/// Programs send neither `Sec-Fetch-Site` nor `Origin`, and pass.
pub(crate) fn check_site(headers: &HeaderMap, has_body: bool, hosts: &[String]) -> Result<()> {
    let is_own = match (header(headers, "sec-fetch-site"), header(headers, ORIGIN)) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        // Browsers omit that header over plain HTTP, except to loopback.
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, authority)| {
            // A proxy may have replaced `Host`.
            Some(authority) == header(headers, HOST) || is_listed(authority, hosts)
        }),
        (None, None) => true,
    };
    if !is_own {
        let text = "cross-site requests are not allowed";
        return Err(Failure::new(StatusCode::FORBIDDEN, text));
    }
    // No form can send this type, and another site's script needs a preflight, which fails.
    let media_type = header(headers, CONTENT_TYPE).and_then(|it| it.split(';').next());
    if has_body && !media_type.is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json"))
    {
        let text = "the Content-Type must be application/json";
        return Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    Ok(())
}

fn host_name(authority: &str) -> Option<String> {
    Some(authority.parse::<Authority>().ok()?.host().to_owned())
}

fn is_listed(name: &str, hosts: &[String]) -> bool {
    hosts.iter().any(|host| host.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(lines: &str, has_body: bool) -> bool {
        let header = |line: &str| {
            let (name, value) = line.split_once(": ").unwrap();
            (name.parse().unwrap(), value.parse().unwrap())
        };
        let headers: HeaderMap = lines.lines().map(header).collect();
        let hosts = ["mq.example".to_owned()];
        check_host(&headers, &hosts).is_ok() && check_site(&headers, has_body, &hosts).is_ok()
    }

    #[test]
    fn only_addresses_and_listed_names_are_hosts() {
        for host in ["127.0.0.1:8080", "[::1]:1", "LOCALHOST", "MQ.example:443"] {
            assert!(passes(&format!("host: {host}"), false), "{host}");
        }
        for host in [
            "other.example",
            "localhost.other.example",
            "127.0.0.1.x",
            "a b",
        ] {
            assert!(!passes(&format!("host: {host}"), false), "{host}");
        }
        assert!(!passes("", false));
    }

    #[test]
    fn other_sites_and_forms_are_rejected() {
        let post = |more: &str| {
            let own = "host: localhost:8080\ncontent-type: application/json; charset=utf-8";
            passes(&format!("{own}\n{more}"), true)
        };
        for own in [
            "",
            "origin: http://localhost:8080",
            "origin: https://mq.example",
            "sec-fetch-site: same-origin",
        ] {
            assert!(post(own), "{own}");
        }
        for other in [
            "origin: null",
            "origin: http://localhost:8081",
            "origin: https://mq.example:8443",
            "sec-fetch-site: same-site",
            "sec-fetch-site: cross-site\norigin: http://localhost:8080",
        ] {
            assert!(!post(other), "{other}");
        }
        assert!(!passes("host: localhost\ncontent-type: text/plain", true));
    }
}
