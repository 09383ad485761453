//! Faults that corrupt a member's store or roll it back. Each counts as the round's one
//! [loss of state](super::loss).

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{FaultInjector, Lasting};
use crate::calls::{self, Sent};
use crate::chaos::corruption::{Address, Corruption, Damage};
use crate::chaos::run::RECOVERED_WITHIN;
use crate::cluster::GROUP;
use crate::disk;
use crate::figures::say;
use crate::process::tail;
use crate::wait::{pause, wait_ok};
use crate::wire::{Connection, Request};

/// How long the other two members acknowledge sends without a follower.
const AHEAD_FOR: Duration = Duration::from_millis(500);
/// How long a leader gets to reach a member that has started from an old copy.
const REACHED_WITHIN: Duration = Duration::from_secs(10);
const APPLIED_WITHIN: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);
const READER: &str = "ChaosRepairs";

/// The member whose store was changed in this round.
#[derive(Debug)]
pub(super) struct Victim {
    member: usize,
    /// `None` for an old copy.
    damage: Option<Damage>,
    /// It was running when it was corrupted, and has not exited since.
    may_exit: bool,
}

impl FaultInjector {
    /// Kills a member and corrupts a file of its store.
    pub(super) fn corrupt(&mut self, member: usize, corruption: Corruption) -> Result<Lasting> {
        let killed = self.kill(vec![member])?;
        self.corrupt_as_is(member, corruption)?;
        Ok(killed)
    }

    /// Corrupts a file of a member's store, whether the member runs or not.
    pub(super) fn corrupt_as_is(&mut self, member: usize, corruption: Corruption) -> Result<()> {
        if !self.reserve_loss() {
            return Ok(());
        }
        let is_running = self.subject.is_running(member);
        let damage = corruption.apply(&self.subject.store(member), is_running)?;
        match &damage {
            Some(Damage { path, at, .. }) => say(format!("    byte {at} of {}", path.display())),
            None => say("    nothing is corrupted: the store has no such file"),
        }
        self.victim = Some(Victim {
            member,
            damage,
            may_exit: is_running,
        });
        Ok(())
    }

    /// Corrupts entries that only the leader and one follower have, and starts both followers
    /// without the leader. If they elected one of them, acknowledged messages would be lost.
    pub(super) fn corrupt_tail(&mut self, corruption: Corruption) -> Result<Lasting> {
        let (leader, members) = (self.leader(), self.subject.members());
        let (behind, victim) = ((leader + 1) % members, (leader + 2) % members);
        self.kill(vec![behind])?;
        pause(AHEAD_FOR);
        let killed = self.kill(vec![leader])?;
        self.corrupt(victim, corruption)?;
        self.start(victim)?;
        self.start(behind)?;
        Ok(killed)
    }

    /// Restarts a follower from a copy of its store that lacks entries which it has acknowledged,
    /// and with `new_term` also its last vote.
    ///
    /// Only a running leader has evidence of that. So no other fault may be in force, and this
    /// returns only after the leader has reached the member.
    pub(super) fn old_copy(&mut self, after: usize, new_term: bool) -> Result<Lasting> {
        if !self.reserve_loss() {
            return Ok(Lasting::Over);
        }
        let leader = wait_ok("a leader", RECOVERED_WITHIN, POLL, || self.subject.leader())?;
        let member = (leader + after) % self.subject.members();
        let store = self.subject.store(member);
        let directory = tempfile::tempdir_in(self.subject.cluster()?.root())?;
        self.kill(vec![member])?;
        copy(&store, directory.path())?;
        // As a disk snapshot, the copy does not show that it is one. Only 0.10.0 has the file.
        drop(std::fs::remove_file(directory.path().join("birth")));
        self.start(member)?;
        let other = self.others(member).find(|other| *other != leader);
        if new_term {
            self.transfer(other.context("this fault needs three members")?);
        }
        self.wait_applied(member)?;

        self.kill(vec![member])?;
        disk::wipe(&store)?;
        copy(directory.path(), &store)?;
        // A loaded machine may cause an election all the same. After this send both other members
        // have the whole log, so that such an election cannot lose a message.
        let sent = self.send_through(leader)?;
        self.start(member)?;
        self.victim = Some(Victim {
            member,
            damage: None,
            may_exit: false,
        });
        let reached = wait_ok("the leader to reach it", REACHED_WITHIN, POLL, || {
            let mut connection = Connection::open(&self.subject.addresses()[member])?;
            match calls::runtime_info(&mut connection, "raftRecovering")?.as_str() {
                "true" => Ok(()),
                _ => self.require_applied(member, &sent),
            }
        });
        reached.with_context(|| format!("n{member} runs on an old copy of its store"))?;
        Ok(Lasting::Over)
    }

