//! A group of three under faults that leave a majority: no acknowledged message may be lost, moved or reordered, and
//! clients go on within seconds.

mod absent;
mod calm;
mod clocks;
mod drain;
mod endpoint;
mod failover;
mod followers;
mod forwarding;
mod grown;
mod handover;
mod links;
mod lite;
mod lite_limits;
mod locks;
mod membership;
mod metrics;
mod names;
mod nameservers;
mod offsets;
mod preloaded;
mod production;
mod reads;
mod recalls;
mod regions;
mod registers;
mod rewind;
mod rocketmq_metrics;
mod simple_consumer;
mod starts;
