//! How a member halts for a takeover, founds or joins a generation, or stays fenced.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message;
use raftmq_store::{LogId, Result, VoteFile};
use tokio::time::{Instant, timeout};

use super::rules::{self, FOUNDER_MAX, Own, ROUND_MAX, Verdict, judge};
use super::{EXCHANGE_PERIOD, Generations, State, Tail, floor, log_id};
use crate::pb;
use crate::vote_keeper::spent_vote;

/// How long a member waits for a takeover that it has promised. After that it follows its old
/// leader again, so an abandoned takeover needs no cleanup.
const HALT_MAX: Duration = Duration::from_secs(20);
const WARN_EVERY: Duration = Duration::from_secs(60);
/// More voters would not fit the record's file.
const VOTERS_MAX: usize = 9;

impl Generations {
    /// Returns once the Raft core may start, which is never while this member is fenced.
    pub(crate) async fn settle(&self) -> Result<()> {
        // Before it can diverge, a returning site asks whether it was taken over.
        if self.network.links.layout().has_regions() {
            self.exchange().await?;
        }
        let mut warned: Option<Instant> = None;
        loop {
            let mut state = self.state.lock().await;
            self.advance(&mut state).await?;
            let fence = state.fence(self.lineage()).map(|later| later.number);
            let is_fenced = fence.is_some();
            self.options.fenced.store(is_fenced, Ordering::Relaxed);
            if !is_fenced && !state.standing.halts {
                (state.is_starting, state.tail) = (false, None);
                return Ok(());
            }
            drop(state);
            if is_fenced && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                warned = Some(Instant::now());
                tracing::error!(group = %self.options.group, member = self.options.self_id,
                    generation = fence,
                        "this member is fenced: another region has taken over, and this log has \
                         entries that the new primary lacks. Stop it, and run storetool salvage");
            }
            let changed = timeout(EXCHANGE_PERIOD, self.changed.notified());
            if changed.await.is_err() {
                self.exchange().await?;
            }
        }
    }

    /// Whether a takeover has concerned this member since [`Self::settle`], which must then run
    /// again. The restart that the takeover has requested cannot happen before the start is over.
    pub(crate) async fn hold_again(&self) -> bool {
        assert!(
            self.network.raft.get().is_none(),
            "the Raft core is running"
        );
        let mut state = self.state.lock().await;
        state.is_starting = self.lineage().is_ending.swap(false, Ordering::Relaxed);
        state.is_starting
    }

    /// Takes the steps that are due. A crash after any write leads here again.
    async fn advance(&self, state: &mut State) -> Result<()> {
        let is_later = |later: &pb::Generation| later.number > self.lineage().number();
        state.later.take_if(|later| !is_later(later));
        if !state.standing.halts && state.later.is_none() {
            return Ok(());
        }
        let tail = self.tail(state).await?;
        if state.standing.founds {
            return self.write_first_entry(state, tail).await;
        }
        if let Some(later) = state.later.clone() {
            let committed = tail
                .as_ref()
                .map_or_else(|| self.last(), |tail| tail.committed);
            match judge(&self.own(state, committed), &later) {
                Verdict::Vote => return self.join(state, later, true).await,
                Verdict::Follow => return self.join(state, later, false).await,
                Verdict::Fence | Verdict::Ignore => {}
            }
        }
        if state.standing.halts && state.halted_since.elapsed() >= HALT_MAX {
            tracing::warn!("this member halted for a takeover that did not happen; resuming");
            state.standing.halts = false;
            self.save(state).await?;
        }
        Ok(())
    }

    /// `None` if the log is corrupt. It is repaired only after the start.
    async fn tail(&self, state: &mut State) -> Result<Option<Arc<Tail>>> {
        if state.tail.is_none() {
            let (store, own) = (self.store.clone(), state.standing.generation.clone());
            match blocking(move || Tail::read(&store, &own.unwrap_or_default().ends)).await {
                Ok(tail) => state.tail = Some(Arc::new(tail)),
                Err(error) if self.store.poisoned().is_some() => return Err(error),
                Err(error) => tracing::warn!(%error, "this member cannot take part in a takeover"),
            }
        }
        Ok(state.tail.clone())
    }

    fn last(&self) -> Option<LogId> {
        self.store.log.last().or_else(|| self.store.log.purged())
    }

    fn own(&self, state: &State, committed: Option<LogId>) -> Own {
        Own {
            id: self.options.self_id,
            generation: self.lineage().number(),
            promise: state.standing.promise.unwrap_or_default(),
            is_halted: state.standing.halts,
            last: self.last(),
            committed,
            log_id: match &state.tail {
                Some(tail) => tail.log_id,
                None => log_id::applied(&self.store.state).unwrap_or(0),
            },
        }
    }

    /// Takes note of another member's generation.
    pub(super) async fn hear(&self, record: pb::Generation) -> Result<()> {
        if crate::sim::skips(crate::sim::Safeguard::Generations)
            && !record.voters.contains(&self.options.self_id)
        {
            return Ok(());
        }
        let mut state = self.state.lock().await;
        let lineage = self.lineage();
        if record.number == lineage.number() && record.number > 0 && lineage.id() == 0 {
            // This member has learned its generation from a term.
            state.standing.generation = Some(record);
            return self.save(&mut state).await;
        }
        // Without the tail, this errs toward a restart, after which it is judged again.
        let committed = state.tail.as_ref().and_then(|tail| tail.committed);
        if judge(&self.own(&state, committed), &record) == Verdict::Ignore {
            return Ok(());
        }
        let is_known = |it: &pb::Generation| it.number == record.number && it.established;
        if state.later.as_ref() == Some(&record)
            || state.later.as_ref().is_some_and(is_known)
            || state
                .fence(lineage)
                .is_some_and(|it| it.number > record.number)
        {
            return Ok(());
        }
        // An invitation must not lift a fence if this member stops before it has joined.
        if record.established || state.fence(lineage).is_none() {
            write(&self.store.fence, &record).await?;
        } else if state.is_starting {
            let tail = state.tail.as_ref();
            let committed = tail.map_or_else(|| self.last(), |tail| tail.committed);
            let verdict = judge(&self.own(&state, committed), &record);
            if verdict != Verdict::Ignore {
                self.join(&mut state, record, verdict == Verdict::Vote)
                    .await?;
                self.changed.notify_one();
            }
            return Ok(());
        }
        state.later = Some(record);
        self.wake(&state, "another member has taken over the broker group");
        Ok(())
    }

    /// Promises a round that is higher than any before, and halts for it.
    pub(super) async fn prepare(&self, promise: pb::Promise) -> Result<()> {
        let mut state = self.state.lock().await;
        let promised = state.standing.promise.map_or(0, |promise| promise.round);
        let seen = promised.max(rules::round_of(self.lineage().number()));
        let is_valid = (seen + 1..=ROUND_MAX).contains(&promise.round) && promise.lineage != 0;
        if is_valid && !state.standing.founds {
            tracing::warn!(round = promise.round, "halting for a takeover");
            (state.standing.promise, state.standing.halts) = (Some(promise), true);
            state.halted_since = Instant::now();
            self.save(&mut state).await?;
            self.wake(&state, "it takes part in a takeover");
        }
        Ok(())
    }

    /// Founds a generation on this member's log, if it is still halted for that takeover.
    pub(super) async fn found(&self, order: pb::Founding) -> Result<()> {
        let mut state = self.state.lock().await;
        let (standing, own) = (&state.standing, self.options.self_id);
        let is_due = standing.halts && !standing.founds && standing.promise == order.promise;
        let Some((promise, tail)) = order.promise.zip(state.tail.clone()).filter(|_| is_due) else {
            return Ok(());
        };
        let membership = tail.membership.as_ref();
        let is_member = |id| membership.is_some_and(|(_, it)| it.get_node(id).is_some());
        let is_valid = order.voters.contains(&own)
            && order.voters.len() <= VOTERS_MAX
            && order.voters.iter().all(is_member);
        if !is_valid || own > FOUNDER_MAX {
            return Ok(());
        }
        state.standing.generation = Some(pb::Generation {
            number: rules::number(promise.round, own),
            lineage: promise.lineage,
            ends: tail.ends.clone(),
            voters: order.voters,
            established: false,
            log_id: tail.log_id,
        });
        state.standing.founds = true;
        self.save(&mut state).await?;
        self.write_first_entry(&mut state, Some(tail)).await?;
        self.changed.notify_one();
        Ok(())
    }

    async fn write_first_entry(&self, state: &mut State, tail: Option<Arc<Tail>>) -> Result<()> {
        let generation = state.standing.generation.clone().unwrap_or_default();
        let fork = generation.ends.last().map(|end| LogId::from(*end));
        self.vote_in(generation.number).await?;
        // Otherwise the entry is there already, or the log has lost its end. Then nobody is
        // elected, and the takeover has to be repeated.
        if let Some(tail) = tail.filter(|tail| tail.last == fork) {
            tracing::warn!(generation = generation.number, ?fork, voters = ?generation.voters,
                "taking over the broker group");
            let store = self.store.clone();
            blocking(move || tail.found(&store, &generation)).await?;
        }
        (state.standing.founds, state.standing.halts) = (false, false);
        state.tail = None;
        self.save(state).await
    }

    async fn join(&self, state: &mut State, later: pb::Generation, votes: bool) -> Result<()> {
        tracing::warn!(generation = later.number, votes, "joining a takeover");
        if let Some(tail) = state.tail.take() {
            let (store, ends) = (self.store.clone(), later.ends.clone());
            blocking(move || tail.cut_at_fork(&store, &ends)).await?;
        }
        let vote = self.vote.clone();
        match votes {
            true => self.vote_in(later.number).await?,
            false => blocking(move || vote.discard()).await?,
        }
        (state.standing.generation, state.standing.halts) = (Some(later), false);
        self.save(state).await
    }

    /// Whatever this member has lost before, it has acknowledged nothing in the new generation.
    async fn vote_in(&self, generation: u32) -> Result<()> {
        let (vote, term) = (self.vote.clone(), floor(generation).term);
        blocking(move || {
            vote.set_vote(spent_vote(term))?;
            vote.set_recovering(false)
        })
        .await
    }

    async fn save(&self, state: &mut State) -> Result<()> {
        write(&self.store.generation, &state.standing).await?;
        let (record, lineage) = (state.standing.generation.clone(), self.lineage());
        if record
            .as_ref()
            .is_some_and(|it| it.number >= lineage.number())
        {
            let stays = record.as_ref().map(|it| it.number) == Some(lineage.number());
            assert!(stays || state.is_starting, "the Raft core is running");
            lineage.load(record, None);
        }
        Ok(())
    }

    fn wake(&self, state: &State, why: &str) {
        match state.is_starting {
            true => self.changed.notify_one(),
            false => {
                self.lineage().is_ending.store(true, Ordering::Relaxed);
                self.repair_source.ask_restart(why);
            }
        }
    }
}

async fn write(file: &Arc<VoteFile>, message: &impl Message) -> Result<()> {
    let (file, bytes) = (file.clone(), message.encode_to_vec());
    blocking(move || file.save(&bytes)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = crate::blocking::spawn_blocking(work).await;
    done.unwrap_or(Err(raftmq_store::Error::Closed))
}
