//! Everything that the members' code asks of the simulation.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use raftmq_proto::frame::RemotingCommand;
use raftmq_raft::sim::{Connection, Safeguard, World};
use raftmq_raft::{Done, Group, Step};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::faults::Plan;
use crate::net::Network;
use crate::os::{self, Nanos, SECOND};
use crate::random::Random;
use crate::run::Flaw;
use crate::{adopted, link_source, steps};

/// The events that members have counted. A process runs one seed.
pub static COUNTS: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

pub struct Surroundings {
    network: Network,
    random: Mutex<Random>,
    flaw: Option<Flaw>,
    healed_at: Nanos,
    adopts: bool,
}

impl Surroundings {
    /// It does not advance `random`, so that runs without a broker do not depend on it.
    pub fn new(network: Network, plan: &Plan, random: &Random) -> Surroundings {
        Surroundings {
            network,
            random: Mutex::new(Random::new(!random.clone().next())),
            flaw: plan.flaw,
            adopts: plan.adopt,
            healed_at: plan.trouble + SECOND,
        }
    }
}

impl World for Surroundings {
    fn listen(&self, address: SocketAddr) -> io::Result<UnboundedReceiver<Connection>> {
        self.network.listen(address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Connection>> {
        self.network.connect(address)
    }

    fn invoke(&self, request: &RemotingCommand) -> BoxFuture<'static, RemotingCommand> {
        let mut random = self.random.lock();
        if self.adopts {
            return adopted::invoke(request.clone(), random.fork(), self.flaw).boxed();
        }
        let response = link_source::respond(request, &mut random);
        let latency = Duration::from_millis(random.range(1, 60));
        sleep(latency).map(|()| response).boxed()
    }

    fn intercept(&self, group: &Group, step: Step, done: Done) {
        if os::now() >= self.healed_at {
            return raftmq_raft::sim::submit(group, step, done);
        }
        let random = self.random.lock().fork();
        steps::disturb(group, step, done, self.flaw, random);
    }

    /// While faults last, some steps are tiny, so that a leader often dies between two of them.
    fn step_bytes(&self) -> usize {
        let is_tiny = os::now() < self.healed_at && self.random.lock().percent(30);
        if is_tiny { 128 } else { 4096 }
    }

    fn disk_latency(&self) -> Duration {
        Duration::from_nanos(self.network.disk_latency(os::node()))
    }

    fn count(&self, event: &'static str) {
        *COUNTS.lock().entry(event).or_default() += 1;
    }

    fn skips(&self, safeguard: Safeguard) -> bool {
        self.flaw
            .is_some_and(|flaw| flaw.skipped().contains(&safeguard))
    }
}
