//! Telemetry, Heartbeat and NotifyClientTermination.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::lite::bound_topic;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{REQUEST_MAX, names, settings, subscribe, transport_status};
use crate::call::Call;
use crate::clients::{Client, Stream};
use crate::limits::{Lease, MIB};
use crate::status::{Result, exhausted, is_transient, ok};
use crate::transport::{Part, RequestStream, ResponseBody, field_lengths};
use crate::v2::telemetry_command::Command;
use crate::v2::{
    Code, HeartbeatRequest, HeartbeatResponse, NotifyClientTerminationRequest,
    NotifyClientTerminationResponse, Settings, TelemetryCommand,
};

/// Thread stack traces are the largest commands.
const COMMAND_MAX: usize = 4 * MIB;
const STACK_TRACE_FIELD: u32 = 3;
const QUEUED_COMMANDS_MAX: usize = 1024;
/// Some SDKs reopen a failed stream only after minutes, so settings outlast a slow election.
const SETTINGS_ATTEMPTS: u32 = 10;
const SETTINGS_PAUSE: Duration = Duration::from_millis(500);

/// Succeeds for an unknown client too: SDKs would not send their settings again.
pub(super) async fn heartbeat(call: &Call, request: HeartbeatRequest) -> Result<HeartbeatResponse> {
    check_group(call, &request.group)?;
    call.client()?;
    Ok(HeartbeatResponse { status: Some(ok()) })
}

pub(super) async fn terminate(
    call: &Call,
    request: NotifyClientTerminationRequest,
) -> Result<NotifyClientTerminationResponse> {
    check_group(call, &request.group)?;
    let binding = binding(call, &request.group.unwrap_or_default().name);
    call.front.clients.terminate(call);
    // Only here: a client that loses its connection keeps its lite topics until it times out.
    if let Some((group, parent)) = binding {
        subscribe::leave(call, &group, &parent).await;
    }
    Ok(NotifyClientTerminationResponse { status: Some(ok()) })
}

/// The group and parent topic of a lite consumer.
fn binding(call: &Call, group: &str) -> Option<(String, String)> {
    let known = call.front.clients.get(call).and_then(|it| it.binding());
    known.or_else(|| {
        let config = call.front.cluster.local_group(group)?;
        Some((group.to_owned(), bound_topic(&config)?.to_owned()))
    })
}

/// Producers send no group, or an empty one.
fn check_group(call: &Call, group: &Option<crate::v2::Resource>) -> Result<()> {
    match group.as_ref().is_some_and(|group| !group.name.is_empty()) {
        true => call.check_access(&[("consumerGroup", names::group(group)?)]),
        false => Ok(()),
    }
}

pub(super) fn open(
    call: Call,
    mut requests: RequestStream,
    call_slot: Option<Lease>,
) -> Result<ResponseBody> {
    let slot = call.connection.telemetry_streams.take(1);
    let slot = slot.ok_or_else(|| exhausted("Telemetry streams on this connection"))?;
    let (sender, parts) = mpsc::channel(QUEUED_COMMANDS_MAX);
    let stream = Arc::new(Stream::new(&call, sender.clone()));
    let client = call.client()?;
    client.open_stream(&stream);
    tokio::spawn(async move {
        let status = tokio::select! {
            ended = read_commands(&call, &client, &stream, &mut requests) => match ended {
                Ok(()) => tonic::Status::ok(""),
                Err(status) => transport_status(status),
            },
            () = call.connection.draining.cancelled() => {
                tonic::Status::unavailable("this server is stopping or has no quorum; reconnect")
            }
            () = sender.closed() => tonic::Status::cancelled(""),
        };
        client.close_stream(&stream);
        drop((sender.try_send(Part::End(status)), slot, call_slot));
    });
    Ok(ResponseBody::Stream(parts))
}

async fn read_commands(
    call: &Call,
    client: &Client,
    stream: &Stream,
    requests: &mut RequestStream,
) -> Result<()> {
    while requests.has_more().await {
        let read = requests.read(&call.front.limits, COMMAND_MAX, Code::PayloadTooLarge);
        let mut encoded = read.await?;
        let others = field_lengths(&encoded.bytes).filter(|(field, _)| *field != STACK_TRACE_FIELD);
        if others.map(|(_, length)| length).sum::<usize>() > REQUEST_MAX {
            let text = format!("the command is larger than {REQUEST_MAX} bytes");
            return Err(Code::PayloadTooLarge.because(text));
        }
        if field_lengths(&encoded.bytes).all(|(field, _)| field != STACK_TRACE_FIELD) {
            encoded.max = REQUEST_MAX;
        }
        let (command, _lease) = encoded.decode::<TelemetryCommand>(&call.front.limits)?;
        match command.command {
            Some(Command::Settings(settings)) => {
                let settings = apply_settings(call, client, settings).await?;
                stream.send(Command::Settings(settings))?;
            }
            _ => stream.resolve(command),
        }
    }
    Ok(())
}

async fn apply_settings(call: &Call, client: &Client, mut settings: Settings) -> Result<Settings> {
    let mut attempts = 1;
    let roles = loop {
        match settings::complete(call, &mut settings).await {
            Err(status) if attempts < SETTINGS_ATTEMPTS && is_transient(&status) => {}
            roles => break roles?,
        }
        attempts += 1;
        sleep(SETTINGS_PAUSE).await;
    };
    client.configure(roles, &settings)?;
    Ok(settings)
}
