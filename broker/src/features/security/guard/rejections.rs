//! Words, counts and logs rejections.

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftmq_proto::code::{request, response};
use raftmq_proto::reason::Reason;

use super::decision::Denial;
use crate::base::principal::Identity;
use crate::base::request::Refusal;

/// Each distinct rejection is logged once in this time, so that one noisy client hides no other.
const LOG_PERIOD: Duration = Duration::from_secs(60);
const LOGGED_MAX: usize = 512;
/// Characters of a client's strings that are repeated in a response or in the log.
const SHOWN_MAX: usize = 280;

const REASONS: [&str; 3] = ["anonymous", "signature", "permission"];

#[derive(Default)]
pub(crate) struct Rejections {
    /// By [`REASONS`].
    counts: [AtomicU64; 3],
    /// When the period began, and the hashes of the rejections logged in it.
    logged: Mutex<(Option<Instant>, HashSet<u64>)>,
}

impl Rejections {
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.counts.iter().map(|count| count.load(Relaxed));
        REASONS.into_iter().zip(counts)
    }

    pub(super) fn record(&self, denial: &Denial, client: &Identity, code: i32, is_enforced: bool) {
        let (nth, cause) = match denial {
            Denial::Anonymous => (0, "no credentials"),
            Denial::Signature(cause) => (1, *cause),
            Denial::SuperUserOnly => (2, "super users only"),
            Denial::Permission { .. } => (2, "no permission"),
        };
        self.counts[nth].fetch_add(1, Relaxed);
        {
            let (began, logged) = &mut *self.logged.lock();
            if began.is_none_or(|began| began.elapsed() > LOG_PERIOD) {
                *began = Some(Instant::now());
                logged.clear();
            }
            let key = (denial, &client.name, client.source, code);
            let hash = logged.hasher().hash_one(key);
            if logged.len() >= LOGGED_MAX || !logged.insert(hash) {
                return;
            }
        }
        let needs = match denial {
            Denial::Permission { actions, resource } => {
                Some(format!("{actions} on {}", shown(resource)))
            }
            _ => None,
        };
        tracing::warn!(
            user = client.name.as_deref(),
            source = client.source.map(tracing::field::display),
            request = request::name(code),
            cause,
            needs,
            "{}",
            match is_enforced {
                true => "access denied",
                false => "access would be denied",
            }
        );
    }
}

pub(super) fn shown(text: &str) -> &str {
    let end = text.char_indices().nth(SHOWN_MAX);
    end.map_or(text, |(at, _)| &text[..at])
}

/// The response. It has RocketMQ's phrases, which users search for and clients recognize.
pub(super) fn refusal(denial: &Denial, client: &Identity, code: i32, is_v1: bool) -> Refusal {
    let user = client.name.as_deref().unwrap_or_default();
    let remark = match (denial, is_v1) {
        (Denial::Anonymous, true) => "No accessKey is configured".to_owned(),
        (Denial::Anonymous, false) => {
            "username cannot be null: this broker requires signed requests".to_owned()
        }
        (Denial::Signature(_), _) => format!(
            "Check signature failed for accessKey={user}: the user or the secret is wrong, or the \
             user is disabled"
        ),
        (Denial::SuperUserOnly, _) => format!(
            "Need admin permission for request code={code}, but accessKey={user} is not a super \
             user"
        ),
        (Denial::Permission { actions, resource }, true) => {
            let resource = shown(resource);
            match ["Create", "Update", "Delete"].contains(&actions.as_str()) {
                true => format!(
                    "Need admin permission for request code={code}, but accessKey={user} is not"
                ),
                false => {
                    format!("No default permission for {resource}: {user} needs {actions}")
                }
            }
        }
        (Denial::Permission { actions, resource }, false) => format!(
            "User:{user} has no permission to access {}: it needs {actions}",
            shown(resource)
        ),
    };
    let code = match is_v1 {
        true => response::SYSTEM_ERROR,
        false => response::NO_PERMISSION,
    };
    Refusal::new(code, remark).because(Reason::Unauthorized)
}
