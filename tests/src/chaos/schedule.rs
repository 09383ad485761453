//! Which faults happen when, all of it from a seed: the same seed and wishes make the same schedule.
//!
//! A schedule says what is to happen to "the leader" and for how long; which member that is depends on when the fault
//! begins. So a seed repeats the faults, but not how the group reacts to them.

use std::time::Duration;

use super::clocks::YEAR_MS;
use super::corruption::{Corruption, Harm, Place};
use super::kind::Kind;
use super::random::Random;
use crate::subject::Replacement;

/// Whom a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Who {
    /// The one that leads when the fault begins.
    Leader,
    /// The first or second member after the leader, by number.
    Follower(usize),
    /// This one.
    Member(usize),
}

/// The state that a member loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Its whole store.
    Disk,
    /// Its vote file.
    Vote,
}

/// The packets of a member that a fault concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Those from the other members.
    In,
    /// Those to the other members.
    Out,
    /// All of them.
    Both,
}

/// A fault with its choices made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// See [`Kind::Kill`].
    Kill(Who),
    /// See [`Kind::KillTwo`]: all but this one.
    KillTwo(Who),
    /// See [`Kind::KillAll`].
    KillAll,
    /// See [`Kind::Pause`].
    Pause(Who),
    /// See [`Kind::Partition`].
    Partition(Who),
    /// See [`Kind::CutRegions`].
    CutRegions,
    /// See [`Kind::OneWay`].
    OneWay {
        /// Whose network fails.
        who: Who,
        /// The member gets nothing from the others; otherwise they get nothing from it.
        deaf: bool,
    },
    /// See [`Kind::Ring`]: the link between the leader and its first or second follower, or between the followers.
    Ring(usize),
    /// See [`Kind::Slow`].
    Slow {
        /// Whose links.
        who: Who,
        /// In each direction.
        delay: Duration,
    },
    /// See [`Kind::Reset`].
    Reset {
        /// Whose links.
        who: Who,
        /// Time between two resets.
        every: Duration,
    },
    /// See [`Kind::HalfOpen`].
    HalfOpen(Who),
    /// See [`Kind::Clock`].
    Clock {
        /// Whose.
        who: Who,
        /// Milliseconds; below zero it jumps back.
        ahead_ms: i64,
    },
    /// See [`Kind::DiskFull`]: one member's disk, or all.
    DiskFull(Option<Who>),
    /// See [`Kind::SlowFlush`].
    SlowFlush {
        /// Whose: one member's, or every member's.
        who: Option<Who>,
        /// How long each flush takes.
        takes: Duration,
    },
    /// See [`Kind::Members`].
    Members {
        /// Who leaves.
        who: Who,
        /// How.
        how: Replacement,
    },
    /// See [`Kind::Transfer`]: to the first or second after the leader.
    Transfer(usize),
    /// See [`Kind::Wipe`] and [`Kind::LostVote`].
    Lose(Who, Loss),
    /// See [`Kind::LongPause`].
    LongPause(Who),
    /// See [`Kind::StaleLeader`].
    StaleLeader(Loss),
    /// See [`Kind::MajorityClock`].
    MajorityClock {
        /// The member whose clock stays correct.
        except: Option<Who>,
        /// Milliseconds; below zero they jump back.
        ahead_ms: i64,
    },
    /// See [`Kind::BitFlip`] and [`Kind::Truncate`].
    Corrupt(Who, Corruption),
    /// See [`Kind::TruncateLive`].
    TruncateLive(Who, Corruption),
    /// See [`Kind::CorruptTail`].
    CorruptTail(Corruption),
    /// See [`Kind::OldCopy`].
    OldCopy {
        /// The first or second member after the leader.
        follower: usize,
        /// Whether there is an election after the copy is made.
        new_term: bool,
    },
    /// See [`Kind::HungFlush`].
    HungFlush(Who),
    /// See [`Kind::FrozenDisk`].
    FrozenDisk(Who),
    /// See [`Kind::LargePackets`].
    LargePackets(Who, Direction),
    /// See [`Kind::OnePort`].
    OnePort(Who, Direction),
    /// See [`Kind::SilentNameserver`].
    SilentNameserver,
}

