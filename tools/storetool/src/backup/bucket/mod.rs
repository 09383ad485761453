//! Continuous backups in a bucket: finds a broker group's, and lists its restorable times.

pub(super) mod packs;
mod restore;
mod verify;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use raftmq_archive::backup::{Catalog, Directory, Span};
use raftmq_archive::marker::{self, Marker};
use raftmq_archive::{Bucket, Location};
use raftmq_client::local_time::LocalTime;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::output::Output;
use crate::{option, read_conf_with, warn};
pub(super) use restore::restore;
pub(super) use verify::verify;

/// The URL that was given in place of a directory.
pub(super) fn url_of(path: &Path) -> Option<&str> {
    path.to_str().map(str::trim).filter(|it| it.contains("://"))
}

/// The options that choose among the broker groups of a bucket.
pub(super) fn group_args() -> [Arg; 2] {
    [
        option("broker-name", "NAME")
            .help("Broker group whose backup to use, if the bucket has several"),
        option("log-id", "ID").help("Log ID of that broker group, if several have had its name"),
    ]
}

/// A bucket, for a thread that waits for each request.
struct Remote {
    runtime: Runtime,
    bucket: Bucket,
}

/// A broker group that has objects of a backup.
struct Group {
    marker: Marker,
    directory: Directory,
    catalog: Catalog,
}

/// The bucket for a command, which would have to start again after a failed request.
pub(crate) fn patient(conf: &raftmq_broker::config::Config) -> anyhow::Result<Bucket> {
    const PATIENCE: std::time::Duration = std::time::Duration::from_secs(300);
    let Some(mut location) = conf.node.archive.location.clone() else {
        return Ok(Bucket::default());
    };
    location.patience = PATIENCE;
    location.open().map_err(anyhow::Error::msg)
}

impl Remote {
    /// The config file has the endpoint and the credentials; its own `archiveUrl` is replaced.
    fn open(url: &str, given: &ArgMatches) -> anyhow::Result<Remote> {
        let bucket = match given.get_one::<PathBuf>("conf") {
            Some(conf) => {
                let settings = [("raftTlsMode", "disabled"), ("archiveUrl", url)];
                patient(&read_conf_with(conf, &settings)?)?
            }
            None => {
                let location = Location {
                    url: url.to_owned(),
                    ..Location::default()
                };
                let bucket = location.open().map_err(anyhow::Error::msg);
                bucket.context("without a config file (-c), only a file:// URL can be read")?
            }
        };
        let runtime = raftmq_admin::runtime()?;
        Ok(Remote { runtime, bucket })
    }

    fn wait<T>(&self, request: impl Future<Output = T>) -> T {
        self.runtime.block_on(request)
    }

    fn each<T>(&self, mut stream: BoxStream<'_, T>) -> impl Iterator<Item = T> {
        std::iter::from_fn(move || self.wait(stream.next()))
    }

    fn names(&self, directory: &str) -> raftmq_archive::Result<BTreeSet<String>> {
        let names = self.bucket.list(directory).map_ok(|it| it.name);
        self.wait(names.try_collect())
    }

    /// Without a name if the marker is lost. The log ID still finds the group.
    fn marker(&self, prefix: &str) -> anyhow::Result<Marker> {
        let Some(name) = self.names(&marker::directory(prefix))?.pop_last() else {
            return Ok(Marker::default());
        };
        let marker = self.wait(self.bucket.get(&name, None))?;
        Ok(serde_json::from_slice(&marker).unwrap_or_else(|error| {
            warn([format!("archive object {name} is corrupt: {error}")]);
            Marker::default()
        }))
    }

    /// The groups with a backup that `is_wanted` accepts by log ID and marker.
    fn groups(&self, is_wanted: impl Fn(&str, &Marker) -> bool) -> anyhow::Result<Vec<Group>> {
        let mut groups = Vec::new();
        for prefix in self.wait(self.bucket.directories())? {
            let marker = self.marker(&prefix)?;
            if !is_wanted(&prefix, &marker) {
                continue;
            }
            let bucket = self.bucket.clone();
            let directory = Directory { bucket, prefix };
            let catalog = self.wait(directory.catalog())?;
            if catalog.objects().next().is_some() {
                groups.push(Group {
                    marker,
                    directory,
                    catalog,
                });
            }
        }
        groups.sort_by_key(|it| (it.marker.broker_name.clone(), it.marker.created_timestamp));
        Ok(groups)
    }

