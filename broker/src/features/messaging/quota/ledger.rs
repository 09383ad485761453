//! Which quotas apply to a request, and when it may pass. Pure.
//!
//! Invariant: a request is charged to all its quotas or to none.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::quota::{EACH_USER, QuotaStatus, Rates, Subject};

use super::bucket::{Amount, Buckets};

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Send,
    Receive,
}

/// A quota's subject, or a user under the quota for each user.
pub(super) type Name = Arc<str>;

struct Account {
    /// The subject of the quota.
    quota: Name,
    /// By [`Direction`].
    buckets: [Buckets; 2],
    /// When it last delayed a pull or a pop.
    delayed_at: Option<Instant>,
}

impl Account {
    fn new(quota: Name, rates: Rates, now: Instant) -> Account {
        let sent = [rates.send_messages, rates.send_bytes];
        let received = [rates.receive_messages, rates.receive_bytes];
        let buckets = [sent, received].map(|rates| Buckets::new(rates, now));
        Account {
            quota,
            buckets,
            delayed_at: None,
        }
    }
}

#[derive(Default)]
pub(super) struct Quota {
    pub(super) status: QuotaStatus,
    pub(super) rejected_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) quotas: BTreeMap<Name, Quota>,
    /// One for each quota, and for each authenticated user under [`EACH_USER`].
    accounts: HashMap<Name, Account>,
    /// Rises with every change of the quotas.
    pub(super) version: u64,
    /// Saves an allocation for each lookup.
    key: String,
}

impl Ledger {
    /// Replaces the quotas. Unchanged ones keep their debt.
    pub(super) fn set(&mut self, wanted: BTreeMap<Name, Rates>, now: Instant) {
        let old = self
            .quotas
            .iter()
            .map(|(name, it)| (name, &it.status.rates));
        if old.eq(&wanted) {
            return;
        }
        self.version += 1;
        self.accounts.retain(|name, Account { quota, .. }| {
            let has_own = name != quota && wanted.contains_key(name);
            !has_own && self.quotas.get(quota).map(|it| &it.status.rates) == wanted.get(quota)
        });
        self.quotas.retain(|name, _| wanted.contains_key(name));
        for (name, rates) in wanted {
            self.quotas
                .entry(Arc::clone(&name))
                .or_default()
                .status
                .rates = rates;
            let account = self.accounts.entry(Arc::clone(&name));
            account.or_insert_with(|| Account::new(name, rates, now));
        }
    }

    fn find(&mut self, subject: Subject<'_>) -> Option<Name> {
        self.key.clear();
        write!(self.key, "{subject}").ok()?;
        Some(Arc::clone(self.accounts.get_key_value(&*self.key)?.0))
    }

    fn open(&mut self, subject: Subject<'_>, now: Instant) -> Option<Name> {
        let own = self.find(subject);
        if own.is_some() || !matches!(subject, Subject::User(_)) {
            return own;
        }
        let quota = self.find(Subject::User(EACH_USER))?;
        let (name, rates) = (
            Name::from(subject.to_string()),
            self.quotas.get(&quota)?.status.rates,
        );
        self.accounts
            .insert(Arc::clone(&name), Account::new(quota, rates, now));
        Some(name)
    }

    fn buckets(&self, name: &str, direction: Direction) -> Option<&Buckets> {
        Some(&self.accounts.get(name)?.buckets[direction as usize])
    }

    /// The accounts that limit a request of these subjects.
    pub(super) fn accounts<'a>(
        &mut self,
        subjects: impl Iterator<Item = Subject<'a>>,
        direction: Direction,
        now: Instant,
    ) -> Vec<Name> {
        let mut names = Vec::from_iter(subjects.filter_map(|it| self.open(it, now)));
        names.retain(|name| {
            self.buckets(name, direction)
                .is_some_and(Buckets::is_limited)
        });
        names
    }

    pub(super) fn note_delay(&mut self, name: &str, now: Instant) {
        if let Some(account) = self.accounts.get_mut(name) {
            account.delayed_at = Some(now);
        }
    }

    /// The quota that has delayed the receives of a subject within a time.
    pub(super) fn delaying(&self, subject: Subject<'_>, within: Duration) -> Option<Name> {
        let account = self.accounts.get(&*subject.to_string())?;
        (account.delayed_at?.elapsed() < within).then(|| Arc::clone(&account.quota))
    }

    /// The longest wait among these accounts, and whose it is.
    pub(super) fn wait(
        &self,
        names: &[Name],
        direction: Direction,
        now: Instant,
    ) -> Option<(Duration, Name)> {
        let waits = names
            .iter()
            .filter_map(|it| Some((self.buckets(it, direction)?.wait(now), it)));
        waits.max().map(|(wait, name)| (wait, Arc::clone(name)))
    }

    /// How many of `wanted` messages of this size one receive gets.
    pub(super) fn turn(&self, names: &[Name], wanted: u64, size: u64) -> u64 {
        let buckets = names
            .iter()
            .filter_map(|it| self.buckets(it, Direction::Receive));
        buckets.map(|it| it.turn(size)).fold(wanted, u64::min)
    }

    /// See [`Buckets::charge`].
    pub(super) fn charge(
        &mut self,
        names: &[Name],
        direction: Direction,
        used: Amount,
        reserved: Amount,
        now: Instant,
    ) {
        for name in names {
            if let Some(account) = self.accounts.get_mut(name) {
                account.buckets[direction as usize].charge(used, reserved, now);
            }
        }
    }

    /// The quota that an account belongs to.
    pub(super) fn quota(&mut self, name: &str) -> Option<&mut Quota> {
        self.quotas.get_mut(&self.accounts.get(name)?.quota)
    }
}
