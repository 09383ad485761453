//! Stores the users that a member's configuration names: its super users, and migrated accounts.
//! Until then they are valid on that member alone. A stored user is never overwritten, and a
//! deleted one is never recreated.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftmq_access::Change;
use raftmq_proto::body::UserInfo;
use raftmq_proto::code::{request, response};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::signature::Credentials;
use raftmq_proto::table;
use raftmq_remoting::log_limited;
use tokio::time::sleep;

use super::AccessRules;
use crate::features::cluster::leader::{LeaderService, Leadership};

/// Marks a request 3001 that a member sends for a user of its config file.
pub(super) const CONFIGURED_FIELD: &str = "raftmqConfigured";
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const STORED_WITHIN: Duration = Duration::from_secs(5);

impl AccessRules {
    /// Runs on followers too: a new name in one member's config file must be enough to recover
    /// from a lost password.
    pub(super) async fn store_configured(self: &Arc<Self>) {
        for user in &self.cx.config.access.local.supers {
            while !self.current().is_stored(&user.access_key) {
                if self.can_store()
                    && let Err(why) = self.store_super(user).await
                {
                    let user = &user.access_key;
                    log_limited!(info, user, why, "cannot store a configured user; retrying");
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn can_store(&self) -> bool {
        self.cx.state().feature_level() >= table::FEATURE_LEVEL_ACCESS
    }

    async fn store_super(self: &Arc<Self>, user: &Credentials) -> Result<(), String> {
        if self.cx.group.serves() {
            let applied = self.apply(Change::StoreConfigured(user.clone())).await;
            return applied.map(drop).map_err(|refusal| refusal.remark);
        }
        let info = UserInfo {
            username: user.access_key.clone(),
            password: Some(user.secret.expose().to_owned()),
            ..UserInfo::default()
        };
        let request = RemotingCommand::request(request::AUTH_CREATE_USER)
            .with_field("username", &user.access_key)
            .with_field(CONFIGURED_FIELD, "true")
            .with_body(info.to_json());
        let own = self.cx.group.local_addr();
        match self.cx.group.forward(request, own, STORED_WITHIN).await {
            Ok(answer) if answer.code == response::SUCCESS => Ok(()),
            Ok(answer) => Err(answer.remark.unwrap_or_default()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// `migrateAuthFromV1Enabled`: each leader stores its accounts that are no users yet.
impl LeaderService for AccessRules {
    fn run(self: Arc<Self>, _: Leadership) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if !self.cx.config.access.local.migrate {
                return;
            }
            while !self.can_store() {
                sleep(RETRY_PAUSE).await;
            }
            let Ok(rules) = self.refresh().await else {
                return;
            };
            let names = rules.users().map(|user| user.name());
            let names: Vec<_> = names.filter(|name| !rules.is_stored(name)).collect();
            for name in names {
                let user = &**name;
                match self.apply(Change::StoreMigrated(user.to_owned())).await {
                    Ok(_) => tracing::info!(user, "user stored by the migration from ACL 1.0"),
                    // It stays valid on this member, and the next leader tries again.
                    Err(it) => log_limited!(
                        warn,
                        user,
                        why = it.remark,
                        "cannot migrate an ACL 1.0 account"
                    ),
                }
            }
        })
    }
}
