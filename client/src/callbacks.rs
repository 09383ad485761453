//! What brokers ask of a client over the connections that it opened.

use std::sync::Weak;

use raftmq_proto::body::to_json;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::{ExtFields, RemotingCommand};
use raftmq_proto::header::{
    GetConsumerRunningInfoRequestHeader, Header, NotifyConsumerIdsChangedRequestHeader,
};
use raftmq_remoting::{Connection, Handler, Responder};

use crate::instance::Inner;

/// RocketMQ: `ClientRemotingProcessor`.
pub(crate) struct Callbacks {
    /// Weak: connections must not keep the instance alive.
    pub(crate) instance: Weak<Inner>,
}

impl Handler for Callbacks {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        let instance = self.instance.upgrade();
        let answer = match (request.code, instance) {
            (request::NOTIFY_CONSUMER_IDS_CHANGED, Some(instance)) => {
                rebalance(&instance, &request.ext_fields)
            }
            (request::GET_CONSUMER_RUNNING_INFO, Some(instance)) => {
                running_info(&instance, &request.ext_fields)
            }
            (code, _) => Ok(RemotingCommand::failure(
                response::REQUEST_CODE_NOT_SUPPORTED,
                format!(" request type {code} not supported"),
            )),
        };
        let failure = |remark: String| RemotingCommand::failure(response::SYSTEM_ERROR, remark);
        responder.reply(answer.unwrap_or_else(failure));
    }

    fn closed(&self, _connection: &Connection) {
        // The broker has forgotten this client together with the connection: a heartbeat registers
        // it again, at this broker or at the new leader.
        if let Some(instance) = self.instance.upgrade() {
            instance.heartbeat_soon();
        }
    }
}

fn rebalance(instance: &Inner, fields: &ExtFields) -> Result<RemotingCommand, String> {
    let header = NotifyConsumerIdsChangedRequestHeader::decode(fields);
    instance.rebalance(&header.map_err(|error| error.to_string())?.consumer_group);
    Ok(RemotingCommand::success())
}

fn running_info(instance: &Inner, fields: &ExtFields) -> Result<RemotingCommand, String> {
    let header = GetConsumerRunningInfoRequestHeader::decode(fields);
    let group = header.map_err(|error| error.to_string())?.consumer_group;
    let unknown = || format!("The Consumer Group <{group}> not exist in this consumer");
    let info = instance.running_info(&group).ok_or_else(unknown)?;
    Ok(RemotingCommand::success().with_body(to_json(&info)))
}
