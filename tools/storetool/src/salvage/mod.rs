//! `storetool salvage`: recovers what a fenced member has stored after the fork of a takeover.

mod archived;
mod changes;
mod gaps;
mod merge;
mod primary;
mod sort;
mod tail;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use anyhow::Context;
use clap::{ArgMatches, Command};
use raftmq_archive::{Bucket, rows};
use raftmq_broker::options::store_options;
use raftmq_proto::archive::Settings;
use raftmq_proto::message::properties::UNIQ_KEY;
use raftmq_proto::message::record::RecordRef;
use raftmq_raft::Fence;
use raftmq_store::Store;
use serde_json::json;

use crate::output::Output;
use crate::{conf_arg, flag, number_option, option, path, read_conf};
use archived::Archive;
use changes::Changes;
use primary::Primary;
use sort::{Fate, Outcomes, are_copies, real_topic};

pub(crate) fn command() -> Command {
    Command::new("salvage")
        .about("Lists or resends the messages of a fenced member that a takeover left behind")
        .args([
            conf_arg().help("Config file of the stopped member"),
            flag("send").help("Send them to the broker group, under the same message IDs"),
            number_option("from", "POSITION")
                .help("Continue an interrupted --send at this position"),
            option("namesrv", "ADDRESSES")
                .short('n')
                .long("namesrvAddr")
                .help("Nameservers of the new primary [default: namesrvAddr]"),
            flag("skip-damaged")
                .help("Give up messages that are corrupt, trimmed or not in the archive"),
            flag("rejoin").help("Then discard this log: the next start seeds the member again"),
        ])
}

pub(crate) fn run(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let acts = given.get_flag("send") || given.get_flag("rejoin");
    // Without its source, a closed pipe does not pass for success.
    salvage(given, out).map_err(|error| match acts {
        true => anyhow::anyhow!("{error:#}"),
        false => error,
    })
}

