//! Changes keys of a conf file and leaves everything else in it as it is.

use std::collections::HashMap;

use super::encoding::{Encoding, in_bytes};
use super::value::{QUOTES, clean_value, split_comment, trim_blanks};
use super::{
    ends_in_continuation, format, natural_lines, natural_lines_with_ends, parse, split_line_end,
};

/// A value that cannot stand in a conf file: whatever quotes are put around it, [`clean_value`] reads another value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{value}' cannot be written to a config file: remove its quotes or its '#'")]
pub struct Unwritable {
    /// The value.
    pub value: String,
}

/// Sets some keys of a conf file to new values, in quotes where [`clean_value`] would otherwise read another value. Comments, order, encoding,
/// line ends and all other lines stay as they are. Of a key that occurs several times, the last occurrence is changed; keys not yet in
/// the file are appended.
///
/// `changes` names each key once. `is_key(written, key)` says whether `written`, a key in the file, is the `key` of a change.
///
/// # Errors
/// When a value cannot be written into a conf file.
pub fn update(
    bytes: &[u8],
    changes: &[(&str, &str)],
    is_key: impl Fn(&str, &str) -> bool,
) -> Result<Vec<u8>, Unwritable> {
    let encoding = Encoding::of(bytes);
    let text = &*in_bytes(bytes);
    let parsed = parse(text);
    let end = natural_lines_with_ends(text)
        .next()
        .map(|line| split_line_end(line).1);
    let end = end.filter(|end| !end.is_empty()).unwrap_or(b"\n");
    let mut replacement = HashMap::new();
    let mut appended = Vec::new();
    for (key, value) in changes {
        let entry = parsed.entries.iter().rev().find(|e| is_key(&e.key, key));
        match entry {
            Some(entry) => {
                replacement.insert(entry.line, (entry, key, value));
            }
            None => {
                appended.extend_from_slice(line(key, value, "")?.as_bytes());
                appended.extend_from_slice(end);
            }
        }
    }
    let mut out = Vec::with_capacity(text.len() + appended.len() + 16);
    let mut skip = 0;
    for (at, old) in natural_lines_with_ends(text).enumerate() {
        if skip > 0 {
            skip -= 1;
        } else if let Some((entry, key, value)) = replacement.get(&(at + 1)) {
            let comment = if entry.lines == 1 { comment(old) } else { "" };
            out.extend_from_slice(line(key, value, comment)?.as_bytes());
            let own_end = Some(split_line_end(old).1).filter(|end| !end.is_empty());
            out.extend_from_slice(own_end.unwrap_or(end));
            skip = entry.lines - 1;
        } else {
            out.extend_from_slice(old);
        }
    }
    if !appended.is_empty() {
        if !matches!(out.last(), None | Some(b'\n' | b'\r')) {
            out.extend_from_slice(end);
        }
        // If the file ends in a continuation, the first appended line would become part of it: an empty line ends it.
        if natural_lines(&out).last().is_some_and(ends_in_continuation) {
            out.extend_from_slice(end);
        }
    }
    out.extend_from_slice(&appended);
    Ok(encoding.write(out))
}

/// A line, without its line end, from which [`clean_value`] reads this value. `comment` follows the value, unless the line would then be read
/// differently.
fn line(key: &str, value: &str, comment: &str) -> Result<String, Unwritable> {
    let with_quotes = QUOTES.map(|(open, close)| format!("{open}{value}{close}"));
    let ways = std::iter::once(value.to_owned()).chain(with_quotes);
    let says = |way: &str, comment: &str| {
        let mut line = format(key, way);
        line.pop();
        if !comment.is_empty() {
            line.push(' ');
            line.push_str(comment);
        }
        let parsed = parse(line.as_bytes());
        let is_whole = parsed.entries.len() == 1 && !ends_in_continuation(line.as_bytes());
        let found = parsed.value(key).filter(|_| is_whole);
        (found.map(clean_value) == Some(value)).then_some(line)
    };
    let ways: Vec<String> = ways.collect();
    let found = ways.iter().find_map(|way| says(way, comment));
    let found = found.or_else(|| ways.iter().find_map(|way| says(way, "")));
    found.ok_or_else(|| Unwritable {
        value: value.to_owned(),
    })
}

/// The comment behind the value of a line, as it is written; nothing if it is not UTF-8.
fn comment(line: &[u8]) -> &str {
    let text = trim_blanks(std::str::from_utf8(line).unwrap_or_default());
    let parsed = parse(text.as_bytes());
    let value = parsed.entries.first().map_or("", |entry| &*entry.value);
    let (_, comment) = split_comment(value);
    let at = text.len().saturating_sub(comment.len());
    text.get(at..).filter(|end| *end == comment).unwrap_or("")
}
