//! Kubernetes' API server in a `--pods` run. It has no kubelets, which would hide mistakes.
//!
//! While faults last, some withdrawals arrive seconds late, when their sender may be deposed.

use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftmq_broker::pods::{Change, Pod, PodError, Pods, Readiness};
use tokio::time::sleep;

use crate::faults::Plan;
use crate::os::{self, MS, Nanos, SECOND};
use crate::random::Random;
use crate::run::Flaw;

const LATENCY: Duration = Duration::from_millis(10);

/// A process runs one simulation.
static STATE: Mutex<Option<State>> = Mutex::new(None);

struct State {
    /// The version and readiness of each member's pod.
    pods: [(u64, Readiness); 3],
    /// Withdrawals in flight, with their times of arrival.
    late: Vec<(Nanos, Pod)>,
    withdrawals: u64,
    random: Random,
    healed_at: Nanos,
    flaw: Option<Flaw>,
}

impl State {
    fn apply(&mut self, pod: &Pod, change: Change) -> Result<(), PodError> {
        let (version, readiness) = &mut self.pods[pod.member as usize];
        if version.to_string() != pod.version {
            return Err(PodError::Conflict);
        }
        match change {
            Change::Withdraw => *readiness = Readiness::Withdrawn,
            Change::Restore => *readiness = Readiness::Ready,
            Change::Fence if self.flaw == Some(Flaw::PodsUnfenced) => return Ok(()),
            Change::Fence => {}
        }
        *version += 1;
        self.withdrawals += u64::from(change == Change::Withdraw);
        Ok(())
    }
}

pub fn start(plan: &Plan, random: Random) {
    *STATE.lock() = Some(State {
        pods: [(0, Readiness::Ready); 3],
        late: Vec::new(),
        withdrawals: 0,
        random,
        healed_at: plan.trouble + SECOND,
        flaw: plan.flaw,
    });
}

fn with<T>(action: impl FnOnce(&mut State) -> T) -> T {
    action(STATE.lock().as_mut().expect("a run with pods"))
}

/// Applies the late withdrawals that are due. Returns the number of pods that are withdrawn now,
/// and that of all withdrawals so far.
pub fn advance() -> (usize, u64) {
    with(|state| {
        let due = Vec::from_iter(state.late.extract_if(.., |(at, _)| *at <= os::now()));
        for (_, pod) in due {
            drop(state.apply(&pod, Change::Withdraw));
        }
        let withdrawn = state
            .pods
            .iter()
            .filter(|(_, it)| *it == Readiness::Withdrawn);
        (withdrawn.count(), state.withdrawals)
    })
}

pub struct ApiServer;

impl Pods for ApiServer {
    fn read(&self, member: u64) -> BoxFuture<'_, Result<Option<Pod>, PodError>> {
        Box::pin(async move {
            let (version, readiness) = with(|state| state.pods[member as usize]);
            sleep(LATENCY).await;
            Ok(Some(Pod {
                member,
                version: version.to_string(),
                readiness,
            }))
        })
    }

    fn change<'a>(&'a self, pod: &'a Pod, change: Change) -> BoxFuture<'a, Result<(), PodError>> {
        Box::pin(async move {
            sleep(LATENCY).await;
            with(|state| {
                let may_be_late = change == Change::Withdraw && os::now() < state.healed_at;
                if !(may_be_late && state.random.percent(50)) {
                    return state.apply(pod, change);
                }
                let arrival = os::now() + state.random.range(500 * MS, 4 * SECOND);
                state.late.push((arrival, pod.clone()));
                Err(PodError::Failed("timeout".to_owned()))
            })
        })
    }
}
