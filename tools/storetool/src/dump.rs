//! `storetool dump`: the entries of one segment file.

use anyhow::{Context as _, bail, ensure};
use clap::ArgMatches;
use raftmq_proto::command::{Command, OffsetRow, Op, Write};
use raftmq_proto::message::properties;
use raftmq_proto::message::record::{RecordRef, records};
use raftmq_proto::table;
use raftmq_store::EntryKind;
use raftmq_store::entry::{HEADER, Header};
use raftmq_store::inspect::{Found, SegmentName, SegmentScan};
use serde_json::{Value, json};

use super::output::Output;
use super::{flag, number_option, path, path_arg};

pub(crate) fn command() -> clap::Command {
    clap::Command::new("dump")
        .about("Prints the entries of a segment file, also while its member runs")
        .args([
            path_arg("segment", "FILE")
                .help("Commit log segment file, with its original 20-digit name"),
            number_option("from", "POSITION").help("Start at this log position"),
            number_option("count", "N").help("Maximum number of entries to print"),
            flag("records").help("Also print the message records of each entry"),
        ])
}

pub(crate) fn run(given: &ArgMatches, out: &mut Output) -> anyhow::Result<()> {
    let path = &path(given, "segment");
    let start = SegmentName::start_of(path).with_context(|| {
        format!(
            "{}: a segment file is named by its position, in 20 digits",
            path.display()
        )
    })?;
    let meta =
        std::fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(meta.is_file(), "{} is not a file", path.display());
    let end = start + meta.len();
    let from = given.get_one("from").copied().unwrap_or(start);
    ensure!(
        (start..=end).contains(&from),
        "--from {from}: {} contains positions {start} to {end}",
        path.display()
    );
    let mut scan = SegmentScan::open(path, start, meta.len())?;
    let mut last: Option<Header> = None;
    let mut left = given.get_one("count").copied().unwrap_or(u64::MAX);
    out.text(format!(
        "{:>12} {:>6} {:>16} {:>10}  {:<10} {:<5} chain",
        "index", "term", "position", "size", "kind", "crc"
    ))?;
    while left > 0 {
        let Some(found) = scan.step()? else { break };
        match found {
            Found::Entry { header, raw } => {
                if header.position >= from {
                    left -= 1;
                    entry(&header, true, chain(last.as_ref(), &header), out)?;
                    if given.get_flag("records") {
                        contents(&header, &raw, out)?;
                    }
                }
                last = Some(header);
            }
            Found::Damage {
                position,
                end,
                what,
                header,
                ..
            } => {
                if position >= from {
                    if let Some(header) = header {
                        left -= 1;
                        entry(&header, false, chain(last.as_ref(), &header), out)?;
                    }
                    damage(position, end, &what, out)?;
                }
                last = None;
            }
            Found::Blank { position } => place("blank end", position, end, out)?,
            Found::Unwritten { position } => place("zeros", position, end, out)?,
        }
    }
    out.flush()
}

/// Whether an entry continues the one before it; `None` when that one is not known.
fn chain(last: Option<&Header>, header: &Header) -> Option<bool> {
    let last = last?;
    let follows = header.id.index == last.id.index + 1 && header.id.term >= last.id.term;
    Some(follows && header.prev_crc == last.crc)
}

pub(crate) fn kind_name(kind: EntryKind) -> &'static str {
    match kind {
        EntryKind::Blank => "blank",
        EntryKind::Data => "data",
        EntryKind::Membership => "membership",
    }
}

fn entry(header: &Header, crc: bool, chain: Option<bool>, out: &mut Output) -> anyhow::Result<()> {
    let word = |right: bool| if right { "ok" } else { "WRONG" };
    out.text(format!(
        "{:>12} {:>6} {:>16} {:>10}  {:<10} {:<5} {}",
        header.id.index,
        header.id.term,
        header.position,
        header.size,
        kind_name(header.kind),
        word(crc),
        chain.map_or("-", word)
    ))?;
    out.value(&json!({
        "index": header.id.index,
        "term": header.id.term,
        "position": header.position,
        "size": header.size,
        "kind": kind_name(header.kind),
        "crc": crc,
        "chain": chain,
    }))
}

fn damage(position: u64, end: u64, what: &str, out: &mut Output) -> anyhow::Result<()> {
    out.text(format!("  corruption at {position}..{end}: {what}"))?;
    out.value(&json!({"damage": what, "position": position, "end": end}))
}

fn place(what: &str, position: u64, end: u64, out: &mut Output) -> anyhow::Result<()> {
    out.text(format!("  {what} at {position}..{end}"))?;
    out.value(&json!({"filler": what, "position": position, "end": end}))
}

