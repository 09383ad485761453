//! Gives pulls and pops their turns. A turn is charged in advance, so they are served in order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::quota::Subject;

use super::Quotas;
use super::bucket::Amount;
use super::ledger::{Direction::Receive, Name};

/// A pull or pop for which there are messages.
pub(crate) struct Receiver<'a> {
    pub(crate) user: Option<&'a str>,
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
    /// How many messages it could get, and their estimated size.
    pub(crate) count: usize,
    pub(crate) size: usize,
    /// Until when it may wait.
    pub(crate) until: Instant,
}

pub(crate) enum Admission {
    Unlimited,
    Now(Turn),
    /// With its turn, unless that would be too late.
    Later(Option<Turn>),
}

/// The right to deliver messages. What it has not [`used`](Self::used) is refunded.
pub(crate) struct Turn {
    pub(crate) at: Instant,
    quotas: Arc<Quotas>,
    names: Vec<Name>,
    version: u64,
    reserved: Amount,
    used: Amount,
}

impl Turn {
    /// Most messages.
    pub(crate) fn count(&self) -> usize {
        self.reserved[0] as usize
    }

    pub(crate) fn used(mut self, count: usize, bytes: usize) {
        self.used = [count as u64, bytes as u64];
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let ledger = &mut self.quotas.inner.lock().ledger;
        ledger.charge(
            &self.names,
            Receive,
            self.used,
            self.reserved,
            Instant::now(),
        );
    }
}

impl Quotas {
    /// `earlier` is the turn that the request has waited for. A change of the quotas voids it.
    pub(crate) fn admit_receive(
        self: &Arc<Self>,
        it: &Receiver<'_>,
        earlier: Option<Turn>,
    ) -> Admission {
        let now = Instant::now();
        let admit = |turn: Turn| match turn.at <= now {
            true => Admission::Now(turn),
            false => Admission::Later(Some(turn)),
        };
        if let Some(turn) = earlier.filter(|turn| turn.version == self.version()) {
            return admit(turn);
        }
        let ledger = &mut self.inner.lock().ledger;
        let names = ledger.accounts(subjects(it.group, it.topic, it.user), Receive, now);
        let Some((wait, slowest)) = ledger.wait(&names, Receive, now) else {
            return Admission::Unlimited;
        };
        if let Some(quota) = ledger.quota(&slowest).filter(|_| !wait.is_zero()) {
            quota.status.delayed_receives += 1;
            ledger.note_delay(&slowest, now);
        }
        if wait > it.until.saturating_duration_since(now) {
            return Admission::Later(None);
        }
        let count = ledger.turn(&names, it.count as u64, it.size as u64);
        let reserved = [count, count * it.size as u64];
        ledger.charge(&names, Receive, reserved, [0; 2], now);
        admit(Turn {
            at: now + wait,
            quotas: Arc::clone(self),
            names,
            version: ledger.version,
            reserved,
            used: [0; 2],
        })
    }

    /// A quota that has lately delayed these consumers.
    pub(crate) fn delaying<'a>(
        &self,
        group: &'a str,
        topic: &'a str,
        users: impl Iterator<Item = &'a str>,
    ) -> Option<Name> {
        let ledger = &self.inner.lock().ledger;
        subjects(group, topic, users).find_map(|it| ledger.delaying(it, Duration::from_secs(30)))
    }

    pub(super) fn version(&self) -> u64 {
        self.inner.lock().ledger.version
    }
}

fn subjects<'a>(
    group: &'a str,
    topic: &'a str,
    users: impl IntoIterator<Item = &'a str>,
) -> impl Iterator<Item = Subject<'a>> {
    let own = [
        Subject::Topic(topic),
        Subject::Group(group),
        Subject::Subscription(group, topic),
    ];
    own.into_iter().chain(users.into_iter().map(Subject::User))
}
