//! Producers of a topic that deduplicates. They repeat sends whose response is late or lost, and
//! now and then send acknowledged keys again, as after a restart.

use super::{Due, Said, Simulation};
use crate::broker::dedup::{self, Named};
use crate::invariants::exactly_once::Attempt;
use crate::os::MS;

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
        let keys = all.open[producer].clone();
        let Some(leader) = self.any_leader().filter(|_| !keys.is_empty()) else {
            return;
        };
        let attempt = self.producers.attempts.len();
        let send = dedup::batch(attempt as u64, &keys);
        self.producers.attempts.push(Attempt { keys, named: None });
        let is_lost = self.healed.is_none() && self.random.percent(5);
        self.request(leader, move |broker| async move {
            let named = dedup::named(&broker.invoke(send).await?)?;
            Some(Said::Keyed(
                Some(producer).filter(|_| !is_lost),
                attempt,
                named,
            ))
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
