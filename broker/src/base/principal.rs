//! Who sends a request.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use raftmq_raft::Origin;

/// Holds facts, never a verdict: any member can apply its current rules to it at any time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Principal {
    /// A member of the group, on its own authority.
    Member,
    Client(Identity),
}

/// What the member with the client's connection has found out. The default is anonymous.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The user that the request claims to be from.
    pub(crate) name: Option<Arc<str>>,
    /// Identifies the secret that the signature matched; `None` if it matched none.
    pub(crate) key_id: Option<u64>,
    /// The address for address rules; `None` if a relay that is not trusted hides it.
    pub(crate) source: Option<IpAddr>,
}

/// For a handler whose result depends on who asks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) address: SocketAddr,
}

impl Default for Principal {
    fn default() -> Self {
        Self::Client(Identity::default())
    }
}

impl Principal {
    /// The user, if the signature has proved it.
    pub(crate) fn user(&self) -> Option<&str> {
        match self {
            Self::Client(it) if it.key_id.is_some() => it.name.as_deref(),
            _ => None,
        }
    }

    /// The form in which it is forwarded to the leader.
    pub(crate) fn encode(&self) -> String {
        match self {
            Self::Member => Origin::MEMBER.to_owned(),
            Self::Client(it) if *it == Identity::default() => String::new(),
            Self::Client(it) => {
                let key_id = it.key_id.map(|id| id.to_string()).unwrap_or_default();
                let source = it.source.map(|ip| ip.to_string()).unwrap_or_default();
                format!("{key_id} {source} {}", it.name.as_deref().unwrap_or(""))
            }
        }
    }

    /// Whatever cannot be read is anonymous.
    pub(crate) fn decode(text: &str) -> Self {
        if text == Origin::MEMBER {
            return Self::Member;
        }
        let mut parts = text.splitn(3, ' ');
        Self::Client(Identity {
            key_id: parts.next().and_then(|id| id.parse().ok()),
            source: parts.next().and_then(|ip| ip.parse().ok()),
            name: parts.next().filter(|it| !it.is_empty()).map(Arc::from),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_turns_a_client_into_another_principal() {
        for name in ["member", "7 ::1 admin", " ", "größe"] {
            for key_id in [None, Some(u64::MAX)] {
                for source in [None, "::1".parse().ok()] {
                    let name = Some(name.into());
                    let client = Principal::Client(Identity {
                        name,
                        key_id,
                        source,
                    });
                    assert_eq!(Principal::decode(&client.encode()), client);
                }
            }
        }
        assert_eq!(Principal::decode(""), Principal::default());
        assert_eq!(Principal::decode("member"), Principal::Member);
    }
}
