//! The users, policies and accounts that this member enforces.
//!
//! Requests read an immutable snapshot. It is replaced when the version row has changed, which
//! every change writes, or when the member's ACL files have.

mod change;
mod configured;
mod freshness;
mod query;

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, Guard};
use futures::future::OptionFuture;
use parking_lot::Mutex;
use raftmq_access::{Error, Files, POLL_PERIOD, Row, Rules, Tables, Version};
use raftmq_proto::body::SecurityStatus;
use raftmq_remoting::log_limited;
use raftmq_store::State;
use tokio::sync::watch;

use crate::base::runtime::spawn_blocking;
use crate::base::time::next_tick;
use crate::features::cluster::context::Context;

/// How often the version row is read. The leader's request 41009 normally comes sooner.
const FOLLOW_PERIOD: Duration = Duration::from_millis(100);

pub(crate) struct AccessRules {
    pub(crate) cx: Arc<Context>,
    current: ArcSwap<Rules>,
    changed: watch::Sender<()>,
    /// When `current` was last known to be the group's newest rules.
    confirmed: watch::Sender<Option<Instant>>,
    /// The last rules that were read. The lock orders the updates of `current`.
    loaded: Mutex<Arc<Rules>>,
    /// Why the rows cannot be read. `current` then allows nothing; both change under this lock.
    failure: Mutex<Option<Error>>,
    /// Held from planning a change until it is applied.
    changing: tokio::sync::Mutex<()>,
}

struct Applied<'a>(&'a State);

impl Tables for Applied<'_> {
    fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let row = self.0.row(table, key);
        row.map_err(|error| Error::new(error.to_string()))
    }

    fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>, Error> {
        let rows = self.0.rows(table, from, max);
        rows.map_err(|error| Error::new(error.to_string()))
    }
}

impl AccessRules {
    /// Reads the applied rows, so that the rules are complete before any port opens.
    pub(crate) fn new(cx: Arc<Context>) -> AccessRules {
        let mut local = cx.config.access.local.clone();
        if let Some(watcher) = &cx.config.access.watcher {
            local.files = Arc::clone(watcher.lock().files());
        }
        let rules = AccessRules {
            cx,
            current: ArcSwap::default(),
            changed: watch::Sender::new(()),
            confirmed: watch::Sender::new(None),
            loaded: Mutex::new(Arc::new(Rules::new(local))),
            failure: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        };
        rules.reload(Rules::clone);
        rules.log_warnings(&[]);
        rules
    }

    pub(crate) fn current(&self) -> Guard<Arc<Rules>> {
        self.current.load()
    }

    /// Is notified after [`current`](Self::current) has changed.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Adds the mode, the digests and the warnings. Its cost is linear in the rules.
    pub(crate) fn report(&self, status: &mut SecurityStatus) {
        let (config, rules) = (&self.cx.config.access, self.current.load_full());
        let mode = match (config.authenticate, config.audit_only, config.authorize) {
            (false, ..) => "off",
            (_, true, _) => "audit",
            (_, _, false) => "authenticate",
            (_, _, true) => "enforce",
        };
        status.access = mode.to_owned();
        status.files_digest = rules.files_digest();
        status.rules_digest = rules.rules_digest();
        status.warnings.extend(self.warnings());
    }