impl Fault {
    /// Its kind.
    pub fn kind(self) -> Kind {
        match self {
            Fault::Kill(_) => Kind::Kill,
            Fault::KillTwo(_) => Kind::KillTwo,
            Fault::KillAll => Kind::KillAll,
            Fault::Pause(_) => Kind::Pause,
            Fault::Partition(_) => Kind::Partition,
            Fault::CutRegions => Kind::CutRegions,
            Fault::OneWay { .. } => Kind::OneWay,
            Fault::Ring(_) => Kind::Ring,
            Fault::Slow { .. } => Kind::Slow,
            Fault::Reset { .. } => Kind::Reset,
            Fault::HalfOpen(_) => Kind::HalfOpen,
            Fault::Clock { .. } => Kind::Clock,
            Fault::DiskFull(_) => Kind::DiskFull,
            Fault::SlowFlush { .. } => Kind::SlowFlush,
            Fault::Members { .. } => Kind::Members,
            Fault::Transfer(_) => Kind::Transfer,
            Fault::Lose(_, Loss::Disk) => Kind::Wipe,
            Fault::Lose(_, Loss::Vote) => Kind::LostVote,
            Fault::LongPause(_) => Kind::LongPause,
            Fault::StaleLeader(_) => Kind::StaleLeader,
            Fault::MajorityClock { .. } => Kind::MajorityClock,
            Fault::Corrupt(_, corruption) => match corruption.harm {
                Harm::Flip => Kind::BitFlip,
                Harm::Truncate => Kind::Truncate,
            },
            Fault::TruncateLive(..) => Kind::TruncateLive,
            Fault::CorruptTail(_) => Kind::CorruptTail,
            Fault::OldCopy { .. } => Kind::OldCopy,
            Fault::HungFlush(_) => Kind::HungFlush,
            Fault::FrozenDisk(_) => Kind::FrozenDisk,
            Fault::LargePackets(..) => Kind::LargePackets,
            Fault::OnePort(..) => Kind::OnePort,
            Fault::SilentNameserver => Kind::SilentNameserver,
        }
    }
}

/// A fault of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Planned {
    /// After the beginning of the round.
    pub after: Duration,
    /// How long it lasts.
    pub lasting: Duration,
    /// What.
    pub fault: Fault,
}

/// Faults that overlap; before and after a round everything is well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// The time before the first fault.
    pub quiet: Duration,
    /// In the order in which they begin.
    pub faults: Vec<Planned>,
}

impl Round {
    /// Whether it has a fault of this kind.
    pub fn has(&self, kind: Kind) -> bool {
        self.faults.iter().any(|one| one.fault.kind() == kind)
    }

    /// Until the last fault has ended.
    pub fn length(&self) -> Duration {
        let ends = self.faults.iter().map(|one| one.after + one.lasting);
        self.quiet + ends.max().unwrap_or_default()
    }
}

/// What a schedule is made from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleOptions {
    /// All random choices follow from it.
    pub seed: u64,
    /// Which faults.
    pub kinds: Vec<Kind>,
    /// Two or three at a time; otherwise one at a time, and the kinds take turns.
    pub mixed: bool,
    /// Members of the group.
    pub members: usize,
}

/// Rounds without end; the run stops when its time is over.
#[derive(Debug, Clone)]
pub struct Schedule {
    wishes: ScheduleOptions,
    random: Random,
    /// The kinds whose turn is still to come.
    turns: Vec<Kind>,
}

impl Schedule {
    /// The schedule that follows from the wishes, of which at least one kind is expected.
    pub fn new(wishes: ScheduleOptions) -> Schedule {
        let random = Random::new(wishes.seed);
        Schedule {
            wishes,
            random,
            turns: Vec::new(),
        }
    }

    fn round(&mut self) -> Round {
        let quiet = self.random.ms(500, 1_500);
        let count = if self.wishes.mixed {
            2 + self.random.below(2)
        } else {
            1
        };
        let mut faults: Vec<Planned> = (0..count)
            .map(|_| {
                let kind = self.next_kind();
                let after = if self.wishes.mixed && kind != Kind::OldCopy {
                    self.random.ms(0, 2_000)
                } else {
                    Duration::ZERO
                };
                let (fault, lasting) = self.fault(kind);
                Planned {
                    after,
                    lasting,
                    fault,
                }
            })
            .collect();
        // An old copy comes first: only a leader that keeps running can detect it.
        faults.sort_by_key(|planned| (planned.after, planned.fault.kind() != Kind::OldCopy));
        Round { quiet, faults }
    }

