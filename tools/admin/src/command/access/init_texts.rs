//! The settings that `initSecurity` writes, and the checks of what goes into them. Pure.

use std::net::IpAddr;

use anyhow::ensure;
use raftmq_proto::signature::Credentials;
use serde_json::json;

/// Checks a host, which becomes a name in a certificate and the name of a directory.
pub(super) fn check_host(host: &str) -> anyhow::Result<()> {
    let is_label = |label: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        (1..=63).contains(&label.len())
            && label.chars().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A name that ends in a number is a mistyped address.
    let is_number = |label: &str| label.chars().all(|c| c.is_ascii_digit());
    let is_name = host.len() <= 253
        && host.split('.').all(is_label)
        && !host.rsplit('.').next().is_some_and(is_number);
    ensure!(
        is_name || host.parse::<IpAddr>().is_ok(),
        "{host:?} is not a host name or an IP address; omit the port and brackets"
    );
    Ok(())
}

/// Checks a path that goes into config files and into `$JAVA_OPT_EXT`, which has no quoting.
pub(super) fn check_path(path: &str) -> anyhow::Result<()> {
    let is_special = |c: char| c.is_whitespace() || c.is_control() || "\"'`$\\".contains(c);
    ensure!(
        path.starts_with('/') && !path.contains(is_special),
        "the directory {path:?} must be absolute, without whitespace, quotes, '$' and '\\'"
    );
    Ok(())
}

/// A string in YAML, of which JSON is a subset.
fn quoted(text: &str) -> String {
    json!(text).to_string()
}

pub(super) fn tools_file(user: &Credentials) -> String {
    let (name, secret) = (quoted(&user.access_key), quoted(user.secret.expose()));
    format!("accessKey: {name}\nsecretKey: {secret}\n")
}

pub(super) fn nameserver_accounts(users: [&Credentials; 2]) -> String {
    let accounts = users.map(|user| {
        let (name, secret) = (quoted(&user.access_key), quoted(user.secret.expose()));
        format!("  - accessKey: {name}\n    secretKey: {secret}\n    admin: true\n")
    });
    format!("accounts:\n{}", accounts.concat())
}

/// Starts with an empty line, in case the file that it is appended to lacks its last line break.
fn server_tls(directory: &str) -> String {
    format!(
        "
# From mqadmin initSecurity. Set tls.server.mode=enforcing once all clients use TLS.
tls.server.mode=permissive
tls.server.certPath={directory}/server.pem
tls.server.keyPath={directory}/server.key
tls.test.mode.enable=false
"
    )
}

fn client_tls(directory: &str) -> String {
    format!(
        "tls.enable=true
tls.client.authServer=true
tls.client.verifyHost=true
tls.client.trustCertPath={directory}/ca.pem
"
    )
}

pub(super) fn nameserver_config(directory: &str) -> String {
    let tls = server_tls(directory);
    format!("{tls}namesrvAclFile={directory}/namesrv_acl.yml\n")
}

pub(super) fn broker_config(directory: &str, admin: &Credentials, inner: &Credentials) -> String {
    let (server, client) = (server_tls(directory), client_tls(directory));
    let admin = json!({"username": admin.access_key, "password": admin.secret.expose()});
    let inner = json!({"accessKey": inner.access_key, "secretKey": inner.secret.expose()});
    format!(
        "{server}{client}raftTlsMode=enforcing
raftTlsCertPath={directory}/raft.pem
raftTlsKeyPath={directory}/raft.key
raftTlsTrustCertPath={directory}/raft-ca.pem
authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={admin}
innerClientAuthenticationCredentials={inner}
"
    )
}

pub(super) fn tool_properties(root: &str) -> String {
    format!("{}tls.test.mode.enable=false\n", client_tls(root))
}

/// RocketMQ's own tools take `tls.enable` only as an option.
pub(super) fn environment(root: &str) -> String {
    format!(
        "export ROCKETMQ_HOME='{root}/admin'
export JAVA_OPT_EXT='-Dtls.enable=true -Dtls.config.file={root}/admin/tls.properties'
"
    )
}

pub(super) fn next_steps(root: &str, install: Option<&str>, is_renewal: bool) -> String {
    let place = install.map_or_else(|| "the same path".to_owned(), ToOwned::to_owned);
    let copy = format!("Copy each {root}/HOST to {place} on its host, owned by the servers' user.");
    if is_renewal {
        return format!("Next: {copy}\nRunning servers load the new certificates by themselves.\n");
    }
    format!(
        "Next:
1. {copy}
   Clients verify host names: brokerIP1, leaderEndpoint and namesrvAddr must be in --hosts or
   --alt-names.
2. Append its broker.conf and namesrv.conf to that host's config files, make those readable by
   their owner only, and start the servers. A running cluster needs the steps in docs/security.md.
3. . {root}/admin/env.sh && mqadmin doctor
4. Add users with mqadmin createUser and createAcl. Give clients {root}/ca.pem.
5. Keep {root} private, and back it up: it has the passwords and the keys of both CAs.
"
    )
}
