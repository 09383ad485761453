//! `initSecurity`: generates CAs, certificates, the first users and config lines. Offline.

use std::fs::{self, DirBuilder, File};
use std::io::Read as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use raftmq_proto::signature::Credentials;
use raftmq_tls::generate::Authority;
use serde_json::json;

use super::{Call, Command, init_texts as texts, list};
use crate::command::new_file;
use crate::security::TOOLS_FILE;

const VALID_FOR: Duration = Duration::from_secs(730 * 86_400);
const PASSWORD_BYTES: usize = 20;
const INNER_FILE: &str = "inner.yml";
/// Keeps `--alt-names` for renewals and later hosts.
const ALT_NAMES_FILE: &str = "alt-names.txt";
/// What the directory has besides the hosts.
const RESERVED: [&str; 7] = [
    "admin",
    "ca.key",
    "ca.pem",
    "raft-ca.key",
    "raft-ca.pem",
    INNER_FILE,
    ALT_NAMES_FILE,
];

pub(super) const COMMAND: Command = command! {
    "initSecurity" as "InitSecurityCommand" => run,
    "Generate CAs, certificates, a first admin and the config lines that use them.",
    "d" "dir" Required "where to write; a rerun adds what is missing, and keeps CAs and passwords",
    "" "hosts" Optional
        "names or IP addresses of brokers and nameservers that clients connect to, eg: \
         mq1,10.0.0.2; default: those already in the directory",
    "" "alt-names" Optional "further names for every new certificate, such as a load balancer's",
    "" "install-dir" Optional
        "where each host's directory will be on its host; default: where it is written",
    "" "renew" Flag "reissue the hosts' certificates, for two years",
};

async fn run(mut call: Call<'_>) -> anyhow::Result<()> {
    let given = call.given;
    let root: PathBuf = std::path::absolute(given.required("d"))
        .context("option -d")?
        .components()
        .collect();
    let root = root.to_str().context("option -d: the path is not UTF-8")?;
    let install = given.value("install-dir");
    for path in install.into_iter().chain([root]) {
        texts::check_path(path)?;
    }
    let install = install.map(|path| path.trim_end_matches('/'));
    let existing = existing_hosts(root);
    let mut directory = Directory {
        root,
        is_in_use: !existing.is_empty(),
        written: Vec::new(),
    };
    let hosts = match given.has("hosts") {
        true => list(given, "hosts")?,
        false => existing,
    };
    ensure!(
        !hosts.is_empty(),
        "--hosts is required, eg: --hosts mq1,mq2,mq3"
    );
    let alt_names = match given.has("alt-names") {
        true => list(given, "alt-names")?,
        false => directory.alt_names()?,
    };
    for host in hosts.iter().chain(&alt_names) {
        texts::check_host(host)?;
    }
    if let Some(host) = hosts.iter().find(|host| RESERVED.contains(&host.as_str())) {
        bail!("{root}/{host} is a reserved path: use the host's full name or its address");
    }

    let client_ca = directory.authority("ca", "RaftMQ CA")?;
    let raft_ca = directory.authority("raft-ca", "RaftMQ Raft CA")?;
    let admin = directory.user(&format!("admin/{TOOLS_FILE}"), "raftmq-admin")?;
    let inner = directory.user(INNER_FILE, "raftmq-broker")?;
    directory.write("admin/tls.properties", &texts::tool_properties(root), false)?;
    directory.write("admin/env.sh", &texts::environment(root), false)?;
    if given.has("alt-names") {
        directory.write(ALT_NAMES_FILE, &(alt_names.join("\n") + "\n"), true)?;
    }
    let renew = given.has("renew");
    for host in &hosts {
        let names = std::iter::once(host).chain(alt_names.iter().filter(|name| *name != host));
        let names: Vec<&str> = names.map(String::as_str).collect();
        for (name, ca_name, ca) in [("server", "ca", &client_ca), ("raft", "raft-ca", &raft_ca)] {
            let (certificate, key) = (format!("{host}/{name}.pem"), format!("{host}/{name}.key"));
            if renew || !directory.has(&certificate) || !directory.has(&key) {
                let issued = ca.issue(host, &names, VALID_FOR)?;
                directory.write(&key, &issued.key_pem, true)?;
                directory.write(&certificate, &issued.cert_pem, true)?;
            }
            directory.write(&format!("{host}/{ca_name}.pem"), &ca.pem().cert_pem, false)?;
        }
        let accounts = texts::nameserver_accounts([&admin, &inner]);
        directory.write(&format!("{host}/namesrv_acl.yml"), &accounts, false)?;
        let place = install.map_or_else(|| format!("{root}/{host}"), ToOwned::to_owned);
        for (name, text) in [
            ("broker.conf", texts::broker_config(&place, &admin, &inner)),
            ("namesrv.conf", texts::nameserver_config(&place)),
        ] {
            directory.write(&format!("{host}/{name}"), &text, install.is_some())?;
        }
    }

    let written = directory.written;
    let (count, names) = (written.len(), hosts.join(", "));
    let mut text = format!("Wrote {count} files in {root} for {names}.\n");
    if directory.is_in_use && !renew {
        text += "Existing certificates were kept; --renew reissues them.\n";
    }
    text += &texts::next_steps(root, install, renew && directory.is_in_use);
    let json = || json!({"directory": root, "hosts": hosts, "written": written});
    call.print(json, &text)
}

