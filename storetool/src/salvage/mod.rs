//! `storetool salvage`: recovers what a fenced member has stored after the fork of a takeover.

mod resend;
mod sort;
mod tail;

use std::collections::BTreeSet;

use anyhow::Context;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raftmq_broker::options::store_options;
use raftmq_proto::command::{self, Op};
use raftmq_proto::message::properties::UNIQ_KEY;
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::table;
use raftmq_raft::Fence;
use raftmq_store::Store;
use serde_json::json;

use crate::output::Output;
use crate::{conf_arg, path, read_conf};
use resend::Sender;
use sort::{Fate, Outcomes, are_copies, real_topic};

pub(crate) fn command() -> Command {
    let flag = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let from = Arg::new("from").long("from").value_name("POSITION");
    let nameservers = Arg::new("namesrv").short('n').long("namesrvAddr");
    Command::new("salvage")
        .about("Lists or resends the messages of a fenced member that a takeover left behind")
        .args([
            conf_arg().help("Config file of the stopped member"),
            flag("send").help("Send them to the broker group, under the same message IDs"),
            from.value_parser(value_parser!(u64))
                .help("Continue an interrupted --send at this position"),
            nameservers
                .value_name("ADDRESSES")
                .help("Nameservers for --send [default: namesrvAddr]"),
            flag("rejoin").help("Then give up this log: the next start seeds the member again"),
        ])
}

pub(crate) fn run(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let conf = read_conf(&path(given, "conf"))?;
    let options = store_options(&conf.group, &conf.node);
    let fence = Fence::of(&options.root)?.with_context(|| {
        format!(
            "{} is not fenced. Start its member once where it reaches the region that has taken \
             over: it either rejoins by itself or logs that it is fenced",
            options.root.display()
        )
    })?;
    let store = Store::open(options)?;
    let (log, has) = (&store.log, |id| fence.has(id));
    if let Some(purged) = log.purged().filter(|purged| !has(*purged)) {
        crate::warn([format!(
            "this log was trimmed up to entry {purged}, after the fork; earlier messages are lost"
        )]);
    }
    let sender = given.get_flag("send").then(|| {
        let nameservers = given.get_one::<String>("namesrv").cloned();
        let nameservers = nameservers.unwrap_or_else(|| conf.node.nameservers.addresses.join(";"));
        Sender::connect(&nameservers, &conf.group.broker_name)
    });
    let sender = sender.transpose()?;
    let from = given.get_one::<u64>("from").copied().unwrap_or(0);
    let (mut outcomes, mut changes) = (Outcomes::default(), BTreeSet::new());
    let damaged = tail::read(log, has, |ops, records| {
        outcomes.read(ops, records);
        changes.extend(ops.iter().flat_map(lost_changes));
        Ok(())
    })?;
    if damaged > 0 {
        crate::warn([format!(
            "{damaged} damaged entries are skipped. After a power loss, these are usually writes \
             that this member never acknowledged. Compare with the other members of this region"
        )]);
    }
    let (mut messages, mut open) = (0_u64, 0_u64);
    tail::read(log, has, |ops, records| {
        for (record, is_copy) in records.iter().copied().zip(are_copies(ops)) {
            let (at, fate) = (record.physical_offset(), outcomes.fate(record, is_copy));
            match (fate, &sender) {
                _ if at < from || fate == Fate::Skip => continue,
                (Fate::Resend, Some(sender)) => sender.send(record).with_context(|| {
                    format!("{messages} messages were sent; continue with --from {at}")
                })?,
                _ => {}
            }
            *if fate == Fate::Open {
                &mut open
            } else {
                &mut messages
            } += 1;
            list(record, fate, out)?;
        }
        Ok(())
    })?;
    for change in &changes {
        out.text(format!("not salvaged, repeat it: {change}"))?;
    }
    let last = log.last().unwrap_or_default();
    let verb = if sender.is_some() { "sent" } else { "found" };
    out.text(format!(
        "{verb} {messages} message(s); {open} open transaction(s); this log ends at entry {last}"
    ))?;
    let rejoins = given.get_flag("rejoin");
    if rejoins {
        fence.rejoin(&store)?;
        out.text("the next start of this member replaces its log with that of the takeover")?;
    }
    store.close()?;
    out.value(&json!({
        "messages": messages, "sent": sender.is_some(), "openTransactions": open,
        "lostChanges": changes, "term": last.term, "index": last.index, "rejoins": rejoins,
        "damagedEntries": damaged,
    }))?;
    out.flush()
}

/// Changes by operators. A lost revocation would go unnoticed.
fn lost_changes(op: &Op) -> Vec<String> {
    let of_table = |write: &command::Write| match u16::try_from(write.table).ok()? {
        table::USERS | table::ACCOUNTS => Some("users were changed or deleted".to_owned()),
        table::POLICIES => Some("policies were changed or deleted".to_owned()),
        table::LINKS => Some("topic links were changed or deleted".to_owned()),
        _ => None,
    };
    match op {
        Op::Step(step) => step.writes.iter().filter_map(of_table).collect(),
        Op::PutTopic(_) | Op::DeleteTopic(_) => vec!["topics were changed or deleted".to_owned()],
        Op::PutGroup(_) | Op::DeleteGroup(_) => {
            vec!["consumer groups were changed or deleted".to_owned()]
        }
        _ => Vec::new(),
    }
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
