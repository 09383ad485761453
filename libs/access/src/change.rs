//! Turns a requested change into the writes that make it. Every change is idempotent, because
//! RocketMQ's tools send it to each member of a group.

use std::sync::Arc;

use raftmq_proto::body::{PolicyInfo, UserInfo};
use raftmq_proto::command::Write;
use raftmq_proto::signature::{Credentials, Secret};
use raftmq_proto::table::USERS;

use crate::account::Account;
use crate::address::{self, WhiteList};
use crate::policy::{Entry, Policies, Tier, canonical};
use crate::user::check_name;
use crate::{
    AccountUpdate, BYTES_MAX, ENTRIES_MAX, Error, Rules, USER_BYTES_MAX, USERS_MAX, User, Version,
    check_credentials, rows, shown,
};

/// A change of users, policies or accounts.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates a user.
    CreateUser(UserInfo),
    /// Changes the fields that are present.
    UpdateUser(UserInfo),
    /// Deletes a user with its policies.
    DeleteUser(String),
    /// Adds entries to a user. Each replaces the one with its policy type and resource.
    PutPolicies(String, Vec<PolicyInfo>),
    /// Deletes the entry for one resource, or all entries.
    DeletePolicies {
        /// The user.
        user: String,
        /// `Custom` if absent.
        policy_type: Option<String>,
        /// All entries of both types if absent.
        resource: Option<String>,
    },
    /// Stores a super user of a member's config file, unless the name is stored already.
    StoreConfigured(Credentials),
    /// Stores the user that an account migrates to, unless the name is stored already.
    StoreMigrated(String),
    /// Creates or changes an account.
    PutAccount(AccountUpdate),
    /// Deletes an account, also if it is in a file.
    DeleteAccount(String),
    /// Replaces the global white list with these patterns, separated by commas.
    PutWhiteList(String),
    /// Replaces a user, an account or the white list with an item of [`Rules::export`].
    Copy(String, Secret),
}

pub(crate) type Plan = Result<Vec<Write>, Error>;

impl Rules {
    /// The writes of a change; none if it has been made already. They must be applied atomically,
    /// to exactly this version of the rows.
    ///
    /// # Errors
    /// If the change is invalid, exceeds a limit, or would remove the last super user.
    pub fn plan(&self, change: &Change, now_ms: i64) -> Result<Vec<Write>, Error> {
        let copied_user;
        let (user, writes) = match change {
            Change::CreateUser(info) => (Some(&info.username), self.create_user(info)),
            Change::UpdateUser(info) => (Some(&info.username), self.update_user(info)),
            Change::DeleteUser(name) => (Some(name), self.delete_user(name)),
            Change::PutPolicies(name, policies) => (Some(name), self.put_policies(name, policies)),
            Change::DeletePolicies {
                user,
                policy_type,
                resource,
            } => {
                let tier = Tier::parse(policy_type.as_deref())?;
                let writes = self.delete_policies(user, tier, resource.as_deref());
                (Some(user), writes)
            }
            Change::StoreConfigured(it) => {
                check_credentials(&it.access_key, it.secret.expose())?;
                (Some(&it.access_key), self.store_new(&User::configured(it)))
            }
            Change::StoreMigrated(name) => {
                let user = self.base.users.get(&**name).filter(|it| !it.is_account());
                let writes = user.map_or(Ok(Vec::new()), |user| self.store_new(user));
                (Some(name), writes)
            }
            Change::Copy(key, value) => {
                copied_user = key.strip_prefix("User:").map(str::to_owned);
                (copied_user.as_ref(), self.copy(key, value.expose()))
            }
            Change::PutAccount(update) => (None, self.put_account(update)),
            Change::DeleteAccount(name) => (None, self.delete_account(name)),
            Change::PutWhiteList(list) => (None, self.put_white_list(list)),
        };
        let mut writes = writes?;
        if !writes.is_empty() {
            let version = Version {
                counter: self.version.counter + 1,
                timestamp: now_ms,
                user: user.cloned(),
            };
            writes.push(version.write());
        }
        Ok(writes)
    }

    /// The user of ACL 2.0 with this name.
    fn existing(&self, name: &str) -> Result<Option<&User>, Error> {
        match self.user(name) {
            Some(user) if user.is_account() => Err(Error(format!(
                "{name} is an account of ACL 1.0: change it in its file, or with updateAclConfig \
                 and deleteAclConfig"
            ))),
            user => Ok(user.map(|user| &**user)),
        }
    }

    fn required(&self, name: &str) -> Result<User, Error> {
        let user = self.existing(name)?.cloned();
        user.ok_or_else(|| Error(format!("user {} does not exist", shown(name))))
    }

