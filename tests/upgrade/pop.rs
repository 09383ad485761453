//! POP while a group is upgraded, from a version with or without it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::calls::{self, PATIENCE, Refusal, response};
use raftmq_tests::cluster::{Cluster, Member};
use raftmq_tests::pop::{self, Popped, Subscription};
use raftmq_tests::trial::{QUEUES, TOPIC};
use raftmq_tests::wait::wait_ok;
use raftmq_tests::wire::Connection;

const WITHIN: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(50);

/// The feature level that POP needs.
pub(crate) const LEVEL: u64 = 4;

fn pop(member: &Member, group: &str) -> Result<Vec<Popped>> {
    let subscription = Subscription {
        group,
        topic: TOPIC,
    };
    let request = subscription.pop(Duration::from_secs(3600), Duration::ZERO);
    pop::popped(Connection::open(&member.address())?.call(&request, PATIENCE)?)
}

/// Every member rejects a pop and names the cause: the earlier version does not know the request,
/// and the current one waits for the feature level.
pub(crate) fn require_rejected(cluster: &Cluster, group: &str) -> Result<()> {
    for member in &cluster.members {
        let outcome = wait_ok("a rejection", WITHIN, STEP, || {
            let Err(error) = pop(member, group) else {
                return Ok(None);
            };
            let refusal: Refusal = error.downcast()?;
            let names_cause = match refusal.code {
                response::REQUEST_CODE_NOT_SUPPORTED => refusal.remark.contains("200050"),
                response::NO_PERMISSION => refusal.remark.contains("feature level 4"),
                _ => false,
            };
            ensure!(names_cause, refusal);
            Ok(Some(refusal))
        })?;
        outcome.with_context(|| format!("{} serves a pop too soon", member.name()))?;
    }
    Ok(())
}

/// A group that pulled under the earlier version pops each queue from its saved offset on.
pub(crate) fn require_continued(
    cluster: &Cluster,
    group: &str,
    saved: fn(i32) -> i64,
) -> Result<()> {
    let mut connection = Connection::open(&cluster.members[0].address())?;
    let mut missing = BTreeSet::new();
    for queue in 0..QUEUES {
        let end = calls::max_offset(&mut connection, TOPIC, queue)?;
        missing.extend((saved(queue)..end).map(|offset| (queue, offset)));
    }
    ensure!(!missing.is_empty(), "the group has nothing left to pop");
    let mut members = cluster.members.iter().cycle();
    let mut too_low = Vec::new();
    wait_ok("all messages to be popped", WITHIN, Duration::ZERO, || {
        for Popped { handle, .. } in pop(members.next().context("no member")?, group)? {
            missing.remove(&(handle.queue, handle.offset));
            too_low.extend((handle.offset < saved(handle.queue)).then_some(handle));
        }
        ensure!(missing.is_empty(), "{:?} is missing", missing.first());
        Ok(())
    })?;
    ensure!(too_low.is_empty(), "consumed before: {too_low:?}");
    Ok(())
}

/// A consumer group that holds receipt handles while members change their version.
#[derive(Default)]
pub(crate) struct Popper {
    held: Vec<Popped>,
    seen: BTreeSet<(i32, i64)>,
}

impl Popper {
    const SUBSCRIPTION: Subscription<'_> = Subscription {
        group: "Upgrade_Popper",
        topic: TOPIC,
    };

    /// Through each member, acknowledges what is held and pops more. No message may come twice.
    pub(crate) fn advance(&mut self, cluster: &Cluster) -> Result<()> {
        for member in &cluster.members {
            let mut connection = Connection::open(&member.address())?;
            for Popped { handle, .. } in self.held.drain(..) {
                calls::call(&mut connection, &Self::SUBSCRIPTION.ack(&handle))
                    .with_context(|| format!("acknowledge {handle:?} at {}", member.name()))?;
            }
            self.held = wait_ok("messages to pop", WITHIN, STEP, || {
                let popped = pop(member, Self::SUBSCRIPTION.group)?;
                ensure!(!popped.is_empty(), "none at {}", member.name());
                Ok(popped)
            })?;
            for Popped { handle, .. } in &self.held {
                let is_new = self.seen.insert((handle.queue, handle.offset));
                ensure!(is_new, "delivered again: {handle:?}");
            }
        }
        Ok(())
    }
}