    fn warnings(&self) -> Vec<String> {
        let (config, rules) = (&self.cx.config.access, self.current.load_full());
        if !config.authenticate {
            return Vec::new();
        }
        if let Some(error) = &*self.failure.lock() {
            return vec![format!("all users are rejected: {error}")];
        }
        let mut warnings = rules.warnings();
        if config.max_age.is_none() {
            let text = "accessRulesMaxAgeMillis is 0: a partitioned member serves revoked users";
            warnings.push(text.to_owned());
        }
        if !config.is_raft_secured && self.cx.group.peers().len() > 1 {
            let text = "raftTlsMode is not enforcing: anyone who reaches the Raft port can bypass \
                        access control";
            warnings.push(text.to_owned());
        }
        let mut warn_of_list = |check: &str, codes: &[i32], rpcs: &[String]| {
            let codes = codes.iter().map(i32::to_string);
            let list = codes.chain(rpcs.to_vec()).collect::<Vec<_>>().join(", ");
            if !list.is_empty() {
                warnings.push(format!("{check}Whitelist skips {check} for: {list}"));
            }
        };
        warn_of_list(
            "authentication",
            &config.unauthenticated,
            &config.unauthenticated_rpcs,
        );
        warn_of_list(
            "authorization",
            &config.unauthorized,
            &config.unauthorized_rpcs,
        );
        if let Some(inner) = &config.inner {
            let user = rules.user(&inner.access_key);
            if !user.is_some_and(|it| it.is_enabled() && *it.secret() == inner.secret) {
                warnings.push(format!(
                    "the user {} of innerClientAuthenticationCredentials was deleted, is disabled \
                     or has another password",
                    inner.access_key
                ));
            }
        }
        warnings
    }

    fn log_warnings(&self, known: &[String]) {
        for warning in self.warnings().iter().filter(|it| !known.contains(it)) {
            tracing::warn!("access control: {warning}");
        }
    }

    /// Publishes `change` of the last rules, with the applied rows. It blocks.
    fn reload(&self, change: impl FnOnce(&Rules) -> Rules) {
        let mut loaded = self.loaded.lock();
        let changed = change(&loaded);
        let (rules, failure) = match changed.with_rows(&Applied(self.cx.state())) {
            Ok(rules) => (rules, None),
            Err(error) => {
                log_limited!(error, %error, "cannot read users and policies; rejecting all users");
                (changed, Some(error))
            }
        };
        *loaded = Arc::new(rules);
        let mut published = self.failure.lock();
        // Outdated rules could include a right that has been revoked.
        self.current.store(match failure {
            None => Arc::clone(&loaded),
            Some(_) => Arc::default(),
        });
        *published = failure;
        drop(published);
        self.changed.send_replace(());
    }

    /// Brings the rules up to date with the applied rows, and returns them.
    pub(crate) async fn refresh(self: &Arc<Self>) -> Result<Arc<Rules>, Error> {
        let applied = Version::read(&Applied(self.cx.state()));
        if applied.as_ref() != Ok(self.current().version()) || self.failure.lock().is_some() {
            let this = Arc::clone(self);
            let reloaded = spawn_blocking(move || this.reload(Rules::clone)).await;
            reloaded.map_err(|error| Error::new(error.to_string()))?;
        }
        let failure = self.failure.lock();
        failure
            .clone()
            .map_or_else(|| Ok(self.current.load_full()), Err)
    }

    /// Follows the rows and the files, and has the configured users stored.
    pub(crate) async fn follow(self: Arc<Self>) {
        let follow_rows = async {
            loop {
                next_tick(FOLLOW_PERIOD).await;
                // `reload` has logged the error.
                drop(self.refresh().await);
            }
        };
        let authenticates = self.cx.config.access.authenticate;
        let confirm = OptionFuture::from(authenticates.then(|| self.keep_confirming()));
        tokio::join!(
            follow_rows,
            confirm,
            self.follow_files(),
            self.store_configured()
        );
    }

    async fn follow_files(self: &Arc<Self>) {
        let Some(watcher) = self.cx.config.access.watcher.clone() else {
            return;
        };
        loop {
            // A poll that hangs on a file system must not keep the store open.
            let (this, watcher) = (Arc::downgrade(self), Arc::clone(&watcher));
            let poll = move || {
                let mut watcher = watcher.lock();
                watcher.poll();
                if let Some(this) = this.upgrade() {
                    this.adopt(watcher.files());
                }
            };
            drop(spawn_blocking(poll).await);
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    fn adopt(&self, files: &Arc<Files>) {
        if std::ptr::eq(self.loaded.lock().files(), &**files) {
            return;
        }
        let known = self.warnings();
        self.reload(|rules| rules.with_files(Arc::clone(files)));
        tracing::info!(digest = self.current().files_digest(), "ACL files changed");
        self.log_warnings(&known);
    }
}