    fn create_user(&self, info: &UserInfo) -> Plan {
        let (name, password) = (&info.username, info.password.as_deref().unwrap_or_default());
        check_credentials(name, password)?;
        let new = updated(User::new(name, Secret::new(password)), info)?;
        match self.user(name).filter(|old| !old.is_account()) {
            None => self.store(&new),
            Some(old) if old.secret() == new.secret() && old.info() == new.info() => {
                self.store(old)
            }
            Some(_) => Err(Error(format!("user {name} already exists; use updateUser"))),
        }
    }

    fn update_user(&self, info: &UserInfo) -> Plan {
        self.store(&updated(self.required(&info.username)?, info)?)
    }

    pub(crate) fn delete_user(&self, name: &str) -> Plan {
        let Some(user) = self.existing(name)? else {
            return Ok(Vec::new());
        };
        self.check_last_super(name, false)?;
        // Without a marker, the next leader would recreate the user from its files.
        let would_return = user.is_configured
            || self.base.users.contains_key(name)
            || self.base.accounts.contains_key(name);
        let row = match would_return {
            true => rows::put_user(name, None),
            false => Write::delete(USERS, name),
        };
        let entries = user.policies.entries().iter();
        let entries = entries.map(|entry| rows::delete_entry(name, entry));
        Ok(entries.chain([row]).collect())
    }

    fn put_policies(&self, name: &str, policies: &[PolicyInfo]) -> Plan {
        let mut user = self.required(name)?;
        let mut entries = Vec::new();
        for policy in policies {
            let tier = Tier::parse(policy.policy_type.as_deref())?;
            for info in &policy.entries {
                entries.push(Entry::parse(tier, info)?);
            }
        }
        if entries.is_empty() {
            return Err(Error::new("the request has no policy entry"));
        }
        entries.sort_by(|a, b| a.key().cmp(&b.key()));
        let conflicts = |pair: &&[Entry]| matches!(pair, [a, b] if a.key() == b.key() && a != b);
        if let Some([entry, _]) = entries.windows(2).find(conflicts) {
            let resource = &entry.resource;
            let text =
                format!("two entries for {resource}; a policy may have only one per resource");
            return Err(Error(text));
        }
        entries.extend_from_slice(user.policies.entries());
        user.policies = Arc::new(Policies::new(entries));
        self.store(&user)
    }

    fn delete_policies(&self, name: &str, tier: Tier, resource: Option<&str>) -> Plan {
        let resource = resource.map(canonical).transpose()?;
        let Some(mut user) = self.existing(name)?.cloned() else {
            return Ok(Vec::new());
        };
        let is_kept = |entry: &&Entry| {
            resource
                .as_ref()
                .is_some_and(|it| entry.key() != (tier, it))
        };
        let entries = user.policies.entries().iter().filter(is_kept);
        user.policies = Arc::new(Policies::new(entries.cloned().collect()));
        self.store(&user)
    }

    fn store_new(&self, user: &User) -> Plan {
        match self.is_stored(user.name()) {
            true => Ok(Vec::new()),
            false => self.store(user),
        }
    }

    /// Writes the rows in which `new` differs from what is stored.
    pub(crate) fn store(&self, new: &User) -> Plan {
        let name = &**new.name();
        self.check_last_super(name, new.is_super && new.is_enabled)?;
        let stored = self.stored.get(name);
        let old = stored.and_then(|it| it.user.as_deref());
        let old_policies = old.map(|it| Arc::clone(&it.policies)).unwrap_or_default();
        let (mut writes, mut removed) = (Vec::new(), 0);
        let old_row = stored.map(|_| rows::put_user(name, old));
        let row = rows::put_user(name, Some(new));
        if old_row.as_ref() != Some(&row) {
            removed += old_row.as_ref().map_or(0, rows::size);
            writes.push(row);
        }
        let mut deletes = Vec::new();
        for entry in old_policies.entries() {
            let successor = new.policies.get(entry.key());
            if successor != Some(entry) {
                removed += rows::size(&rows::put_entry(name, entry));
            }
            if successor.is_none() {
                deletes.push(rows::delete_entry(name, entry));
            }
        }
        let entries = new.policies.entries().iter();
        let changed = entries.filter(|entry| old_policies.get(entry.key()) != Some(entry));
        writes.extend(changed.map(|entry| rows::put_entry(name, entry)));

        let growth = (writes.iter().map(rows::size).sum::<usize>()).saturating_sub(removed);
        let added = (new.policies.entries().len()).saturating_sub(old_policies.entries().len());
        let users = self.stored.values().filter_map(|it| it.user.as_ref());
        let entries = users.map(|it| it.policies.entries().len()).sum();
        let is_new = usize::from(stored.is_none());
        limit("users", self.stored.len(), is_new, USERS_MAX)?;
        limit("policy entries", entries, added, ENTRIES_MAX)?;
        // A full table must not prevent changing a password or disabling a user.
        if added > 0 || old.is_none() || writes.iter().any(|it| it.table != u32::from(USERS)) {
            self.check_bytes(stored.map_or(0, |it| it.bytes), growth)?;
        }
        writes.extend(deletes);
        Ok(writes)
    }

