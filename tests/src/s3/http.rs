//! As much HTTP/1.1 as passes between a broker and its bucket.

use std::io::{BufRead, Read, Write};

use anyhow::{Context, Result, ensure};

/// A request or a response.
#[derive(Debug)]
pub(super) struct Message {
    /// The first line and the headers, with the empty line.
    pub(super) head: String,
    pub(super) body: Vec<u8>,
    is_chunked: bool,
}

impl Message {
    /// The response to a HEAD request announces a body that it does not have.
    pub(super) fn read(from: &mut impl BufRead, has_body: bool) -> Result<Message> {
        let (mut head, mut body) = (String::new(), Vec::new());
        while !head.ends_with("\r\n\r\n") {
            ensure!(from.read_line(&mut head)? > 0, "the connection is closed");
        }
        let lower = head.to_ascii_lowercase();
        let header = |name| lower.lines().find_map(|line| line.strip_prefix(name));
        let is_chunked = has_body && header("transfer-encoding:").is_some();
        if has_body && let Some(length) = header("content-length:") {
            append(from, length.trim().parse()?, &mut body)?;
        } else if is_chunked {
            loop {
                let mut line = String::new();
                from.read_line(&mut line)?;
                let length = usize::from_str_radix(line.trim(), 16).context("a chunk's size")?;
                append(from, length, &mut body)?;
                from.read_line(&mut line)?;
                if length == 0 {
                    break;
                }
            }
        }
        Ok(Message {
            head,
            body,
            is_chunked,
        })
    }

    pub(super) fn write(&self, to: &mut impl Write) -> Result<()> {
        to.write_all(self.head.as_bytes())?;
        if !self.is_chunked {
            return Ok(to.write_all(&self.body)?);
        }
        if !self.body.is_empty() {
            let size = format!("{:x}\r\n", self.body.len());
            to.write_all(&[size.as_bytes(), &self.body, b"\r\n"].concat())?;
        }
        Ok(to.write_all(b"0\r\n\r\n")?)
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = headers.find(|it| it.0.eq_ignore_ascii_case(name))?;
        Some(value.trim())
    }

    /// A word of the first line: a request's method and path, or a response's version and status.
    pub(super) fn word(&self, nth: usize) -> &str {
        self.head.split(' ').nth(nth).unwrap_or_default()
    }
}

fn append(from: &mut impl Read, length: usize, to: &mut Vec<u8>) -> Result<()> {
    to.reserve(length);
    let read = from.take(length as u64).read_to_end(to)?;
    ensure!(read == length, "the connection is closed within a body");
    Ok(())
}
