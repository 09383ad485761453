//! Where the tools get their credentials and TLS settings, and what to set if a server rejects
//! them.

use std::path::Path;

use anyhow::bail;
use raftmq_client::{Error, Security};
use raftmq_proto::signature::Credentials;

const ACCESS_KEY: &str = "RAFTMQ_ACCESS_KEY";
const SECRET_KEY: &str = "RAFTMQ_SECRET_KEY";
/// Below `$ROCKETMQ_HOME`.
pub(crate) const TOOLS_FILE: &str = "conf/tools.yml";

/// The credentials and TLS settings that the environment names.
///
/// # Errors
/// For half a pair of credentials, and a bad `tools.yml`, TLS setting or certificate.
pub fn from_environment() -> anyhow::Result<Security> {
    with_credentials(credentials(|name| std::env::var(name).ok())?)
}

/// These credentials, and the TLS settings that the environment names.
///
/// # Errors
/// For a bad TLS setting or certificate.
pub fn with_credentials(credentials: Option<Credentials>) -> anyhow::Result<Security> {
    // The tools show no log, and a misspelled key can leave a connection unprotected.
    let settings = raftmq_tls::Settings::read(&raftmq_tls::java_properties(), &[])?;
    for warning in settings
        .warnings()
        .iter()
        .filter(|it| !it.contains("tls.server."))
    {
        eprintln!("warning: {warning}");
    }
    let security = Security::new().with_tls_from_java_options()?;
    Ok(match credentials {
        Some(it) => security.with_credentials(it.access_key, it.secret.expose()),
        None => security,
    })
}

fn credentials(variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<Credentials>> {
    // A value from a file or a Kubernetes Secret often ends in a line break.
    let variable = |name| Some(variable(name)?.trim().to_owned()).filter(|it| !it.is_empty());
    match (variable(ACCESS_KEY), variable(SECRET_KEY)) {
        (Some(access_key), Some(secret)) => Ok(Some(Credentials::new(access_key, secret))),
        (Some(_), None) => bail!("{ACCESS_KEY} is set, but {SECRET_KEY} is not"),
        (None, Some(_)) => bail!("{SECRET_KEY} is set, but {ACCESS_KEY} is not"),
        (None, None) => match variable("ROCKETMQ_HOME") {
            Some(home) => Ok(raftmq_access::read_tools_file(
                &Path::new(&home).join(TOOLS_FILE),
            )?),
            None => Ok(None),
        },
    }
}

/// What to set after a rejection by access control or a failed TLS handshake; otherwise `None`.
#[must_use]
pub fn remedy(error: &Error, security: &Security) -> Option<String> {
    match error {
        _ if error.is_access_denied() => Some(match security.access_key() {
            None => format!(
                "the server requires credentials, and none are set: set {ACCESS_KEY} and \
                 {SECRET_KEY}, or ROCKETMQ_HOME to a directory with {TOOLS_FILE}"
            ),
            Some(user) => format!(
                "check the password and the permissions of user '{user}', or set {ACCESS_KEY} and \
                 {SECRET_KEY} for another user (they override $ROCKETMQ_HOME/{TOOLS_FILE})"
            ),
        }),
        Error::Connection { cause, .. } if cause.to_string().contains("TLS handshake") => Some(
            "check in JAVA_OPT_EXT or tls.config.file that tls.client.trustCertPath has the \
             server's CA, and that its certificate names this host; if the server has \
             tls.server.mode=disabled, remove -Dtls.enable=true"
                .to_owned(),
        ),
        Error::Deadline {
            last: Some(last), ..
        } => remedy(last, security),
        _ => None,
    }
}

/// A server that closes a new connection gives no reason. One may be its TLS settings.
pub(crate) fn hint_for_closed(security: &Security) -> &'static str {
    if security.uses_tls() {
        "if it requires a client certificate, set tls.client.certPath and tls.client.keyPath"
    } else {
        "if it enforces TLS, set JAVA_OPT_EXT=-Dtls.enable=true"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_override_the_tools_file() {
        let home = tempfile::tempdir().unwrap();
        let read = |variables: &[(&str, &str)]| {
            let home = [("ROCKETMQ_HOME", home.path().to_str().unwrap())];
            let mut all = std::collections::BTreeMap::from(home);
            all.extend(variables.iter().copied());
            credentials(|name| all.get(name).map(ToString::to_string))
        };
        assert_eq!(read(&[]).unwrap(), None);
        let file = home.path().join(TOOLS_FILE);
        std::fs::create_dir(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "accessKey: from-file\nsecretKey: 12345678\n").unwrap();
        let from_file = Credentials::new("from-file", "12345678");
        assert_eq!(read(&[(ACCESS_KEY, "")]).unwrap(), Some(from_file));
        let half = read(&[(ACCESS_KEY, "alice")]).unwrap_err().to_string();
        assert!(half.contains("RAFTMQ_SECRET_KEY is not"), "{half}");

        std::fs::write(&file, "accessKey: from-file\nsecretKey: [12345678]\n").unwrap();
        let bad = format!("{:#}", read(&[]).unwrap_err());
        let (_, cause) = bad.split_once("tools.yml").unwrap();
        assert!(cause.contains('2') && !bad.contains("12345678"), "{bad}");
        let both = read(&[(ACCESS_KEY, "alice"), (SECRET_KEY, "secret\r\n")]);
        assert_eq!(both.unwrap(), Some(Credentials::new("alice", "secret")));
    }
}
