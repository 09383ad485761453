//! The text of a conf file, in `java.util.Properties` syntax.
//!
//! [`parse`] reads its entries, [`update()`] changes some of them, and [`clean_value`] returns a value without the blanks, quotes and comments
//! around it. Which keys exist is the caller's business.
//!
//! | syntax | meaning |
//! |---|---|
//! | `key=value`, `key = value`, `key: value`, `key value` | one entry; blanks around the separator are dropped, blanks after the value are kept |
//! | `# text`, `! text` | comment, when it is the first character that is not blank |
//! | `\` at the end of a line | the next line goes on, without its leading blanks |
//! | `\t` `\n` `\r` `\f` `\uXXXX` | that character; before any other character the backslash is dropped |
//!
//! Text is UTF-8 or UTF-16, with a byte order mark or without. A line that is neither is read as ISO-8859-1, as Java reads all lines, and
//! reported as a problem. All kinds of Unicode whitespace count as blanks, and invisible characters are dropped.

mod encoding;
#[cfg(test)]
mod tests;
mod update;
mod value;

use std::borrow::Cow;

pub use encoding::in_bytes;
pub use update::{Unwritable, update};
pub use value::{boolean, clean_value, integer, trim_blanks};

/// One `key=value` of a file, in file order. A key may occur several times; the last one counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key, with escapes resolved. Never trimmed further than the syntax says.
    pub key: String,
    /// The value, with escapes resolved, and with the blanks at its end.
    pub value: String,
    /// Number of the line the entry starts on, from 1.
    pub line: usize,
    /// How many lines the entry takes (more than one when continued by `\`).
    pub lines: usize,
}

/// Something in the text that is not what its author meant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct Problem {
    /// Line number, from 1.
    pub line: usize,
    /// What is wrong, and what was done instead.
    pub what: String,
}

/// What [`parse`] found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parsed {
    /// All entries in file order.
    pub entries: Vec<Entry>,
    /// What could not be read as written. Never fatal: the entry is kept with its literal text.
    pub problems: Vec<Problem>,
}

impl Parsed {
    /// The value that counts for `key`: the last one in the file.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.entries
            .iter()
            .rev()
            .find(|e| e.key == key)
            .map(|e| e.value.as_str())
    }

    /// The entries that count, in file order: of several entries with the same key, only the last.
    pub fn effective(&self) -> impl Iterator<Item = &Entry> {
        let mut last = std::collections::HashMap::with_capacity(self.entries.len());
        for (at, entry) in self.entries.iter().enumerate() {
            last.insert(entry.key.as_str(), at);
        }
        self.entries
            .iter()
            .enumerate()
            .filter(move |(at, entry)| last.get(entry.key.as_str()) == Some(at))
            .map(|(_, entry)| entry)
    }
}

/// Reads the text of a properties file. Takes any bytes.
pub fn parse(bytes: &[u8]) -> Parsed {
    let bytes = in_bytes(bytes);
    let mut parsed = Parsed::default();
    let mut unreadable = Vec::new();
    let mut clean = Vec::with_capacity(bytes.len());
    for (at, line) in natural_lines_with_ends(&bytes).enumerate() {
        let text = std::str::from_utf8(line).map_or_else(
            |_| {
                unreadable.push(at + 1);
                line.iter().copied().map(char::from).collect()
            },
            Cow::Borrowed,
        );
        let line: String = text.chars().filter_map(visible).collect();
        clean.extend_from_slice(line.as_bytes());
    }
    let mut lines = natural_lines(&clean).enumerate();
    while let Some((at, first)) = lines.next() {
        let first = skip_blanks(first);
        if matches!(first.first(), None | Some(b'#' | b'!')) {
            continue;
        }
        let mut text = first.to_vec();
        let mut taken = 1;
        while ends_in_continuation(&text) {
            text.pop();
            match lines.next() {
                Some((_, next)) => text.extend_from_slice(skip_blanks(next)),
                None => break,
            }
            taken += 1;
        }
        let (key, value) = split_entry(&text);
        let line = at + 1;
        let key = unescape(key, line, &mut parsed.problems);
        let value = unescape(value, line, &mut parsed.problems);
        if unreadable
            .iter()
            .any(|at| (line..line + taken).contains(at))
        {
            parsed.problems.push(Problem {
                line,
                what: format!(
                    "is not UTF-8 and was read as ISO-8859-1: {key} = '{value}'. If that is wrong, \
                     save the file as UTF-8"
                ),
            });
        }
        parsed.entries.push(Entry {
            key,
            value,
            line,
            lines: taken,
        });
    }
    parsed
}

