//! The checks of a run with an archive.

use std::sync::atomic::Ordering::Relaxed;

use raftmq_archive::backup::Object;
use raftmq_archive::{Reader, rows};
use raftmq_store::Store;

use super::Simulation;
use crate::archive::ledger::Ledger;
use crate::archive::reads::{self, Outcome, Read};
use crate::archive::{self, QUEUES, TOPICS, World};
use crate::history::{Check, Violation};
use crate::invariants::no_leftovers::{self, Goal};
use crate::invariants::{complete_backup, no_missing_object, readable_history, true_gaps};
use crate::os::{self, MS, Nanos};

/// The conditions for the end are read from the database, so not after every event.
const LOOK_EVERY: Nanos = 100 * MS;

#[derive(Default)]
pub(super) struct Checked {
    /// The start of the last segment when the clients stopped.
    position: Option<u64>,
    next_look: Nanos,
    /// Chunk rows whose objects were looked up.
    uploads: u64,
}

impl Simulation {
    /// After a member has run, and its entries were added to the history.
    pub(super) fn check_archive(&mut self) -> Check {
        let Some(world) = self.archive.clone() else {
            return Ok(());
        };
        world.is_closing.store(self.closing, Relaxed);
        let known = self.history.committed.len() as u64;
        let is_known = |read: &mut Read| read.index < known;
        let reads: Vec<_> = world.reads.lock().extract_if(.., is_known).collect();
        for read in reads {
            check_read(&self.history.replay.ledger, &world, &read)?;
            self.count(match read.outcome {
                Ok(Outcome::Local(_)) => "local-reads",
                Ok(Outcome::Archived(_)) => "archived-reads",
                Ok(Outcome::Gap(_)) => "gaps",
                Err(_) => "failed-reads",
            });
        }
        let (ledger, writes) = (&self.history.replay.ledger, world.bucket.take_applied());
        let uploads = std::mem::replace(&mut self.checked.uploads, ledger.uploads);
        if self.plan.takeover || (writes.is_empty() && uploads == ledger.uploads) {
            return Ok(());
        }
        for (name, content) in &writes {
            content
                .iter()
                .try_for_each(|it| complete_backup::uploaded(ledger, name, it))?;
        }
        no_missing_object::check(ledger, &world.bucket.objects)
    }

    fn check_leftovers(&mut self, leader: usize) -> Check {
        let (Some(world), Some(life)) = (&self.archive, &self.members[leader].life) else {
            return Ok(());
        };
        let Store { log, state, .. } = &life.store;
        let last = log.segment_start(state.applied_position().saturating_sub(1));
        let window = world.options.backup_window;
        let goal = Goal {
            position: *self.checked.position.get_or_insert(last),
            is_trimmed: self.plan.trim_every.is_some(),
            is_timely: self.wrong_clocks.is_empty() && window.is_none_or(|it| it.as_secs() < 10),
        };
        if window.is_some() {
            let generation = state.applied().map_or(0, |it| it.term >> 32);
            let objects = world.bucket.objects.0.lock();
            complete_backup::check(&objects, &prefix(&life.store), generation, goal.position)?;
        }
        no_leftovers::check(state, &world.bucket.objects, &goal)
    }

    /// To be called once everything else is quiet.
    pub(super) fn is_archive_settled(&mut self, leader: usize) -> bool {
        let Some(world) = &self.archive else {
            return true;
        };
        if os::now() < self.checked.next_look || !world.bucket.settle() {
            return false;
        }
        self.checked.next_look = os::now() + LOOK_EVERY;
        let outcome = self.check_leftovers(leader);
        tracing::debug!(?outcome, "the archive is checked for leftovers");
        outcome.is_ok()
    }

    /// Names what the archive lacks when the time is up, if the run has only waited for that.
    pub(super) fn check_overdue_archive(&mut self) -> Check {
        match self.members.iter().position(|it| it.leads()) {
            Some(leader) if self.checked.position.is_some() => self.check_leftovers(leader),
            _ => Ok(()),
        }
    }

    /// At the end, each member reads every queue from offset 0.
    pub(super) fn check_history(&mut self, members: &[usize]) -> Check {
        let Some(world) = self.archive.clone() else {
            return Ok(());
        };
        let stores = members.iter().map(|id| &self.members[*id]);
        let stores = stores.filter_map(|it| Some((it.id, &it.life.as_ref()?.store)));
        let stores: Vec<_> = stores.collect();
        // With forks there is no history, and no trim.
        let surviving = self.plan.takeover.then(|| read_ledger(stores[0].1));
        let surviving = surviving.transpose()?;
        let ledger = surviving.as_ref().unwrap_or(&self.history.replay.ledger);
        no_missing_object::check(ledger, &world.bucket.objects)?;
        let generation = stores[0].1.state.applied().map_or(0, |it| it.term >> 32);
        let prefix = prefix(stores[0].1);
        for (name, content) in world.bucket.objects.0.lock().iter() {
            if let Some(Object::Log(log)) = Object::of_name(&prefix, name)
                && log.series.generation() == generation
            {
                complete_backup::uploaded(ledger, name, content)?;
                *self.counts.entry("backup-objects").or_default() += 1;
            }
        }
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.expect("a runtime without drivers");
        for (member, store) in stores {
            runtime.block_on(read_all(ledger, &world, member, store))?;
        }
        self.counts.insert("chunks", ledger.uploads);
        Ok(())
    }
}

fn prefix(store: &Store) -> String {
    let settings = rows::settings(&store.state).expect("a row that the archive wrote");
    settings.unwrap_or_default().prefix
}

fn check_read(ledger: &Ledger, world: &World, read: &Read) -> Check {
    match &read.outcome {
        Ok(Outcome::Local(records) | Outcome::Archived(records)) => {
            readable_history::check(ledger, read, records)
        }
        Ok(Outcome::Gap(next)) => {
            true_gaps::check(ledger, read, *next, world.latest_ms.load(Relaxed))
        }
        Err(_) => Ok(()),
    }
}

fn read_ledger(store: &Store) -> Result<Ledger, Violation> {
    let mut ledger = Ledger::default();
    for index in 0..store.log.next_index() {
        let entries = store.log.read(index, index + 1, None);
        ledger.apply(&entries.expect("a log that was compared")[0])?;
    }
    Ok(ledger)
}

async fn read_all(ledger: &Ledger, world: &World, member: usize, store: &Store) -> Check {
    let storage = archive::storage(store, world.bucket.objects.clone());
    let reader = Reader::new(storage, 8 << 20);
    for (topic, queue) in TOPICS
        .iter()
        .flat_map(|it| (0..QUEUES).map(|id| (it.0, id)))
    {
        let current = ledger.topics(u64::MAX - 1).find(|it| it.name == topic);
        let end = current.map_or(0, |it| it.queues[queue].messages.len() as u64);
        let mut offset = 0;
        while offset < end {
            let read = reads::read(&reader, topic, queue, offset).await;
            check_read(ledger, world, &read)?;
            offset = match &read.outcome {
                Ok(Outcome::Local(it) | Outcome::Archived(it)) => offset + it.len() as u64,
                Ok(Outcome::Gap(next)) => *next,
                Err(_) => offset,
            };
            if offset <= read.offset {
                return readable_history::stuck(member, &read);
            }
        }
    }
    Ok(())
}
