//! `storetool restore --from URL`: a checkpoint, and a replay of the log up to the chosen time.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use clap::ArgMatches;
use raftmq_archive::backup::{Checkpoint, Manifest, Object, PACKS, Span, Stop, time_of};
use raftmq_client::local_time::now_ms;
use raftmq_store::{CommitLog, LogId, NewStore, StoredEntry};
use serde_json::json;

use super::{Group, Remote, joined, packs, read_files, time};
use crate::backup::manifest::sync_dir;
use crate::backup::restore::{Target, copy_batch};
use crate::output::Output;
use crate::progress::Progress;
use crate::{path, read_conf, warn};

pub(crate) fn restore(url: &str, given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let at_ms = given
        .get_one::<String>("at")
        .map(|text| raftmq_admin::moment::of_option("-at", text.trim()));
    let (at_ms, position) = (
        at_ms.transpose()?,
        given.get_one::<u64>("position").copied(),
    );
    let conf = read_conf(&path(given, "conf"))?;
    let remote = Remote::open(url, given)?;
    let groups = remote.selected(given, Some(&conf.group.broker_name))?;
    let group = only(&groups, at_ms, given.contains_id("log-id"))?;
    let directory = &group.directory;
    let skip_damaged = given.get_flag("skip-damaged");
    let span = choose(group, at_ms, position, skip_damaged)?;
    let stop = match at_ms {
        Some(at_ms) => position_of(remote.wait(directory.stop_at_time(&span, at_ms))?, at_ms)?,
        None => remote.wait(directory.stop_at_position(&span, position.unwrap_or(u64::MAX)))?,
    };
    let checkpoint = span.checkpoint_for(stop);
    let manifest = remote.wait(directory.manifest(checkpoint))?;

    let id = format!(
        "{}@{stop}",
        Object::Manifest(checkpoint).name(&directory.prefix)
    );
    let target = Target::new(&conf, &id)?;
    let sizes = manifest.files.iter().map(|(_, bytes)| *bytes);
    let bytes = sizes.fold(
        checkpoint.end.saturating_sub(checkpoint.start),
        u64::saturating_add,
    );
    target.check(manifest.segment_bytes, bytes)?;

    let mut progress = Progress::new("restoring", stop.saturating_sub(checkpoint.start));
    let mut time_ms = checkpoint.time_ms;
    let mut copy = |entries: &[StoredEntry], log: &CommitLog| {
        let raw: Vec<&[u8]> = entries.iter().map(|it| &*it.raw).collect();
        let raw = raw.concat();
        let mut rest = &raw[..];
        while !rest.is_empty() {
            copy_batch(&mut rest, target.salt, log)?;
        }
        let replayed = entries.iter().filter(|it| it.end() > checkpoint.end);
        time_ms = replayed.rev().find_map(time_of).unwrap_or(time_ms);
        progress.show(log.end_position().saturating_sub(checkpoint.start));
        anyhow::Ok(())
    };
    // One stream, so that the chain of CRCs is also verified across the checkpoint.
    let mut batches = remote.each(directory.log(&span, checkpoint.start..stop));
    let mut later = Vec::new();
    let last = LogId::new(manifest.last.0, manifest.last.1);
    let store = target.begin((checkpoint.start, manifest.trimmed), last, |log, state| {
        copy_state(&remote, group, checkpoint, &manifest, state)?;
        while log.end_position() < checkpoint.end {
            let mut entries = batches
                .next()
                .context("the log ends before its checkpoint")??;
            later = entries.split_off(entries.partition_point(|it| it.end() <= checkpoint.end));
            copy(&entries, log)?;
        }
        Ok(())
    })?;
    for entries in std::iter::once(Ok(later)).chain(batches) {
        let first = store.log.next_index();
        copy(&entries?, &store.log)?;
        apply(&store, first)?;
    }
    progress.end();
    let end = store.log.end_position();
    ensure!(
        end == stop,
        "the log ends at position {end} instead of {stop}"
    );

    packs::check(&remote, &store.state, skip_damaged)?;
    let own_url = conf.node.archive.bucket.url();
    if own_url.trim_end_matches('/') != remote.bucket.url().trim_end_matches('/') {
        warn([format!(
            "the config file's archiveUrl is not {}; unless it leads to the same objects, the new \
             group can neither read nor extend its archive until mqadmin detachArchive",
            remote.bucket.url()
        )]);
    }
    let (original, last) = (&directory.prefix, store.log.last().unwrap_or(last));
    let name = &group.marker.broker_name;
    let text = format!(
        "{} (log ID {original}) up to entry {last} of {}",
        group.name(),
        time(time_ms)
    );
    let summary = json!({
        "logId": original,
        "brokerName": name,
        "position": stop,
        "last": last.to_string(),
        "timeMs": time_ms,
    });
    target.finish(store, time_ms, (text, summary), out)?;
    out.text(format!(
        "restore the other members with: --log-id {original} --position {stop}"
    ))?;
    out.flush()
}

