//! `updateLink`, `resetLink` and `deleteLink`, and making room in a full link.

use std::sync::Arc;
use std::time::Duration;

use raftmq_link::Rules;
use raftmq_proto::body::{from_json, to_json};
use raftmq_proto::code::response;
use raftmq_proto::command::Write;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::link::{LinkChange, LinkConfig, LinkReset, NAME_FIELD, SECRET_FIELD};
use raftmq_proto::table;
use raftmq_raft::ProposeError;
use serde::de::DeserializeOwned;

use super::link::Filter;
use super::rows::{self, LINKS_MAX, StoredLink};
use super::{Links, Term};
use crate::base::request::{Outcome, Refusal, field};
use crate::base::runtime::spawn;
use crate::features::cluster::leader::step_of;

/// `mqadmin` waits for 5 s.
const OUTCOME_WITHIN: Duration = Duration::from_secs(4);
const SECRET_MAX: usize = 1024;

enum Change {
    Update(LinkChange, Option<String>),
    Reset(LinkReset),
    Delete,
    MakeRoom,
}

fn body<T: DeserializeOwned>(request: &RemotingCommand) -> Result<T, Refusal> {
    from_json(&request.body.to_bytes()).map_err(Refusal::invalid)
}

impl Links {
    /// Handles `RAFT_UPDATE_LINK` (41014). The response has the new [`LinkConfig`].
    pub(crate) async fn update(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let secret = request.ext_fields.get(SECRET_FIELD).map(str::to_owned);
        let change = Change::Update(body(request)?, secret);
        self.change(field(request, NAME_FIELD), change).await
    }

    /// Handles `RAFT_RESET_LINK` (41016).
    pub(crate) async fn reset(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let change = Change::Reset(body(request)?);
        self.change(field(request, NAME_FIELD), change).await
    }

    /// Handles `RAFT_DELETE_LINK` (41017).
    pub(crate) async fn delete(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        self.change(field(request, NAME_FIELD), Change::Delete)
            .await
    }

    /// Drops the cursors of queues that are gone, and restarts the link if it had any.
    pub(super) async fn make_room(self: &Arc<Self>, name: &str) -> Outcome {
        self.change(name, Change::MakeRoom).await
    }

    async fn change(self: &Arc<Self>, name: &str, change: Change) -> Outcome {
        let (links, term, name) = (Arc::clone(self), self.term()?, name.to_owned());
        // On a task, which holds the gate until the step has an outcome, however late.
        let done = spawn(async move {
            let gate = term.gate.write().await;
            let (writes, response) = links.plan(&term, &name, change).await?;
            let outcome = match writes.is_empty() {
                true => Ok(()),
                false => {
                    term.running.lock().remove(&name);
                    term.leadership.apply(step_of(writes)).await.map(drop)
                }
            };
            if links.start_missing(&term).await.is_err() {
                drop(gate);
                links.start_all(&term).await;
            }
            outcome?;
            Ok(RemotingCommand::success().with_body(response))
        });
        match tokio::time::timeout(OUTCOME_WITHIN, done).await {
            Ok(Ok(outcome)) => outcome,
            _ => Err(Refusal::from(ProposeError::Late {
                within_ms: OUTCOME_WITHIN.as_secs() * 1000,
            })),
        }
    }

