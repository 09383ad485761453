//! Creates the processors of a member, and connects them with each other.

use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use raftmq_raft::Group;
use tokio::task::JoinHandle;

use crate::base::time::now_ms;
use crate::config::Config;
use crate::dispatch::Dispatch;
use crate::dispatch::forward::Forwarder;
use crate::features::admin::Admin;
use crate::features::admin::diagnosis::Diagnosis;
use crate::features::admin::scaling::Scaling;
use crate::features::admin::settings::Settings;
use crate::features::admin::settings::retention::RetentionChanges;
use crate::features::clients::{Clients, Listening};
use crate::features::cluster::addresses::Addresses;
use crate::features::cluster::context::Context;
use crate::features::cluster::metadata_writer::MetadataWriter;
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
use crate::queues::Readers;

/// Creates all features of a member. Also returns the metadata writer's task.
pub(super) fn assemble(
    group: &Group,
    config: &Config,
    stats: Arc<Stats>,
    addresses: Arc<Addresses>,
) -> (Arc<Dispatch>, JoinHandle<()>) {
    let node = &config.node;
    if let Some(config) = node.metrics.as_ref().and_then(|it| it.rocketmq.as_ref()) {
        stats.enable_rocketmq(config);
    }
    let (metadata, creating) = MetadataWriter::start(group.clone());
    let context = Arc::new(Context::new(group, config, metadata, stats, addresses));
    let (cx, names) = (|| Arc::clone(&context), &context.names);
    if node.raft.vote_despite_loss {
        context.registered.confirm_name();
    }
    let access = Arc::new(AccessRules::new(cx()));
    let guard = Arc::new(Guard::new(access, names.cluster.clone()));
    let locks = Arc::new(Locks::new(group.clone()));
    let clients = Arc::new(Clients {
        cx: cx(),
        listening: Mutex::new(Listening::new(Instant::now())),
        guard: Arc::clone(&guard),
        registry: Mutex::default(),
        subscriptions_from_peers: Mutex::default(),
        hidden: Mutex::default(),
        at_source: Mutex::default(),
        is_stopping: false.into(),
    });
    let offsets = Arc::new(Offsets::new(cx(), Arc::clone(&clients)));
    let quotas = Arc::new(Quotas::new(cx(), guard.is_on()));
    let subscriptions = Arc::new(Subscriptions {
        cx: cx(),
        quotas: Arc::clone(&quotas),
        rules: Rules {
            host: node.advertised.get().host.clone(),
            send: node.send.clone(),
            lite_pull: node.pull.get().lite_pull,
            expressions: Arc::new(Expressions::new(node.pull.get().property_filter)),
        },
        clients: Arc::clone(&clients),
    });
    let traces = Arc::new(Traces {
        cx: cx(),
        queue: traces::Queue::default(),
    });
    let archive = Arc::new(Archive::new(cx()));
    let pops = Arc::new(Pops::new(
        cx(),
        Arc::clone(&subscriptions),
        Arc::clone(&offsets),
        Arc::clone(&traces),
    ));
    let lites = Arc::new(Lites {
        cx: cx(),
        subscriptions: Arc::clone(&subscriptions),
        offsets: Arc::clone(&offsets),
        traces: Arc::clone(&traces),
        shared: lite::Shared::default(),
    });
    let pulls = Arc::new(PullProcessor {
        cx: cx(),
        subscriptions: Arc::clone(&subscriptions),
        clients: Arc::clone(&clients),
        offsets: Arc::clone(&offsets),
        holds: Mutex::new(HoldTable::new(node.pull.get().held_max)),
        readers: Readers::new(context.runtime.clone()),
    });
    let holders = Arc::new(Holders::new(
        cx(),
        Arc::clone(&clients),
        Arc::clone(&offsets),
        Arc::clone(&pops),
        Arc::clone(&lites),
    ));
    let retention = Retention::new(cx(), Arc::clone(&archive), Arc::clone(&holders));
    let values = config.values.all().into_iter();
    let values = values.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let dedup = Arc::new(Dedup::new(cx()));
    let admin = Arc::new(Admin {
        cx: cx(),
        withdrawal: Withdrawal::new(group, node, |pods| Box::new(ApiServer::new(pods))),
        expiry: Arc::new(Expiry {
            cx: cx(),
            pops: Arc::clone(&pops),
            holders: Arc::clone(&holders),
            expired: 0.into(),
            purged: 0.into(),
        }),
        holders,
        clients: Arc::clone(&clients),
        offsets: Arc::clone(&offsets),
        pulls: Arc::clone(&pulls),
        retention: Arc::new(retention),
        dedup: Arc::clone(&dedup),
        lites: Arc::clone(&lites),
        settings: Arc::new(Settings {
            cx: cx(),
            at_start: values.collect(),
            join_saved: false.into(),
            adopting_permission: tokio::sync::Mutex::default(),
            retention: RetentionChanges::default(),
            started_ms: now_ms(),
        }),
    });
    let timers = Arc::new(Timers::new(cx()));
    let transactions = Arc::new(Transactions {
        cx: cx(),
        clients: Arc::clone(&clients),
        timers: Arc::clone(&timers),
        dedup: Arc::clone(&dedup),
        claims: Arc::default(),
    });
    let dispatch = Arc::new_cyclic(|dispatch: &Weak<Dispatch>| {
        let sends = Arc::new(SendProcessor {
            cx: cx(),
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
            lookup: GroupLookup::new(group.clone(), Arc::clone(&locks)),
            offsets: Arc::clone(&offsets),
            spread: Arc::new(TopicPropagation::new(cx())),
            unique_keys: UniqueKeys::new(context.addresses.own().ip()),
            timers: Arc::clone(&timers),
            dedup,
            lites: Arc::clone(&lites),
            quotas,
            traces,
            resending: tokio::sync::Mutex::default(),
            waiting: Mutex::default(),
            dispatch: Weak::<Dispatch>::clone(dispatch),
        });
        let adoption = Adoption::new(cx(), Arc::clone(&sends), Arc::clone(&transactions));
        let scaling = Scaling::new(Arc::clone(&admin), Arc::clone(&sends), Arc::clone(&pops));
        let diagnosis = Diagnosis::new(Arc::clone(&admin), Arc::clone(&pops), Arc::clone(&locks));
        Dispatch {
            cx: cx(),
            adoption: Arc::new(adoption),
            scaling: Arc::new(scaling),
            links: Arc::new(Links {
                cx: cx(),
                lites: Arc::clone(&lites),
                term: Mutex::default(),
            }),
            stalled: Arc::new(StalledConsumers::new(Arc::clone(&pulls), Arc::clone(&pops))),
            diagnosis: Arc::new(diagnosis),
            forwarder: Forwarder::new(group.clone(), node.pull.get().held_max),
            event_loop: remoting::event_loop(group),
            front: std::sync::OnceLock::new(),
            guard,
            sends,
            pulls,
            pops,
            lites,
            subscriptions,
            locks,
            clients,
            offsets,
            admin,
            archive,
            timers,
            transactions,
        }
    });
    (dispatch, creating)
}
