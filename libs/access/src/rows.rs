//! How users, policies and accounts are stored in replicated tables.
//!
//! | table | key | value |
//! |---|---|---|
//! | `USERS` | name | [`UserRow`] as JSON; `null` marks a deleted user |
//! | `POLICIES` | name, a zero byte, `C` or `D`, resource | `[decision, actions, sourceIps]` |
//! | `ACCOUNTS` | access key | [`AccountRow`] as JSON; `null` marks a deleted account |
//! | `ACCOUNTS` | a zero byte | the global white list, as a JSON array |
//! | `GROUP` | `accessVersion` | [`Version`] as JSON; every change writes it |

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use raftmq_proto::body::PolicyEntryInfo;
use raftmq_proto::command::Write;
use raftmq_proto::signature::Secret;
use raftmq_proto::table::{self, ACCOUNTS, GROUP, POLICIES, USERS};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::account::Account;
use crate::address::WhiteList;
use crate::policy::{Entry, Policies, Tier};
use crate::{Error, User};

const VERSION_KEY: &[u8] = b"accessVersion";
const WHITE_KEY: &[u8] = b"\0";
const PAGE_MAX: usize = 4096;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The applied state of a member.
pub trait Tables {
    /// The value of a row.
    ///
    /// # Errors
    /// If the table cannot be read.
    fn row(&self, table: u16, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// At most `max` rows in key order, from `from` on.
    ///
    /// # Errors
    /// If the table cannot be read.
    fn rows(&self, table: u16, from: &[u8], max: usize) -> Result<Vec<Row>, Error>;
}

/// Identifies the last change of the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Counts the changes.
    pub counter: u64,
    /// When the change was made, in ms since the epoch.
    pub timestamp: i64,
    /// Set if only this user has changed. A member with the previous version then reads no other.
    pub user: Option<String>,
}

impl Version {
    /// The version of the applied rows.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn read(tables: &dyn Tables) -> Result<Version, Error> {
        let row = tables.row(GROUP, VERSION_KEY)?;
        row.map_or_else(|| Ok(Version::default()), |value| decode(GROUP, &value))
    }

    pub(crate) fn write(&self) -> Write {
        Write::put(GROUP, VERSION_KEY, encode(self))
    }
}