    /// The writes of a change, and the body of its response.
    async fn plan(
        &self,
        term: &Term,
        name: &str,
        change: Change,
    ) -> Result<(Vec<Write>, Vec<u8>), Refusal> {
        let links = rows::links(&self.cx.group).await?;
        let count = links.len();
        let stored = links.into_iter().find(|it| it.config.name == name);
        match (change, stored) {
            (Change::Update(..), None) if count >= LINKS_MAX => Err(Refusal::invalid(format!(
                "broker group {} has {count} links, which is the limit",
                self.cx.names.broker
            ))),
            (Change::Update(change, secret), stored) => {
                let cursors = rows::cursors(&self.cx.group, name).await?;
                let broker = &self.cx.names.broker;
                let share = stored
                    .as_ref()
                    .map_or_else(|| broker.clone(), |it| it.share(&cursors, broker));
                let new = self.updated((name, share), stored, change, secret)?;
                self.check_source(&new).await?;
                Ok((vec![new.write()], to_json(&new.config)))
            }
            (_, None) => Err(self.unknown(name)),
            (Change::Delete, Some(_)) => {
                let cursors = rows::cursors(&self.cx.group, name).await?.into_iter();
                let cursors =
                    cursors.map(|(it, _)| Write::delete(table::LINK_CURSORS, it.key(name)));
                let writes = cursors.chain([Write::delete(table::LINKS, name)]);
                Ok((writes.collect(), Vec::new()))
            }
            (Change::MakeRoom, Some(mut stored)) => {
                let running = term.running.lock();
                let link = &running.get(name).ok_or_else(|| self.unknown(name))?.link;
                let mut writes = Vec::new();
                for (queue, cursor) in link.droppable() {
                    stored.dropped.add(&cursor);
                    writes.push(Write::delete(table::LINK_CURSORS, queue.key(name)));
                }
                if !writes.is_empty() {
                    writes.push(stored.write());
                }
                Ok((writes, Vec::new()))
            }
            (Change::Reset(reset), Some(_)) => {
                let running = term.running.lock();
                let link = &running.get(name).ok_or_else(|| self.unknown(name))?.link;
                let (mut writes, mut moved) = (Vec::new(), Vec::new());
                for (queue, progress) in link.queues.lock().iter() {
                    let is_named = reset.topic.iter().all(|it| *it == queue.topic)
                        && reset.broker_name.iter().all(|it| *it == queue.broker_name);
                    let may_move = match (reset.time_ms, &reset.topic, &reset.broker_name) {
                        (None, ..) => progress.is_rejected,
                        (_, None, None) => progress.has_stopped(),
                        _ => true,
                    };
                    if is_named && may_move {
                        let cursor = raftmq_link::reset(progress.cursor.clone(), reset.time_ms);
                        writes.push(cursor.write(name, queue));
                        moved.push(queue.clone());
                    }
                }
                Ok((writes, to_json(&moved)))
            }
        }
    }

    fn updated(
        &self,
        (name, own_name): (&str, String),
        stored: Option<StoredLink>,
        change: LinkChange,
        secret: Option<String>,
    ) -> Result<StoredLink, Refusal> {
        let level = self.cx.state().feature_level();
        // An earlier leader would pass the copies without counting them.
        let needed = match change.copies {
            Some(true) => table::FEATURE_LEVEL_SAFEGUARDS,
            _ => table::FEATURE_LEVEL_LINKS,
        };
        if level < needed {
            return Err(ProposeError::FeatureLevel { level, needed }.into());
        }
        let old = stored.unwrap_or_else(|| StoredLink {
            config: LinkConfig {
                name: name.to_owned(),
                tls: self.cx.config.tls.connector.is_some(),
                created_ms: self.cx.now_ms(),
                ..LinkConfig::default()
            },
            ..StoredLink::default()
        });
        let config = raftmq_link::updated(old.config, change, &own_name);
        let config = config.map_err(Refusal::invalid)?;
        Filter::of(&config)?;
        let secret_key = match secret {
            None if config.access_key.is_empty() => String::new(),
            None => old.secret_key,
            Some(secret) => secret,
        };
        let rules = Rules::parse(&config.topics).map_err(Refusal::invalid)?;
        let own = self.cx.registered.nameservers();
        let why = if config.access_key.is_empty() != secret_key.is_empty() {
            "a link needs both a user and a password, or neither".to_owned()
        } else if secret_key.len() > SECRET_MAX {
            format!("the password has more than {SECRET_MAX} bytes")
        } else if config.tls && self.cx.config.tls.connector.is_none() && !config.paused {
            super::source::NO_TLS.to_owned()
        } else if rules.keeps_a_name() && config.source.iter().any(|it| own.contains(it)) {
            super::own_cluster::NEEDS_NEW_NAME.to_owned()
        } else {
            return Ok(StoredLink {
                config,
                secret_key,
                dropped: old.dropped,
                history: old.history,
                own_name,
            });
        };
        Err(Refusal::invalid(why))
    }

    pub(super) fn unknown(&self, name: &str) -> Refusal {
        let text = format!("broker group {} has no link {name:?}", self.cx.names.broker);
        Refusal::new(response::QUERY_NOT_FOUND, text)
    }
}
