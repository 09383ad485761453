//! Polls the broker groups for all browsers of one user, and keeps an hour of history.
//!
//! Polling starts with the first request, so an unused console costs the cluster nothing.

mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join_all, select_ok};
use parking_lot::Mutex;
use raftmq_client::local_time::now_ms;
use raftmq_proto::body::GroupMember;
use serde_json::{Value, json};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::brokers::{Brokers, NO_MEMBER};
use crate::http::{Failure, Result};
use state::{GroupState, Runtime};

const STATUS_PERIOD: Duration = Duration::from_millis(200);
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// Without a browser for the first time, each period grows to the second.
const WATCHED_FOR: Duration = Duration::from_secs(5);
const UNWATCHED_PERIOD: Duration = Duration::from_secs(3);
const STOP_AFTER: Duration = Duration::from_secs(3600);
/// A member waits up to 500 ms for a silent peer before it responds.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a member has before the next one is asked too.
const HEDGE_AFTER: Duration = Duration::from_millis(100);
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(900);
const FIRST_RESULT_WITHIN: Duration = Duration::from_secs(3);

pub(crate) struct Monitor {
    shared: Arc<Shared>,
    task: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    brokers: Arc<Brokers>,
    asked: Mutex<Instant>,
    view: Mutex<View>,
}

#[derive(Default)]
struct View {
    /// The outcome of the last request to the nameservers.
    name_servers: Option<Result<()>>,
    groups: BTreeMap<String, GroupState>,
}

impl View {
    /// The rejection, if the user may see no group at all.
    fn denial(&self) -> Option<Failure> {
        let failures = self.groups.values().map(|it| it.failure.as_ref());
        // An absent group says nothing about the user's permissions.
        let mut denials = failures.filter(|it| it.is_none_or(|it| it.text != NO_MEMBER));
        let first = denials.next().flatten().filter(|it| it.is_denied())?;
        let all = denials.all(|it| it.is_some_and(Failure::is_denied));
        all.then(|| first.clone())
    }
}

impl Monitor {
    pub(crate) fn new(brokers: Arc<Brokers>) -> Monitor {
        let shared = Arc::new(Shared {
            brokers,
            asked: Mutex::new(Instant::now()),
            view: Mutex::default(),
        });
        let task = Mutex::default();
        Monitor { shared, task }
    }

    pub(crate) async fn status(&self) -> Result<Value> {
        self.watch().await?;
        let view = self.shared.view.lock();
        let groups = view.groups.iter().map(|(name, it)| it.to_json(name));
        let failure = view.name_servers.as_ref().and_then(|it| it.as_ref().err());
        Ok(json!({
            "nameserverError": failure.map(|it| &it.text),
            "groups": groups.collect::<Value>(),
        }))
    }

    pub(crate) async fn history(&self, seconds: u32) -> Result<Value> {
        self.watch().await?;
        let (view, now) = (self.shared.view.lock(), now_ms());
        let since = now - i64::from(seconds) * 1000;
        let groups = view.groups.iter();
        let groups = groups.map(|(name, it)| (name, it.history(since)));
        Ok(json!({"timestamp": now, "groups": groups.collect::<BTreeMap<_, _>>()}))
    }

    /// Keeps the polling going, and waits for its first result.
    async fn watch(&self) -> Result<()> {
        *self.shared.asked.lock() = Instant::now();
        {
            let mut task = self.task.lock();
            if task.as_ref().is_none_or(JoinHandle::is_finished) {
                *self.shared.view.lock() = View::default();
                *task = Some(tokio::spawn(Arc::clone(&self.shared).run()));
            }
        }
        let is_measured = || {
            let view = self.shared.view.lock();
            view.name_servers.is_some() && view.groups.values().all(GroupState::is_measured)
        };
        let began = Instant::now();
        while !is_measured() && began.elapsed() < FIRST_RESULT_WITHIN {
            sleep(Duration::from_millis(10)).await;
        }
        self.shared.view.lock().denial().map_or(Ok(()), Err)
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        if let Some(task) = self.task.get_mut() {
            task.abort();
        }
    }
}

impl Shared {
    /// Gives each group a task, so that a silent one delays no other.
    async fn run(self: Arc<Self>) {
        let mut pollers = JoinSet::new();
        loop {
            let refreshed = self.brokers.refresh().await;
            for group in self.brokers.known() {
                let mut view = self.view.lock();
                if !view.groups.contains_key(&group.name) {
                    pollers.spawn(Arc::clone(&self).poll(group.name.clone()));
                }
                view.groups.entry(group.name).or_default().cluster = group.cluster;
            }
            self.view.lock().name_servers = Some(refreshed);
            self.pause(SAMPLE_PERIOD).await;
            while pollers.try_join_next().is_some() {}
            let idle = self.asked.lock().elapsed();
            // Denied requests would fill the brokers' logs.
            if idle > STOP_AFTER || idle > SAMPLE_PERIOD && self.view.lock().denial().is_some() {
                return;
            }
        }
    }

    async fn pause(&self, period: Duration) {
        let began = Instant::now();
        sleep(period).await;
        while self.asked.lock().elapsed() > WATCHED_FOR && began.elapsed() < UNWATCHED_PERIOD {
            sleep(STATUS_PERIOD).await;
        }
    }

    async fn poll(self: Arc<Self>, name: String) {
        let update = |change: &mut dyn FnMut(&mut GroupState)| {
            self.view.lock().groups.get_mut(&name).map(change);
        };
        let status = async {
            while let Some(group) = self.brokers.known_as(&name) {
                let status = self.members(&group.addresses).await;
                update(&mut |state| state.set_members(status.clone(), now_ms()));
                self.pause(STATUS_PERIOD).await;
            }
        };
        let samples = async {
            while let Some(group) = self.brokers.known_as(&name) {
                let sample = async {
                    let runtimes = self.runtimes(&group.addresses);
                    let (now, runtimes) = (now_ms(), runtimes.await);
                    update(&mut |state| state.set_runtimes(&runtimes, now));
                };
                tokio::join!(sample, self.pause(SAMPLE_PERIOD));
            }
        };
        tokio::join!(status, samples);
        self.view.lock().groups.remove(&name);
    }

    async fn members(&self, addresses: &[String]) -> Result<Vec<GroupMember>> {
        let mut calls = Vec::new();
        for (nth, address) in (0..).zip(addresses) {
            calls.push(Box::pin(async move {
                sleep(HEDGE_AFTER * nth).await;
                self.brokers.admin.member_status(address).await
            }));
        }
        if calls.is_empty() {
            return Err(Failure::upstream(NO_MEMBER));
        }
        match timeout(STATUS_TIMEOUT, select_ok(calls)).await {
            Ok(outcome) => Ok(outcome?.0.members),
            Err(_) => Err(Failure::upstream(format!(
                "no response from {} within {STATUS_TIMEOUT:?}",
                addresses.join(", ")
            ))),
        }
    }

    async fn runtimes(&self, addresses: &[String]) -> Vec<Runtime> {
        let runtime = |address| timeout(SAMPLE_TIMEOUT, self.brokers.admin.broker_runtime(address));
        let calls = addresses.iter().map(String::as_str).map(runtime);
        let responses = join_all(calls).await.into_iter().flatten().flatten();
        responses.map(|it| it.table).collect()
    }
}
