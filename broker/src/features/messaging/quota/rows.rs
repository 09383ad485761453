//! The replicated rows of the quotas: loading, changing and reporting them (requests 41021, 41022).

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftmq_proto::body::{from_json, to_json};
use raftmq_proto::command::{Op, Step, Write};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::quota::{CHANGED_FIELD, EACH_USER, QuotaStatus, Rates, SUBJECT_FIELD, Subject};
use raftmq_proto::table::{FEATURE_LEVEL_QUOTAS, QUOTAS};
use raftmq_remoting::log_limited;

use super::Quotas;
use super::sends::is_exempt;
use crate::base::names::listed;
use crate::base::request::{Outcome, Refusal, field};
use crate::base::runtime::spawn_blocking;
use crate::features::cluster::metadata_writer::{propose_in_term, require_level};

const QUOTAS_MAX: usize = 4096;
/// Bounds how often many changes in a row wake all long polls.
const LOAD_PAUSE: Duration = Duration::from_millis(300);
/// For how long a rejection is a warning.
const RECENT: Duration = Duration::from_secs(60);

impl Quotas {
    /// Reads the database. After an error the old quotas stay, and it is tried again.
    pub(super) fn load(&self) {
        let _one_at_a_time = self.loading.lock();
        let rows = match self.cx.state().rows(QUOTAS, &[], 2 * QUOTAS_MAX) {
            Ok(rows) => rows,
            Err(error) => {
                log_limited!(error, %error, "cannot read the quotas");
                return self.changed.notify_one();
            }
        };
        let rows = rows.iter().filter_map(|(key, value)| {
            Some((Arc::from(str::from_utf8(key).ok()?), from_json(value).ok()?))
        });
        let (wanted, mut inner) = (rows.collect(), self.inner.lock());
        inner.ledger.set(wanted, Instant::now());
        self.publish(&inner);
    }

    async fn reload(self: &Arc<Self>) {
        let quotas = Arc::clone(self);
        drop(spawn_blocking(move || quotas.load()).await);
    }

    /// Follows the rows, and calls `changed` after each change. Never returns.
    pub(crate) async fn follow(self: Arc<Self>, changed: impl Fn()) {
        let mut known = self.version();
        loop {
            self.reload().await;
            if std::mem::replace(&mut known, self.version()) != known {
                changed();
            }
            tokio::time::sleep(LOAD_PAUSE).await;
            self.changed.notified().await;
        }
    }

    /// Why these rates would have no effect.
    fn obstacle(&self, subject: Subject<'_>, rates: Rates) -> Option<&'static str> {
        let limits_sends = rates.send_messages.or(rates.send_bytes).is_some();
        Some(match subject {
            Subject::User(_) if !self.authenticates => {
                "access control is off, so requests have no user"
            }
            Subject::User(name) if name != EACH_USER && name.ends_with('*') => {
                "patterns are not supported; name one user, or use User:* for each user"
            }
            Subject::Group(_) | Subject::Subscription(..) if limits_sends => {
                "a consumer group has only receive rates"
            }
            Subject::Topic(topic) if limits_sends && is_exempt(topic) => {
                "sends to retry topics and the trace topic are not limited"
            }
            _ => return None,
        })
    }

    /// Handles `RAFT_UPDATE_QUOTA` (41021). A quota without any rate is deleted.
    pub(crate) async fn update(self: &Arc<Self>, request: &RemotingCommand) -> Outcome {
        let subject = field(request, SUBJECT_FIELD);
        let subject = Subject::parse(subject).map_err(Refusal::invalid)?;
        let (state, key) = (self.cx.state(), subject.to_string());
        require_level(state, FEATURE_LEVEL_QUOTAS, "a quota")?;
        let _one_at_a_time = self.updating.lock().await;
        let term = self.cx.role().term;
        let row = state.row(QUOTAS, key.as_bytes())?;
        let old: Rates = row
            .as_deref()
            .and_then(|it| from_json(it).ok())
            .unwrap_or_default();
        let new = old
            .changed(|name| request.ext_fields.get(name))
            .map_err(Refusal::invalid)?;
        let write = if new == Rates::default() {
            Write::delete(QUOTAS, key)
        } else if let Some(why) = self.obstacle(subject, new) {
            return Err(Refusal::invalid(format!(
                "this quota for {subject} is not allowed: {why}"
            )));
        } else if row.is_none() && self.inner.lock().ledger.quotas.len() >= QUOTAS_MAX {
            let text = format!("the broker group has {QUOTAS_MAX} quotas, which is the limit");
            return Err(Refusal::invalid(text));
        } else {
            Write::put(QUOTAS, key, to_json(&new))
        };
        let step = Op::Step(Step {
            records: 0,
            writes: vec![write],
        });
        propose_in_term(&self.cx.group, term, vec![step]).await?;
        self.reload().await;
        Ok(RemotingCommand::success().with_field(CHANGED_FIELD, (new != old).to_string()))
    }

    pub(crate) fn statuses(&self) -> Vec<QuotaStatus> {
        let inner = self.inner.lock();
        let all = inner
            .ledger
            .quotas
            .iter()
            .map(|(subject, quota)| QuotaStatus {
                subject: subject.to_string(),
                broker_name: self.cx.names.broker.clone(),
                ..quota.status.clone()
            });
        all.collect()
    }

    /// Handles `RAFT_LIST_QUOTAS` (41022).
    pub(crate) fn list(&self) -> Outcome {
        Ok(RemotingCommand::success().with_body(to_json(&self.statuses())))
    }

    /// For the runtime information.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = (&'static str, String)> {
        let quotas = &self.inner.lock().ledger.quotas;
        let rejecting = quotas
            .iter()
            .filter(|(_, it)| it.rejected_at.is_some_and(|at| at.elapsed() < RECENT));
        let rejecting = listed(rejecting.map(|(name, _)| &**name)).map(|names| {
            (
                "quotaRejects",
                format!("the quota for {names} has rejected sends in the last minute"),
            )
        });
        let is_inert = |name: &&str| {
            !self.authenticates && matches!(Subject::parse(name), Ok(Subject::User(_)))
        };
        let inert = listed(quotas.keys().map(|name| &**name).filter(is_inert)).map(|names| {
            (
                "quotaInert",
                format!("the quota for {names} has no effect: access control is off"),
            )
        });
        rejecting.into_iter().chain(inert)
    }
}
