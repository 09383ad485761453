//! `storetool verify-backup URL`: reads every object that a restore or its group would read.

use std::collections::{BTreeMap, BTreeSet};

use clap::ArgMatches;
use futures::{StreamExt as _, stream};
use raftmq_archive::backup::{PACKS, Span, time_of};
use raftmq_archive::{Error, pack};
use raftmq_proto::archive::{PackId, PackRow, Row as _};
use raftmq_proto::command::{Command, Op};
use raftmq_proto::table;
use raftmq_store::{EntryKind, StoredEntry};
use serde_json::json;

use super::{Group, Remote, read_files};
use crate::output::Output;
use crate::progress::Progress;

/// Packs in flight.
const DOWNLOADS: usize = 4;

/// The objects of the packs that are live at some restorable time.
type Packs = BTreeMap<PackId, String>;

/// True if the backups are intact.
pub(crate) fn verify(url: &str, given: &ArgMatches, out: &mut Output) -> anyhow::Result<bool> {
    let remote = Remote::open(url, given)?;
    let groups = remote.selected(given, None)?;
    let (mut findings, mut packs_read) = (Vec::new(), 0);
    for group in &groups {
        let before = findings.len();
        let missing = group.catalog.missing(&group.directory.prefix).into_iter();
        findings.extend(missing.map(|it| Error::Missing(it).to_string()));
        let (spans, mut packs) = (group.catalog.spans(), BTreeSet::new());
        findings.extend(spans.is_empty().then(|| group.to_string()));
        for span in &spans {
            packs.extend(check_span(&remote, group, span, &mut findings)?.into_values());
        }
        check_packs(&remote, &packs, &mut findings)?;
        packs_read += packs.len();
        for finding in &findings[before..] {
            out.text(finding)?;
        }
        if findings.len() == before {
            out.text(format!("{group}; intact, packs: {}", packs.len()))?;
        }
    }
    let backups: Vec<_> = groups.iter().map(Group::summary).collect();
    let fine = findings.is_empty();
    out.finish(
        &json!({"fine": fine, "findings": findings, "backups": backups, "packs": packs_read}),
    )?;
    Ok(fine)
}

/// Records a defect. A failed request says nothing about the backup, and ends the command.
fn note(outcome: anyhow::Result<()>, findings: &mut Vec<String>) -> anyhow::Result<()> {
    match outcome {
        Err(error) if !matches!(error.downcast_ref(), Some(Error::Bucket { .. })) => {
            findings.push(format!("{error:#}"));
            Ok(())
        }
        outcome => outcome,
    }
}

fn check_span(
    remote: &Remote,
    group: &Group,
    span: &Span<'_>,
    findings: &mut Vec<String>,
) -> anyhow::Result<Packs> {
    let (directory, first) = (&group.directory, span.checkpoints[0]);
    let mut names = Vec::new();
    for checkpoint in &span.checkpoints {
        let mut read = || {
            let manifest = remote.wait(directory.manifest(*checkpoint))?;
            let parts = remote.each(directory.state(*checkpoint, &manifest));
            read_files(parts, &manifest.files, |name, piece| {
                if name == PACKS && *checkpoint == first {
                    names.extend_from_slice(piece);
                }
                Ok(())
            })
        };
        note(read(), findings)?;
    }
    let pack = |name: &str| Some((PackId::of_object(name)?, name.to_owned()));
    let mut packs = String::from_utf8_lossy(&names)
        .lines()
        .filter_map(pack)
        .collect();
    let mut progress = Progress::new("verifying the log", span.end().saturating_sub(first.start));
    let read = || {
        for entries in remote.each(directory.log(span, first.start..span.end())) {
            for entry in entries? {
                if entry.position >= first.end {
                    follow(&mut packs, &entry, span.from_ms)?;
                }
                progress.show(entry.end() - first.start);
            }
        }
        Ok(())
    };
    note({ read }(), findings)?;
    progress.end();
    Ok(packs)
}

/// Adds the packs that an entry commits, and removes those that expire before `from_ms`.
fn follow(packs: &mut Packs, entry: &StoredEntry, from_ms: i64) -> anyhow::Result<()> {
    if entry.kind != EntryKind::Data {
        return Ok(());
    }
    for op in Command::decode(entry.command())?.ops {
        let Op::Step(step) = op else { continue };
        let writes = step.writes.into_iter();
        for write in writes.filter(|it| it.table == u32::from(table::ARCHIVE_PACKS)) {
            let (Some(id), Some(row)) = (PackId::of_key(&write.key), write.value) else {
                continue;
            };
            let row = PackRow::decode(&*row)?;
            if row.live > 0 {
                packs.insert(id, id.object(&row.prefix));
            } else if time_of(entry).is_some_and(|at| at <= from_ms) {
                packs.remove(&id);
            }
        }
    }
    Ok(())
}

fn check_packs(
    remote: &Remote,
    names: &BTreeSet<String>,
    findings: &mut Vec<String>,
) -> anyhow::Result<()> {
    let check = |name: String| async move {
        let bytes = remote.bucket.get(&name, None).await?;
        pack::verify(&bytes).map_err(|what| Error::corrupt(&name, what))?;
        anyhow::Ok(())
    };
    let checks = stream::iter(names.iter().cloned())
        .map(check)
        .buffered(DOWNLOADS);
    remote
        .each(checks.boxed())
        .try_for_each(|outcome| note(outcome, findings))
}
