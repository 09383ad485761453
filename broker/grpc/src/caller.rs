//! On whose behalf a front sends a request.
//!
//! A front has no authority of its own over messages: it copies the client's signature into each
//! request, and the broker group that serves the request checks it against its own users.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::HeaderMap;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::{ACCESS_KEY, SIGNATURE, SIGNED_TIME};
use raftmq_remoting::Session;

use crate::cluster::plain_session;

/// Of each part. A caller is kept with its unacknowledged messages.
const PART_MAX: usize = 255;

#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) session: Session,
    proof: Option<Arc<Proof>>,
}

#[derive(PartialEq, Eq, derive_more::Debug)]
#[debug("Proof({user:?})")]
struct Proof {
    user: String,
    time: String,
    signature: String,
}

impl Proof {
    /// `MQv2-HMAC-SHA1 Credential=USER[/…], SignedHeaders=x-mq-date-time, Signature=HEX`
    fn parse(authorization: &str, time: &str) -> Option<Self> {
        let (_, parts) = authorization.split_once(' ')?;
        let part = |name| {
            let mut parts = parts.split(',');
            parts.find_map(|part| part.trim().strip_prefix(name)?.strip_prefix('='))
        };
        let user = part("Credential")?.split('/').next()?;
        let [user, time, signature] = [user, time, part("Signature")?]
            .map(|text| (text.len() <= PART_MAX).then(|| text.to_owned()));
        Some(Self {
            user: user?,
            time: time?,
            signature: signature?,
        })
    }
}

impl Caller {
    /// A caller whose headers cannot be read is anonymous.
    pub(crate) fn new(session: Session, headers: &HeaderMap) -> Self {
        let text = |name| str::from_utf8(headers.get(name)?.as_bytes()).ok();
        let signed = text("authorization").zip(text("x-mq-date-time"));
        let proof = signed.and_then(|(authorization, time)| Proof::parse(authorization, time));
        let proof = proof.map(Arc::new);
        Self { session, proof }
    }

    /// The same client in a session that ends at another time.
    pub(crate) fn in_session(&self, session: Session) -> Self {
        let proof = self.proof.clone();
        Self { session, proof }
    }

    /// The same client in a session that outlasts its connection.
    pub(crate) fn detached(&self) -> Self {
        self.in_session(plain_session(self.session.peer(), self.source()))
    }

    /// The user that it claims to be; empty if it is anonymous.
    pub(crate) fn user(&self) -> &str {
        self.proof.as_ref().map_or("", |proof| &proof.user)
    }

    pub(crate) fn source(&self) -> SocketAddr {
        self.session.source()
    }

    pub(crate) fn sign(&self, request: &mut RemotingCommand) {
        if let Some(proof) = &self.proof {
            let fields = &mut request.ext_fields;
            fields.insert(ACCESS_KEY, &proof.user);
            fields.insert(SIGNED_TIME, &proof.time);
            fields.insert(SIGNATURE, &proof.signature);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_is_read_as_the_sdks_write_it() {
        for header in [
            "MQv2-HMAC-SHA1 Credential=alice, SignedHeaders=x-mq-date-time, Signature=AB",
            "MQv2-HMAC-SHA1 Credential=alice//Rocketmq,SignedHeaders=x-mq-date-time,Signature=AB",
        ] {
            let proof = Proof::parse(header, "T").unwrap();
            assert_eq!((&*proof.user, &*proof.signature), ("alice", "AB"));
        }
        let long = format!("M Credential={}, Signature=AB", "a".repeat(PART_MAX + 1));
        for bad in ["", "Bearer x", "M Credential=alice", &long] {
            assert_eq!(Proof::parse(bad, "T"), None, "{bad}");
        }
    }
}
