//! Standard output, which may be closed: `start | head -1` still has to start every server.

use std::io::{Write, stdout};

pub(super) fn write(text: &str) {
    let mut out = stdout().lock();
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

pub(super) fn say(line: &str) {
    write(&format!("{line}\n"));
}

/// The word as any POSIX shell reads it back.
pub(super) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%=,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_special_characters_need_quotes() {
        assert_eq!(quoted("/tmp/a-b"), "/tmp/a-b");
        assert_eq!(quoted(""), "''");
        assert_eq!(quoted("it's $a"), r"'it'\''s $a'");
    }
}
