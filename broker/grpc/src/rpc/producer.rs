//! EndTransaction and RecallMessage.

use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    EndTransactionRequestHeader, Header as _, RecallMessageRequestHeader,
    RecallMessageResponseHeader,
};
use raftmq_proto::message::sys_flag;

use super::names;
use crate::call::Call;
use crate::handle::{TransactionId, recall_broker};
use crate::status::{Result, malformed, ok};
use crate::v2::{
    Code, EndTransactionRequest, EndTransactionResponse, RecallMessageRequest,
    RecallMessageResponse, TransactionResolution, TransactionSource,
};

pub(super) async fn end_transaction(
    call: &Call,
    request: EndTransactionRequest,
) -> Result<EndTransactionResponse> {
    let topic = names::topic(&request.topic)?;
    let id = TransactionId::parse(topic, &request.transaction_id)?;
    let header = EndTransactionRequestHeader {
        topic: Some(topic.to_owned()),
        producer_group: topic.to_owned(),
        tran_state_table_offset: id.queue_offset,
        commit_log_offset: id.position,
        commit_or_rollback: match request.resolution() {
            TransactionResolution::Commit => sys_flag::TRANSACTION_COMMIT_TYPE,
            TransactionResolution::Rollback => sys_flag::TRANSACTION_ROLLBACK_TYPE,
            TransactionResolution::Unspecified => sys_flag::TRANSACTION_NOT_TYPE,
        },
        from_transaction_check: request.source() == TransactionSource::SourceServerCheck,
        msg_id: request.message_id.clone(),
        transaction_id: None,
    };
    let command = RemotingCommand::request(request::END_TRANSACTION).with_header(&header);
    call.relay(topic, id.broker, command, Code::InvalidTransactionId)
        .await?;
    Ok(EndTransactionResponse { status: Some(ok()) })
}

pub(super) async fn recall(
    call: &Call,
    request: RecallMessageRequest,
) -> Result<RecallMessageResponse> {
    let topic = names::topic(&request.topic)?;
    let broker = recall_broker(&request.recall_handle)?;
    let header = RecallMessageRequestHeader {
        producer_group: Some(topic.to_owned()),
        topic: topic.to_owned(),
        recall_handle: request.recall_handle,
    };
    let command = RemotingCommand::request(request::RECALL_MESSAGE).with_header(&header);
    let response = call
        .relay(topic, &broker, command, Code::BadRequest)
        .await?;
    let recalled = RecallMessageResponseHeader::decode(&response.ext_fields).map_err(malformed)?;
    Ok(RecallMessageResponse {
        status: Some(ok()),
        message_id: recalled.msg_id,
    })
}