    /// An error until the member whose store was changed in this round is intact and up to date.
    pub fn require_repaired(&mut self) -> Result<()> {
        let Some(victim) = &self.victim else {
            return Ok(());
        };
        let member = victim.member;
        if let Some(damage) = &victim.damage {
            // The read only has to reach the corrupt entry: the scrub may take minutes.
            let read = damage.message.as_ref().map(|it| self.read(member, it));
            let failure = read.and_then(Result::err);
            let repaired = damage.require_repaired();
            repaired.with_context(|| format!("failure of the read: {failure:?}"))?;
        }
        let sent = self.subject.probe(member)?;
        wait_ok("it to catch up", APPLIED_WITHIN, POLL, || {
            self.require_applied(member, &sent)
        })
    }

    /// Whether an exit of this member follows from the truncation of a segment under it. The manual
    /// allows that, but the next start has to repair the log. So it is true only once.
    pub(super) fn excuse_truncation(&mut self, member: usize) -> bool {
        let victim = self.victim.as_mut().filter(|it| it.member == member);
        victim.is_some_and(|it| std::mem::take(&mut it.may_exit))
    }

    /// Whether the corrupted member has exited to be seeded, as the others have trimmed its loss.
    pub(super) fn awaits_seeding(&self, member: usize) -> Result<bool> {
        let is_victim = self.victim.as_ref().is_some_and(|it| it.member == member);
        let says_so = |log| tail(log, 1).contains("the other members have already trimmed them");
        Ok(is_victim && says_so(&self.subject.cluster()?.members[member].log))
    }

    /// Applies the manual's remedy to a member that rejects its corrupt identity file, which it
    /// cannot tell from the store of another member: deletes the store. False in any other case.
    pub(super) fn wipe_if_identity_is_rejected(&mut self, member: usize) -> Result<bool> {
        let victim = self.victim.as_ref().filter(|it| it.member == member);
        let Some(path) = victim.and_then(|it| Some(&it.damage.as_ref()?.path)) else {
            return Ok(false);
        };
        let log = tail(&self.subject.cluster()?.members[member].log, 3);
        if !path.ends_with("identity") || !log.contains(&*path.to_string_lossy()) {
            return Ok(false);
        }
        say(format!("    n{member} rejects its store, which is deleted"));
        disk::wipe(&self.subject.store(member))?;
        Ok(true)
    }

    /// Deletes the store that was changed in this round, so that the next round finds three intact
    /// members although the repair has failed.
    pub fn wipe_victim(&mut self) -> Result<()> {
        if let Some(Victim { member, .. }) = self.victim.take() {
            self.kill(vec![member])?;
            disk::wipe(&self.subject.store(member))?;
            self.start(member)?;
        }
        Ok(())
    }

    fn send_through(&self, member: usize) -> Result<Sent> {
        wait_ok("a send", RECOVERED_WITHIN, POLL, || {
            self.subject.probe(member)
        })
    }

    /// Waits until a member has applied a message that is sent now.
    fn wait_applied(&self, member: usize) -> Result<()> {
        let (sent, what) = (self.send_through(member)?, format!("n{member} to catch up"));
        wait_ok(&what, RECOVERED_WITHIN, POLL, || {
            self.require_applied(member, &sent)
        })
    }

    fn require_applied(&self, member: usize, sent: &Sent) -> Result<()> {
        let message = Address {
            topic: GROUP.to_owned(),
            queue: sent.queue,
            offset: sent.offset,
        };
        let pulled = self.pull(member, &message)?;
        ensure!(
            !pulled.forwarded && pulled.max > sent.offset,
            "it has not applied the last message"
        );
        Ok(())
    }

    /// A pull verifies only the records that it returns. A lookup verifies the rest of the entry.
    fn read(&self, member: usize, (at, position): &(Address, i64)) -> Result<()> {
        self.pull(member, at)?;
        let mut open = Connection::open(&self.subject.addresses()[member])?;
        let lookup = Request::new(calls::request::VIEW_MESSAGE_BY_ID)
            .field("topic", &at.topic)
            .field("offset", position);
        calls::call(&mut open, &lookup).map(drop)
    }

    fn pull(&self, member: usize, at: &Address) -> Result<calls::Pulled> {
        let mut open = Connection::open(&self.subject.addresses()[member])?;
        let hold = Duration::ZERO;
        calls::pull(&mut open, READER, &at.topic, at.queue, at.offset, hold)
    }
}

/// Copies the contents of a directory, with the space that is preallocated for segments.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut command = Command::new("cp");
    command.args(["-aT", "--sparse=never"]).arg(from).arg(to);
    let status = command.status().context("run cp")?;
    ensure!(status.success(), "copy {}: {status}", from.display());
    Ok(())
}
