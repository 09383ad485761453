//! Has faults happen to a group, and takes them back.

mod loss;
mod store;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};

use super::schedule::{Direction, Fault, Who};
use crate::clock::Nanos;
use crate::cluster::leader_of;
use crate::disk;
use crate::fault::{Flush, Hang};
use crate::figures::say;
use crate::filter::{Filter, Rule};
use crate::link::{Links, Quality};
use crate::network::Network;
use crate::routes::RouteWatch;
use crate::subject::{Replacement, Subject};
use crate::wait::pause;

/// How long a replacement of a member may take while other faults last. If it takes longer, it is finished after them.
const CHANGE_WITHIN: Duration = Duration::from_secs(8);
/// How long a replacement of a member may take when no fault lasts.
const CHANGE_WITHIN_HEALED: Duration = Duration::from_secs(60);

/// A group and everything around it that can fail.
pub struct FaultInjector {
    /// The group.
    pub subject: Box<dyn Subject>,
    /// The wires between the members' sites.
    pub network: Network,
    /// The proxy between the members, where a fault needs it.
    pub links: Option<Links>,
    /// The usual size of each member's disk in bytes, if members have disks of their own.
    pub disk_bytes: Option<u64>,
    /// Watches the routes, and has to be told which members are killed and started.
    pub routes: RouteWatch,
    /// Members that were killed and not started since.
    down: BTreeSet<usize>,
    /// Members whose disks were full in this round.
    full: BTreeSet<usize>,
    /// A change of members that is half done.
    unfinished: Option<(usize, Replacement)>,
    /// Whether a member has lost its state, or was replaced, in this round.
    state_lost: bool,
    /// The member whose store was corrupted or rolled back in this round.
    victim: Option<store::Victim>,
    /// The first may be silent, so the last is the one to ask.
    nameservers: Vec<String>,
}

/// A fault that has begun, and what is needed to end it.
#[derive(Debug)]
pub enum Lasting {
    /// It was over at once, or hit no member.
    Over,
    /// These were killed.
    Killed(Vec<usize>),
    /// This one is stopped.
    Paused(usize),
    /// What the first member of each pair sends to the second is dropped.
    Cut(Vec<(usize, usize)>),
    /// The links between this member and the others are slow or silent.
    Links(usize),
    /// The links between this member and the others are reset, each time after so long.
    Resets(usize, Duration),
    /// Their clocks are off.
    Clocks(Vec<usize>),
    /// Their disks are full.
    Full(Vec<usize>),
    /// Their flushes are slow.
    Flush(Vec<usize>),
    /// This one's disk hangs.
    Hung(usize),
    /// Some packets between members are dropped.
    Filtered(Filter),
    /// The first nameserver has been unreachable since then.
    Silent(Filter, Nanos),
}

impl FaultInjector {
    /// A group without faults.
    pub fn new(
        subject: Box<dyn Subject>,
        network: Network,
        links: Option<Links>,
        disk_bytes: Option<u64>,
    ) -> Result<FaultInjector> {
        let nameservers = subject.nameserver_addresses();
        let nameservers: Vec<String> = nameservers.split(';').map(str::to_owned).collect();
        let mut ground = FaultInjector {
            routes: RouteWatch::start(&nameservers, None),
            subject,
            network,
            links,
            disk_bytes,
            down: BTreeSet::new(),
            full: BTreeSet::new(),
            unfinished: None,
            state_lost: false,
            victim: None,
            nameservers,
        };
        ground.take_over_links()?;
        Ok(ground)
    }

    fn take_over_links(&mut self) -> Result<()> {
        if let Some(links) = &mut self.links {
            for member in 0..self.subject.members() {
                links.take_over(&self.network, member, self.subject.peer_port(member))?;
            }
        }
        Ok(())
    }

