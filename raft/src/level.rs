//! Raising the group's feature level, see [`raftmq_proto::table::FEATURE_LEVEL_NEWEST`].
//!
//! A member that meets an entry it cannot read has to stop. So entries with features of a new
//! version are written only once every member has said that it knows these features, and an entry
//! has raised the group's feature level. Until then members can go back to the previous version,
//! one by one.

use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::Store;
use tokio::sync::watch;

use openraft::async_runtime::WatchReceiver;

use crate::network::Network;
use crate::options::GroupOptions;
use crate::proposer::{ProposerHandle, Step};
use crate::role::Role;
use crate::types::Raft;

/// What a leader needs to raise the level.
pub(crate) struct Levels {
    pub(crate) options: GroupOptions,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    pub(crate) network: Network,
    pub(crate) proposer: ProposerHandle,
    pub(crate) role: watch::Receiver<Role>,
    /// Held while the level is raised. Several services of a new leader ask for that at once, and the later ones then find
    /// it done.
    pub(crate) raise_lock: tokio::sync::Mutex<()>,
}

impl Levels {
    /// Raises the level as far as all members allow, and returns it.
    pub(crate) async fn raise(&self) -> u32 {
        let _one = self.raise_lock.lock().await;
        let state = &self.store.state;
        let (role, level) = (*self.role.borrow(), state.feature_level());
        if !role.serving || level >= self.options.feature_level_max {
            return level;
        }
        // A new group need not wait for a member that comes later.
        let of_silent = match state.topics().is_empty() {
            true => self.options.feature_level_max,
            false => 1,
        };
        let allowed = self.allowed(of_silent).await;
        if allowed > level {
            let value = allowed.to_be_bytes();
            let step = Step {
                term: Some(role.term),
                writes: vec![Write::put(table::GROUP, table::FEATURE_LEVEL, value)],
                ..Step::default()
            };
            match self.proposer.propose(step.into()).await {
                Ok(_) => {
                    tracing::info!(group = %self.options.group, level = allowed, "feature level raised")
                }
                Err(error) => tracing::debug!(%error, "feature level not raised yet"),
            }
        }
        state.feature_level()
    }

    /// The level that every member of the group allows. A member that does not answer counts with the level `of_silent`.
    async fn allowed(&self, of_silent: u32) -> u32 {
        let own = self.options.self_id;
        let others: Vec<u64> = {
            let server = self.raft.server_metrics();
            let server = server.borrow_watched();
            let members = server.membership_config.nodes().map(|(id, _)| *id);
            members.filter(|id| *id != own).collect()
        };
        let asked = others.iter().map(|id| self.network.survey(*id));
        let answers = futures::future::join_all(asked).await;
        let levels = answers.iter().zip(&others).map(|(answer, id)| {
            let level = answer
                .as_ref()
                .map_or(of_silent, |answer| answer.feature_level_max.max(1));
            if level < self.options.feature_level_max {
                tracing::debug!(
                    member = id,
                    level,
                    "member prevents raising the feature level"
                );
            }
            level
        });
        levels.fold(self.options.feature_level_max, u32::min)
    }
}
