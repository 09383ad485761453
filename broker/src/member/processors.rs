//! Creates the processors of a member, and connects them with each other.

use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use raftmq_archive::{Reader, Storage, Threads};
use raftmq_raft::Group;
use tokio::task::JoinHandle;

use crate::base::memory;
use crate::base::names::Names;
use crate::base::runtime::Runtime;
use crate::base::time::now_ms;
use crate::config::Config;
use crate::config::running::Live;
use crate::dispatch::Dispatch;
use crate::dispatch::forward::Forwarder;
use crate::features::admin::Admin;
use crate::features::admin::scaling::Scaling;
use crate::features::admin::settings::Settings;
use crate::features::admin::settings::retention::RetentionChanges;
use crate::features::clients::registry::Registry;
use crate::features::clients::{Clients, Listening};
use crate::features::cluster::addresses::Addresses;
use crate::features::cluster::broadcasts::Broadcasts;
use crate::features::cluster::lifecycle::Lifecycle;
use crate::features::cluster::metadata_writer::MetadataWriter;
use crate::features::cluster::register::KnownTopics;
use crate::features::cluster::spread::TopicPropagation;
use crate::features::cluster::stats::Stats;
use crate::features::cluster::withdrawal::Withdrawal;
use crate::features::cluster::withdrawal::api_server::ApiServer;
use crate::features::messaging::adoption::Adoption;
use crate::features::messaging::archive::Archive;
use crate::features::messaging::dedup::Dedup;
use crate::features::messaging::expiry::Expiry;
use crate::features::messaging::holders::Holders;
use crate::features::messaging::links::Links;
use crate::features::messaging::lite::{self, Lites};
use crate::features::messaging::locks::Locks;
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::pop::Pops;
use crate::features::messaging::pull::PullProcessor;
use crate::features::messaging::pull::hold::HoldTable;
use crate::features::messaging::quota::Quotas;
use crate::features::messaging::retention::Retention;
use crate::features::messaging::send::lookup::GroupLookup;
use crate::features::messaging::send::message::Stamp;
use crate::features::messaging::send::{SendProcessor, checks};
use crate::features::messaging::stalled::StalledConsumers;
use crate::features::messaging::subscriptions::Subscriptions;
use crate::features::messaging::subscriptions::expressions::Expressions;
use crate::features::messaging::subscriptions::rules::Rules;
use crate::features::messaging::timers::Timers;
use crate::features::messaging::traces::{self, Traces};
use crate::features::messaging::transactions::Transactions;
use crate::features::messaging::unique_key::UniqueKeys;
use crate::features::security::access::AccessRules;
use crate::features::security::guard::Guard;
use crate::listeners::remoting;
use crate::queues::{History, Readers};

/// The processors of a member.
pub(crate) struct Processors {
    pub(crate) names: Names,
    pub(crate) access: Arc<AccessRules>,
    pub(crate) dispatch: Arc<Dispatch>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) pulls: Arc<PullProcessor>,
    pub(crate) metadata: MetadataWriter,
    pub(crate) stats: Arc<Stats>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) timers: Arc<Timers>,
    pub(crate) transactions: Arc<Transactions>,
    /// The metadata writer's task.
    pub(crate) creating: JoinHandle<()>,
    /// Which state of the topics the nameservers know.
    pub(crate) registered: Arc<KnownTopics>,
}