    /// Each kind has its turn before one has another.
    fn next_kind(&mut self) -> Kind {
        if self.turns.is_empty() {
            self.turns.clone_from(&self.wishes.kinds);
        }
        let at = self.random.below(self.turns.len());
        self.turns.swap_remove(at)
    }

    fn fault(&mut self, kind: Kind) -> (Fault, Duration) {
        let who = self.who();
        let random = &mut self.random;
        match kind {
            Kind::Kill => (Fault::Kill(who), random.ms(0, 3_000)),
            Kind::KillTwo => (Fault::KillTwo(who), random.ms(500, 2_500)),
            Kind::KillAll => (Fault::KillAll, random.ms(0, 1_000)),
            Kind::Pause => (Fault::Pause(who), random.ms(100, 4_000)),
            Kind::Partition => (Fault::Partition(who), random.ms(500, 4_000)),
            Kind::CutRegions => (Fault::CutRegions, random.ms(500, 4_000)),
            Kind::OneWay => {
                let deaf = random.below(2) == 0;
                (Fault::OneWay { who, deaf }, random.ms(500, 4_000))
            }
            Kind::Ring => (Fault::Ring(random.below(3)), random.ms(1_000, 4_000)),
            Kind::Slow => {
                let delay = random.ms(20, 400);
                (Fault::Slow { who, delay }, random.ms(1_000, 4_000))
            }
            Kind::Reset => {
                let every = random.ms(50, 800);
                (Fault::Reset { who, every }, random.ms(1_000, 3_000))
            }
            Kind::HalfOpen => (Fault::HalfOpen(who), random.ms(500, 4_000)),
            Kind::Clock => {
                let ahead_ms = jump_ms(random);
                (Fault::Clock { who, ahead_ms }, random.ms(500, 3_000))
            }
            Kind::DiskFull => {
                let one = random.below(3) > 0;
                let fault = Fault::DiskFull(one.then_some(who));
                (fault, random.ms(1_000, 4_000))
            }
            Kind::SlowFlush => {
                let takes = random.ms(20, 2_500);
                let who = (random.below(3) > 0).then_some(who);
                (Fault::SlowFlush { who, takes }, random.ms(1_000, 4_000))
            }
            Kind::Members => {
                let how = [Replacement::OneAfterTheOther, Replacement::InOneStep];
                let how = how[random.below(2)];
                (Fault::Members { who, how }, Duration::ZERO)
            }
            Kind::Transfer => {
                let to = 1 + random.below(self.wishes.members - 1);
                (Fault::Transfer(to), Duration::ZERO)
            }
            Kind::Wipe => (Fault::Lose(who, Loss::Disk), random.ms(0, 2_000)),
            Kind::LostVote => (Fault::Lose(who, Loss::Vote), random.ms(0, 2_000)),
            Kind::LongPause => {
                let seconds = random.pick(&[6, 6, 12, 12, 40]);
                (Fault::LongPause(who), Duration::from_secs(seconds))
            }
            Kind::StaleLeader => {
                let loss = random.pick(&[Loss::Disk, Loss::Disk, Loss::Vote]);
                (Fault::StaleLeader(loss), random.ms(5_000, 8_000))
            }
            Kind::MajorityClock => {
                let (except, ahead_ms) = (random.pick(&[Some(who), None]), jump_ms(random));
                let fault = Fault::MajorityClock { except, ahead_ms };
                (fault, random.ms(2_000, 4_000))
            }
            Kind::BitFlip => {
                let corruption = corruption(random, &ANYWHERE, &[Harm::Flip]);
                (Fault::Corrupt(who, corruption), random.ms(0, 2_000))
            }
            Kind::Truncate => {
                let corruption = corruption(random, &ANYWHERE, &[Harm::Truncate]);
                (Fault::Corrupt(who, corruption), random.ms(0, 2_000))
            }
            Kind::TruncateLive => {
                let places = [Place::Tail, Place::Segment];
                let corruption = corruption(random, &places, &[Harm::Truncate]);
                (Fault::TruncateLive(who, corruption), Duration::ZERO)
            }
            Kind::CorruptTail => {
                let corruption = corruption(random, &[Place::Tail], &[Harm::Flip, Harm::Truncate]);
                (Fault::CorruptTail(corruption), random.ms(3_000, 6_000))
            }
            Kind::OldCopy => {
                let follower = 1 + random.below(self.wishes.members - 1);
                let new_term = random.below(2) == 0;
                (Fault::OldCopy { follower, new_term }, Duration::ZERO)
            }
            Kind::HungFlush => (Fault::HungFlush(who), random.ms(3_000, 12_000)),
            Kind::FrozenDisk => (Fault::FrozenDisk(who), random.ms(3_000, 12_000)),
            Kind::LargePackets => {
                let direction = random.pick(&DIRECTIONS);
                (
                    Fault::LargePackets(who, direction),
                    random.ms(3_000, 12_000),
                )
            }
            Kind::OnePort => {
                let direction = random.pick(&[Direction::In, Direction::Out]);
                (Fault::OnePort(who, direction), random.ms(3_000, 7_000))
            }
            Kind::SilentNameserver => (Fault::SilentNameserver, random.ms(3_000, 7_000)),
        }
    }

