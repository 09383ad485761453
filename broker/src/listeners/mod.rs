//! Where requests come from. Each listener calls `Dispatch::handle`.

pub(crate) mod endpoint;
pub(crate) mod grpc;
pub(crate) mod peers;
pub(crate) mod ports;
pub(crate) mod remoting;
pub(crate) mod start_error;
