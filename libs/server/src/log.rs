//! The log of a process.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

pub use tracing_appender::non_blocking::WorkerGuard;
use tracing_appender::rolling::{RollingFileAppender, Rotation};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The filter of a server's log: `base`, changed by the key `logLevel` or, if the config does not
/// set it, by `$RUST_LOG`. Also returns warnings about the two.
pub fn log_filter(base: &str, log_level: Option<&str>) -> (EnvFilter, Vec<String>) {
    let variable = std::env::var("RUST_LOG").unwrap_or_default();
    let (source, wanted) = match log_level {
        Some(level) => ("configuration key logLevel", level),
        None => ("RUST_LOG", variable.trim()),
    };
    let mut warnings = Vec::new();
    if !["", wanted].contains(&variable.trim()) {
        warnings.push(format!(
            "RUST_LOG = '{variable}' is ignored, because logLevel = '{wanted}' is set too"
        ));
    }
    let allowed = "use off, error, warn, info, debug, trace, or a filter such as info,MODULE=debug";
    // A filter takes a misspelt level for the name of a module.
    let is_word = !wanted.is_empty() && wanted.chars().all(char::is_alphabetic);
    let mut base = base.to_owned();
    if is_word && wanted.parse::<LevelFilter>().is_err() {
        warnings.push(format!("{source} = '{wanted}' is not a level; {allowed}"));
        base.insert_str(0, "info,");
    }
    let filter = EnvFilter::try_new(format!("{base},{wanted}")).unwrap_or_else(|error| {
        warnings.push(format!(
            "{source} = '{wanted}' is ignored: {error}; {allowed}"
        ));
        EnvFilter::new(format!("info,{base}"))
    });
    (filter, warnings)
}

/// Starts the log of the whole process: daily files `NAME.<date>.log` in the folder `logDir`, of which `keep` are kept. Without a
/// folder it is standard error, in colours if `ansi`.
///
/// A thread of its own writes the files; when the disk cannot keep up, lines are dropped rather than requests delayed. Keep the
/// guard until the process ends: dropping it writes the lines that are still in memory.
///
/// # Errors
/// When the folder cannot be written to, or the process has a log already.
pub fn start_log(
    name: &str,
    log_dir: Option<&Path>,
    keep: usize,
    filter: EnvFilter,
    ansi: bool,
) -> io::Result<Option<WorkerGuard>> {
    let log = tracing_subscriber::fmt().with_env_filter(filter);
    let Some(dir) = log_dir else {
        let log = log.with_writer(io::stderr).with_ansi(ansi);
        return log.try_init().map(|()| None).map_err(io::Error::other);
    };
    let files = RollingFileAppender::builder()
        .rotation(Rotation::DAILY)
        .filename_prefix(name)
        .filename_suffix("log");
    // The appender would create a missing folder too, but print an error before it does.
    let files = fs::create_dir_all(dir).and_then(|()| files.build(dir).map_err(io::Error::other));
    let files = files.map_err(|error| {
        let dir = dir.display();
        io::Error::other(format!("logDir = '{dir}' cannot be used: {error}"))
    })?;
    let files = DailyFiles {
        files,
        dir: dir.to_path_buf(),
        name: name.to_owned(),
        keep,
        cleaned_on: today(),
    };
    files.remove_old();
    let (writer, guard) = tracing_appender::non_blocking(files);
    let log = log.with_writer(writer).with_ansi(false);
    log.try_init().map_err(io::Error::other)?;
    Ok(Some(guard))
}

/// The daily files, of which the oldest are removed when a day begins. The appender could do that itself, but it takes every file for its own
/// whose name begins with `name`, such as those of RocketMQ's brokers.
struct DailyFiles {
    files: RollingFileAppender,
    dir: PathBuf,
    name: String,
    keep: usize,
    /// The day on which old files were last removed.
    cleaned_on: u64,
}

impl DailyFiles {
    /// Removes all but the last files `NAME.<date>.log`. What cannot be removed stays: the log matters more.
    fn remove_old(&self) {
        let Ok(entries) = fs::read_dir(&self.dir) else {
            return;
        };
        let files = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut own: Vec<String> = files.filter(|file| is_daily(file, &self.name)).collect();
        own.sort();
        own.truncate(own.len().saturating_sub(self.keep.max(1)));
        for file in own {
            drop(fs::remove_file(self.dir.join(file)));
        }
    }
}

impl Write for DailyFiles {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let written = self.files.write(line)?;
        let today = today();
        if self.cleaned_on != today {
            self.cleaned_on = today;
            self.remove_old();
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.files.flush()
    }
}

/// Days since 1970, of UTC as the dates of the files.
fn today() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.map_or(0, |time| time.as_secs() / 86_400)
}

/// Whether a file is called `NAME.2026-01-31.log`, with any date.
fn is_daily(file: &str, name: &str) -> bool {
    let date = file
        .strip_prefix(name)
        .and_then(|rest| rest.strip_prefix('.')?.strip_suffix(".log"));
    date.is_some_and(|date| {
        let form = date
            .bytes()
            .map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
        form.eq(*b"0000-00-00")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RocketMQ's brokers write `broker.log` and `broker_default.log`, and a folder may have been theirs.
    #[test]
    fn only_old_files_of_this_log_are_removed() {
        let dir = std::env::temp_dir().join(format!("raftmq-log-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let others = [
            "broker.log",
            "broker_default.log",
            "broker.2026-01-01.txt.log",
        ];
        let old = ["broker.2026-01-01.log", "broker.2026-01-02.log"];
        for name in others.iter().chain(&old) {
            fs::write(dir.join(name), "text").unwrap();
        }
        let guard = start_log("broker", Some(&dir), 2, EnvFilter::new("info"), false);
        drop(guard.unwrap());
        let is_there = |name: &&str| dir.join(name).exists();
        assert!(
            others.iter().all(is_there),
            "a log of another program is gone"
        );
        assert_eq!(old.map(|name| is_there(&name)), [false, true]);
        fs::remove_dir_all(&dir).unwrap();
    }
}
