//! The brokers that do the work: groups of three members on this machine, each with an empty store.

use std::path::Path;

use anyhow::{Context, Result};
use raftmq_client::Security;
use raftmq_tests::binaries::Binaries;
use raftmq_tests::cluster::{Cluster, Options};
use raftmq_tests::original::RocketMqCluster;
use raftmq_tests::subject::Subject;

use crate::cost::children;
use crate::echo::Echo;
use crate::kafka::Kafka;
use crate::nats::Nats;
use crate::rocket::{QUEUES, TOPIC, TOPICS};

/// The size of a deployed segment.
pub(crate) const SEGMENT_BYTES: u64 = 1 << 30;

/// The product, and how it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Ours,
    OursAsync,
    Dedup,
    BesideDedup,
    Signed,
    Policies,
    Tls,
    Grpc,
    Earlier,
    RocketMqCluster,
    Controller,
    ControllerSync,
    Kafka,
    Nats,
    NatsSync,
    Echo,
    EchoSync,
}

impl Kind {
    pub(crate) const ALL: [Kind; 17] = [
        Kind::Ours,
        Kind::OursAsync,
        Kind::Dedup,
        Kind::BesideDedup,
        Kind::Signed,
        Kind::Policies,
        Kind::Tls,
        Kind::Grpc,
        Kind::Earlier,
        Kind::RocketMqCluster,
        Kind::Controller,
        Kind::ControllerSync,
        Kind::Kafka,
        Kind::Nats,
        Kind::NatsSync,
        Kind::Echo,
        Kind::EchoSync,
    ];

    pub(crate) fn is_secure(self) -> bool {
        matches!(self, Kind::Signed | Kind::Policies | Kind::Tls)
    }

    /// Whether it runs only if `--sides` names it.
    pub(crate) fn is_optional(self) -> bool {
        matches!(self, Kind::Dedup | Kind::BesideDedup | Kind::ControllerSync)
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Kind::Ours => "ours",
            Kind::OursAsync => "ours-async",
            Kind::Dedup => "dedup",
            Kind::BesideDedup => "beside-dedup",
            Kind::Signed => "signed",
            Kind::Policies => "policies",
            Kind::Tls => "tls",
            Kind::Grpc => "grpc",
            Kind::Earlier => "earlier",
            Kind::RocketMqCluster => "original",
            Kind::Controller => "controller",
            Kind::ControllerSync => "controller-sync",
            Kind::Kafka => "kafka",
            Kind::Nats => "nats",
            Kind::NatsSync => "nats-sync",
            Kind::Echo => "echo",
            Kind::EchoSync => "echo-sync",
        }
    }
}

/// A group that runs.
pub(crate) struct Side {
    pub(crate) kind: Kind,
    /// The address that its client is given.
    pub(crate) address: String,
    pub(crate) security: Security,
    pub(crate) servers: Servers,
    pub(crate) processes: Vec<u32>,
}

pub(crate) enum Servers {
    Ours(Box<Cluster>),
    RocketMqCluster(Box<RocketMqCluster>),
    Echo(Echo),
    Kafka(Kafka),
    Nats(Nats),
}

impl Side {
    /// Starts one, and waits until it serves.
    pub(crate) fn start(kind: Kind, earlier: Option<&Path>) -> Result<Side> {
        let others = children()?;
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            ..Options::stock()
        };
        let options = match crate::cloud::has_slow_disk() {
            true => options.with("raftPaddingMaxPercent", "25"),
            false => options,
        };
        let mut security = Security::new();
        let (address, servers) = match kind {
            Kind::Signed | Kind::Policies | Kind::Tls => {
                let options = options.with("flushDiskType", "SYNC_FLUSH");
                let cluster;
                (cluster, security) = crate::secure::start(kind, options)?;
                let address = cluster.nameserver_addresses();
                (address, Servers::Ours(Box::new(cluster)))
            }
            Kind::Ours | Kind::OursAsync | Kind::Dedup | Kind::BesideDedup | Kind::Earlier => {
                let flush = if kind == Kind::OursAsync {
                    "ASYNC_FLUSH"
                } else {
                    "SYNC_FLUSH"
                };
                let mut options = options.with("flushDiskType", flush);
                if kind == Kind::Dedup {
                    options = options.with("dedupMemoryMax", "2147483648");
                }
                if kind == Kind::Earlier {
                    let folder = earlier.context("--earlier is missing")?;
                    options.programs = Some(Binaries::in_folder(folder)?);
                }
                let mut cluster = Cluster::start(options)?;
                for topic in TOPICS {
                    Subject::create_topic(&mut cluster, topic, QUEUES)?;
                }
                match kind {
                    Kind::Dedup => crate::dedup::enable(&mut cluster, TOPIC)?,
                    Kind::BesideDedup => crate::dedup::fill_another(&mut cluster)?,
                    _ => {}
                }
                let address = cluster.nameserver_addresses();
                (address, Servers::Ours(Box::new(cluster)))
            }
            Kind::Grpc => {
                let options = options.with("flushDiskType", "SYNC_FLUSH");
                let (cluster, url) = crate::grpc::start(options)?;
                (url, Servers::Ours(Box::new(cluster)))
            }
            Kind::RocketMqCluster | Kind::Controller | Kind::ControllerSync => {
                let name = format!("bench-{}-{}", kind.name(), std::process::id());
                let root = std::env::temp_dir().join(name);
                let mut original = match kind {
                    Kind::Controller => RocketMqCluster::start_with_controller(root, &options)?,
                    Kind::ControllerSync => {
                        let options = options.with("flushDiskType", "SYNC_FLUSH");
                        RocketMqCluster::start_with_controller(root, &options)?
                    }
                    _ => RocketMqCluster::start(root, &options)?,
                };
                for topic in TOPICS {
                    original.create_topic(topic, QUEUES)?;
                }
                let address = original.nameserver_addresses();
                (address, Servers::RocketMqCluster(Box::new(original)))
            }
            Kind::Echo | Kind::EchoSync => {
                let echo = Echo::start(kind == Kind::EchoSync)?;
                (echo.address.clone(), Servers::Echo(echo))
            }
            Kind::Kafka => {
                let kafka = Kafka::start()?;
                (kafka.address.clone(), Servers::Kafka(kafka))
            }
            Kind::Nats | Kind::NatsSync => {
                let nats = Nats::start(kind == Kind::NatsSync)?;
                (nats.address.clone(), Servers::Nats(nats))
            }
        };
        let mut processes = children()?;
        processes.retain(|process| !others.contains(process));
        Ok(Side {
            kind,
            processes,
            address,
            security,
            servers,
        })
    }

    /// Ends it and removes its stores.
    pub(crate) fn end(self) -> Result<()> {
        match self.servers {
            Servers::Ours(mut cluster) => cluster.passed(),
            Servers::RocketMqCluster(mut original) => original.passed(),
            Servers::Echo(echo) => {
                drop(echo);
                Ok(())
            }
            Servers::Kafka(kafka) => {
                drop(kafka);
                Ok(())
            }
            Servers::Nats(nats) => {
                drop(nats);
                Ok(())
            }
        }
    }
}
