//! Binds a broker name to one commit log.
//!
//! Clients address queues by broker name. If two logs took turns under one name, consumers would
//! miss the messages of whichever is not in the route. So a nameserver's KV config maps each name
//! to the [ID of its log](crate::features::cluster::leader::broker_name::log_id), and a member checks that
//! entry before every registration. The KV config survives restarts, and RocketMQ's nameservers and
//! tools support it too.
//!
//! Invariant: a member registers only at a nameserver that binds its name to its own log, or to
//! none. Only an operator changes a binding.

use std::time::Duration;

use futures::future::join_all;
use raftmq_link::adoption::Stage;
use raftmq_proto::adoption::{OWNERS, RAFTMQ, ROCKETMQ};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::PutKVConfigRequestHeader;
use raftmq_remoting::{Client, log_limited};
use tokio::time::timeout;

use super::nameserver::{Failure, at, kv_value};

/// KV namespace of the bindings. Key: broker name. Value: log ID.
const NAMESPACE: &str = raftmq_proto::adoption::LOG_IDS;
/// Time for each step that precedes a claim. A dead nameserver or a stalled disk delays the first
/// registration by this much.
const PREPARE_TIMEOUT: Duration = Duration::from_millis(500);

/// A member's claim to a broker name.
pub(super) struct Claim<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a str,
    pub(super) log_id: Option<&'a str>,
}

impl Claim<'_> {
    /// The log that a nameserver binds the name to.
    pub(super) async fn owner(&self, address: &String) -> Result<Option<String>, Failure> {
        kv_value(at(self.client, address), NAMESPACE, self.name).await
    }

    /// Binds the name at a nameserver that has no binding, unless the other nameservers know of
    /// another owner. Returns the owner. `flush` makes the log ID durable: with `ASYNC_FLUSH` a
    /// power failure could otherwise leave the name bound to an ID that no log has.
    pub(super) async fn acquire(
        &self,
        address: &String,
        nameservers: &[String],
        flush: impl Future<Output = bool>,
    ) -> Result<Option<String>, Failure> {
        let Some(id) = self.log_id else {
            return Ok(None);
        };
        let others: Vec<_> = nameservers
            .iter()
            .filter(|other| *other != address)
            .collect();
        let queries = others
            .iter()
            .map(|other| timeout(PREPARE_TIMEOUT, self.owner(other)));
        let queries: Vec<_> = queries.collect();
        let (mut first, mut owners) = (address, Vec::new());
        for (other, reply) in others.iter().zip(join_all(queries).await) {
            if let Ok(Ok(owner)) = reply {
                first = first.min(*other);
                owners.extend(owner);
            }
        }
        let durable = timeout(PREPARE_TIMEOUT, flush).await == Ok(true);
        if durable && owners.is_empty() && first != address {
            // Groups that start together compete at one nameserver, so that one wins everywhere.
            owners.extend(self.bind(first, id).await.ok().flatten());
        }
        if durable && (owners.is_empty() || owners.iter().any(|owner| owner == id)) {
            return self.bind(address, id).await;
        }
        Ok(owners.into_iter().max_by_key(|owner| owner == id))
    }

    /// Returns the owner after the attempt. Older and RocketMQ's nameservers ignore `ifAbsent`:
    /// of simultaneous claims the last one wins, and the loser notices at its next registration.
    async fn bind(&self, address: &String, id: &str) -> Result<Option<String>, Failure> {
        if let Some(owner) = self.owner(address).await? {
            return Ok(Some(owner));
        }
        let put = self
            .put_request(NAMESPACE, id)
            .with_field("ifAbsent", "true");
        // A nameserver with a full or read-only disk must still serve routes.
        if let Err(error) = at(self.client, address).call(put).await {
            log_limited!(
                warn,
                nameserver = address,
                %error,
                "cannot record the owner of the broker name on the nameserver"
            );
        }
        self.owner(address).await
    }

    /// Tells a nameserver whether this group or the adopted broker gets the routes.
    pub(super) async fn announce(&self, address: &String, stage: Stage) -> Result<(), Failure> {
        let owner = if stage >= Stage::Relaying {
            RAFTMQ
        } else {
            ROCKETMQ
        };
        let known = kv_value(at(self.client, address), OWNERS, self.name).await?;
        if known.as_deref() == Some(owner) {
            return Ok(());
        }
        let put = self.put_request(OWNERS, owner);
        // A nameserver that cannot store it still accepts this group once the old one has stopped.
        if let Err(error) = at(self.client, address).call(put).await {
            log_limited!(warn, nameserver = address, %error, "cannot record an adoption");
        }
        Ok(())
    }

    fn put_request(&self, namespace: &str, value: &str) -> RemotingCommand {
        RemotingCommand::request(request::PUT_KV_CONFIG).with_header(&PutKVConfigRequestHeader {
            namespace: namespace.to_owned(),
            key: self.name.to_owned(),
            value: value.to_owned(),
        })
    }

    /// Explains a conflict to the operator.
    pub(super) fn conflict(&self, owner: &str, nameservers: &[String]) -> String {
        let (name, all) = (self.name, nameservers.join(";"));
        let command = match self.log_id {
            Some(id) => format!("updateKvConfig -n '{all}' -s {NAMESPACE} -k {name} -v {id}"),
            None => format!("deleteKvConfig -n '{all}' -s {NAMESPACE} -k {name}"),
        };
        format!(
            "brokerName {name} belongs to another commit log ({owner:.64}), so clients get no \
             route to this broker. Check storePathRootDir and dLegerPeers, or choose another \
             brokerName. To replace the other broker group, whose messages become unreachable, \
             stop it and run: mqadmin {command}"
        )
    }
}
