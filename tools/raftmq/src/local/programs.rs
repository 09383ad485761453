//! How the servers and tools are run: from `$RAFTMQ_BIN_DIR`, or else as this binary.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// A command that runs `mqbroker`, `mqadmin` or another program.
pub(super) fn command(name: &str) -> Result<Command> {
    let Some(dir) = std::env::var_os("RAFTMQ_BIN_DIR").filter(|dir| !dir.is_empty()) else {
        return this_binary_as(name);
    };
    let path = PathBuf::from(&dir).join(name);
    ensure!(path.is_file(), "{} has no {name}", dir.display());
    let mut command = Command::new(path);
    command.stdin(Stdio::null());
    Ok(command)
}

pub(super) fn this_binary_as(name: &str) -> Result<Command> {
    let mut command = Command::new(this_binary()?);
    command.arg0(name).stdin(Stdio::null());
    Ok(command)
}

pub(super) fn this_binary() -> Result<PathBuf> {
    std::env::current_exe().context("cannot find the path of this binary")
}

/// The variables that a script of `export NAME='VALUE'` lines sets.
pub(super) fn exports(script: &str) -> impl Iterator<Item = (&str, &str)> {
    script.lines().filter_map(|line| {
        let (name, value) = line.strip_prefix("export ")?.split_once('=')?;
        Some((name, value.trim_matches('\'')))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn exports_are_unquoted() {
        let found = Vec::from_iter(super::exports("# a=b\nexport A='-Db=c /d e'\n"));
        assert_eq!(found, [("A", "-Db=c /d e")]);
    }
}