    fn put_account(&self, update: &AccountUpdate) -> Plan {
        let name = update.access_key.as_str();
        self.check_not_a_user(name)?;
        let old = self.base.accounts.get(name);
        let account = old.map_or_else(Account::default, |it| Account::clone(it));
        let mut writes = self.store_account(name, Some(&account.updated(update)?))?;
        // The marker of a deleted user would hide the account.
        if self.is_stored(name) {
            writes.push(Write::delete(USERS, name));
        }
        Ok(writes)
    }

    /// Always leaves a marker: another member may have the account in a file.
    fn delete_account(&self, name: &str) -> Plan {
        check_name(name)?;
        self.check_not_a_user(name)?;
        self.store_account(name, None)
    }

    pub(crate) fn store_account(&self, name: &str, new: Option<&Account>) -> Plan {
        let stored = &self.base.overrides.accounts;
        let old = stored.get(name).map(Option::as_deref);
        if old == Some(new) {
            return Ok(Vec::new());
        }
        let is_super = |account: &Account| match self.base.local.migrate {
            true => account.is_unrestricted(),
            false => account.is_admin,
        };
        self.check_last_super(name, new.is_some_and(is_super))?;
        let write = rows::put_account(name, new);
        let is_revocation = new.is_none() && self.base.accounts.contains_key(name);
        if !is_revocation {
            let bytes = old.map_or(0, |old| rows::size(&rows::put_account(name, old)));
            limit("accounts", stored.len(), old.is_none().into(), USERS_MAX)?;
            self.check_bytes(bytes, rows::size(&write).saturating_sub(bytes))?;
        }
        Ok(vec![write])
    }

    fn put_white_list(&self, list: &str) -> Plan {
        let list = WhiteList::parse(address::split(list))?;
        if self.base.overrides.white.as_ref() == Some(&list) {
            return Ok(Vec::new());
        }
        let write = rows::put_white_list(&list);
        limit("bytes of the list", 0, rows::size(&write), USER_BYTES_MAX)?;
        Ok(vec![write])
    }

    /// A user wins over an account, so a change of the account would silently have no effect.
    fn check_not_a_user(&self, name: &str) -> Result<(), Error> {
        let is_configured = self
            .base
            .local
            .supers
            .iter()
            .any(|it| it.access_key == name);
        if is_configured || self.stored.get(name).is_some_and(|it| it.user.is_some()) {
            let text = format!("{name} is a user of ACL 2.0: use updateUser or deleteUser");
            return Err(Error(text));
        }
        Ok(())
    }

    fn check_last_super(&self, name: &str, stays_super: bool) -> Result<(), Error> {
        let is_super = |user: &Arc<User>| user.is_super && user.is_enabled;
        let is_other = |user: &Arc<User>| is_super(user) && **user.name() != *name;
        if stays_super || !self.user(name).is_some_and(is_super) || self.users().any(is_other) {
            return Ok(());
        }
        let text = format!("{name} is the last enabled super user; create another one first");
        Err(Error(text))
    }

    fn check_bytes(&self, own: usize, growth: usize) -> Result<(), Error> {
        let all = self.stored.values().map(|it| it.bytes).sum::<usize>();
        let all = all + self.base.overrides.bytes;
        limit("bytes for one user", own, growth, USER_BYTES_MAX)?;
        limit("bytes of users and policies", all, growth, BYTES_MAX)
    }
}

fn limit(what: &str, present: usize, added: usize, max: usize) -> Result<(), Error> {
    if added > 0 && present + added > max {
        return Err(Error(format!("the limit of {max} {what} is reached")));
    }
    Ok(())
}

/// Applies the fields that are present and not blank.
fn updated(mut user: User, info: &UserInfo) -> Result<User, Error> {
    fn given(field: &Option<String>) -> Option<&str> {
        field.as_deref().filter(|text| !text.trim().is_empty())
    }
    let choose = |field: &str, word: &str, yes: &str, no: &str| match word.trim() {
        word if word.eq_ignore_ascii_case(yes) => Ok(true),
        word if word.eq_ignore_ascii_case(no) => Ok(false),
        _ => Err(Error::not_allowed(field, word, &format!("{yes} or {no}"))),
    };
    if let Some(word) = given(&info.user_type) {
        user.is_super = choose("userType", word, "Super", "Normal")?;
    }
    if let Some(word) = given(&info.user_status) {
        user.is_enabled = choose("userStatus", word, "enable", "disable")?;
    }
    if let Some(password) = given(&info.password) {
        check_credentials(user.name(), password)?;
        user = user.with_secret(Secret::new(password));
    }
    Ok(user)
}
