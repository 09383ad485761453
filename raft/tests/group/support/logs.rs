//! What the members log. All tests of this program share it, so a test looks for lines that name its own group.

use std::io::{self, Write};

use parking_lot::Mutex;

static LINES: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Kept;

impl Write for Kept {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if std::env::var_os("RUST_LOG").is_some() {
            print!("{}", String::from_utf8_lossy(bytes));
        }
        LINES.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Lower lines that tests look for.
const MORE: &str =
    "raftmq_raft::core_watch=info,raftmq_raft::level=info,raftmq_raft::prompt_election=info";

/// Keeps warnings and errors from now on, and what `RUST_LOG` names, which is printed too.
pub fn keep() {
    let more = std::env::var("RUST_LOG").unwrap_or_default();
    let filter = format!("warn,{},{MORE},{more}", raftmq_raft::LOG_FILTER);
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false)
        .with_writer(|| Kept);
    // Only the first test can set the logger.
    drop(logs.try_init());
}

/// Whether any line contains a text.
pub fn contains(text: &str) -> bool {
    String::from_utf8_lossy(&LINES.lock()).contains(text)
}

/// The lines of a group that contain a text.
pub fn said(group: &str, text: &str) -> Vec<String> {
    let lines = LINES.lock();
    let lines = String::from_utf8_lossy(&lines);
    // Some lines have the name in quotes.
    let of_group = [format!("group={group} "), format!("group=\"{group}\" ")];
    let wanted =
        |line: &&str| of_group.iter().any(|group| line.contains(group)) && line.contains(text);
    lines.lines().filter(wanted).map(str::to_owned).collect()
}