/// Fields of a member, an operation or a record inside an entry, in the order in which they are
/// printed.
type Fields = Vec<(&'static str, Value)>;

/// The members, the operations and the records of an entry.
fn contents(header: &Header, raw: &[u8], out: &mut Output) -> anyhow::Result<()> {
    let body = raw.get(HEADER..).unwrap_or_default();
    match header.kind {
        EntryKind::Blank => return Ok(()),
        EntryKind::Membership => {
            let members = match raftmq_raft::offline::members(body) {
                Ok(members) => members,
                Err(what) => return line(vec![("wrong", json!(what))], out),
            };
            for member in members {
                let fields = vec![
                    ("member", json!(member.id)),
                    ("address", json!(member.address)),
                    ("voter", json!(member.voter)),
                ];
                line(fields, out)?;
            }
            return Ok(());
        }
        EntryKind::Data => {}
    }
    let Some((command, rest)) = body.split_at_checked(header.command_len as usize) else {
        bail!("entry {}: its command length exceeds the entry", header.id);
    };
    match Command::decode(command) {
        Ok(command) => {
            for op in &command.ops {
                line(operation(op), out)?;
            }
        }
        Err(error) => line(vec![("wrong", json!(error.to_string()))], out)?,
    }
    let mut position = header.position + (HEADER + command.len()) as u64;
    for record in records(rest) {
        match record {
            Ok(record) => {
                line(record_fields(&record, position), out)?;
                position += u64::from(record.total_size());
            }
            Err(error) => {
                let wrong = json!(error.to_string());
                line(vec![("record", json!(position)), ("wrong", wrong)], out)?;
            }
        }
    }
    Ok(())
}

fn operation(op: &Op) -> Fields {
    let text = |bytes: &[u8]| json!(String::from_utf8_lossy(bytes));
    let (name, mut fields): (_, Fields) = match op {
        Op::PutTopic(put) => ("PutTopic", vec![("config", text(&put.config_json))]),
        Op::DeleteTopic(delete) => ("DeleteTopic", vec![("topic", json!(delete.topic))]),
        Op::PutGroup(put) => ("PutGroup", vec![("config", text(&put.config_json))]),
        Op::DeleteGroup(delete) => (
            "DeleteGroup",
            vec![
                ("group", json!(delete.group)),
                ("cleanOffset", json!(delete.clean_offset)),
            ],
        ),
        Op::SaveOffsets(save) => {
            let row = |row: &OffsetRow| {
                let reset = if row.reset { " reset" } else { "" };
                let (topic, queue_id, offset) = (&row.topic, row.queue_id, row.offset);
                format!("{} {topic}/{queue_id}={offset}{reset}", row.group)
            };
            let rows: Vec<String> = save.rows.iter().map(row).collect();
            ("SaveOffsets", vec![("rows", json!(rows))])
        }
        Op::PutKv(put) => (
            "PutKv",
            vec![
                ("namespace", json!(put.namespace)),
                ("key", json!(put.key)),
                ("value", text(&put.value)),
            ],
        ),
        Op::DeleteKv(delete) => (
            "DeleteKv",
            vec![
                ("namespace", json!(delete.namespace)),
                ("key", json!(delete.key)),
            ],
        ),
        Op::TrimLog(trim) => ("TrimLog", vec![("position", json!(trim.position))]),
        Op::Expire(expire) => (
            "Expire",
            vec![
                ("topic", json!(expire.topic)),
                ("minimums", json!(expire.minimums)),
            ],
        ),
        Op::StartQueue(start) => (
            "StartQueue",
            vec![
                ("topic", json!(start.topic)),
                ("queueId", json!(start.queue_id)),
                ("offset", json!(start.offset)),
            ],
        ),
        Op::Step(step) => {
            let writes: Vec<String> = step.writes.iter().map(write).collect();
            let records = json!(step.records);
            (
                "Step",
                vec![("records", records), ("writes", json!(writes))],
            )
        }
    };
    fields.insert(0, ("operation", json!(name)));
    fields
}

/// `table key=value`, or `table -key` for a row that is deleted; in hexadecimal. Secrets are
/// masked.
fn write(write: &Write) -> String {
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    let is_secret = u16::try_from(write.table).is_ok_and(table::holds_secrets);
    let table = u16::try_from(write.table).ok().and_then(table::name);
    let table = table.map_or_else(|| write.table.to_string(), str::to_owned);
    let mut key = hex(&write.key);
    if let Some(nth) = write.record {
        key.push_str(&format!("<record {nth}>"));
    }
    match &write.value {
        Some(_) if is_secret => format!("{table} {key}=******"),
        Some(value) => format!("{table} {key}={}", hex(value)),
        None => format!("{table} -{key}"),
    }
}

fn record_fields(record: &RecordRef<'_>, position: u64) -> Fields {
    let mut fields = vec![
        ("record", json!(position)),
        ("topic", json!(record.topic())),
        ("queueId", json!(record.queue_id())),
        ("queueOffset", json!(record.queue_offset())),
        ("physicalOffset", json!(record.physical_offset())),
        ("storeTime", json!(record.store_timestamp())),
        ("keys", json!(record.property(properties::KEYS))),
        ("tags", json!(record.property(properties::TAGS))),
        ("bodySize", json!(record.body().len())),
    ];
    if let Err(error) = record.verify_body_crc() {
        fields.push(("wrong", json!(error.to_string())));
    }
    fields
}

/// Prints fields as a line: indented `name=value` pairs, or one JSON object.
fn line(fields: Fields, out: &mut Output) -> anyhow::Result<()> {
    if out.json() {
        let fields = fields.into_iter();
        let object = fields.map(|(name, value)| (name.to_owned(), value));
        return out.value(&Value::Object(object.collect()));
    }
    let given = fields.iter().filter(|(_, value)| !value.is_null());
    let text: Vec<String> = given
        .map(|(name, value)| match value.as_str() {
            Some(text) => format!("{name}={}", text.escape_debug()),
            None => format!("{name}={value}"),
        })
        .collect();
    out.text(format!("      {}", text.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_with_passwords_are_masked() {
        let shown = |table| write(&Write::put(table, &b"k"[..], &b"v"[..]));
        assert!(shown(table::POLICIES).ends_with(" 6b=76"));
        for table in [table::USERS, table::ACCOUNTS] {
            assert!(shown(table).ends_with(" 6b=******"));
        }
    }
}
