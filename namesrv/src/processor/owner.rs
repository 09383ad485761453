//! Decides whose registration counts when RocketMQ and RaftMQ use one broker name.
//!
//! Invariant: only the owner in the KV config takes a name from running brokers.

use raftmq_proto::adoption::{OWNERS, RAFTMQ, ROCKETMQ};
use raftmq_proto::body::MASTER_ID;
use raftmq_proto::header::RegisterBrokerResponseHeader;
use raftmq_remoting::log_limited;

use super::{Failure, Processor};
use crate::route_table::{Registration, RouteTable};

/// Longest address of a hidden master that is remembered.
const ADDRESS_MAX: usize = 300;

pub(super) enum Standing {
    Usual,
    /// It takes the name from the brokers of the other product.
    Replaces,
    /// It gets no route, and this response.
    Hidden(RegisterBrokerResponseHeader),
}

impl Processor {
    /// `has_log` tells whether the registration has the field for the ID of a commit log.
    pub(super) fn standing(
        &self,
        table: &RouteTable,
        new: &Registration,
        has_log: bool,
    ) -> Result<Standing, Failure> {
        let (name, owner) = (&new.broker_name, self.admin.owner_of(&new.broker_name));
        let is_complete = new.broker_id == MASTER_ID && new.topics.topic_config_table.len() > 1;
        let why = match (owner.as_deref(), new.version.is_some()) {
            (Some(RAFTMQ), false) => return Ok(Standing::Hidden(self.hide(new))),
            (Some(ROCKETMQ), true) => "was returned to RocketMQ by adoptBroker --cancel",
            _ if !table.has_rivals(new) => return Ok(Standing::Usual),
            (Some(RAFTMQ | ROCKETMQ), _) if is_complete => return Ok(Standing::Replaces),
            (Some(RAFTMQ | ROCKETMQ), _) => "changes its owner once the new leader has registered",
            _ if !has_log => return Ok(Standing::Usual),
            _ if !is_complete => "belongs to running RocketMQ brokers; see the leader's log",
            _ => {
                "belongs to running RocketMQ brokers; choose another name, or start with empty \
                 stores and adoptBroker=true"
            }
        };
        Err(Failure::system_error(format!(
            "brokerName {name:.128} {why}"
        )))
    }

    /// Hidden slaves still have to find their master, from which they replicate.
    fn hide(&self, old: &Registration) -> RegisterBrokerResponseHeader {
        let (name, mut masters) = (&old.broker_name, self.hidden_masters.lock());
        log_limited!(
            info,
            name,
            address = format!("{:.128}", old.address),
            "an adopted broker gets no route; to return to RocketMQ, delete its key in {OWNERS}"
        );
        if old.broker_id != MASTER_ID {
            return masters.get(name).cloned().unwrap_or_default();
        }
        // The limits of the KV config therefore bound this table.
        masters.retain(|name, _| self.admin.owner_of(name).is_some());
        let kept = |address: &String| (address.len() <= ADDRESS_MAX).then(|| address.clone());
        let master = RegisterBrokerResponseHeader {
            ha_server_addr: kept(&old.ha_server_addr),
            master_addr: kept(&old.address),
        };
        masters.insert(name.clone(), master);
        RegisterBrokerResponseHeader::default()
    }
}
