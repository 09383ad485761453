//! `storetool backup`, `verify-backup`, `restore` and `list-backups`. A backup in a directory:
//!
//! | path in a backup | content |
//! |---|---|
//! | `state/` | a checkpoint of one member's state database |
//! | `log/` | the commit log up to that checkpoint: segments without their unused ends |
//! | `manifest.json` | size and checksum of every file; written last |

mod bucket;
mod create;
mod log_writer;
mod manifest;
mod restore;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

use anyhow::{bail, ensure};
use clap::{Arg, ArgMatches, Command};
use serde_json::json;

use crate::output::Output;
use crate::progress::Progress;
use crate::{conf_arg, flag, number_option, option, path_arg};
pub(crate) use bucket::{list, patient};
pub(crate) use create::create;
use manifest::Manifest;

/// Options of `backup`, the config keys that they override, and their help.
const TLS_OPTIONS: [(&str, &str, &str); 3] = [
    (
        "tls-cert",
        "raftTlsCertPath",
        "Certificate for mutual TLS [default: raftTlsCertPath]",
    ),
    (
        "tls-key",
        "raftTlsKeyPath",
        "Private key of that certificate [default: raftTlsKeyPath]",
    ),
    (
        "tls-ca",
        "raftTlsTrustCertPath",
        "CA certificate of the members [default: raftTlsTrustCertPath]",
    ),
];

pub(crate) fn commands() -> [Command; 4] {
    let conf = conf_arg();
    let size = |text: &str| {
        let bytes = raftmq_proto::units::Unit::Bytes;
        bytes
            .parse(text)
            .and_then(|it| u64::try_from(it).ok())
            .ok_or_else(|| bytes.allowed())
    };
    let backup = Command::new("backup")
        .about("Copies a running broker group into a directory")
        .args([
            conf.clone().help("Config file of any member of the group"),
            path_arg("to", "DIR")
                .long("to")
                .help("New or empty directory"),
            number_option("rate", "BYTES")
                .value_parser(size)
                .help("Bytes per second, 0 for no limit [default: seedRateMax]"),
            number_option("timeout", "SECONDS")
                .default_value("60")
                .help("How long to retry without progress"),
            flag("allow-stale")
                .help("Do not require a quorum; acknowledged messages may be missing"),
        ])
        .args(TLS_OPTIONS.map(|(name, _, help)| option(name, "FILE").help(help)));
    let access = conf.clone().required(false);
    let access = access.help("Config file with the bucket's endpoint and credentials");
    let source = "Directory of a backup, or the archiveUrl of a continuous backup";
    let verify = Command::new("verify-backup")
        .about("Checks every file of a backup; exit code 1 if it is incomplete or corrupt")
        .args([path_arg("backup", "DIR|URL").help(source), access.clone()])
        .args(bucket::group_args());
    let restore = Command::new("restore")
        .about("Creates the store of one member of a new broker group from a backup")
        .args([
            path_arg("from", "DIR|URL").long("from").help(source),
            conf.help("Config file of the new member"),
            option("at", "TIME").help(
                "Restore a continuous backup up to this time, not to its end \
                 [yyyy-MM-dd#HH:mm:ss:SSS|milliseconds since 1970]",
            ),
            number_option("position", "POSITION").conflicts_with("at").help(
                "Restore up to this log position instead, as printed by the first member's restore",
            ),
            flag("skip-damaged")
                .help("Give up messages whose objects are missing from the bucket"),
        ])
        .args(bucket::group_args());
    let list = Command::new("list-backups")
        .about("Prints the continuous backups in a bucket, and their restorable times")
        .args([
            Arg::new("url")
                .value_name("URL")
                .required(true)
                .help("The broker group's archiveUrl"),
            access,
        ])
        .args(bucket::group_args());
    [backup, verify, restore, list]
}

/// Fails if one of these options was given for a backup in a directory.
fn reject_for_directory(given: &ArgMatches, dir: &Path, options: &[&str]) -> anyhow::Result<()> {
    if let Some(option) = options.iter().find(|it| given.contains_id(it)) {
        bail!(
            "--{option} needs the URL of a continuous backup, such as s3://bucket/prefix or \
             file:///directory, and {} is a path",
            dir.display()
        );
    }
    Ok(())
}

pub(crate) fn restore(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let from = crate::path(given, "from");
    if let Some(url) = bucket::url_of(&from) {
        return bucket::restore(url, given, out);
    }
    reject_for_directory(given, &from, &["at", "position", "broker-name", "log-id"])?;
    let skip_damaged = given.get_flag("skip-damaged");
    restore::restore(&from, &crate::path(given, "conf"), skip_damaged, out)
}

/// Checks a backup without changing it; true if it is intact.
pub(crate) fn verify(given: &ArgMatches, out: &mut Output) -> anyhow::Result<bool> {
    let dir = &crate::path(given, "backup");
    if let Some(url) = bucket::url_of(dir) {
        return bucket::verify(url, given, out);
    }
    reject_for_directory(given, dir, &["broker-name", "log-id"])?;
    ensure!(dir.is_dir(), "{} is not a directory", dir.display());
    let manifest = Manifest::read(dir);
    let findings = match &manifest {
        Ok(manifest) => findings(dir, manifest)?,
        Err(error) => vec![format!("{error:#}")],
    };
    for finding in &findings {
        out.text(finding)?;
    }
    let fine = findings.is_empty();
    let manifest = manifest.ok();
    if let Some(manifest) = manifest.as_ref().filter(|_| fine) {
        out.text(format!("{} is intact: {manifest}", dir.display()))?;
    }
    let backup = manifest.as_ref().map(Manifest::summary);
    out.finish(&json!({"fine": fine, "findings": findings, "backup": backup}))?;
    Ok(fine)
}

fn findings(dir: &Path, manifest: &Manifest) -> anyhow::Result<Vec<String>> {
    let mut findings = manifest.compare_listing(dir)?;
    if !findings.is_empty() {
        return Ok(findings);
    }
    let mut progress = Progress::new("verifying", manifest.bytes());
    let mut done = 0;
    for file in manifest.files() {
        let result = file.read(dir, |reader| Ok(io::copy(reader, &mut io::sink())?));
        findings.extend(result.err().map(|error| format!("{error:#}")));
        done += file.bytes;
        progress.show(done);
    }
    progress.end();
    Ok(findings)
}