    /// The leader in half of all cases.
    fn who(&mut self) -> Who {
        let others = self.wishes.members - 1;
        match self.random.below(4) {
            0 | 1 => Who::Leader,
            2 => Who::Follower(1 + self.random.below(others)),
            _ => Who::Member(self.random.below(self.wishes.members)),
        }
    }
}

const DIRECTIONS: [Direction; 3] = [Direction::In, Direction::Out, Direction::Both];

/// The tail and the small files count twice.
const ANYWHERE: [Place; 6] = [
    Place::Tail,
    Place::Tail,
    Place::Segment,
    Place::State,
    Place::Other,
    Place::Other,
];

fn corruption(random: &mut Random, places: &[Place], harms: &[Harm]) -> Corruption {
    Corruption {
        place: random.pick(places),
        harm: random.pick(harms),
        seed: random.next() % 1_000_000,
    }
}

fn jump_ms(random: &mut Random) -> i64 {
    random.pick(&[1, -1]) * random.pick(&[300, 5_000, 90_000, 36_000_000, YEAR_MS, YEAR_MS])
}

impl Iterator for Schedule {
    type Item = Round;

    fn next(&mut self) -> Option<Round> {
        Some(self.round())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn wishes(seed: u64, mixed: bool) -> ScheduleOptions {
        ScheduleOptions {
            seed,
            kinds: Kind::ALL.to_vec(),
            mixed,
            members: 3,
        }
    }

    fn first(wishes: &ScheduleOptions, rounds: usize) -> Vec<Round> {
        Schedule::new(wishes.clone()).take(rounds).collect()
    }

    #[test]
    fn the_same_seed_makes_the_same_schedule_and_another_one_another() {
        for mixed in [false, true] {
            let rounds = first(&wishes(7, mixed), 50);
            assert_eq!(rounds, first(&wishes(7, mixed), 50));
            assert_ne!(rounds, first(&wishes(8, mixed), 50));
        }
    }

    #[test]
    fn each_kind_has_its_turn() {
        let count = Kind::ALL.len();
        for rounds in first(&wishes(1, false), 4 * count).chunks(count) {
            let mut kinds: Vec<Kind> = rounds
                .iter()
                .flat_map(|round| round.faults.iter().map(|planned| planned.fault.kind()))
                .collect();
            kinds.sort_unstable();
            assert_eq!(kinds, Kind::ALL);
        }
    }

    #[test]
    fn mixed_rounds_have_several_faults_in_the_order_in_which_they_begin() {
        let mut counts = BTreeMap::new();
        for round in first(&wishes(1, true), 200) {
            *counts.entry(round.faults.len()).or_insert(0) += 1;
            let begins: Vec<_> = round.faults.iter().map(|planned| planned.after).collect();
            assert!(begins.is_sorted(), "{round:?}");
            let limit = if round.has(Kind::LongPause) { 44 } else { 16 };
            assert!(round.length() < Duration::from_secs(limit), "{round:?}");
        }
        assert_eq!(counts.keys().copied().collect::<Vec<_>>(), [2, 3]);
    }

    #[test]
    fn an_old_copy_is_the_first_fault_of_its_round() {
        for round in first(&wishes(1, true), 500) {
            let is_first = round.faults[0].fault.kind() == Kind::OldCopy;
            assert_eq!(is_first, round.has(Kind::OldCopy), "{round:?}");
        }
    }
}
