//! Applications that pull: their consumers, a producer and an operator.
//!
//! They have a topic of their own, which changes during a run. They are written as asynchronous
//! tasks, and the simulation polls them, so they outlive every member.

mod consumer;
pub mod ledger;
mod operator;
mod process;
pub mod stored;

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

use crate::os::{self, MS, Nanos};
use crate::random::Random;
use ledger::Ledger;

pub const TOPIC: &str = "PULLED";
/// The topic grows to this many queues.
const QUEUES_MAX: i32 = 4;

/// Where a consumer keeps its offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// In the broker, and it waits for each commit. A new group starts at the end of a queue.
    Confirming,
    /// In the broker, as Java's push consumer does: in pulls and in one-way requests.
    OneWay,
    /// In a file. Its client ID survives a restart.
    Broadcasting,
    /// In the checkpoints of a job. Each restart changes its client ID.
    External,
}

impl Kind {
    fn group(self) -> &'static str {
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

/// What happens on a connection.
pub struct Call {
    pub to: Route,
    pub from: SocketAddr,
    /// `None` closes the connection.
    pub request: Option<(RemotingCommand, oneshot::Sender<RemotingCommand>)>,
}

/// What the tasks share with the simulation.
pub struct Shared {
    pub routes: Vec<Route>,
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
    /// With `may_fork`, the operator removes no message, because a fork could undo that.
    pub fn new(random: Random, may_fork: bool) -> Applications {
        let site = Site(Rc::new(RefCell::new(Shared {
            routes: Vec::new(),
            calls: Vec::new(),
            ledger: Ledger::default(),
            is_healed: false,
            is_closing: false,
            wakes: Some(0),
            random,
            processes: 0,
        })));
        let consumers =
            (0..CONSUMERS.len()).map(|id| consumer::run(site.clone(), id).boxed_local());
        let tasks = consumers.chain([
            operator::operate(site.clone(), may_fork).boxed_local(),
            operator::produce(site.clone()).boxed_local(),
        ]);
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
