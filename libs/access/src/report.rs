//! What operators are told about the rules: warnings, and digests to compare. None has a secret.

use std::sync::Arc;

use raftmq_proto::command::Write;
use raftmq_proto::signature::Secret;
use sha1::{Digest as _, Sha1};

use crate::account::Account;
use crate::{Rules, User, rows};

/// Secrets from RocketMQ's sample files and manuals, and the like.
const SAMPLE_SECRETS: [&str; 8] = [
    "123456",
    "1234567",
    "12345678",
    "123456789",
    "1234567890",
    "admin",
    "password",
    "rocketmq",
];
/// Most warnings about files, and most names in one warning.
const SHOWN_MAX: usize = 20;

impl Rules {
    /// What weakens the rules, or does not do what its author may expect.
    pub fn warnings(&self) -> Vec<String> {
        let (base, files) = (&self.base, self.files());
        let mut warnings: Vec<String> = files.warnings.iter().take(SHOWN_MAX).cloned().collect();
        if let more @ 1.. = files.warnings.len() - warnings.len() {
            warnings.push(format!("{more} more warnings about ACL files"));
        }
        let mut warn = |text: &str, mut names: Vec<&str>| {
            names.sort_unstable();
            let rest = if names.len() > SHOWN_MAX { ", ..." } else { "" };
            names.truncate(SHOWN_MAX);
            if !names.is_empty() {
                warnings.push(format!("{text}: {}{rest}", names.join(", ")));
            }
        };
        let users = |test: fn(&User) -> bool| {
            let users = self.users().filter(|user| user.is_enabled && test(user));
            users.map(|user| &**user.name()).collect::<Vec<_>>()
        };
        warn(
            "these users have a well-known sample secret",
            users(|user| SAMPLE_SECRETS.contains(&user.secret().expose())),
        );
        warn(
            "the global white list gives these addresses full access without credentials",
            base.white.patterns.iter().map(String::as_str).collect(),
        );
        warn(
            "the whiteRemoteAddress of these accounts skips the signature and all permissions",
            users(|user| (user.account.iter()).any(|it| !it.white.patterns.is_empty())),
        );
        let is_overridden =
            |name: &&str| self.is_stored(name) || base.overrides.accounts.contains_key(*name);
        let names = files.accounts.keys().map(String::as_str);
        warn(
            "changes to these accounts in the ACL files have no effect, as they were migrated, \
             changed or deleted by a request",
            names.filter(is_overridden).collect(),
        );
        let replaced = (files.white.patterns.iter()).filter(|it| !base.white.patterns.contains(it));
        warn(
            "these patterns of globalWhiteRemoteAddresses have no effect, because aclEnable is off \
             or updateGlobalWhiteAddr has replaced the list",
            replaced.map(String::as_str).collect(),
        );
        let demoted = base.accounts.values().filter(|it| {
            let is_normal = self.user(&it.name).is_some_and(|user| !user.is_super);
            base.local.migrate && it.is_admin && is_normal
        });
        warn(
            "these admin accounts have topicPerms or groupPerms, so they migrate to normal users",
            demoted.map(|it| it.name.as_str()).collect(),
        );
        if users(User::is_super).is_empty() {
            warnings.push("there is no enabled super user or admin account".to_owned());
        }
        warnings
    }

    /// A digest of the stored users, policies and accounts, without their secrets.
    pub fn rules_digest(&self) -> String {
        let stored = self.stored.values().filter_map(|it| it.user.as_deref());
        let mut users: Vec<&User> = stored.collect();
        users.sort_unstable_by_key(|user| user.name());
        let users = users.into_iter().flat_map(|user| {
            let mut public = user.clone().with_secret(Secret::default());
            public.is_configured = false;
            let entries = user.policies.entries().iter();
            let entries = entries.map(|entry| rows::put_entry(user.name(), entry));
            entries.chain([rows::put_user(user.name(), Some(&public))])
        });
        let overrides = &self.base.overrides;
        let accounts = overrides.accounts.iter();
        let accounts = accounts.map(|(name, account)| public_row(name, account.as_ref()));
        let white = overrides.white.iter().map(rows::put_white_list);
        digest(users.chain(accounts).chain(white))
    }

    /// A digest of the ACL files without their secrets, comments and layout; empty without files.
    pub fn files_digest(&self) -> String {
        let files = self.files();
        if files.versions.is_empty() {
            return String::new();
        }
        let accounts = files.accounts.iter();
        let accounts = accounts.map(|(name, account)| public_row(name, Some(account)));
        digest(accounts.chain([rows::put_white_list(&files.white)]))
    }
}

fn public_row(name: &str, account: Option<&Arc<Account>>) -> Write {
    let public = account.map(|account| Account {
        secret: Secret::default(),
        ..Account::clone(account)
    });
    rows::put_account(name, public.as_ref())
}

fn digest(rows: impl Iterator<Item = Write>) -> String {
    let mut hash = Sha1::new();
    for row in rows {
        for part in [row.key, row.value.unwrap_or_default()] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
    }
    let hash = hash.finalize();
    hash.iter().take(8).map(|it| format!("{it:02x}")).collect()
}
