//! Applications that pull: their consumers, producers and an operator.
//!
//! They have a topic of their own, which changes during a run, or they read an adopted one. They are
//! written as asynchronous tasks, and the simulation polls them, so they outlive every member.

mod consumer;
mod doctor;
pub mod ledger;
mod locks;
mod operator;
mod process;
pub mod stored;
pub mod transactions;

use std::cell::{RefCell, RefMut};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};

use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join_all};
use raftmq_proto::frame::RemotingCommand;
use tokio::sync::oneshot;

use crate::history::{LINKED, place};
use crate::os::{self, MS, Nanos};
use crate::random::Random;
use crate::run::Flaw;
use ledger::Ledger;

pub const TOPIC: &str = "PULLED";
/// A process runs one seed.
static READS_ADOPTED: AtomicBool = AtomicBool::new(false);
/// The topic grows to this many queues.
const QUEUES_MAX: i32 = 4;

/// The topic that the consumers read.
pub fn topic() -> &'static str {
    match READS_ADOPTED.load(Relaxed) {
        true => place(LINKED).0,
        false => TOPIC,
    }
}

/// What the applications of a run do.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// The operator then removes no message, because a fork could undo that.
    pub may_fork: bool,
    /// There are transactions and queue locks too.
    pub services: bool,
    /// The consumers begin at a broker that the group adopts.
    pub adopts: bool,
    pub flaw: Option<Flaw>,
}

/// Where a consumer keeps its offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// In the broker, and it waits for each commit. A new group starts at the end of a queue.
    Confirming,
    /// In the broker, as Java's and Go's push consumers do: in pulls and in one-way requests.
    OneWay,
    /// In a file. Its client ID survives a restart.
    Broadcasting,
    /// In the checkpoints of a job. Each restart changes its client ID.
    External,
}

impl Kind {
    pub fn group(self) -> &'static str {
        match self {
            Kind::Confirming => "confirming",
            Kind::OneWay => "one-way",
            Kind::Broadcasting => "broadcasting",
            Kind::External => "external",
        }
    }

    pub fn commits(self) -> bool {
        matches!(self, Kind::Confirming | Kind::OneWay)
    }
}

/// Each of these consumers is owed every message.
pub const CONSUMERS: [Kind; 5] = [
    Kind::Confirming,
    Kind::OneWay,
    Kind::Broadcasting,
    Kind::Broadcasting,
    Kind::External,
];

/// A running member, as routes show it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Route {
    pub member: usize,
    /// Counts the member's starts.
    pub life: u64,
    /// That of its last applied entry.
    pub term: u64,
    pub leads: bool,
    /// It leads, and has applied an entry of its own term.
    pub serves: bool,
    /// The number of the topic's queues; 0 if it does not exist.
    pub queues: i32,
}

impl Route {
    /// The broker that is being adopted.
    const SOURCE: Route = Route {
        member: usize::MAX,
        life: 0,
        term: 0,
        leads: false,
        serves: false,
        queues: 1,
    };
}

/// What happens on a connection.
pub struct Call {
    pub to: Route,
    pub from: SocketAddr,
    /// `None` closes the connection.
    pub request: Option<(RemotingCommand, oneshot::Sender<RemotingCommand>)>,
}

/// What the tasks share with the simulation.
pub struct Shared {
    pub scenario: Scenario,
    pub routes: Vec<Route>,
    /// Whether the nameservers route to the group, and not to a broker that it adopts.
    pub is_routed: bool,
    pub calls: Vec<Call>,
    pub ledger: Ledger,
    /// From then on, consumers stay up and the operator only completes what has begun.
    pub is_healed: bool,
    /// From then on, no message is sent.
    pub is_closing: bool,
    /// When the first sleeping task continues.
    pub wakes: Option<Nanos>,
    random: Random,
    processes: u16,
}

#[derive(Clone)]
pub struct Site(Rc<RefCell<Shared>>);

impl Site {
    /// The result must not be held across an `await`.
    pub fn shared(&self) -> RefMut<'_, Shared> {
        self.0.borrow_mut()
    }

    fn percent(&self, percent: u64) -> bool {
        self.shared().random.percent(percent)
    }

    fn range(&self, low: u64, high: u64) -> u64 {
        self.shared().random.range(low, high)
    }

    async fn sleep_ms(&self, low: u64, high: u64) {
        let until = os::now() + self.range(low, high) * MS;
        poll_fn(|_| {
            if os::now() >= until {
                return Poll::Ready(());
            }
            let wakes = &mut self.shared().wakes;
            *wakes = Some(wakes.map_or(until, |it| it.min(until)));
            Poll::Pending
        })
        .await;
    }
}

#[derive(Default)]
struct HasResponse(AtomicBool);

impl Wake for HasResponse {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

pub struct Applications {
    pub site: Site,
    tasks: LocalBoxFuture<'static, Vec<()>>,
    has_response: Arc<HasResponse>,
}

impl Applications {
    pub fn new(random: Random, scenario: Scenario) -> Applications {
        READS_ADOPTED.store(scenario.adopts, Relaxed);
        let site = Site(Rc::new(RefCell::new(Shared {
            scenario,
            routes: Vec::new(),
            is_routed: !scenario.adopts,
            calls: Vec::new(),
            ledger: Ledger::default(),
            is_healed: false,
            is_closing: false,
            wakes: Some(0),
            random,
            processes: 0,
        })));
        site.shared().ledger.has_lasting_choices = scenario.adopts;
        let consumers =
            (0..CONSUMERS.len()).map(|id| consumer::run(site.clone(), id).boxed_local());
        let mut tasks = Vec::from_iter(consumers);
        if !scenario.adopts {
            tasks.push(operator::operate(site.clone()).boxed_local());
            tasks.push(doctor::run(site.clone()).boxed_local());
            tasks.push(operator::produce(site.clone()).boxed_local());
        }
        if scenario.services {
            tasks.push(transactions::run(site.clone()).boxed_local());
            tasks.extend([(); 2].map(|()| locks::compete(site.clone()).boxed_local()));
        }
        Applications {
            // With so few futures, `join_all` polls them all, which `sleep_ms` relies on.
            tasks: join_all(tasks).boxed_local(),
            site,
            has_response: Arc::default(),
        }
    }

    pub fn is_due(&self) -> bool {
        let has_slept = self.site.shared().wakes.is_some_and(|it| it <= os::now());
        has_slept || self.has_response.0.load(Relaxed)
    }

    /// Runs the tasks until all of them wait.
    pub fn poll(&mut self) {
        self.has_response.0.store(false, Relaxed);
        self.site.shared().wakes = None;
        let waker = Waker::from(Arc::clone(&self.has_response));
        let outcome = self.tasks.poll_unpin(&mut Context::from_waker(&waker));
        assert!(outcome.is_pending(), "consumers never end");
    }
}
