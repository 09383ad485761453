//! Faults that destroy a member's persistent state.
//!
//! Invariant: at most one member lacks state at any time, as Raft promises nothing beyond that. So
//! a round destroys the state of one member at most, and ends only when that member has recovered.

use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result};

use super::{FaultInjector, Lasting};
use crate::chaos::schedule::Loss;
use crate::disk;
use crate::figures::say;
use crate::wait::{pause, wait_for};

/// Time limit for a step of [`FaultInjector::stale_leader`], which concurrent faults may block.
const STEP_WITHIN: Duration = Duration::from_secs(3);
/// How long each of the two leaders gets to acknowledge sends.
const SERVE_FOR: Duration = Duration::from_millis(1_500);
const POLL: Duration = Duration::from_millis(20);

impl FaultInjector {
    /// Reserves this round's one state loss; false if it is taken.
    pub(super) fn reserve_loss(&mut self) -> bool {
        let taken = std::mem::replace(&mut self.state_lost, true);
        if taken {
            say("    no state is destroyed: a member has lost its state in this round already");
        }
        !taken
    }

    /// Kills a member and destroys its state.
    pub(super) fn destroy(&mut self, member: usize, loss: Loss) -> Result<Lasting> {
        let killed = self.kill(vec![member])?;
        if !self.reserve_loss() {
            return Ok(killed);
        }
        let store = self.subject.store(member);
        match loss {
            Loss::Disk => disk::wipe(&store)?,
            Loss::Vote => std::fs::remove_file(store.join("vote")).context("remove a vote file")?,
        }
        Ok(killed)
    }

    /// Leaves a deposed leader alone with a member that has forgotten the newer term.
    pub(super) fn stale_leader(&mut self, loss: Loss) -> Result<Lasting> {
        let stale = self.leader();
        self.pause(stale)?;
        let elected = wait_for("a new leader", STEP_WITHIN, POLL, || {
            self.routed_leader().filter(|leader| *leader != stale)
        });
        let successor = elected.unwrap_or_else(|_| (stale + 1) % self.subject.members());
        pause(SERVE_FOR);

        let voter = self.others(stale).find(|member| *member != successor);
        let voter = voter.context("this fault needs three members")?;
        self.destroy(voter, loss)?;
        let killed = self.kill(vec![successor])?;
        self.start(voter)?;
        // A member that waits for its peers may not listen yet; the stale leader resumes anyway.
        let address = &self.subject.addresses()[voter];
        let listens = || TcpStream::connect(address).ok();
        wait_for("the member to listen", SERVE_FOR, POLL, listens).ok();
        self.resume(stale)?;
        pause(SERVE_FOR);
        Ok(killed)
    }
}
