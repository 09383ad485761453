//! Starts the background tasks of a member: most run for as long as the member does, others only while it leads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_raft::Group;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::base::runtime::spawn;
use crate::base::time::now_ms;
use crate::config::NodeConfig;
use crate::features::admin::settings::Settings;
use crate::features::clients::system_topics::SystemTopics;
use crate::features::cluster::leader::broker_name::BrokerName;
use crate::features::cluster::leader::feature_level::FeatureLevel;
use crate::features::cluster::leader::preferred::Preferred;
use crate::features::cluster::leader::{self, LeaderService};
use crate::features::cluster::system;
use crate::features::messaging::retention::relocate::Relocator;
use crate::member::processors::Processors;

/// How often counters are sampled.
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// How often counters of deleted topics are dropped.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

impl Processors {
    /// Starts the tasks that keep the settings in line with the group's. They end with the member.
    pub(super) fn follow_settings(&self) {
        let settings = || Arc::downgrade(&self.dispatch.admin.settings);
        spawn(Settings::follow_retention(settings()));
        spawn(Settings::compare_settings(settings()));
        spawn(Settings::follow_permission(settings()));
        spawn(Settings::protect_config(settings()));
    }

    /// Starts what runs for as long as the member does. `made` becomes true once this member has led and created the system
    /// topics.
    pub(crate) fn spawn_tasks(
        &self,
        group: &Group,
        node: &NodeConfig,
        made: watch::Sender<bool>,
    ) -> Vec<JoinHandle<()>> {
        let services = self.leader_services(group, node, made);
        let guard = Arc::clone(&self.dispatch.guard);
        let obstacle = move || {
            let why = "its users and policies may be outdated (accessRulesMaxAgeMillis)";
            guard.is_outdated().then(|| why.to_owned())
        };
        let (quotas, pulls) = (
            Arc::clone(&self.dispatch.sends.quotas),
            Arc::clone(&self.pulls),
        );
        let mut tasks = vec![
            spawn(group.run_probes(Box::new(obstacle))),
            spawn(Arc::clone(&self.access).follow()),
            spawn(Arc::clone(&self.clients).run_expiry()),
            spawn(Arc::clone(&self.dispatch.sends).run_releases()),
            spawn(Arc::clone(&self.dispatch.sends.traces).run()),
            spawn(quotas.follow(move || pulls.resume_all_held())),
            spawn(Arc::clone(&self.pulls).run_revocations()),
            spawn(Arc::clone(&self.dispatch.stalled.witness).run()),
            spawn(self.sweep(group)),
            spawn(Arc::clone(&self.stats).run_sharing(group.clone())),
            spawn(Arc::clone(&self.dispatch.archive).run_checks()),
            spawn(Arc::clone(&self.retention).run()),
            spawn(Arc::clone(&self.retention).run_accounting()),
        ];
        tasks.extend(self.spawn_polling());
        tasks.extend(self.spawn_delivery(group, node, services));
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
        group: &Group,
        node: &NodeConfig,
        others: Vec<Arc<dyn LeaderService>>,
    ) -> [JoinHandle<()>; 3] {
        let level = FeatureLevel {
            group: group.clone(),
            max: node.raft.feature_level_max,
        };
        let mut services: Vec<Arc<dyn LeaderService>> = vec![
            Arc::new(level),
            Arc::clone(&self.offsets) as _,
            Arc::clone(&self.dispatch.pops) as _,
            Arc::clone(&self.dispatch.lites) as _,
            Arc::clone(&self.dispatch.links) as _,
            Arc::clone(&self.dispatch.adoption) as _,
            Arc::clone(&self.timers) as _,
        ];
        services.extend(others);
        [
            spawn(Arc::clone(&self.offsets).run_saving()),
            spawn(Arc::clone(&self.dispatch.sends).run_deadlines()),
            spawn(leader::run(group.clone(), services)),
        ]
    }

    /// The leader's services that the simulation does not run, or sets up itself.
    fn leader_services(
        &self,
        group: &Group,
        node: &NodeConfig,
        made: watch::Sender<bool>,
    ) -> Vec<Arc<dyn LeaderService>> {
        let topics = SystemTopics {
            group: group.clone(),
            metadata: self.metadata.clone(),
            clients: Arc::clone(&self.clients),
            lifecycle: Arc::clone(&self.dispatch.sends.lifecycle),
            wanted: system::wanted(&self.names, &node.topics.get()),
            made,
        };
        let name = BrokerName {
            group: group.clone(),
            name: self.names.broker.clone(),
        };
        let mut services: Vec<Arc<dyn LeaderService>> = vec![
            Arc::clone(&self.dispatch.admin.settings) as _,
            Arc::new(topics),
            Arc::new(name),
            Arc::clone(&self.access) as _,
            Arc::clone(&self.locks) as _,
            Arc::clone(&self.dispatch.stalled) as _,
            Arc::clone(&self.dispatch.archive) as _,
            Arc::clone(&self.dispatch.scaling) as _,
            Arc::clone(&self.dispatch.admin.expiry) as _,
            Arc::clone(&self.transactions) as _,
            Arc::new(Relocator {
                retention: Arc::clone(&self.retention),
                timers: Arc::clone(&self.timers),
                claims: Arc::clone(&self.transactions.claims),
                accept_loss: node.raft.vote_despite_loss,
            }),
        ];
        let preferred = Preferred::new(group.clone(), node.preferred_leaders.clone());
        services.extend(preferred.map(|preferred| Arc::new(preferred) as _));
        services.extend(self.dispatch.admin.withdrawal.clone().map(|it| it as _));
        services
    }

    fn sweep(&self, group: &Group) -> impl Future<Output = ()> + Send + 'static {
        let (stats, group) = (Arc::clone(&self.stats), group.clone());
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
