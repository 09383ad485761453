//! Where a command's result goes: text for people, JSON for programs.

use std::io::{self, BufWriter, Write};

use serde_json::Value;

/// Standard output, or a buffer in tests.
pub(crate) struct Output {
    to: Box<dyn Write>,
    json: bool,
}

impl Output {
    pub(crate) fn stdout(json: bool) -> Output {
        Self::new(Box::new(BufWriter::new(io::stdout())), json)
    }

    pub(crate) fn new(to: Box<dyn Write>, json: bool) -> Output {
        Output { to, json }
    }

    /// Whether JSON is wanted.
    pub(crate) fn json(&self) -> bool {
        self.json
    }

    /// Writes a line of text, unless JSON is wanted.
    pub(crate) fn text(&mut self, line: impl AsRef<str>) -> anyhow::Result<()> {
        if !self.json {
            writeln!(self.to, "{}", line.as_ref())?;
        }
        Ok(())
    }

    /// Writes a line of JSON, if it is wanted.
    pub(crate) fn value(&mut self, value: &Value) -> anyhow::Result<()> {
        if self.json {
            writeln!(self.to, "{value}")?;
        }
        Ok(())
    }

    /// Writes the last line of JSON, if it is wanted, and flushes the output.
    pub(crate) fn finish(&mut self, value: &Value) -> anyhow::Result<()> {
        self.value(value)?;
        self.flush()
    }

    pub(crate) fn flush(&mut self) -> anyhow::Result<()> {
        Ok(self.to.flush()?)
    }
}
