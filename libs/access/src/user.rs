//! A user of ACL 2.0, or an account of ACL 1.0 in the same form.

use std::net::IpAddr;
use std::sync::Arc;

use raftmq_proto::body::{AclInfo, PolicyInfo, UserInfo};
use raftmq_proto::signature::{Credentials, Secret};
use sha1::{Digest as _, Sha1};

use crate::address::WhiteList;
use crate::policy::{Policies, Tier};
use crate::{Actions, Error, Resource, shown};

const NAME_BYTES_MAX: usize = 128;
const SECRET_BYTES_MAX: usize = 1024;

/// Checks the name and the password of a new user.
///
/// # Errors
/// If either is blank or too long, or the name has a control character or outer whitespace.
pub fn check_credentials(name: &str, secret: &str) -> Result<(), Error> {
    check_name(name)?;
    if secret.trim().is_empty() || secret.len() > SECRET_BYTES_MAX {
        let text =
            format!("a password must have 1 to {SECRET_BYTES_MAX} bytes and must not be blank");
        return Err(Error(text));
    }
    Ok(())
}

pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    let is_plain = name == name.trim() && !name.contains(char::is_control);
    if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(Error(format!(
            "name {} is not valid: it must have 1 to {NAME_BYTES_MAX} bytes, no control characters \
             and no leading or trailing whitespace",
            shown(name)
        )));
    }
    Ok(())
}

/// Someone who signs requests.
#[derive(Clone, Debug)]
pub struct User {
    name: Arc<str>,
    secret: Secret,
    key_id: u64,
    pub(crate) is_enabled: bool,
    pub(crate) is_super: bool,
    /// Created from a config file or an ACL file, which would recreate the user after a deletion.
    pub(crate) is_configured: bool,
    pub(crate) account: Option<AccountRights>,
    pub(crate) policies: Arc<Policies>,
}

/// What only an account of ACL 1.0 has.
#[derive(Clone, Debug)]
pub(crate) struct AccountRights {
    /// Allowed on every resource.
    pub(crate) always: Actions,
    pub(crate) white: WhiteList,
}

impl User {
    /// An enabled, normal user without policies.
    pub(crate) fn new(name: &str, secret: Secret) -> User {
        User {
            name: name.into(),
            secret: Secret::default(),
            key_id: 0,
            is_enabled: true,
            is_super: false,
            is_configured: false,
            account: None,
            policies: Arc::default(),
        }
        .with_secret(secret)
    }

    /// A super user of a config file.
    pub(crate) fn configured(credentials: &Credentials) -> User {
        User {
            is_super: true,
            is_configured: true,
            ..User::new(&credentials.access_key, credentials.secret.clone())
        }
    }

    pub(crate) fn with_secret(self, secret: Secret) -> User {
        let digest = Sha1::digest([&self.name, "\0", secret.expose()].concat());
        let front = digest.iter().take(8);
        User {
            key_id: front.fold(0, |id, byte| id << 8 | u64::from(*byte)),
            secret,
            ..self
        }
    }

    /// The name that the user signs with.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// The password.
    pub fn secret(&self) -> &Secret {
        &self.secret
    }

    /// Equal on all members, and changes with the password. It is derived from the password: never
    /// log it or send it to a client.
    pub fn key_id(&self) -> u64 {
        self.key_id
    }

    /// Whether the user may make requests at all.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether the user may change users, policies and accounts: `Super`, or `admin` in ACL 1.0.
    pub fn is_super(&self) -> bool {
        self.is_super
    }

    /// Whether this is an account of ACL 1.0.
    pub fn is_account(&self) -> bool {
        self.account.is_some()
    }

    /// Whether the account's requests from `ip` skip the signature and the permissions.
    pub fn is_white_listed(&self, ip: IpAddr) -> bool {
        let account = self.account.as_ref();
        account.is_some_and(|account| account.white.contains(ip))
    }

    /// Whether one of `actions` is allowed. As in RocketMQ, the most specific entry that names any
    /// of them decides, so a broader `Get` does not bypass a denied `Sub`.
    ///
    /// If `source` is unknown, an entry with `sourceIps` fits only if it denies. The topic
    /// `%RETRY%g` counts as the group `g`. A disabled user is allowed nothing. The cost depends on
    /// the length of the name, not on the number of entries.
    pub fn allows(&self, actions: Actions, resource: Resource<'_>, source: Option<IpAddr>) -> bool {
        let always = match &self.account {
            Some(account) => account.always,
            None if self.is_super => Actions::ALL,
            None => Actions::NONE,
        };
        let source = source.map(|ip| ip.to_canonical());
        self.is_enabled
            && (always.intersects(actions) || self.policies.allows(actions, resource, source))
    }

    /// Whether an entry allows creating some resource of a type, such as `Topic`. Only a hint:
    /// another entry may deny it.
    pub fn creates_any(&self, kind: &str) -> bool {
        let mut allowing = self.policies.entries().iter().filter(|it| it.allows);
        allowing.any(|it| {
            it.actions.intersects(Actions::CREATE)
                && (it.resource == "*" || it.resource.starts_with(kind))
        })
    }

    /// The user without the password.
    pub fn info(&self) -> UserInfo {
        let status = if self.is_enabled { "enable" } else { "disable" };
        UserInfo {
            password: None,
            user_status: Some(status.to_owned()),
            user_type: Some(if self.is_super { "Super" } else { "Normal" }.to_owned()),
            username: self.name.to_string(),
        }
    }

    /// The entries whose resource contains `filter`; `None` if there are none.
    pub fn acl(&self, filter: &str) -> Option<AclInfo> {
        let policy = |tier: Tier| {
            let entries = self.policies.entries().iter();
            let entries = entries.filter(|it| it.tier == tier && it.resource.contains(filter));
            let entries: Vec<_> = entries.map(|entry| entry.info()).collect();
            (!entries.is_empty()).then(|| PolicyInfo {
                entries,
                policy_type: Some(tier.name().to_owned()),
            })
        };
        let policies: Vec<_> = Tier::ALL.into_iter().filter_map(policy).collect();
        (!policies.is_empty()).then(|| AclInfo {
            policies,
            subject: format!("User:{}", self.name),
        })
    }
}
