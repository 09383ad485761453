//! A client for RocketMQ-compatible brokers: producer, push, pull and simple consumer, admin calls.
//!
//! Made for a cluster of Raft groups: when a broker fails, a call goes on to another member of its
//! group at once (any member takes any request), until the call's time is over. Meanwhile the
//! nameservers are asked for the new leader, every 50 ms at first.
//!
//! ```text
//!  Producer   PushConsumer   PullConsumer   SimpleConsumer   Admin
//!       └──────────┴──────┬───────┴───────────────┴─────────────┘
//!                      Instance          one per process: connections, routes, heartbeats
//!            ┌────────────┴────────────┐
//!       routes ◀─ nameservers     members: whom to try, in which order
//! ```
//!
//! Everything runs on the tokio runtime that it is called from. [`Security`] has an example with
//! credentials and TLS.

mod admin;
pub mod allocate;
mod call;
mod callbacks;
mod error;
mod find;
pub mod identity;
mod instance;
pub mod local_time;
mod members;
mod message;
mod nameservers;
mod pop;
mod pop_source;
mod prepare;
mod producer;
mod progress;
mod pull;
mod pull_consumer;
mod push_consumer;
mod reader;
mod retry;
pub mod route;
mod routes;
mod security;
mod send_result;
mod simple_consumer;
mod subscription;
mod turns;
mod unique_key;

pub use admin::Admin;
pub use error::{Error, Result};
pub use find::KeyQuery;
pub use instance::{Instance, InstanceOptions};
pub use message::{Message, MessageExt, decode_records};
pub use nameservers::NameServers;
pub use pop::{Receipt, Received};
pub use producer::{Producer, ProducerOptions};
pub use pull::{PullResult, PullStatus};
pub use pull_consumer::PullConsumer;
pub use push_consumer::{
    ConsumeFrom, ConsumeStatus, Consuming, MessageListener, PushConsumer, PushConsumerOptions,
};
pub use raftmq_proto::body::{MessageModel, MessageQueue};
pub use security::{Security, Tls};
pub use send_result::{SendResult, SendStatus};
pub use simple_consumer::{SimpleConsumer, SimpleConsumerOptions};
pub use subscription::Subscription;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
