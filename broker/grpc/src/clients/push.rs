//! Translates the requests that a broker group pushes to a client into Telemetry commands.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use raftmq_proto::body::{
    CmResult, ConsumeMessageDirectlyResult, ConsumeType, ConsumerRunningInfo, GetConsumerStatusBody,
};
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    CheckTransactionStateRequestHeader, GetConsumerRunningInfoRequestHeader, Header as _,
};
use raftmq_proto::message::record::RecordRef;
use raftmq_remoting::{ClientError, Connection, Handler, Push, Pushed, Responder};
use tokio::time::{Instant, timeout};

use super::{Client, Stream};
use crate::handle::TransactionId;
use crate::message::outbound;
use crate::status::{Result, malformed};
use crate::time::millis;
use crate::v2::telemetry_command::Command;
use crate::v2::{
    Code, Message, PrintThreadStackTraceCommand, RecoverOrphanedTransactionCommand, Resource,
    VerifyMessageCommand,
};

/// Some SDKs ignore the command. A tool still gets the rest within its timeout.
const STACK_TRACE_WITHIN: Duration = Duration::from_secs(2);
/// For requests from another process, which carry no timeout.
const RESULT_WITHIN: Duration = Duration::from_secs(10);

/// One client, as one broker group sees it.
#[derive(Clone)]
pub(super) struct Translator {
    pub(super) client: Weak<Client>,
    pub(super) broker: Arc<str>,
    pub(super) peer: SocketAddr,
    /// Set when the remoting connection closes, which unregisters the client.
    pub(super) is_disconnected: Arc<AtomicBool>,
}

impl Translator {
    fn client(&self) -> Result<Arc<Client>> {
        let client = self.client.upgrade();
        client.ok_or_else(|| Code::NotFound.because("it has disconnected"))
    }

    fn stream(&self) -> Result<Arc<Stream>> {
        let stream = self.client()?.state.lock().stream.clone();
        stream.ok_or_else(|| Code::NotFound.because("it has no Telemetry stream"))
    }

    /// Only transaction checks concern gRPC clients, which neither rebalance nor keep offsets.
    fn oneway(&self, request: &RemotingCommand) -> Result<()> {
        if request.code != request::CHECK_TRANSACTION_STATE {
            return Ok(());
        }
        let check = CheckTransactionStateRequestHeader::decode(&request.ext_fields);
        let (check, message) = (check.map_err(malformed)?, message_of(request)?);
        let id = TransactionId {
            broker: &self.broker,
            queue_offset: check.tran_state_table_offset,
            position: check.commit_log_offset,
        };
        let command = RecoverOrphanedTransactionCommand {
            transaction_id: id.sealed(message.topic.as_ref().map_or("", |topic| &topic.name)),
            message: Some(message),
        };
        self.stream()?
            .send(Command::RecoverOrphanedTransactionCommand(command))
    }

    async fn respond(&self, request: RemotingCommand) -> RemotingCommand {
        let body = match request.code {
            request::GET_CONSUMER_RUNNING_INFO => self.running_info(&request).await,
            request::CONSUME_MESSAGE_DIRECTLY => self.verify(&request).await,
            request::GET_CONSUMER_STATUS_FROM_CLIENT => {
                Ok(GetConsumerStatusBody::default().to_json())
            }
            code => {
                let text = format!("request type {code} is not supported by gRPC clients");
                return RemotingCommand::failure(response::REQUEST_CODE_NOT_SUPPORTED, text);
            }
        };
        match body {
            Ok(body) => RemotingCommand::success().with_body(body),
            Err(status) => RemotingCommand::failure(
                response::SYSTEM_ERROR,
                format!("the gRPC client cannot be reached: {}", status.message),
            ),
        }
    }