    fn others(&self, member: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.subject.members()).filter(move |other| *other != member)
    }

    /// The member that a nameserver names as the leader; a send would take longer to find out while faults last.
    fn routed_leader(&self) -> Option<usize> {
        let registered = self.subject.registered(self.nameservers.len() - 1);
        let registered = registered.unwrap_or_default();
        let addresses = self.subject.addresses();
        leader_of(&registered)
            .and_then(|leader| addresses.iter().position(|address| address == leader))
    }

    fn leader(&self) -> usize {
        self.routed_leader().unwrap_or(0)
    }

    fn resolve(&self, who: Who) -> usize {
        match who {
            Who::Leader => self.leader(),
            Who::Follower(after) => (self.leader() + after) % self.subject.members(),
            Who::Member(member) => member,
        }
    }

    fn one_or_all(&self, who: Option<Who>) -> Vec<usize> {
        match who {
            Some(who) => vec![self.resolve(who)],
            None => (0..self.subject.members()).collect(),
        }
    }

    fn links(&self) -> Result<&Links> {
        self.links
            .as_ref()
            .context("there is no proxy on the links")
    }

    /// Has a fault begin.
    pub fn begin(&mut self, fault: Fault) -> Result<Lasting> {
        match fault {
            Fault::Kill(who) => {
                let member = self.resolve(who);
                self.kill(vec![member])
            }
            Fault::KillTwo(who) => {
                let left = self.resolve(who);
                self.kill(self.others(left).collect())
            }
            Fault::KillAll => self.kill((0..self.subject.members()).collect()),
            Fault::Pause(who) | Fault::LongPause(who) => self.pause(self.resolve(who)),
            Fault::Lose(who, loss) => self.destroy(self.resolve(who), loss),
            Fault::StaleLeader(loss) => self.stale_leader(loss),
            Fault::Partition(who) => {
                let member = self.resolve(who);
                let both = |other| [(member, other), (other, member)];
                self.cut(self.others(member).flat_map(both).collect())
            }
            Fault::CutRegions => self.cut(super::regions::wan().collect()),
            Fault::OneWay { who, deaf } => {
                let member = self.resolve(who);
                let way = |other| {
                    if deaf {
                        (other, member)
                    } else {
                        (member, other)
                    }
                };
                self.cut(self.others(member).map(way).collect())
            }
            Fault::Ring(missing) => {
                let members = self.subject.members();
                let one = (self.leader() + missing) % members;
                let other = (one + 1) % members;
                self.cut(vec![(one, other), (other, one)])
            }
            Fault::Slow { who, delay } => self.set_links(who, Quality::Slow(delay)),
            Fault::HalfOpen(who) => self.set_links(who, Quality::Silent),
            Fault::Reset { who, every } => Ok(Lasting::Resets(self.resolve(who), every)),
            Fault::Clock { who, ahead_ms } => self.set_clocks(vec![self.resolve(who)], ahead_ms),
            Fault::MajorityClock { except, ahead_ms } => {
                let except = except.map(|who| self.resolve(who));
                let members = (0..self.subject.members()).filter(|member| Some(*member) != except);
                self.set_clocks(members.collect(), ahead_ms)
            }
            Fault::DiskFull(who) => {
                let members = self.one_or_all(who);
                for member in &members {
                    disk::resize(&self.subject.store(*member), 0)?;
                }
                self.full.extend(&members);
                Ok(Lasting::Full(members))
            }
            Fault::SlowFlush { who, takes } => {
                let members = self.one_or_all(who);
                let library = self.subject.library()?;
                for member in &members {
                    library.set_flush(*member, Flush::Slow(takes))?;
                }
                Ok(Lasting::Flush(members))
            }
            Fault::Members { who, how } => self.replace(who, how),
            Fault::Transfer(after) => {
                self.transfer((self.leader() + after) % self.subject.members());
                Ok(Lasting::Over)
            }
            Fault::Corrupt(who, corruption) => self.corrupt(self.resolve(who), corruption),
            Fault::TruncateLive(who, corruption) => {
                self.corrupt_as_is(self.resolve(who), corruption)?;
                Ok(Lasting::Over)
            }
            Fault::CorruptTail(corruption) => self.corrupt_tail(corruption),
            Fault::OldCopy { follower, new_term } => self.old_copy(follower, new_term),
            Fault::HungFlush(who) => self.hang(who, Hang::Flushes),
            Fault::FrozenDisk(who) => self.hang(who, Hang::Writes),
            Fault::LargePackets(who, direction) => self.filter(who, direction, Rule::Large),
            Fault::OnePort(who, direction) => self.filter(who, direction, |from, to| {
                Rule::FromMember(from, self.subject.peer_port(to))
            }),
            Fault::SilentNameserver => {
                let (port, now) = (self.subject.cluster()?.nameservers[0].port, Nanos::now());
                let filter = Filter::add(&self.network, [Rule::Port(port)])?;
                Ok(Lasting::Silent(filter, now))
            }
        }
    }

    fn transfer(&mut self, to: usize) {
        // It may be refused, or be in vain, while other faults last.
        if let Err(error) = self.subject.transfer_leader(to) {
            say(format!("    not handed over to {to}: {error:#}"));
        }
    }

    fn hang(&self, who: Who, hang: Hang) -> Result<Lasting> {
        let member = self.resolve(who);
        say(format!("    n{member}"));
        self.subject.library()?.set_hang(member, hang)?;
        Ok(Lasting::Hung(member))
    }

    /// `rule` takes the sender and the receiver.
    fn filter(
        &self,
        who: Who,
        direction: Direction,
        rule: impl Fn(usize, usize) -> Rule,
    ) -> Result<Lasting> {
        let (member, mut rules) = (self.resolve(who), Vec::new());
        say(format!("    n{member}"));
        for other in self.others(member) {
            rules.extend((direction != Direction::In).then(|| rule(member, other)));
            rules.extend((direction != Direction::Out).then(|| rule(other, member)));
        }
        Filter::add(&self.network, rules).map(Lasting::Filtered)
    }

    fn kill(&mut self, mut members: Vec<usize>) -> Result<Lasting> {
        members.retain(|member| self.subject.is_running(*member));
        let killed = self.subject.kill(&members)?;
        self.down.extend(&members);
        let addresses = self.subject.addresses();
        for member in &members {
            self.routes.died(&addresses[*member], killed);
        }
        Ok(Lasting::Killed(members))
    }

    fn pause(&mut self, member: usize) -> Result<Lasting> {
        if !self.subject.is_running(member) {
            return Ok(Lasting::Over);
        }
        self.subject.signal(member, libc::SIGSTOP)?;
        Ok(Lasting::Paused(member))
    }

    fn set_clocks(&self, members: Vec<usize>, ahead_ms: i64) -> Result<Lasting> {
        for member in &members {
            self.subject.library()?.set_clock(*member, ahead_ms)?;
        }
        Ok(Lasting::Clocks(members))
    }

    fn cut(&self, ways: Vec<(usize, usize)>) -> Result<Lasting> {
        for (from, to) in &ways {
            self.network.cut_one_way(*from, *to)?;
        }
        Ok(Lasting::Cut(ways))
    }

    fn set_links(&self, who: Who, quality: Quality) -> Result<Lasting> {
        let member = self.resolve(who);
        for other in self.others(member) {
            self.links()?.set(member, other, quality);
        }
        Ok(Lasting::Links(member))
    }

    fn replace(&mut self, who: Who, how: Replacement) -> Result<Lasting> {
        if !self.reserve_loss() {
            return Ok(Lasting::Over);
        }
        let member = self.resolve(who);
        if how == Replacement::InOneStep {
            self.kill(vec![member])?;
        }
        self.unfinished = Some((member, how));
        if let Err(error) = self.go_on_replacing(CHANGE_WITHIN) {
            say(format!("    the change of members has to wait: {error:#}"));
        }
        Ok(Lasting::Over)
    }

    fn go_on_replacing(&mut self, within: Duration) -> Result<()> {
        let Some((member, how)) = self.unfinished else {
            return Ok(());
        };
        self.routes.started(&self.subject.addresses()[member]);
        let replaced = self.subject.replace_member(member, how, within);
        self.take_over_links()?; // the new member listens on another port
        if self.subject.is_running(member) {
            self.down.remove(&member);
        }
        replaced?;
        self.unfinished = None;
        Ok(())
    }

    /// Waits while faults last, and resets the links that are to be reset again and again.
    pub fn let_pass<'a>(
        &self,
        time: Duration,
        lasting: impl IntoIterator<Item = &'a Lasting>,
    ) -> Result<()> {
        let resets = lasting.into_iter().find_map(|one| match one {
            Lasting::Resets(member, every) => Some((*member, *every)),
            _ => None,
        });
        let Some((member, every)) = resets else {
            pause(time);
            return Ok(());
        };
        let mut left = time;
        loop {
            for other in self.others(member) {
                self.links()?.reset(member, other);
            }
            let step = left.min(every);
            pause(step);
            left -= step;
            if left.is_zero() {
                return Ok(());
            }
        }
    }

    /// Takes a fault back.
    pub fn end(&mut self, lasting: Lasting) -> Result<()> {
        match &lasting {
            // A filter ends when it is dropped.
            Lasting::Over | Lasting::Resets(..) | Lasting::Filtered(_) => {}
            Lasting::Silent(_, from) => self.routes.was_silent(&self.nameservers[0], *from),
            Lasting::Hung(member) => self.subject.library()?.set_hang(*member, Hang::Nothing)?,
            Lasting::Killed(members) => {
                for member in members {
                    self.start(*member)?;
                }
            }
            Lasting::Paused(member) => self.resume(*member)?,
            Lasting::Cut(ways) => {
                for (from, to) in ways {
                    self.network.mend_one_way(*from, *to)?;
                }
            }
            Lasting::Links(member) => {
                for other in self.others(*member) {
                    self.links()?.set(*member, other, Quality::Well);
                }
            }
            Lasting::Clocks(members) => {
                self.set_clocks(members.clone(), 0)?;
            }
            Lasting::Full(members) => {
                let bytes = self
                    .disk_bytes
                    .context("the disks are not the members' own")?;
                for member in members {
                    disk::resize(&self.subject.store(*member), bytes)?;
                }
            }
            Lasting::Flush(members) => {
                let library = self.subject.library()?;
                for member in members {
                    library.set_flush(*member, Flush::Well)?;
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, member: usize) -> Result<()> {
        if self.subject.is_running(member) {
            return Ok(());
        }
        self.routes.started(&self.subject.addresses()[member]);
        self.down.remove(&member);
        self.subject.start_member(member)
    }

    /// Whether a member's process has ended although no fault ended it.
    pub fn has_ended(&mut self, member: usize) -> bool {
        !self.subject.is_running(member) && !self.down.contains(&member)
    }

    fn resume(&mut self, member: usize) -> Result<()> {
        // It may have been killed meanwhile.
        if self.subject.is_running(member) {
            self.subject.signal(member, libc::SIGCONT)?;
        }
        Ok(())
    }

    /// Starts a member again that ended although no fault ended it, and returns an error that says so. There is no error if its
    /// disk was full, its log was truncated under it, or it has to be seeded because of corruption:
    /// such a member may end, and its supervisor starts it again.
    pub fn start_again(&mut self, member: usize) -> Result<()> {
        let ended = self.subject.require_running();
        if self.wipe_if_identity_is_rejected(member)? {
            return self.start(member);
        }
        let excused = self.full.contains(&member)
            || self.awaits_seeding(member)?
            || self.excuse_truncation(member);
        self.start(member)?;
        match ended {
            Err(error) if excused => {
                say(format!(
                    "    n{member}, whose disk was full or log corrupt: {error:#}"
                ));
                Ok(())
            }
            ended => ended,
        }
    }

    /// Kills all members and starts them, and waits until they serve.
    pub fn restart_all(&mut self) -> Result<()> {
        self.kill((0..self.subject.members()).collect())?;
        for member in 0..self.subject.members() {
            self.start(member)?;
        }
        self.subject.wait_serving().context("restart all members")
    }

    /// To be called when all members have recovered. From now on a full disk no longer excuses an
    /// exit, and another member may lose its state.
    pub fn recovered(&mut self) {
        self.state_lost = false;
        self.victim = None;
        self.full.clear();
    }

    /// Ends all faults of the network, starts the members that do not run, and finishes a replacement that was begun.
    pub fn heal(&mut self) -> Result<()> {
        self.network.heal()?;
        for member in 0..self.subject.members() {
            self.start(member)?;
        }
        self.go_on_replacing(CHANGE_WITHIN_HEALED)
    }
}