fn salvage(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let conf = read_conf(&path(given, "conf"))?;
    let options = store_options(&conf.group, &conf.node);
    let not_fenced = format!(
        "{} is not fenced. Start its member once where it can reach the region that has taken \
         over: it either rejoins automatically or logs that it is fenced",
        options.root.display()
    );
    anyhow::ensure!(Fence::exists(&options.root)?, not_fenced);
    let store = Store::open(options)?;
    let fence = Fence::in_store(&store)?.context(not_fenced)?;
    if fence.is_other_log() {
        crate::warn([
            "this member was installed again with an empty store, so the new primary \
             lacks its whole log. Before it rejoins, add that region's members to its dLegerPeers"
                .to_owned(),
        ]);
    }
    let (log, has) = (&store.log, |id| fence.has(id));
    let (sends, skips) = (given.get_flag("send"), given.get_flag("skip-damaged"));
    let from = given.get_one::<u64>("from").copied().unwrap_or(0);
    let purged = log.purged().filter(|purged| !has(*purged));
    let bucket = &crate::backup::patient(&conf)?;
    let settings = purged.map(|_| usable_archive(&store, bucket, skips));
    let settings = settings.transpose()?.flatten();
    let primary = (sends || settings.is_some()).then(|| {
        let nameservers = given.get_one::<String>("namesrv").cloned();
        let nameservers = nameservers.unwrap_or_else(|| conf.node.nameservers.addresses.join(";"));
        let primary = Primary::connect(&nameservers, &conf.group.broker_name)
            .context("cannot reach the new primary; specify its nameservers with -n")?;
        primary.require_generation(fence.generation())?;
        anyhow::Ok(primary)
    });
    let primary = primary.transpose()?;
    let last = log.last().unwrap_or_default();
    let archive = settings.zip(primary.as_ref());
    let archive =
        archive.map(|(settings, primary)| Archive::open(&store, bucket, settings, primary));
    let archive = archive.transpose()?;
    let unreadable = archive.as_ref().map(|it| it.verify(from)).transpose()?;
    let unreadable = unreadable.unwrap_or_default();
    let skipped: u64 = unreadable.iter().map(|it| u64::from(it.count)).sum();
    anyhow::ensure!(
        skips || skipped == 0,
        "{skipped} archived message(s) cannot be read, so nothing was sent or changed. Restore \
         those objects to {}, or skip these messages with --skip-damaged",
        bucket.url()
    );
    let (mut trimmed, mut gaps) = (0..0, Vec::new());
    if let Some(purged) = purged {
        trimmed = archive.as_ref().map_or(0, |it| it.fork)..log.min_position();
        crate::warn([format!(
            "this log was trimmed up to entry {purged}, after the fork. Changes to topics, groups \
             and users before that are unknown"
        )]);
        gaps = gaps::report(&store.state, archive.as_ref())?;
    }
    let (mut outcomes, mut changes) = (Outcomes::new(trimmed), Changes::default());
    let mut topics = BTreeSet::new();
    let damaged = tail::read(log, has, |ops, records| {
        outcomes.read(ops, records);
        for op in ops {
            changes.read(op);
        }
        topics.extend(records.iter().map(|it| real_topic(*it).to_owned()));
        Ok(())
    })?;
    if damaged > 0 {
        crate::warn([format!(
            "{damaged} corrupt entries were skipped. After a power loss, these are usually writes \
             that this member never acknowledged. Compare with the other members of this region"
        )]);
    }
    if outcomes.lost_recalls > 0 {
        changes.note(format!(
            "{} delayed message(s) from before the fork were recalled or dropped",
            outcomes.lost_recalls
        ));
    }
    let sender = primary.as_ref().filter(|_| sends);
    if let Some(sender) = sender {
        anyhow::ensure!(
            skips || (damaged == 0 && gaps.is_empty()),
            "nothing was sent, because this store may lack messages: it has {damaged} corrupt \
             entries and {} trimmed range(s) of offsets. Use another member of this region, or \
             send the rest with --skip-damaged",
            gaps.len()
        );
        require_topics(sender, changes.configured.intersection(&topics))?;
    }
    let (mut messages, mut open, mut not_sent) = (0_u64, 0_u64, BTreeMap::new());
    let (mut copies, mut duplicates) = (HashSet::new(), 0_u64);
    let mut salvage = |record: RecordRef<'_>, is_copy| {
        let (at, fate) = (record.physical_offset(), outcomes.fate(record, is_copy));
        match (fate, sender) {
            _ if at < from => return Ok(()),
            (Fate::Skip(why), _) => {
                *not_sent.entry(why.names()).or_insert(0_u64) += 1;
                return Ok(());
            }
            (Fate::Resend, Some(sender)) => {
                let is_duplicate = sender.send(record, &mut copies).with_context(|| {
                    format!("{messages} messages were sent; continue with --from {at}")
                })?;
                duplicates += u64::from(is_duplicate);
            }
            _ => {}
        }
        match fate {
            Fate::Open => open += 1,
            _ => messages += 1,
        }
        list(record, fate, out).with_context(|| format!("continue with --from {}", at + 1))
    };
    if let Some(archive) = &archive {
        // The archive has no pending messages, so a delivered one stands in for its original.
        archive.read(from, &unreadable, |record| salvage(record, false))?;
    }
    tail::read(log, has, |ops, records| {
        let mut records = records.iter().copied().zip(are_copies(ops));
        records.try_for_each(|(record, is_copy)| salvage(record, is_copy))
    })?;
    for ((_, what), count) in &not_sent {
        out.text(format!("not to be sent: {count} record(s): {what}"))?;
    }
    for change in &changes.lines {
        out.text(format!("not salvaged, repeat it: {change}"))?;
    }
    if duplicates > 0 {
        out.text(format!(
            "{duplicates} message(s) were duplicates, which the new primary had already"
        ))?;
    }
    let verb = if sends { "sent" } else { "found" };
    out.text(format!(
        "{verb} {messages} message(s); {open} open transaction(s); this log ends at entry {last}"
    ))?;
    let rejoins = given.get_flag("rejoin");
    if rejoins {
        if !sends {
            out.text(format!(
                "discarding this member's copy of {messages} message(s)"
            ))?;
        }
        fence.rejoin(&store)?;
        out.text("the next start of this member replaces its log with that of the takeover")?;
    }
    store.close()?;
    let not_sent = not_sent.iter().map(|((name, _), count)| (*name, *count));
    let not_sent: BTreeMap<_, _> = not_sent.collect();
    out.finish(&json!({
        "messages": messages, "sent": sends, "openTransactions": open,
        "lostChanges": changes.lines, "term": last.term, "index": last.index, "rejoins": rejoins,
        "damagedEntries": damaged, "unreadableMessages": skipped, "trimmedOffsets": gaps,
        "notSent": not_sent, "duplicates": duplicates,
    }))
}

/// The archive of a log that was trimmed after the fork, unless it has none or that is given up.
fn usable_archive(store: &Store, bucket: &Bucket, skips: bool) -> anyhow::Result<Option<Settings>> {
    let Some(settings) = rows::settings(&store.state)?.filter(|it| !it.marker.is_empty()) else {
        return Ok(None);
    };
    if bucket.is_configured() {
        return Ok(Some(settings));
    }
    if !skips {
        gaps::report(&store.state, None)?;
        anyhow::bail!(
            "this log was trimmed after the fork, and its archive is not read because the config \
             file has no archiveUrl. Set it to the bucket that has {}, with its credentials, or \
             skip these messages with --skip-damaged",
            settings.marker
        );
    }
    Ok(None)
}

/// Fails if a send would auto-create a topic without its attributes, such as its order.
fn require_topics<'a>(
    primary: &Primary,
    topics: impl Iterator<Item = &'a String>,
) -> anyhow::Result<()> {
    for topic in topics {
        anyhow::ensure!(
            !primary.offsets(topic)?.is_empty(),
            "topic {topic} got attributes after the fork, and the new primary does not have it. \
             Nothing was sent: create it there with mqadmin updateTopic first"
        );
    }
    Ok(())
}

fn list(record: RecordRef<'_>, fate: Fate, out: &mut Output) -> anyhow::Result<()> {
    let (at, topic) = (record.physical_offset(), real_topic(record));
    let id = record.property(UNIQ_KEY).unwrap_or("-");
    let kind = if fate == Fate::Open {
        "open"
    } else {
        "message"
    };
    out.text(format!("{at:>16} {kind:<8} {} {topic}", id.escape_debug()))?;
    out.value(&json!({
        "position": at, "kind": kind, "msgId": id, "topic": topic,
        "storeTimestamp": record.store_timestamp(),
    }))
}