    async fn running_info(&self, request: &RemotingCommand) -> Result<Vec<u8>> {
        let header = GetConsumerRunningInfoRequestHeader::decode(&request.ext_fields);
        let (header, client) = (header.map_err(malformed)?, self.client()?);
        let mut info = ConsumerRunningInfo::default();
        {
            let state = client.state.lock();
            // Tools compare subscriptions between clients, including their versions.
            info.subscription_set = state.roles.subscription_data(&header.consumer_group, 0);
            let properties = [
                ("PROP_CLIENT_VERSION", state.sdk_version.clone()),
                ("PROP_CONSUME_TYPE", ConsumeType::ConsumePop.to_string()),
                ("PROP_CONSUMEORDERLY", state.is_fifo.to_string()),
                ("PROP_CONSUMER_START_TIMESTAMP", client.since_ms.to_string()),
                ("protocol", "gRPC".to_owned()),
            ];
            info.properties = properties.map(|(name, value)| (name.into(), value)).into();
        }
        if header.jstack_enable == Some(true) {
            let trace = timeout(STACK_TRACE_WITHIN, self.stack_trace()).await;
            let trace = trace.ok().flatten();
            info.jstack = trace.or_else(|| Some("the client sent no stack trace".to_owned()));
        }
        Ok(info.to_json())
    }

    async fn stack_trace(&self) -> Option<String> {
        let command =
            |nonce| Command::PrintThreadStackTraceCommand(PrintThreadStackTraceCommand { nonce });
        match self.stream().ok()?.request(command).await.ok()?.command? {
            Command::ThreadStackTrace(trace) => trace.thread_stack_trace,
            _ => None,
        }
    }

    async fn verify(&self, request: &RemotingCommand) -> Result<Vec<u8>> {
        let (message, began) = (Some(message_of(request)?), Instant::now());
        let command =
            |nonce| Command::VerifyMessageCommand(VerifyMessageCommand { nonce, message });
        let status = self.stream()?.request(command).await?.status;
        let status = status.unwrap_or_default();
        let result = ConsumeMessageDirectlyResult {
            consume_result: match status.code() {
                Code::Ok => CmResult::Success,
                _ => CmResult::Later,
            },
            remark: (status.code() != Code::Ok)
                .then(|| format!("{} {}", status.code().as_str_name(), status.message)),
            spent_time_mills: millis(began.elapsed()),
            ..ConsumeMessageDirectlyResult::default()
        };
        Ok(result.to_json())
    }
}

fn message_of(request: &RemotingCommand) -> Result<Message> {
    let bytes = request.body.to_bytes();
    let record = RecordRef::parse(&bytes).map_err(malformed)?;
    let topic = Resource {
        name: record.topic().to_owned(),
        ..Resource::default()
    };
    Ok(outbound(&record, &bytes, topic))
}

/// For a member of this process.
impl Push for Translator {
    fn send_oneway(&self, request: RemotingCommand) -> std::result::Result<(), ClientError> {
        let sent = self.oneway(&request);
        sent.map_err(|_unreachable| ClientError::Closed { peer: self.peer })
    }

    fn request(&self, request: RemotingCommand, within: Duration) -> Pushed<'_> {
        Box::pin(async move {
            let response = timeout(within, self.respond(request)).await;
            response.map_err(|_elapsed| ClientError::Timeout {
                peer: self.peer.to_string(),
                after: within,
            })
        })
    }
}

/// For a broker group in another process.
impl Handler for Translator {
    fn handle(&self, request: RemotingCommand, responder: Responder) {
        if responder.is_oneway() {
            // A transaction check that is lost here is repeated.
            return drop(self.oneway(&request));
        }
        let translator = self.clone();
        tokio::spawn(async move {
            if let Ok(response) = timeout(RESULT_WITHIN, translator.respond(request)).await {
                responder.reply(response);
            }
        });
    }

    fn closed(&self, _: &Connection) {
        self.is_disconnected.store(true, Relaxed);
        if let Some(client) = self.client.upgrade() {
            client.changed.notify_one();
        }
    }
}
