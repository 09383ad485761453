//! The metadata of a call.

use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use raftmq_proto::code::request;
use raftmq_proto::frame::{LanguageCode, RemotingCommand};
use tokio::time::Instant;

use crate::caller::Caller;
use crate::front::Shared;
use crate::status::Result;
use crate::transport::Connection;
use crate::v2::Code;

const CLIENT_ID_MAX: usize = 1024;
/// For calls without a deadline, and the limit for all others. Longer than any long poll.
const TIMEOUT_MAX: Duration = Duration::from_secs(70);
/// A call ends this much before its deadline, so that the client gets a status with a cause.
const MARGIN: Duration = Duration::from_millis(100);

pub(crate) struct Call {
    pub(crate) front: Arc<Shared>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) caller: Caller,
    /// The name of the method.
    rpc: String,
    pub(crate) client_id: String,
    pub(crate) language: LanguageCode,
    /// When the response is due.
    pub(crate) deadline: Instant,
}

impl Call {
    /// Authenticates the caller, before any memory is spent on its request.
    pub(crate) fn new(
        front: Arc<Shared>,
        connection: Arc<Connection>,
        rpc: &str,
        headers: &HeaderMap,
    ) -> Result<Self> {
        let id = headers.get("x-mq-client-id").map(|id| id.as_bytes());
        let id = id.unwrap_or_default();
        if id.is_empty() || id.len() > CLIENT_ID_MAX {
            return Err(Code::ClientIdRequired.because(format!(
                "header x-mq-client-id has {} bytes; 1 to {CLIENT_ID_MAX} are allowed",
                id.len()
            )));
        }
        let text = |name| headers.get(name)?.to_str().ok();
        let timeout = text("grpc-timeout").and_then(parse_timeout);
        let timeout = timeout.map_or(TIMEOUT_MAX, |timeout| timeout.min(TIMEOUT_MAX));
        let call = Self {
            front,
            caller: Caller::new(connection.session.clone(), headers),
            rpc: rpc.to_owned(),
            connection,
            client_id: String::from_utf8_lossy(id).into_owned(),
            language: match text("x-mq-language").unwrap_or_default() {
                "GOLANG" => LanguageCode::GO,
                "DOT_NET" => LanguageCode::DOTNET,
                name => LanguageCode::from_name(name),
            },
            deadline: Instant::now() + timeout - MARGIN.min(timeout / 10),
        };
        call.check_access(&[])?;
        Ok(call)
    }

    /// For calls that a front serves itself, or that change its state. `fields` name a `topic`, and
    /// a `producerGroup` or a `consumerGroup` that uses it.
    pub(crate) fn check_access(&self, fields: &[(&str, &str)]) -> Result<()> {
        self.front.cluster.check_access(&self.caller, || {
            let mut request = RemotingCommand::request(request::RAFT_CHECK_ACCESS);
            for (name, value) in fields.iter().chain(&[("rpc", self.rpc.as_str())]) {
                request.ext_fields.insert(name, value);
            }
            request
        })
    }

    pub(crate) fn check_subscription(&self, group: &str, topic: &str) -> Result<()> {
        self.check_access(&[("consumerGroup", group), ("topic", topic)])
    }

    pub(crate) fn check_publishing(&self, topic: &str) -> Result<()> {
        self.check_access(&[("producerGroup", topic), ("topic", topic)])
    }
}

fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number = u64::from(number.parse::<u32>().ok()?);
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_a_unit() {
        assert_eq!(parse_timeout("2M"), Some(Duration::from_secs(120)));
        assert_eq!(parse_timeout("2999u"), Some(Duration::from_micros(2999)));
        for bad in ["", "S", "5", "-1S", "5é", "99999999999H"] {
            assert_eq!(parse_timeout(bad), None, "{bad}");
        }
    }
}
