//! Why a member could not start.

use std::net::SocketAddr;

/// Why a member could not start. Every text is one line.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The group cannot be joined.
    #[error(transparent)]
    Raft(#[from] raftmq_raft::StartError),
    /// The TLS certificate of the gRPC port cannot be generated.
    #[error("cannot generate a TLS certificate: {0}")]
    Certificate(std::io::Error),
    /// A client port cannot be used.
    #[error("cannot listen on {address} ({key}{}): {source}", if *below == 0 { "" } else { " - 2" })]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The configuration key it comes from.
        key: &'static str,
        /// How far below that key's port it is: 2 for the fast port.
        below: u16,
        /// The system's answer.
        source: std::io::Error,
    },
}

impl StartError {
    /// Whether the store is in use by another process, or by a member of
    /// this process that is just ending.
    pub fn is_locked(&self) -> bool {
        matches!(
            self,
            StartError::Raft(raftmq_raft::StartError::Open(
                raftmq_store::Error::Locked { .. }
            ))
        )
    }
}
