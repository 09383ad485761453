//! Whether this member's rules are recent enough to decide a request.
//!
//! A member that is partitioned, lags, or starts with an old or empty store may lack a revocation.
//! So the leader keeps confirming its leadership, and the others keep asking it for the version.
//!
//! Invariant: the rules include every change that was acknowledged before the confirmation time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::QuorumState;
use tokio::time::{timeout, timeout_at};

use super::AccessRules;
use super::query::field;
use crate::base::request::Refusal;
use crate::features::cluster::peers::VERSION_FIELD;

/// Field of the response to 41009: milliseconds since the version was confirmed. Absent if the
/// member does not authenticate, and therefore confirms nothing.
const AGE_FIELD: &str = "ageMillis";
/// The age that a member reports before its first confirmation.
const UNCONFIRMED: Duration = Duration::from_millis(u32::MAX as u64);
/// A follower's confirmation is at most two of these old, which leaves time for an election.
const CONFIRM_PERIOD: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_millis(25);
const CONFIRMED_WITHIN: Duration = Duration::from_secs(1);
/// How long a request waits for a confirmation. Stock clients give a send 3 s.
const REQUEST_WAIT: Duration = Duration::from_secs(2);

impl AccessRules {
    /// Whether a client's request may be decided by the current rules.
    pub(crate) fn is_fresh(&self) -> bool {
        let confirmed = *self.confirmed.borrow();
        match self.cx.config.access.max_age {
            Some(max_age) => confirmed.is_some_and(|at| at.elapsed() < max_age),
            // Even with the override: an empty store would revive the config file's passwords.
            None => confirmed.is_some() || !self.cx.group.recovering(),
        }
    }

    /// Completes when the rules are fresh, or when waiting longer is in vain.
    pub(crate) async fn await_fresh(&self, arrived: Instant) {
        let mut confirmed = self.confirmed.subscribe();
        let fresh = async { while !self.is_fresh() && confirmed.changed().await.is_ok() {} };
        tokio::select! {
            _ = timeout_at((arrived + REQUEST_WAIT).into(), fresh) => {}
            _ = self.cx.group.lost() => {}
        }
    }

    /// The retryable rejection while the rules are not fresh.
    pub(crate) fn outdated(&self) -> Refusal {
        let cause = match &*self.cx.group.quorum_state().borrow() {
            QuorumState::Lost(loss) => format!("group {} has {loss}", self.cx.group.name()),
            QuorumState::Electing => "no leader is known".to_owned(),
            QuorumState::Led => "this member has not caught up with its leader".to_owned(),
        };
        Refusal::busy(format!(
            "{cause}; its users and policies may be outdated (accessRulesMaxAgeMillis); nothing \
             was done, try again"
        ))
    }

    /// Adds this member's confirmation to a response to 41009.
    pub(super) fn with_confirmation(&self, response: RemotingCommand) -> RemotingCommand {
        // Read before the version, which is then at least as new.
        let confirmed = *self.confirmed.borrow();
        let version = self.current().version().counter;
        let response = response.with_field(VERSION_FIELD, version.to_string());
        let age_ms = confirmed.map_or(UNCONFIRMED, |at| at.elapsed()).as_millis() + 1;
        match self.cx.config.access.authenticate {
            true => response.with_field(AGE_FIELD, age_ms.to_string()),
            false => response,
        }
    }

    /// Keeps the confirmation time recent, as far as the group allows.
    pub(super) async fn keep_confirming(self: &Arc<Self>) {
        let mut role = self.cx.group.role();
        loop {
            role.mark_unchanged();
            // An attempt that waits for a dead leader must not delay the next one.
            let confirmed = tokio::select! {
                confirmed = timeout(CONFIRMED_WITHIN, self.confirm()) => confirmed.ok().flatten(),
                Ok(()) = role.changed() => continue,
            };
            self.confirmed.send_modify(|at| *at = confirmed.max(*at));
            let pause = match confirmed.is_some_and(|at| at.elapsed() < CONFIRM_PERIOD * 2) {
                true => CONFIRM_PERIOD,
                false => RETRY_PAUSE,
            };
            if let Ok(Err(_stopped)) = timeout(pause, role.changed()).await {
                return;
            }
        }
    }

    async fn confirm(self: &Arc<Self>) -> Option<Instant> {
        let began = Instant::now();
        if self.cx.group.serves() {
            self.cx.group.confirm_leadership().await.ok()?;
            return self.refresh().await.ok().map(|_| began);
        }
        let ask =
            RemotingCommand::request(request::RAFT_AWAIT_RULES).with_field(VERSION_FIELD, "0");
        let own = self.cx.group.local_addr();
        let reply = self.cx.group.forward(ask, own, CONFIRMED_WITHIN);
        let reply = reply.await.ok()?;
        let number = |name| field(&reply, name).and_then(|text| text.parse::<u64>().ok());
        match (reply.code, number(VERSION_FIELD)) {
            (response::SUCCESS, Some(version)) => {
                // Authentication is enabled member by member. A leader that still lacks it is
                // believed until it steps down: it lets any client in anyway.
                let age = Duration::from_millis(number(AGE_FIELD).unwrap_or(0));
                let at = began.checked_sub(age).filter(|_| age < UNCONFIRMED)?;
                self.reach(version).await;
                Some(at)
            }
            // During a rolling upgrade, an older leader names no version.
            (response::SUCCESS | response::REQUEST_CODE_NOT_SUPPORTED, None) => {
                (!self.cx.group.recovering()).then_some(began)
            }
            _ => None,
        }
    }
}
