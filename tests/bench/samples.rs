//! Results for programs to read: a line `NAME VALUE` for each, in the file that `RAFTMQ_SAMPLES`
//! names. Each round repeats its names. `tests/figures` makes the manual's tables from them.

use std::fs::File;
use std::io::Write as _;

use anyhow::{Context, Result};

pub(crate) fn record(name: &str, value: f64) -> Result<()> {
    let Some(path) = std::env::var_os("RAFTMQ_SAMPLES") else {
        return Ok(());
    };
    let file = File::options().create(true).append(true).open(&path);
    file.and_then(|mut file| writeln!(file, "{name} {value}"))
        .with_context(|| format!("append to {}", path.display()))
}
