//! The server's direction of a Telemetry stream.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::call::Call;
use crate::front::Shared;
use crate::status::{Result, exhausted, ok};
use crate::transport::{Chunk, Connection, Frames, Part};
use crate::v2::telemetry_command::Command;
use crate::v2::{Code, TelemetryCommand};

const UNRESOLVED_MAX: usize = 16;

pub(crate) struct Stream {
    front: Arc<Shared>,
    connection: Arc<Connection>,
    parts: mpsc::Sender<Part>,
    nonces: AtomicU64,
    /// By nonce.
    unresolved: Mutex<HashMap<String, oneshot::Sender<TelemetryCommand>>>,
}

impl Stream {
    pub(crate) fn new(call: &Call, parts: mpsc::Sender<Part>) -> Self {
        Self {
            front: Arc::clone(&call.front),
            connection: Arc::clone(&call.connection),
            parts,
            nonces: AtomicU64::new(0),
            unresolved: Mutex::default(),
        }
    }

    pub(crate) fn send(&self, command: Command) -> Result<()> {
        let frames = Frames::of(&TelemetryCommand {
            status: Some(ok()),
            command: Some(command),
        });
        let chunk = Chunk::new(frames, &self.connection, &self.front.limits, &mut None)?;
        let sent = self.parts.try_send(Part::Data(chunk));
        sent.map_err(|_full| exhausted("unsent commands for this client"))
    }

    /// Sends the command that `command` builds from a nonce, and waits for the client's result.
    pub(super) async fn request(
        &self,
        command: impl FnOnce(String) -> Command,
    ) -> Result<TelemetryCommand> {
        let nonce = self.nonces.fetch_add(1, Relaxed).to_string();
        let (sender, result) = oneshot::channel();
        {
            let mut unresolved = self.unresolved.lock();
            unresolved.retain(|_, sender| !sender.is_closed());
            if unresolved.len() >= UNRESOLVED_MAX {
                return Err(exhausted("commands in flight to this client"));
            }
            unresolved.insert(nonce.clone(), sender);
        }
        self.send(command(nonce))?;
        tokio::select! {
            Ok(result) = result => Ok(result),
            () = self.parts.closed() => Err(Code::NotFound.because("its Telemetry stream ended")),
        }
    }

    /// Takes a result from the client. Other commands are ignored.
    pub(crate) fn resolve(&self, result: TelemetryCommand) {
        let nonce = match &result.command {
            Some(Command::ThreadStackTrace(trace)) => &trace.nonce,
            Some(Command::VerifyMessageResult(verified)) => &verified.nonce,
            _ => return,
        };
        if let Some(sender) = self.unresolved.lock().remove(nonce) {
            drop(sender.send(result));
        }
    }
}
