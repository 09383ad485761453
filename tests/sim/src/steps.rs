//! What happens to a step between the service that has decided it and the proposer: a delay that a
//! correct service tolerates, or a planted flaw.

use std::time::Duration;

use raftmq_raft::sim::submit;
use raftmq_raft::{Done, Group, ProposeError, Step};
use tokio::time::sleep;

use crate::history::{KEYED, LINKED, place};
use crate::random::Random;
use crate::run::Flaw;

/// Long enough for a leader to lose its leadership and to regain it.
const STALL_MAX_MS: u64 = 3000;
/// Between the two halves of a step, and after an outcome that was told too early.
const FLAW_PAUSE: Duration = Duration::from_millis(100);

pub fn disturb(group: &Group, mut step: Step, done: Done, flaw: Option<Flaw>, mut random: Random) {
    let stores_in = |queue| step.messages.iter().any(|it| *it.topic == *place(queue).0);
    let is_timer = stores_in(0);
    let is_keyed = stores_in(KEYED);
    let is_copy = stores_in(LINKED);
    // Only sends outlive a leadership. The tasks of the services end with it.
    let stall_percent = if flaw == Some(Flaw::DedupAnyTerm) {
        30
    } else {
        5
    };
    let stalls = is_keyed && random.percent(stall_percent);
    let flaw = flaw.filter(|flaw| match flaw {
        _ if flaw.is_in_dedup() => is_keyed,
        _ if flaw.is_in_link() => is_copy,
        _ => is_timer,
    });
    match flaw {
        Some(Flaw::Forgetting) => drop(step.messages.pop()),
        Some(Flaw::DedupAnyTerm) => step.term = None,
        Some(Flaw::Halved | Flaw::LinkHalved) => {
            let rows = Step {
                term: step.term,
                writes: std::mem::take(&mut step.writes),
                ..Step::default()
            };
            submit(group, rows, Box::new(drop));
            return submit_after(FLAW_PAUSE, group, step, done);
        }
        Some(Flaw::Impatient | Flaw::LinkImpatient | Flaw::DedupUnclaimed)
            if random.percent(20) =>
        {
            submit_after(FLAW_PAUSE, group, step, Box::new(drop));
            return done(Err(ProposeError::Renumber));
        }
        _ => {}
    }
    match stalls {
        true => submit_after(
            Duration::from_millis(random.below(STALL_MAX_MS)),
            group,
            step,
            done,
        ),
        false => submit(group, step, done),
    }
}

fn submit_after(pause: Duration, group: &Group, step: Step, done: Done) {
    let group = group.clone();
    tokio::spawn(async move {
        sleep(pause).await;
        submit(&group, step, done);
    });
}