#[derive(Serialize, Deserialize)]
struct UserRow {
    password: String,
    enabled: bool,
    #[serde(rename = "super")]
    is_super: bool,
    configured: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AccountRow {
    secret_key: String,
    white: Vec<String>,
    admin: bool,
    default_topic_perm: String,
    default_group_perm: String,
    topic_perms: Vec<String>,
    group_perms: Vec<String>,
}

/// The rows of one user.
#[derive(Clone, Debug)]
pub(crate) struct StoredUser {
    /// `None` if the user was deleted.
    pub(crate) user: Option<Arc<User>>,
    pub(crate) bytes: usize,
}

/// The rows that override the ACL files.
#[derive(Debug, Default)]
pub(crate) struct Overrides {
    /// `None` if the account was deleted.
    pub(crate) accounts: BTreeMap<String, Option<Arc<Account>>>,
    pub(crate) white: Option<WhiteList>,
    pub(crate) bytes: usize,
}

pub(crate) fn put_user(name: &str, user: Option<&User>) -> Write {
    let row = user.map(|user| UserRow {
        password: user.secret().expose().to_owned(),
        enabled: user.is_enabled,
        is_super: user.is_super,
        configured: user.is_configured,
    });
    Write::put(USERS, name, encode(&row))
}

fn entry_key(name: &str, entry: &Entry) -> String {
    format!("{name}\0{}{}", &entry.tier.name()[..1], entry.resource)
}

pub(crate) fn put_entry(name: &str, entry: &Entry) -> Write {
    let info = entry.info();
    let value = (info.decision, info.actions, info.source_ips);
    Write::put(POLICIES, entry_key(name, entry), encode(&value))
}

pub(crate) fn delete_entry(name: &str, entry: &Entry) -> Write {
    Write::delete(POLICIES, entry_key(name, entry))
}

pub(crate) fn put_account(name: &str, account: Option<&Account>) -> Write {
    let row = account.cloned().map(|account| AccountRow {
        secret_key: account.secret.expose().to_owned(),
        white: account.white.patterns,
        admin: account.is_admin,
        default_topic_perm: account.default_topic,
        default_group_perm: account.default_group,
        topic_perms: account.topics,
        group_perms: account.groups,
    });
    Write::put(ACCOUNTS, name, encode(&row))
}

pub(crate) fn put_white_list(list: &WhiteList) -> Write {
    Write::put(ACCOUNTS, WHITE_KEY, encode(&list.patterns))
}

/// The size of the row that a write puts.
pub(crate) fn size(write: &Write) -> usize {
    write.key.len() + write.value.as_ref().map_or(0, Vec::len)
}

pub(crate) fn read_user(tables: &dyn Tables, name: &str) -> Result<Option<StoredUser>, Error> {
    let Some(value) = tables.row(USERS, name.as_bytes())? else {
        return Ok(None);
    };
    let entries = scan(tables, POLICIES, format!("{name}\0").as_bytes())?;
    decode_user(name, &value, &entries).map(Some)
}

pub(crate) fn read_users(tables: &dyn Tables) -> Result<HashMap<Arc<str>, StoredUser>, Error> {
    let entries = scan(tables, POLICIES, b"")?;
    let user = |(name, value): Row| {
        let name = String::from_utf8_lossy(&name);
        let prefix = format!("{name}\0").into_bytes();
        let from = &entries[entries.partition_point(|(key, _)| *key < prefix)..];
        let own = &from[..from.partition_point(|(key, _)| key.starts_with(&prefix))];
        Ok((Arc::from(&*name), decode_user(&name, &value, own)?))
    };
    scan(tables, USERS, b"")?.into_iter().map(user).collect()
}

fn decode_user(name: &str, value: &[u8], entries: &[Row]) -> Result<StoredUser, Error> {
    let entry = |(key, value): &Row| {
        let (tier, resource) = match key.get(name.len() + 1..) {
            Some([b'C', resource @ ..]) => (Tier::Custom, resource),
            Some([b'D', resource @ ..]) => (Tier::Default, resource),
            _ => return Err(malformed(POLICIES)),
        };
        let (decision, actions, source_ips) = decode(POLICIES, value)?;
        let info = PolicyEntryInfo {
            actions,
            decision,
            resource: String::from_utf8_lossy(resource).into_owned(),
            source_ips,
        };
        Entry::parse(tier, &info)
    };
    let policies = Policies::new(entries.iter().map(entry).collect::<Result<_, _>>()?);
    let user = decode::<Option<UserRow>>(USERS, value)?.map(|row| {
        let mut user = User::new(name, Secret::new(row.password));
        user.is_enabled = row.enabled;
        user.is_super = row.is_super;
        user.is_configured = row.configured;
        user.policies = Arc::new(policies);
        Arc::new(user)
    });
    let bytes = name.len() + value.len() + bytes_of(entries);
    Ok(StoredUser { user, bytes })
}

pub(crate) fn read_overrides(tables: &dyn Tables) -> Result<Overrides, Error> {
    let rows = scan(tables, ACCOUNTS, b"")?;
    let white = |patterns: &[String]| WhiteList::parse(patterns.iter().map(String::as_str));
    let mut overrides = Overrides {
        bytes: bytes_of(&rows),
        ..Overrides::default()
    };
    for (key, value) in rows {
        if key == WHITE_KEY {
            overrides.white = Some(white(&decode::<Vec<String>>(ACCOUNTS, &value)?)?);
            continue;
        }
        let name = String::from_utf8_lossy(&key).into_owned();
        let account = match decode::<Option<AccountRow>>(ACCOUNTS, &value)? {
            None => None,
            Some(row) => Some(Arc::new(Account {
                name: name.clone(),
                secret: Secret::new(row.secret_key),
                white: white(&row.white)?,
                is_admin: row.admin,
                default_topic: row.default_topic_perm,
                default_group: row.default_group_perm,
                topics: row.topic_perms,
                groups: row.group_perms,
            })),
        };
        overrides.accounts.insert(name, account);
    }
    Ok(overrides)
}

/// All rows whose key starts with `prefix`. Pages grow, as most users have few entries.
fn scan(tables: &dyn Tables, table: u16, prefix: &[u8]) -> Result<Vec<Row>, Error> {
    let (mut rows, mut from) = (Vec::new(), prefix.to_vec());
    loop {
        let (before, max) = (rows.len(), rows.len().clamp(16, PAGE_MAX));
        let page = tables.rows(table, &from, max)?.into_iter();
        rows.extend(page.take_while(|(key, _)| key.starts_with(prefix)));
        match rows.last() {
            Some((last, _)) if rows.len() == before + max => from = [last, &b"\0"[..]].concat(),
            _ => return Ok(rows),
        }
    }
}

fn bytes_of(rows: &[Row]) -> usize {
    rows.iter()
        .map(|(key, value)| key.len() + value.len())
        .sum()
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("rows consist of strings, numbers and lists")
}

fn decode<T: DeserializeOwned>(table: u16, value: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(value).map_err(|_may_quote_a_secret| malformed(table))
}

fn malformed(number: u16) -> Error {
    let name = table::name(number).unwrap_or_default();
    Error(format!("a row of table {name} is malformed"))
}