    /// The groups that the options select, or without them those named `default`. One without a
    /// name may have had any. Not empty.
    fn selected(&self, given: &ArgMatches, default: Option<&str>) -> anyhow::Result<Vec<Group>> {
        let option = |name| given.get_one::<String>(name).map(|it| it.trim());
        let id = option("log-id");
        let name = option("broker-name").or_else(|| default.filter(|_| id.is_none()));
        let groups = self.groups(|prefix, marker| {
            id.is_none_or(|id| id.eq_ignore_ascii_case(prefix))
                && name.is_none_or(|name| [name, ""].contains(&marker.broker_name.as_str()))
        })?;
        if !groups.is_empty() {
            return Ok(groups);
        }
        let (url, all) = (self.bucket.url(), self.groups(|_, _| true)?);
        if all.is_empty() {
            bail!(
                "{url} has no continuous backup: give the archiveUrl of a broker group that has \
                 backupWindowHours, without the log ID that archiveStatus appends"
            );
        }
        let wanted = name.map(str::to_owned).into_iter();
        let wanted: Vec<_> = wanted.chain(id.map(|id| format!("log ID {id}"))).collect();
        bail!(
            "{url} has no backup of {}; choose one of these with --broker-name or --log-id: {}",
            wanted.join(" with "),
            joined(&all)
        )
    }
}

fn joined(groups: &[Group]) -> String {
    let groups: Vec<_> = groups.iter().map(Group::to_string).collect();
    groups.join("; ")
}

/// A time as `--at` accepts it.
fn time(ms: i64) -> String {
    let text = LocalTime::from_epoch_ms(ms).to_millis_text();
    text.replace(' ', "#").replace(',', ":")
}

impl Group {
    fn name(&self) -> &str {
        match self.marker.broker_name.as_str() {
            "" => "a broker group of unknown name",
            name => name,
        }
    }

    fn summary(&self) -> Value {
        let range =
            |it: &Span<'_>| json!({"fromMs": it.from_ms, "toMs": it.to_ms, "position": it.end()});
        json!({
            "logId": self.directory.prefix,
            "cluster": self.marker.cluster,
            "brokerName": self.marker.broker_name,
            "ranges": self.catalog.spans().iter().map(range).collect::<Vec<_>>(),
        })
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, id) = (self.name(), &self.directory.prefix);
        let range = |it: &Span<'_>| format!("from {} to {}", time(it.from_ms), time(it.to_ms));
        let ranges: Vec<_> = self.catalog.spans().iter().map(range).collect();
        match ranges.is_empty() {
            true => write!(
                f,
                "{name} (log ID {id}) has no complete checkpoint with its log"
            ),
            false => write!(
                f,
                "{name} (log ID {id}) is restorable {}",
                ranges.join(", and ")
            ),
        }
    }
}

/// `storetool list-backups`.
pub(crate) fn list(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let url = given.get_one::<String>("url").map_or("", String::as_str);
    let groups = Remote::open(url, given)?.selected(given, None)?;
    for group in &groups {
        out.text(group.to_string())?;
    }
    out.finish(&json!({"backups": groups.iter().map(Group::summary).collect::<Vec<_>>()}))
}

/// Passes the files of a checkpoint to `consume` in pieces, each with the name of its file.
fn read_files(
    mut parts: impl Iterator<Item = raftmq_archive::Result<bytes::Bytes>>,
    files: &[(String, u64)],
    mut consume: impl FnMut(&str, &[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut part = bytes::Bytes::new();
    for (name, size) in files {
        let mut left = *size;
        loop {
            let piece = part.split_to(left.min(part.len() as u64) as usize);
            consume(name, &piece)?;
            left -= piece.len() as u64;
            if left == 0 {
                break;
            }
            part = parts.next().context("a checkpoint is truncated")??;
        }
    }
    // The checksum comes with the last part.
    let is_complete = part.is_empty() && parts.next().transpose()?.is_none();
    anyhow::ensure!(is_complete, "a checkpoint is longer than its files");
    Ok(())
}
