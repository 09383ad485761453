//! An immutable snapshot of all users and accounts.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use raftmq_proto::signature::Credentials;

use crate::account::Account;
use crate::address::WhiteList;
use crate::rows::{self, Overrides, StoredUser};
use crate::{Error, Files, Tables, User, Version};

/// What a server's own configuration contributes to its rules.
#[derive(Clone, Debug, Default)]
pub struct Local {
    /// Super users. Of two with one name, the first counts.
    pub supers: Vec<Credentials>,
    /// The ACL files.
    pub files: Arc<Files>,
    /// Whether accounts and white lists are in force (`aclEnable`).
    pub accounts: bool,
    /// Whether accounts count as the users that they migrate to (`migrateAuthFromV1Enabled`).
    pub migrate: bool,
}

/// Who may do what. A name is looked up among the stored users, where a deleted one may have left
/// a marker, then among the configured users, the stored accounts, and the accounts of the files.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    pub(crate) version: Version,
    pub(crate) stored: HashMap<Arc<str>, StoredUser>,
    pub(crate) base: Arc<Base>,
}

/// Everything below the stored users. A change of one user leaves it alone.
#[derive(Debug, Default)]
pub(crate) struct Base {
    pub(crate) local: Local,
    pub(crate) overrides: Arc<Overrides>,
    /// The accounts of the files with the overrides applied, in force or not.
    pub(crate) accounts: BTreeMap<String, Arc<Account>>,
    pub(crate) users: HashMap<Arc<str>, Arc<User>>,
    pub(crate) white: WhiteList,
}

impl Base {
    fn new(local: Local, overrides: Arc<Overrides>) -> Arc<Base> {
        let mut accounts = local.files.accounts.clone();
        for (name, account) in &overrides.accounts {
            match account {
                Some(account) => accounts.insert(name.clone(), Arc::clone(account)),
                None => accounts.remove(name),
            };
        }
        let of_accounts = accounts.values().filter_map(|account| match local.migrate {
            true => Some(account.migrated()),
            false => local.accounts.then(|| account.user()),
        });
        // In a map, the last one counts.
        let users = of_accounts.chain(local.supers.iter().rev().map(User::configured));
        let users = users.map(|user| (Arc::clone(user.name()), Arc::new(user)));
        let white = overrides.white.as_ref().unwrap_or(&local.files.white);
        Arc::new(Base {
            users: users.collect(),
            white: match local.accounts {
                true => white.clone(),
                false => WhiteList::default(),
            },
            accounts,
            local,
            overrides,
        })
    }
}

impl Rules {
    /// The rules of a server without any rows. [`Rules::default`] allows nothing.
    pub fn new(local: Local) -> Rules {
        Rules {
            base: Base::new(local, Arc::default()),
            ..Rules::default()
        }
    }

    /// The same rules with other files.
    #[must_use]
    pub fn with_files(&self, files: Arc<Files>) -> Rules {
        let local = Local {
            files,
            ..self.base.local.clone()
        };
        Rules {
            base: Base::new(local, Arc::clone(&self.base.overrides)),
            ..self.clone()
        }
    }

    /// The same rules with the rows of `tables`, which may change meanwhile.
    ///
    /// # Errors
    /// If a row is unreadable or malformed.
    pub fn with_rows(&self, tables: &dyn Tables) -> Result<Rules, Error> {
        loop {
            let version = Version::read(tables)?;
            let mut rules = self.clone();
            match &version.user {
                _ if version == self.version => return Ok(rules),
                Some(name) if version.counter == self.version.counter + 1 => {
                    match rows::read_user(tables, name)? {
                        Some(user) => rules.stored.insert(name.as_str().into(), user),
                        None => rules.stored.remove(name.as_str()),
                    };
                }
                _ => {
                    rules.stored = rows::read_users(tables)?;
                    let overrides = rows::read_overrides(tables)?;
                    rules.base = Base::new(self.base.local.clone(), Arc::new(overrides));
                }
            }
            // Rows of two versions could together allow what neither version allows.
            if Version::read(tables)? == version {
                return Ok(Rules { version, ..rules });
            }
        }
    }

    /// The version of the rows.
    pub fn version(&self) -> &Version {
        &self.version
    }

    /// The ACL files.
    pub fn files(&self) -> &Files {
        &self.base.local.files
    }

    /// The user or account of this name, enabled or not.
    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        match self.stored.get(name) {
            Some(stored) => stored.user.as_ref(),
            None => self.base.users.get(name),
        }
    }

    /// Whether requests from `ip` skip all checks.
    pub fn is_white_listed(&self, ip: IpAddr) -> bool {
        self.base.white.contains(ip)
    }

    /// All users and accounts, in no particular order.
    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        let stored = self.stored.values().filter_map(|it| it.user.as_ref());
        let base = self.base.users.values();
        stored.chain(base.filter(|user| !self.is_stored(user.name())))
    }

    /// Whether a user of this name, or its deletion, is stored.
    pub fn is_stored(&self, name: &str) -> bool {
        self.stored.contains_key(name)
    }
}
