//! Producers of a topic that deduplicates. They repeat sends whose response is late or lost, and
//! now and then send acknowledged keys again, as after a restart.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Due, Said, Simulation};
use crate::dedup::{self, Named};
use crate::invariants::exactly_once::Attempt;
use crate::os::{self, MS};

pub(super) const PRODUCERS: usize = 3;

#[derive(Default)]
pub(super) struct Producers {
    /// The keys that each one sends until they are acknowledged.
    open: [Vec<u64>; PRODUCERS],
    keys: u64,
    pub(super) attempts: Vec<Attempt>,
}

impl Producers {
    pub(super) fn are_done(&self) -> bool {
        self.open.iter().all(Vec::is_empty)
    }
}

impl Simulation {
    pub(super) fn send_keyed(&mut self, producer: usize) {
        let delay = self.random.range(2 * MS, 150 * MS);
        self.after(delay, Due::SendKeyed(producer));
        let (all, random) = (&mut self.producers, &mut self.random);
        if all.open[producer].is_empty() && !self.closing {
            for _ in 0..random.range(1, 4) {
                all.keys += 1;
                all.open[producer].push(match random.percent(20) {
                    true => random.range(1, all.keys),
                    false => all.keys,
                });
            }
        }
        // Deposed leaders are included.
        let leaders = self.members.iter().filter(|member| member.leads());
        let leaders: Vec<usize> = leaders.map(|member| member.id).collect();
        let keys = all.open[producer].clone();
        if leaders.is_empty() || keys.is_empty() {
            return;
        }
        let (member, attempt) = (*random.pick(&leaders), all.attempts.len());
        let records = dedup::records(attempt as u64, &keys);
        all.attempts.push(Attempt { keys, named: None });
        let is_troubled = self.healed.is_none();
        let is_lost = is_troubled && random.percent(5);
        // Long enough for a leader to lose its leadership and to regain it.
        let pause = match is_troubled && random.percent(5) {
            true => Duration::from_nanos(random.below(3000 * MS)),
            false => Duration::ZERO,
        };
        let Some(life) = &self.members[member].life else {
            return;
        };
        let (leader, said, flaw) = (life.dedup.clone(), self.said.clone(), self.plan.flaw);
        os::enter(member, self.members[member].skew);
        self.ask(member, move |group, alive| async move {
            if let Some(named) = leader.send(group, records, pause, flaw).await
                && alive.load(Ordering::Relaxed)
            {
                let producer = Some(producer).filter(|_| !is_lost);
                said.lock().push(Said::Keyed(producer, attempt, named));
            }
        });
    }

    /// `producer` is `None` if the response is lost on its way.
    pub(super) fn keyed(&mut self, producer: Option<usize>, attempt: usize, named: Vec<Named>) {
        self.count("keyed");
        let attempt = &mut self.producers.attempts[attempt];
        attempt.named = Some(named);
        if let Some(open) = producer.map(|producer| &mut self.producers.open[producer])
            && *open == attempt.keys
        {
            open.clear();
        }
    }
}
