//! Starts the background tasks of a member: most run for as long as the member does, others only while it leads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::base::runtime::spawn;
use crate::base::time::now_ms;
use crate::dispatch::Dispatch;
use crate::features::admin::settings::Settings;
use crate::features::clients::system_topics::SystemTopics;
use crate::features::cluster::leader::broker_name::BrokerName;
use crate::features::cluster::leader::feature_level::FeatureLevel;
use crate::features::cluster::leader::preferred::Preferred;
use crate::features::cluster::leader::{self, LeaderService};
use crate::features::cluster::system;
use crate::features::messaging::retention::relocate::Relocator;

/// How often counters are sampled.
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// How often counters of deleted topics are dropped.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

impl Dispatch {
    /// Starts the tasks that keep the settings in line with the group's. They end with the member.
    pub(super) fn follow_settings(&self) {
        let settings = || Arc::downgrade(&self.admin.settings);
        spawn(Settings::follow_retention(settings()));
        spawn(Settings::compare_settings(settings()));
        spawn(Settings::follow_permission(settings()));
        spawn(Settings::protect_config(settings()));
    }

    /// Starts what runs for as long as the member does. `made` becomes true once this member has led and created the system
    /// topics.
    pub(super) fn spawn_tasks(&self, made: watch::Sender<bool>) -> Vec<JoinHandle<()>> {
        let services = self.leader_services(made);
        let guard = Arc::clone(&self.guard);
        let obstacle = move || {
            let why = "its users and policies may be outdated (accessRulesMaxAgeMillis)";
            guard.is_outdated().then(|| why.to_owned())
        };
        let (quotas, pulls) = (Arc::clone(&self.sends.quotas), Arc::clone(&self.pulls));
        let mut tasks = vec![
            spawn(self.cx.group.run_probes(Box::new(obstacle))),
            spawn(Arc::clone(&self.guard.rules).follow()),
            spawn(Arc::clone(&self.clients).run_expiry()),
            spawn(Arc::clone(&self.sends).run_releases()),
            spawn(Arc::clone(&self.sends.traces).run()),
            spawn(quotas.follow(move || pulls.resume_throttled())),
            spawn(Arc::clone(&self.pulls).run_revocations()),
            spawn(Arc::clone(&self.stalled.witness).run()),
            spawn(self.sweep()),
            spawn(Arc::clone(&self.cx.stats).run_sharing(self.cx.group.clone())),
            spawn(Arc::clone(&self.archive).run_checks()),
            spawn(Arc::clone(&self.admin.retention).run()),
            spawn(Arc::clone(&self.admin.retention).run_accounting()),
        ];
        tasks.extend(self.spawn_polling());
        tasks.extend(self.spawn_delivery(services));
        tasks
    }

    /// Starts the tasks that end long polls.
    pub(super) fn spawn_polling(&self) -> [JoinHandle<()>; 2] {
        [
            spawn(Arc::clone(&self.pulls).run_timeouts()),
            spawn(Arc::clone(&self.pulls).run_leader_changes()),
        ]
    }

    /// Starts the tasks and services that the simulation runs too, and the services in `others`.
    pub(super) fn spawn_delivery(
        &self,
        others: Vec<Arc<dyn LeaderService>>,
    ) -> [JoinHandle<()>; 3] {
        let level = FeatureLevel {
            group: self.cx.group.clone(),
            max: self.cx.config.raft.feature_level_max,
        };
        let mut services: Vec<Arc<dyn LeaderService>> = vec![
            Arc::new(level),
            Arc::clone(&self.offsets) as _,
            Arc::clone(&self.pops) as _,
            Arc::clone(&self.lites) as _,
            Arc::clone(&self.links) as _,
            Arc::clone(&self.adoption) as _,
            Arc::clone(&self.timers) as _,
        ];
        services.extend(others);
        [
            spawn(Arc::clone(&self.offsets).run_saving()),
            spawn(Arc::clone(&self.sends).run_deadlines()),
            spawn(leader::run(self.cx.group.clone(), services)),
        ]
    }

    /// The services for queue locks, transactions and relocation.
    pub(super) fn pending_services(&self) -> [Arc<dyn LeaderService>; 3] {
        let relocator = Relocator {
            retention: Arc::clone(&self.admin.retention),
            timers: Arc::clone(&self.timers),
            claims: Arc::clone(&self.transactions.claims),
            accept_loss: self.cx.config.raft.vote_despite_loss,
        };
        [
            Arc::clone(&self.locks) as _,
            Arc::clone(&self.transactions) as _,
            Arc::new(relocator),
        ]
    }

    /// The leader's services that the simulation does not run, or sets up itself.
    fn leader_services(&self, made: watch::Sender<bool>) -> Vec<Arc<dyn LeaderService>> {
        let topics = SystemTopics {
            cx: Arc::clone(&self.cx),
            clients: Arc::clone(&self.clients),
            wanted: system::wanted(&self.cx.names, &self.cx.config.topics.get()),
            made,
        };
        let name = BrokerName {
            group: self.cx.group.clone(),
            name: self.cx.names.broker.clone(),
        };
        let mut services: Vec<Arc<dyn LeaderService>> = vec![
            Arc::clone(&self.admin.settings) as _,
            Arc::new(topics),
            Arc::new(name),
            Arc::clone(&self.guard.rules) as _,
            Arc::clone(&self.stalled) as _,
            Arc::clone(&self.diagnosis) as _,
            Arc::clone(&self.archive) as _,
            Arc::clone(&self.scaling) as _,
            Arc::clone(&self.admin.expiry) as _,
        ];
        services.extend(self.pending_services());
        let preferred = Preferred::new(
            self.cx.group.clone(),
            self.cx.config.preferred_leaders.clone(),
        );
        services.extend(preferred.map(|preferred| Arc::new(preferred) as _));
        services.extend(self.admin.withdrawal.clone().map(|it| it as _));
        services
    }

    fn sweep(&self) -> impl Future<Output = ()> + Send + 'static {
        let (stats, group) = (Arc::clone(&self.cx.stats), self.cx.group.clone());
        async move {
            let mut ticks = tokio::time::interval(SAMPLE_PERIOD);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            let mut swept = Instant::now();
            loop {
                ticks.tick().await;
                let now = Instant::now();
                stats.sample(now, now_ms());
                if group.serves() {
                    let state = &group.store().state;
                    state.expire_dedup_keys(group.clock().now_ms());
                }
                if now.saturating_duration_since(swept) >= SWEEP_PERIOD {
                    swept = now;
                    let state = &group.store().state;
                    let has_topic = |topic: &str| state.topic(topic).is_some();
                    stats.keep_topics(has_topic);
                    if let Some(counters) = stats.rocketmq() {
                        counters.retain(has_topic, |name| state.group(name).is_some());
                    }
                }
            }
        }
    }
}