fn existing_hosts(root: &str) -> Vec<String> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    let hosts = entries.filter(|entry| entry.path().join("raft-ca.pem").exists());
    let mut hosts: Vec<_> = hosts
        .filter_map(|it| it.file_name().into_string().ok())
        .collect();
    hosts.sort();
    hosts
}

struct Directory<'a> {
    root: &'a str,
    /// Whether it has hosts from an earlier run, which a new CA or password would lock out.
    is_in_use: bool,
    written: Vec<String>,
}

impl Directory<'_> {
    fn path(&self, name: &str) -> PathBuf {
        Path::new(self.root).join(name)
    }

    /// A dangling link counts: its target may be on a volume that is not mounted.
    fn has(&self, name: &str) -> bool {
        self.path(name).symlink_metadata().is_ok()
    }

    fn read(&self, name: &str) -> anyhow::Result<String> {
        let path = self.path(name);
        fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
    }

    fn write(&mut self, name: &str, text: &str, replace: bool) -> anyhow::Result<()> {
        if self.has(name) && !replace {
            return Ok(());
        }
        let path = self.path(name);
        let parent = path.parent().unwrap_or(&path);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(parent);
        created
            .and_then(|()| new_file::write_private(&path, text.as_bytes()))
            .with_context(|| format!("write {}", path.display()))?;
        self.written.push(name.to_owned());
        Ok(())
    }

    fn alt_names(&self) -> anyhow::Result<Vec<String>> {
        if !self.has(ALT_NAMES_FILE) {
            return Ok(Vec::new());
        }
        let text = self.read(ALT_NAMES_FILE)?;
        let names = text.trim_start_matches('\u{feff}').split_whitespace();
        Ok(names.map(ToOwned::to_owned).collect())
    }

    /// Whether these files are to be generated: none of them exists, and none has been lost.
    fn needs(&self, names: &[&str]) -> anyhow::Result<bool> {
        let Some(missing) = names.iter().find(|name| !self.has(name)) else {
            return Ok(false);
        };
        ensure!(
            !self.is_in_use && !names.iter().any(|name| self.has(name)),
            "{} is missing, and a new one would not match the other files: restore it, or start \
             over in an empty directory",
            self.path(missing).display()
        );
        Ok(true)
    }

    fn authority(&mut self, name: &str, subject: &str) -> anyhow::Result<Authority> {
        let (certificate, key) = (format!("{name}.pem"), format!("{name}.key"));
        if self.needs(&[&certificate, &key])? {
            let pem = Authority::new(subject)?.pem();
            self.write(&key, &pem.key_pem, false)?;
            self.write(&certificate, &pem.cert_pem, false)?;
        }
        Authority::load(&self.read(&certificate)?, &self.read(&key)?)
            .with_context(|| format!("load {} and {key}", self.path(&certificate).display()))
    }

    fn user(&mut self, file: &str, name: &str) -> anyhow::Result<Credentials> {
        if self.needs(&[file])? {
            let mut bytes = [0; PASSWORD_BYTES];
            let random = File::open("/dev/urandom").and_then(|mut it| it.read_exact(&mut bytes));
            random.context("read /dev/urandom")?;
            let password = bytes.map(|byte| format!("{byte:02x}")).concat();
            let text = texts::tools_file(&Credentials::new(name, password));
            self.write(file, &text, false)?;
        }
        let path = self.path(file);
        raftmq_access::read_tools_file(&path)?
            .with_context(|| format!("{} has no accessKey and secretKey", path.display()))
    }
}