impl Processors {
    pub(crate) fn new(
        group: &Group,
        config: &Config,
        stats: Arc<Stats>,
        addresses: Arc<Addresses>,
    ) -> Processors {
        let node = &config.node;
        let runtime = Runtime::current();
        if let Some(config) = node.metrics.as_ref().and_then(|it| it.rocketmq.as_ref()) {
            stats.enable_rocketmq(config);
        }
        let names = Names {
            cluster: config.group.cluster.clone(),
            broker: config.group.broker_name.clone(),
        };
        let access = Arc::new(AccessRules::new(group.clone(), names.clone(), node));
        let guard = Arc::new(Guard::new(Arc::clone(&access), names.cluster.clone()));
        let (metadata, creating) = MetadataWriter::start(group.clone());
        let locks = Arc::new(Locks::new(group.clone()));
        let recent_bytes = memory::total_bytes() / 100 * node.pull.get().recent_percent;
        let offsets = Arc::new(Offsets::new(
            group.clone(),
            recent_bytes,
            names.broker.clone(),
            node.pull.get().follower_reads,
        ));
        let clients = Arc::new(Clients {
            listening: Mutex::new(Listening::new(Instant::now())),
            group: group.clone(),
            guard: Arc::clone(&guard),
            metadata: metadata.clone(),
            registry: Mutex::new(Registry::default()),
            subscriptions_from_peers: Mutex::default(),
            hidden: Mutex::default(),
            at_source: Mutex::default(),
            notify_changes: node.clients.notify_changes,
            expiry: node.clients.expiry,
            auto_create_group: node.topics.get().auto_create_group,
            reject_pull_consumers: node.pull.get().reject_pull_consumers,
            runtime: runtime.clone(),
        });
        let quotas = Arc::new(Quotas::new(
            group.clone(),
            names.broker.clone(),
            guard.is_on(),
        ));
        let subscriptions = Arc::new(Subscriptions {
            quotas: Arc::clone(&quotas),
            group: group.clone(),
            rules: Rules {
                host: node.advertised.get().host.clone(),
                send: node.send.clone(),
                lite_pull: node.pull.get().lite_pull,
                expressions: Arc::new(Expressions::new(node.pull.get().property_filter)),
            },
            clients: Arc::clone(&clients),
            metadata: metadata.clone(),
        });
        let traces = Arc::new(Traces {
            group: group.clone(),
            metadata: metadata.clone(),
            addresses: Arc::clone(&addresses),
            topics: node.topics.clone(),
            send: node.send.clone(),
            queue: traces::Queue::default(),
        });
        let storage = Storage {
            state: Arc::clone(&group.store().state),
            log: group.store().log.clone(),
            bucket: node.archive.bucket.clone(),
            threads: Threads::Pool,
        };
        let history = History(Reader::new(storage, node.archive.cache_bytes));
        let archive = Arc::new(Archive::new(
            group.clone(),
            names.clone(),
            node.archive.options.clone(),
            Arc::clone(&history.0),
        ));
        let pops = Arc::new(Pops::new(
            Arc::clone(&subscriptions),
            node.pull.clone(),
            Arc::clone(&offsets),
            Arc::clone(&stats),
            Arc::clone(&addresses),
            Arc::clone(&traces),
            history.clone(),
        ));
        let lites = Arc::new(Lites {
            config: node.lite.clone(),
            retention: node.retention.clone(),
            subscriptions: Arc::clone(&subscriptions),
            offsets: Arc::clone(&offsets),
            stats: Arc::clone(&stats),
            addresses: Arc::clone(&addresses),
            traces: Arc::clone(&traces),
            history: history.clone(),
            shared: lite::Shared::default(),
        });
        let broadcasts = Arc::new(Broadcasts::new(names.broker.clone(), node));
        let pulls = Arc::new(PullProcessor {
            group: group.clone(),
            subscriptions: Arc::clone(&subscriptions),
            config: node.pull.clone(),
            clients: Arc::clone(&clients),
            offsets: Arc::clone(&offsets),
            stats: Arc::clone(&stats),
            holds: Mutex::new(HoldTable::new(node.pull.get().held_max)),
            readers: Readers::new(runtime.clone()),
            history: history.clone(),
            recent_bytes,
            addresses: Arc::clone(&addresses),
            has_endpoint: node.endpoint.is_some(),
            runtime: runtime.clone(),
        });
        let holders = Arc::new(Holders::new(
            group.clone(),
            Arc::clone(&clients),
            Arc::clone(&offsets),
            Arc::clone(&pops),
            Arc::clone(&lites),
        ));
        let retention = Arc::new(Retention::new(
            group.clone(),
            node.retention.clone(),
            Arc::clone(&archive),
            Arc::clone(&holders),
        ));
        let registered = Arc::new(KnownTopics::new(node.nameservers.addresses.len()));
        if node.raft.vote_despite_loss {
            registered.confirm_name();
        }
        let values = config.values.all().into_iter();
        let values = values.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let settings = Arc::new(Settings {
            group: group.clone(),
            names: names.clone(),
            addresses: Arc::clone(&addresses),
            topics: node.topics.clone(),
            metadata: metadata.clone(),
            registered: Arc::clone(&registered),
            at_start: values.collect(),
            join_saved: false.into(),
            configured_permission: node.permission,
            adopting_permission: tokio::sync::Mutex::default(),
            retention: RetentionChanges::default(),
            started_ms: now_ms(),
        });
        let dedup = Arc::new(Dedup::new(group.clone(), node.send.clone()));
        let reserved = Live::new(node.retention.owner(), |settings| {
            &settings.retention.options.reserved
        });
        let expiry = Arc::new(Expiry {
            group: group.clone(),
            metadata: metadata.clone(),
            pops: Arc::clone(&pops),
            history: history.clone(),
            reserved: reserved.clone(),
            holders: Arc::clone(&holders),
            expired: 0.into(),
            purged: 0.into(),
        });
        let admin = Arc::new(Admin {
            broadcasts,
            withdrawal: Withdrawal::new(group, node, |pods| Box::new(ApiServer::new(pods))),
            expiry,
            holders,
            group: group.clone(),
            registered: Arc::clone(&registered),
            names: names.clone(),
            addresses: Arc::clone(&addresses),
            topics: node.topics.clone(),
            query: node.query.clone(),
            metadata: metadata.clone(),
            clients: Arc::clone(&clients),
            offsets: Arc::clone(&offsets),
            pulls: Arc::clone(&pulls),
            stats: Arc::clone(&stats),
            retention: Arc::clone(&retention),
            dedup: Arc::clone(&dedup),
            lites: Arc::clone(&lites),
            settings,
        });
        let timers = Arc::new(Timers::new(
            group.clone(),
            node.delays.clone(),
            names.broker.clone(),
            Arc::clone(&addresses),
            Arc::clone(&stats),
        ));
        let transactions = Arc::new(Transactions {
            group: group.clone(),
            config: node.transactions.clone(),
            reserved,
            addresses: Arc::clone(&addresses),
            clients: Arc::clone(&clients),
            metadata: metadata.clone(),
            timers: Arc::clone(&timers),
            stats: Arc::clone(&stats),
            dedup: Arc::clone(&dedup),
            claims: Arc::default(),
        });
        let links = Arc::new(Links {
            group: group.clone(),
            names: names.clone(),
            addresses: Arc::clone(&addresses),
            metadata: metadata.clone(),
            registered: Arc::clone(&registered),
            stats: Arc::clone(&stats),
            lites: Arc::clone(&lites),
            send: node.send.clone(),
            tls: node.tls.connector.clone(),
            term: Mutex::default(),
        });
        let dispatch = Arc::new_cyclic(|dispatch: &Weak<Dispatch>| {
            let sends = Arc::new(SendProcessor {
                group: group.clone(),
                rules: checks::Rules {
                    host: node.advertised.get().host.clone(),
                    send: node.send.clone(),
                    topics: node.topics.clone(),
                },
                stamp: Stamp {
                    cluster: names.cluster.clone(),
                    send: node.send.clone(),
                    delays: node.delays.clone(),
                },
                addresses: Arc::clone(&addresses),
                lookup: GroupLookup::new(group.clone(), Arc::clone(&locks)),
                metadata: metadata.clone(),
                offsets: Arc::clone(&offsets),
                spread: Arc::new(
                    TopicPropagation::new(
                        names.clone(),
                        Arc::clone(&registered),
                        !node.nameservers.addresses.is_empty(),
                    )
                    .with_client(node.client_options()),
                ),
                registered: Arc::clone(&registered),
                unique_keys: UniqueKeys::new(addresses.own().ip()),
                stats: Arc::clone(&stats),
                timers: Arc::clone(&timers),
                dedup,
                lites: Arc::clone(&lites),
                quotas,
                lifecycle: Arc::new(Lifecycle::new(
                    group.clone(),
                    node.copy_from.is_some(),
                    node.adopts,
                )),
                traces,
                history,
                runtime: runtime.clone(),
                waiting: Mutex::default(),
                dispatch: Weak::<Dispatch>::clone(dispatch),
            });
            Dispatch {
                adoption: Arc::new(Adoption::new(
                    names.clone(),
                    Arc::clone(&sends),
                    Arc::clone(&transactions),
                    node.client_options(),
                )),
                scaling: Arc::new(Scaling::new(
                    Arc::clone(&admin),
                    Arc::clone(&sends),
                    Arc::clone(&pops),
                    node,
                )),
                group: group.clone(),
                counters: Arc::clone(&stats.requests),
                guard,
                tls: node.tls.clone(),
                forwarder: Forwarder::new(group.clone(), node.self_id),
                sends,
                pulls: Arc::clone(&pulls),
                pops,
                lites,
                subscriptions,
                locks: Arc::clone(&locks),
                clients: Arc::clone(&clients),
                offsets: Arc::clone(&offsets),
                stalled: Arc::new(StalledConsumers::new(Arc::clone(&pulls))),
                admin,
                archive,
                links,
                timers: Arc::clone(&timers),
                transactions: Arc::clone(&transactions),
                runtime,
                event_loop: remoting::event_loop(group),
            }
        });
        Processors {
            creating,
            names,
            access,
            dispatch,
            clients,
            offsets,
            pulls,
            metadata,
            stats,
            locks,
            retention,
            timers,
            transactions,
            registered,
        }
    }
}