/// One line `key=value` with its line end, escaped so that [`parse`] gives back the same pair.
pub fn format(key: &str, value: &str) -> String {
    let mut out = String::with_capacity(key.len() + value.len() + 2);
    escape(key, true, &mut out);
    out.push('=');
    escape(value, false, &mut out);
    out.push('\n');
    out
}

/// Replaces Unicode whitespace with a blank, and drops invisible characters: text copied from web pages and documents has both.
fn visible(c: char) -> Option<char> {
    match c {
        '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}' => None,
        c if !c.is_ascii() && c.is_whitespace() => Some(' '),
        c => Some(c),
    }
}

fn natural_lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    natural_lines_with_ends(bytes).map(|line| split_line_end(line).0)
}

/// A line, and its `\n`, `\r` or `\r\n`.
fn split_line_end(line: &[u8]) -> (&[u8], &[u8]) {
    let content = line.iter().rposition(|b| !matches!(b, b'\n' | b'\r'));
    line.split_at(content.map_or(0, |at| at + 1))
}

/// Lines with their `\n`, `\r` or `\r\n`.
fn natural_lines_with_ends(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let end = match rest.iter().position(|b| matches!(b, b'\n' | b'\r')) {
            Some(at) if rest.get(at..at + 2) == Some(b"\r\n") => at + 2,
            Some(at) => at + 1,
            None => rest.len(),
        };
        let (line, after) = rest.split_at(end);
        rest = after;
        Some(line)
    })
}

fn skip_blanks(line: &[u8]) -> &[u8] {
    let start = line
        .iter()
        .position(|b| !is_blank(*b))
        .unwrap_or(line.len());
    line.get(start..).unwrap_or_default()
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\x0c')
}

/// Whether a line continues on the next one. An even number of backslashes at its end are escaped backslashes, not a continuation.
fn ends_in_continuation(text: &[u8]) -> bool {
    text.iter().rev().take_while(|b| **b == b'\\').count() % 2 == 1
}

fn split_entry(text: &[u8]) -> (&[u8], &[u8]) {
    let mut escaped = false;
    let key_end = text
        .iter()
        .position(|&byte| {
            let ends = !escaped && (is_blank(byte) || matches!(byte, b'=' | b':'));
            escaped = byte == b'\\' && !escaped;
            ends
        })
        .unwrap_or(text.len());
    let (key, rest) = text.split_at(key_end);
    let rest = skip_blanks(rest);
    let value = match rest.split_first() {
        Some((b'=' | b':', after)) => skip_blanks(after),
        _ => rest,
    };
    (key, value)
}

fn unescape(text: &[u8], line: usize, problems: &mut Vec<Problem>) -> String {
    // `text` is valid UTF-8: the UTF-8 text of the file was split at ASCII characters only.
    let text = String::from_utf8_lossy(text);
    // UTF-16 units, because a character outside the basic plane is written as two \uXXXX.
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        if c != '\\' {
            units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
            continue;
        }
        let Some(escaped) = rest.next() else {
            break; // a lone backslash at the end of the file
        };
        match escaped {
            't' => units.push(u16::from(b'\t')),
            'n' => units.push(u16::from(b'\n')),
            'r' => units.push(u16::from(b'\r')),
            'f' => units.push(0x0c),
            'u' => match rest.as_str().get(..4).and_then(hex_unit) {
                Some(unit) => {
                    units.push(unit);
                    rest = rest.as_str().get(4..).unwrap_or_default().chars();
                }
                None => {
                    problems.push(Problem {
                        line,
                        what: r"\u is not followed by four hex digits; taken as the letter u"
                            .to_owned(),
                    });
                    units.push(u16::from(b'u'));
                }
            },
            other => units.extend_from_slice(other.encode_utf16(&mut [0; 2])),
        }
    }
    String::from_utf16_lossy(&units)
}

fn hex_unit(digits: &str) -> Option<u16> {
    digits.chars().try_fold(0u16, |unit, digit| {
        let value = digit.to_digit(16)?;
        Some(unit << 4 | u16::try_from(value).ok()?)
    })
}

fn escape(text: &str, is_key: bool, out: &mut String) {
    use std::fmt::Write;
    for (at, c) in text.chars().enumerate() {
        match c {
            ' ' if is_key || at == 0 => out.push_str("\\ "),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\x0c' => out.push_str("\\f"),
            '\\' => out.push_str("\\\\"),
            '=' | ':' | '#' | '!' if is_key || at == 0 => {
                out.push('\\');
                out.push(c);
            }
            ' '..='~' => out.push(c),
            _ => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    write!(out, "\\u{unit:04X}").expect("a String takes every write");
                }
            }
        }
    }
}
