//! Answers what admin tools ask and change: topics, groups, connections, lag, runtime information. One file per subject.
//! RocketMQ: `AdminBrokerProcessor`.

mod ask;
mod browse;
mod cleaning;
pub(crate) mod connections;
mod delay_status;
mod deletions;
pub(crate) mod diagnosis;
mod exports;
pub(crate) mod groups;
pub(crate) mod lag;
mod lite;
mod members;
mod messages;
mod overview;
mod regions;
pub(crate) mod runtime;
pub(crate) mod scaling;
pub(crate) mod settings;
mod size;
mod stats;
pub(crate) mod subscriptions;
pub(crate) mod topics;
mod units;

use std::sync::Arc;

use crate::base::request::wire;
use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
use crate::features::cluster::withdrawal::Withdrawal;
use crate::features::messaging::dedup::Dedup;
use crate::features::messaging::expiry::Expiry;
use crate::features::messaging::holders::Holders;
use crate::features::messaging::lite::Lites;
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::pull::PullProcessor;
use crate::features::messaging::retention::Retention;
use settings::Settings;

/// The parts of the broker that admin requests read and change.
pub(crate) struct Admin {
    pub(crate) cx: Arc<Context>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) offsets: Arc<Offsets>,
    pub(crate) pulls: Arc<PullProcessor>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) dedup: Arc<Dedup>,
    pub(crate) expiry: Arc<Expiry>,
    pub(crate) holders: Arc<Holders>,
    pub(crate) lites: Arc<Lites>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) withdrawal: Option<Arc<Withdrawal>>,
}
