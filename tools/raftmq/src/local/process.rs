//! Processes that outlive the command that started them, and are found again by a PID file.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{self, Pid, Signal, WaitOptions};

#[derive(Clone, Copy, Debug)]
pub(super) struct Process(Pid);

impl Process {
    /// Starts a process in its own session, so that Ctrl-C in this terminal does not reach it. If
    /// it `is_bound`, the kernel stops it when the calling thread exits.
    pub(super) fn spawn(
        mut command: Command,
        output: &Path,
        pid_file: &Path,
        is_bound: bool,
    ) -> Result<Process> {
        let file = File::create(output);
        let file = file.with_context(|| format!("cannot create {}", output.display()))?;
        command.stdout(file.try_clone()?).stderr(file);
        let detach = move || {
            process::setsid()?;
            process::set_parent_process_death_signal(is_bound.then_some(Signal::TERM))?;
            Ok(())
        };
        // SAFETY: `detach` only makes system calls; it neither allocates nor takes a lock.
        let child = unsafe { command.pre_exec(detach) }.spawn();
        let program = command.get_program().display();
        let child = child.with_context(|| format!("cannot run {program}"))?;
        let process = Process(Pid::from_child(&child));
        if let Err(error) = fs::write(pid_file, format!("{}\n", process.id())) {
            // Nothing could find it again.
            process.signal(Signal::KILL).ok();
            return Err(error).context(format!("cannot write {}", pid_file.display()));
        }
        Ok(process)
    }

    /// The process of a PID file, if it still has the expected arguments: IDs are reused.
    pub(super) fn find(pid_file: &Path, is_it: impl Fn(&[&str]) -> bool) -> Option<Process> {
        let id: u32 = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
        let pid = Pid::from_raw(id.try_into().ok()?)?;
        let line = fs::read(format!("/proc/{id}/cmdline")).ok()?;
        let line = String::from_utf8_lossy(&line);
        is_it(&Vec::from_iter(line.split('\0'))).then_some(Process(pid))
    }

    pub(super) fn id(self) -> i32 {
        self.0.as_raw_nonzero().get()
    }

    pub(super) fn signal(self, signal: Signal) -> std::io::Result<()> {
        Ok(process::kill_process(self.0, signal)?)
    }

    /// Whether its last thread has exited. Until then its ports are in use.
    pub(super) fn has_exited(self) -> bool {
        // This reaps a child, and fails for any other process.
        process::waitpid(Some(self.0), WaitOptions::NOHANG).ok();
        match fs::read_to_string(format!("/proc/{}/status", self.id())) {
            Ok(status) => status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n"),
            Err(_) => true,
        }
    }

    /// Returns whether the process exited in time.
    pub(super) fn wait(self, limit: Duration) -> bool {
        poll(limit, || self.has_exited().then_some(())).is_some()
    }
}

/// Calls `check` until it returns a value, or `limit` has passed.
pub(super) fn poll<T>(limit: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let value = check();
        if value.is_some() || start.elapsed() >= limit {
            return value;
        }
        // Short waits end promptly, and long ones leave the CPU to the servers.
        let pause = (start.elapsed() / 4).as_millis().clamp(5, 100);
        std::thread::park_timeout(Duration::from_millis(pause as u64));
    }
}
