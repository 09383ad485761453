//! Protects a group that has outgrown a member's `dLegerPeers`.
//!
//! Empty members form a new group once all of `dLegerPeers` respond. If that list is no majority of
//! the real group, losing a minority of disks creates a second log, whose acknowledged messages the
//! real group never gets. A wiped member has nothing left but its config, so the protection has to
//! be there: the member adds `raftJoin=true` to its config file.
//!
//! Invariant: a learner is promoted only if every member that responds is protected, or has
//! `raftVoteDespiteLoss` set.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Settings;
use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::base::time::next_tick;
use crate::config::agreement::MemberSettings;
use crate::config::peers;

pub(super) const JOIN: &str = "raftJoin";
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const WARN_PERIOD: Duration = Duration::from_secs(60);
/// How long a promotion waits for members to notice the learner and write their config files.
const PROTECTED_WITHIN: Duration = Duration::from_secs(2);
const ADVICE: &str = "Set raftJoin=true in its config file or on its command line, or list all \
                      members in dLegerPeers, and restart it";

impl Settings {
    /// Keeps this member protected as the membership changes. Returns once the member has stopped.
    pub(crate) async fn protect_config(this: Weak<Settings>) {
        let mut next_warning = Instant::now();
        while let Some(this) = this.upgrade() {
            if let Err(why) = this.persist_join().await
                && Instant::now() >= next_warning
            {
                next_warning = Instant::now() + WARN_PERIOD;
                tracing::warn!(
                    "this member could form a second group if it lost its store, and raftJoin \
                     was not saved: {why}. {ADVICE}"
                );
            }
            drop(this);
            next_tick(CHECK_PERIOD).await;
        }
    }

    async fn persist_join(&self) -> Result<(), String> {
        if self.join_saved.load(Relaxed) || !could_form_group(&self.at_start, &self.member_ids()) {
            return Ok(());
        }
        let (settings, file) = (Arc::clone(self.cx.settings()), self.config_file());
        let saved = spawn_blocking(move || settings.persist(JOIN, "true", file.as_deref())).await;
        saved.map_err(|error| error.to_string())??;
        self.join_saved.store(true, Relaxed);
        tracing::info!(
            "the group has outgrown dLegerPeers: added raftJoin=true to the config file"
        );
        Ok(())
    }

    /// Rejects a promotion while a member could form a second group.
    pub(crate) async fn require_protected_configs(&self) -> Result<(), Refusal> {
        let deadline = Instant::now() + PROTECTED_WITHIN;
        loop {
            // A failure shows in the settings below, and `protect_config` logs its cause.
            drop(self.persist_join().await);
            let ids = self.member_ids();
            let members = self.settings_of_members().await;
            let unprotected = members.iter().find(|settings| {
                could_form_group(settings, &ids) && !is_set(settings, "raftVoteDespiteLoss")
            });
            let Some(member) = unprotected else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                let id = member.get("dLegerSelfId").map_or("a member", |id| id);
                return Err(Refusal::error(format!(
                    "{id} could form a second group if it lost its store: its dLegerPeers lists \
                     no majority of the members, and it cannot update its config file. {ADVICE}"
                )));
            }
            sleep(CHECK_PERIOD / 4).await;
        }
    }

    /// Includes learners, so that the protection is in place before they are promoted.
    fn member_ids(&self) -> Vec<u64> {
        self.cx.group.peers().iter().map(|peer| peer.id).collect()
    }
}

/// Whether a member with these settings could form a group without a majority of `members`.
fn could_form_group(settings: &MemberSettings, members: &[u64]) -> bool {
    let listed = settings.get("dLegerPeers");
    let Some(Ok(listed)) = listed.map(|list| peers::parse(list)) else {
        return false;
    };
    let known = listed.iter().filter(|peer| members.contains(&peer.id));
    !is_set(settings, JOIN) && known.count() * 2 <= members.len()
}

fn is_set(settings: &MemberSettings, key: &str) -> bool {
    let value = settings.get(key);
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_must_list_a_majority_or_join() {
        let three = "n0-a:1;n1-b:1;n2-c:1";
        let cases: [(&str, &str, &[u64], bool); 7] = [
            ("n0-a:1", "false", &[0], false),
            ("n0-a:1", "false", &[0, 1], true),
            ("n0-a:1", "TRUE", &[0, 1, 2], false),
            (three, "false", &[0, 1, 2, 3, 4], false),
            (three, "false", &[0, 1, 4], false),
            (three, "false", &[0, 1, 4, 5], true),
            (three, "false", &[0, 4, 5], true),
        ];
        for (peers, join, members, expected) in cases {
            let settings = [("dLegerPeers", peers), (JOIN, join)];
            let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let found = could_form_group(&settings.into(), members);
            assert_eq!(found, expected, "{peers} {join} {members:?}");
        }
    }
}
