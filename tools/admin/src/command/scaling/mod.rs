//! Commands that grow and shrink a cluster.

mod balance;
mod cluster;
mod findings;
mod resize;
mod retire;
mod status;
mod sync;
mod unread;

use std::time::Duration;

use super::message_text::visible;
use super::{Command, Opt};
use crate::options::Need;
pub(super) use cluster::Group;
pub(super) use findings::{findings, reordering};
pub(super) use unread::Losses;

pub(super) const COMMANDS: [Command; 5] = [
    sync::COMMAND,
    balance::COMMAND,
    resize::COMMAND,
    retire::COMMAND,
    status::COMMAND,
];

const POLL_PAUSE: Duration = Duration::from_millis(500);
/// Remoting clients refresh their routes every 30 s.
const ROUTE_SECONDS: u32 = 35;
const CLUSTER: Opt = Opt::value("c", "clusterName", Need::Required, "the cluster");
const DRY_RUN: Opt = Opt::flag("", "dry-run", "only show what would change");
const TIMEOUT: Opt = option! {
    "" "timeoutSeconds" Optional "timeout, in seconds; repeat the command to resume (default: 600)"
};

/// Reports on standard error what a command waits for, at most every few seconds.
#[derive(Default)]
pub(super) struct Progress(Option<(Vec<String>, std::time::Instant)>);

impl Progress {
    pub(super) fn show(&mut self, lines: &[String]) {
        const SHOWN_MAX: usize = 20;
        if self
            .0
            .as_ref()
            .is_none_or(|(shown, at)| shown != lines && at.elapsed() > 10 * POLL_PAUSE)
        {
            for line in lines.iter().take(SHOWN_MAX) {
                eprintln!("waiting for {}", visible(line));
            }
            self.0 = Some((lines.to_vec(), std::time::Instant::now()));
        }
    }
}
