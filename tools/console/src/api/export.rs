//! Exports a topic's messages or a consumer group's dead letters: completely, or not at all.

use std::borrow::Cow;

use hyper::StatusCode;
use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use raftmq_admin::command::message_filter::{Filter, plain_body};
use raftmq_proto::message::name;
use raftmq_proto::message::record::RecordRef;
use serde::Deserialize;
use serde_json::Value;

use super::record::detail;
use super::scan;
use crate::brokers::Brokers;
use crate::http::{Failure, Response, Result, response};

const BYTES_MAX: usize = 32 * 1024 * 1024;
/// Fields of a message's JSON. `body` follows if the body is text, and else `bodyBase64`.
const COLUMNS: [&str; 9] = [
    "msgId",
    "originTopic",
    "storeTimestamp",
    "reconsumeTimes",
    "tag",
    "keys",
    "broker",
    "position",
    "properties",
];

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Csv,
    Jsonl,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Export {
    /// A consumer group, or a topic.
    #[serde(alias = "topic")]
    group: String,
    format: Format,
    from: Option<i64>,
    to: Option<i64>,
    #[serde(default)]
    tag: String,
    #[serde(default)]
    body: String,
    #[serde(default)]
    key: String,
}

pub(super) async fn export(brokers: &Brokers, export: Export) -> Result<Response> {
    // This also keeps the name harmless in a header.
    name::check_group(&export.group).map_err(|it| Failure::invalid(it.to_string()))?;
    write(
        brokers,
        &name::dlq_topic(&export.group),
        "dead-letters",
        &export,
    )
    .await
}

pub(super) async fn messages(brokers: &Brokers, export: Export) -> Result<Response> {
    name::check_topic(&export.group).map_err(|it| Failure::invalid(it.to_string()))?;
    write(brokers, &export.group, "messages", &export).await
}

async fn write(brokers: &Brokers, topic: &str, kind: &str, export: &Export) -> Result<Response> {
    let filter = Filter {
        tag: &export.tag,
        body: &export.body,
        key: &export.key,
        ..Filter::default()
    };
    let queues = scan::queues(brokers, topic, export.from, export.to).await?;
    let (mut out, content_type, extension) = match export.format {
        // Without the byte order mark, Excel misreads UTF-8.
        Format::Csv => {
            let head = format!("\u{feff}{},body,bodyBase64\r\n", COLUMNS.join(","));
            (head.into_bytes(), "text/csv; charset=utf-8", "csv")
        }
        Format::Jsonl => (Vec::new(), "application/x-ndjson", "jsonl"),
    };
    for queue in queues.complete()?.into_iter().flat_map(|it| it.1) {
        let write = |record: &RecordRef<'_>| {
            if !filter.matches(record) {
                return Ok(());
            }
            let message = detail(&queue.group.name, record);
            match export.format {
                Format::Csv => write_row(&mut out, &message, plain_body(record).as_deref())?,
                Format::Jsonl => out.extend(format!("{message}\n").bytes()),
            }
            if out.len() > BYTES_MAX {
                let text = format!("the export exceeds {BYTES_MAX} bytes: narrow the time range");
                return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, text));
            }
            Ok(())
        };
        queue
            .read(brokers, topic, queue.unread.clone(), write)
            .await?;
    }
    let file = format!(
        "attachment; filename=\"{kind}-{}.{extension}\"",
        export.group
    );
    let file = HeaderValue::try_from(file).map_err(Failure::upstream)?;
    let mut response = response(content_type, out);
    response.headers_mut().insert(CONTENT_DISPOSITION, file);
    Ok(response)
}

fn write_row(out: &mut Vec<u8>, message: &Value, body: Option<&[u8]>) -> Result<()> {
    let cell = |column: &str| match &message[column] {
        Value::Null => Cow::from(""),
        Value::String(text) => text.into(),
        other => other.to_string().into(),
    };
    let body = match body.map(std::str::from_utf8) {
        Some(Ok(text)) if !text.contains('\0') => [text.into(), "".into()],
        _ => ["".into(), cell("bodyBase64")],
    };
    let cells = COLUMNS.map(cell).into_iter().chain(body);
    let mut writer = csv::WriterBuilder::new()
        .quote_style(csv::QuoteStyle::Always)
        .terminator(csv::Terminator::CRLF)
        .from_writer(out);
    let written = writer.write_record(cells.map(|it| without_formula(&it)));
    written.map_err(Failure::upstream)?;
    writer.flush().map_err(Failure::upstream)
}

/// Puts an apostrophe before what a spreadsheet would evaluate. Where lists are separated by
/// semicolons or tabs, it ignores this file's quotes, so a cell can also begin after one of those
/// or after a line break.
fn without_formula(text: &str) -> String {
    let (mut safe, mut begins_cell) = (String::with_capacity(text.len()), true);
    for c in text.chars() {
        if begins_cell && "=+-@＝＋－＠".contains(c) {
            safe.push('\'');
        }
        safe.push(c);
        begins_cell = ";\t\r\n".contains(c) || begins_cell && (c.is_whitespace() || c == '"');
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_begins_a_formula() {
        for (text, safe) in [
            ("=1+1", "'=1+1"),
            (" \t@SUM(A1)", " \t'@SUM(A1)"),
            ("a;-1\n\"+2", "a;'-1\n\"'+2"),
            ("＝1", "'＝1"),
            ("a=b, c-d", "a=b, c-d"),
        ] {
            assert_eq!(without_formula(text), safe);
        }
    }
}