/// The one history that the operator can mean. An attempt that a rollback has discarded is none,
/// and neither is one of several that lacks the time.
fn only(groups: &[Group], at_ms: Option<i64>, has_log_id: bool) -> anyhow::Result<&Group> {
    let is_discarded = |group: &&Group| {
        let end = group.catalog.last_name(&group.directory.prefix);
        end.is_some_and(|end| groups.iter().any(|it| it.marker.replaces.contains(&end)))
    };
    let (discarded, mut others): (Vec<_>, Vec<_>) = groups.iter().partition(is_discarded);
    let mut lacking = Vec::new();
    if let Some(at_ms) = at_ms.filter(|_| others.len() > 1) {
        let covers = |it: &Span<'_>| (it.from_ms..=it.to_ms).contains(&at_ms);
        (others, lacking) = (others.iter()).partition(|it| it.catalog.spans().iter().any(covers));
        ensure!(
            !others.is_empty(),
            "--at {} is in none of the backups: {}",
            time(at_ms),
            joined(groups)
        );
    }
    let [group] = others[..] else {
        bail!(
            "several backups match; choose one with --log-id: {}",
            joined(groups)
        );
    };
    ensure!(
        has_log_id || !group.marker.broker_name.is_empty(),
        "the only backup that may match has lost its name; confirm it with --log-id: {group}"
    );
    warn(discarded.iter().map(|it| {
        format!("this backup was rolled back by a later restore, and is not used: {it}")
    }));
    let unused = |it: &&Group| format!("this backup lacks that time, and is not used: {it}");
    warn(lacking.iter().map(unused));
    Ok(group)
}

fn position_of(stop: Stop, at_ms: i64) -> anyhow::Result<u64> {
    let at = time(at_ms);
    match stop {
        Stop::At(position) => Ok(position),
        Stop::BesideLeap(position) => {
            warn([format!(
                "the group's clock has leapt over {at} and was corrected; the restore ends at \
                 position {position}, where the correct clock passed that time"
            )]);
            Ok(position)
        }
        Stop::Ambiguous(positions) => bail!(
            "the group's clock was set back, so its log passes {at} more than once; choose one of \
             {positions:?} with --position"
        ),
    }
}

/// The newest span that has the time or the position.
fn choose(
    group: &Group,
    at_ms: Option<i64>,
    position: Option<u64>,
    skip_damaged: bool,
) -> anyhow::Result<Span<'_>> {
    let spans = group.catalog.spans();
    let Some(newest) = spans.last() else {
        bail!("{group}");
    };
    let positions = |it: &Span<'_>| it.checkpoints[0].end..=it.end();
    let span = spans.iter().rfind(|it| {
        at_ms.is_none_or(|at| (it.from_ms..=it.to_ms).contains(&at))
            && position.is_none_or(|position| positions(it).contains(&position))
    });
    let Some(span) = span else {
        let Some(at_ms) = at_ms else {
            let range = |it| format!("{} to {}", positions(it).start(), positions(it).end());
            let ranges = spans.iter().map(range).collect::<Vec<_>>().join(", and ");
            bail!(
                "--position {} is not in the backup, which has {ranges}",
                position.unwrap_or(0)
            );
        };
        let hint = match at_ms > newest.to_ms {
            true => ". The bucket has nothing later; omit --at to restore all of it",
            false => "",
        };
        let why = if at_ms > now_ms() {
            "is in the future"
        } else {
            "is not in the backup"
        };
        bail!("--at {} {why}: {group}{hint}", time(at_ms));
    };
    let series = span.checkpoints[0].id.series;
    let log = group.catalog.objects().filter_map(|it| match it {
        Object::Log(it) => Some((it.series, it.end)),
        _ => None,
    });
    match log.max() {
        Some((latest, _)) if latest.generation() > series.generation() => warn([String::from(
            "this is the log of the site that a standby region has taken over from; it may have \
             entries that the standby never received",
        )]),
        Some(latest) if latest > (series, span.end()) && at_ms.is_none() && position.is_none() => {
            let text = format!(
                "the bucket has entries after {}, but not all that a restore of them needs",
                time(span.to_ms)
            );
            // Otherwise the last uploads were still in flight, which is the usual loss.
            let missing = group.catalog.missing(&group.directory.prefix);
            if let Some(first) = missing.first().filter(|_| !skip_damaged) {
                bail!(
                    "{text}: {first} is missing; put it back, or give up those entries with \
                     --skip-damaged"
                );
            }
            warn([text]);
        }
        _ => {}
    }
    Ok(span.clone())
}

fn copy_state(
    remote: &Remote,
    group: &Group,
    checkpoint: Checkpoint,
    manifest: &Manifest,
    to: &Path,
) -> anyhow::Result<()> {
    fs::create_dir(to).with_context(|| format!("cannot create {}", to.display()))?;
    let path = |name: &str| to.join(Path::new(name).file_name().unwrap_or_default());
    let open = |name: &str| File::options().create(true).append(true).open(path(name));
    let failed = |name: &str| format!("cannot write {}", path(name).display());
    let parts = remote.each(group.directory.state(checkpoint, manifest));
    read_files(parts, &manifest.files, |name, piece| match name {
        PACKS => Ok(()),
        _ => (open(name).and_then(|mut it| it.write_all(piece))).with_context(|| failed(name)),
    })?;
    for (name, _) in manifest.files.iter().filter(|(name, _)| name != PACKS) {
        (open(name).and_then(|it| it.sync_all())).with_context(|| failed(name))?;
    }
    sync_dir(to)
}

/// Applies the entries from the index `first` on. It follows their trims, because the log between
/// two checkpoints may be many times the size of the disk.
fn apply(store: &NewStore, first: u64) -> anyhow::Result<()> {
    let NewStore { log, state, .. } = store;
    state.apply(&log.read(first, log.next_index(), None)?)?;
    if state.log_start() > log.min_position()
        && let Some(last) = log.last_before(state.log_start())?
    {
        state.persist()?;
        log.purge(last.index)?;
    }
    Ok(())
}
