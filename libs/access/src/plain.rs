//! The formats of `plain_acl.yml` and `tools.yml`.

use std::collections::HashSet;

use raftmq_proto::signature::{Credentials, Secret};

use crate::account::{Account, PERMS, listed, perm};
use crate::address::WhiteList;
use crate::yaml::{self, Field, Node, Problem, Value};
use crate::{ENTRIES_MAX, Error, USERS_MAX, shown};

const FILE_KEYS: &str = "accounts, globalWhiteRemoteAddresses, dataVersion";
const ACCOUNT_KEYS: &str = "accessKey, secretKey, whiteRemoteAddress, admin, defaultTopicPerm, \
                            defaultGroupPerm, topicPerms, groupPerms";

/// The content of one ACL file.
#[derive(Debug, Default)]
pub(crate) struct AclFile {
    pub(crate) white: WhiteList,
    pub(crate) accounts: Vec<Account>,
    /// `dataVersion`: a counter, and a time in ms.
    pub(crate) version: (i64, i64),
    pub(crate) warnings: Vec<Problem>,
}

/// Parses an ACL file; `None` if it is empty or has only comments.
pub(crate) fn acl_file(bytes: &[u8]) -> Result<Option<AclFile>, Problem> {
    let root = yaml::parse(bytes)?;
    let mut file = AclFile::default();
    let mut has_known_key = false;
    for Field { key, node } in fields(&root, FILE_KEYS)? {
        match &**key {
            "accounts" => file.read_accounts(node)?,
            "globalWhiteRemoteAddresses" => {
                for item in items(node, key)? {
                    file.white.add(text(item, key)?).map_err(at(item))?;
                }
            }
            "dataVersion" => file.version = version(node).unwrap_or_default(),
            // Ignoring a misplaced list could drop a DENY.
            key if ACCOUNT_KEYS.split(", ").any(|known| known == key) => {
                return Err((node.line, format!("{key} belongs to an account; indent it")));
            }
            _ => {
                let text = format!("an unknown key is ignored; the keys are {FILE_KEYS}");
                file.warnings.push((node.line, text));
                continue;
            }
        }
        has_known_key = true;
    }
    match root.value {
        Value::Null => Ok(None),
        _ if has_known_key => Ok(Some(file)),
        _ => Err((root.line, format!("expected the keys {FILE_KEYS}"))),
    }
}

/// Parses `tools.yml`; `None` if it names no account.
pub(crate) fn tools_file(bytes: &[u8]) -> Result<Option<Credentials>, Problem> {
    let root = yaml::parse(bytes)?;
    let fields = fields(&root, "accessKey, secretKey")?;
    let value = |key: &str| {
        let field = fields.iter().find(|field| &*field.key == key);
        field.map_or(Ok(""), |field| text(&field.node, key))
    };
    match (value("accessKey")?, value("secretKey")?) {
        ("", "") => Ok(None),
        ("", _) => Err((root.line, "accessKey is missing".into())),
        (_, "") => Err((root.line, "secretKey is missing".into())),
        (name, secret) => Ok(Some(Credentials::new(name, secret))),
    }
}

impl AclFile {
    fn read_accounts(&mut self, list: &Node) -> Result<(), Problem> {
        let (mut names, mut entries) = (HashSet::new(), 0);
        for node in items(list, "accounts")? {
            if matches!(node.value, Value::Null) {
                continue;
            }
            let account = self.account(node)?;
            if !names.insert(account.name.clone()) {
                let name = shown(&account.name);
                let text = format!("account {name} occurs twice; merge the two into one");
                return Err((node.line, text));
            }
            entries += account.topics.len() + account.groups.len();
            if names.len() > USERS_MAX || entries > ENTRIES_MAX {
                let text = format!("more than {USERS_MAX} accounts or {ENTRIES_MAX} permissions");
                return Err((node.line, text));
            }
            self.accounts.push(account);
        }
        Ok(())
    }

    fn account(&mut self, mapping: &Node) -> Result<Account, Problem> {
        let mut account = Account::default();
        for Field { key, node } in fields(mapping, ACCOUNT_KEYS)? {
            match &**key {
                "accessKey" => text(node, key)?.clone_into(&mut account.name),
                "secretKey" => account.secret = self.secret(node)?,
                "whiteRemoteAddress" if matches!(node.value, Value::List(_)) => {
                    let text = "whiteRemoteAddress is one pattern, not a list; write \
                                10.1.2.3,10.1.2.4 or 10.1.2.*";
                    return Err((node.line, text.into()));
                }
                "whiteRemoteAddress" => account.white.add(text(node, key)?).map_err(at(node))?,
                "admin" => account.is_admin = flag(node)?,
                "defaultTopicPerm" => account.default_topic = self.word(text(node, key)?, node),
                "defaultGroupPerm" => account.default_group = self.word(text(node, key)?, node),
                "topicPerms" => account.topics = self.permissions(node, key)?,
                "groupPerms" => account.groups = self.permissions(node, key)?,
                // The key is not shown: in a malformed line, it may contain the secret.
                _ => return Err((node.line, format!("unknown key; use {ACCOUNT_KEYS}"))),
            }
        }
        account.check_keys().map_err(at(mapping))?;
        Ok(account)
    }

    fn secret(&mut self, node: &Node) -> Result<Secret, Problem> {
        let secret = text(node, "secretKey")?;
        let is_quoted = matches!(node.value, Value::Text { is_quoted, .. } if is_quoted);
        let is_octal = secret.starts_with('0') && secret.chars().all(|c| c.is_digit(8));
        if is_octal && !is_quoted {
            let text = "secretKey is used as written, but RocketMQ reads it as an octal number; \
                        put it in quotes";
            self.warnings.push((node.line, text.into()));
        }
        Ok(Secret::new(secret))
    }

    fn permissions(&mut self, list: &Node, key: &str) -> Result<Vec<String>, Problem> {
        let mut permissions = Vec::new();
        for node in items(list, key)? {
            let item = text(node, &format!("an item of {key}, such as orders=SUB,"))?;
            if item.trim().is_empty() {
                continue;
            }
            let (name, word) = listed(item).map_err(at(node))?;
            if name.contains('*') {
                let text = format!("{} matches nothing: ACL 1.0 has no wildcards", shown(name));
                self.warnings.push((node.line, text));
            }
            permissions.push(format!("{name}={}", self.word(word, node)));
        }
        Ok(permissions)
    }

    /// As in RocketMQ, an unknown permission denies.
    fn word(&mut self, word: &str, node: &Node) -> String {
        let word = word.trim();
        if word.is_empty() || perm(word).is_some() {
            return word.to_owned();
        }
        let text = format!(
            "permission {} is not {PERMS}, so it denies access",
            shown(word)
        );
        self.warnings.push((node.line, text));
        "DENY".to_owned()
    }
}

fn at(node: &Node) -> impl Fn(Error) -> Problem {
    |error| (node.line, error.0)
}

fn fields<'a>(node: &'a Node, keys: &str) -> Result<&'a [Field], Problem> {
    match &node.value {
        Value::Null => Ok(&[]),
        Value::Map(fields) => Ok(fields),
        _ => Err((node.line, format!("expected 'key: value' for {keys}"))),
    }
}

fn items<'a>(node: &'a Node, key: &str) -> Result<&'a [Node], Problem> {
    match &node.value {
        Value::Null => Ok(&[]),
        Value::List(items) => Ok(items),
        _ => Err((
            node.line,
            format!("{key} is a list: start each item with '- '"),
        )),
    }
}

fn text<'a>(node: &'a Node, what: &str) -> Result<&'a str, Problem> {
    match &node.value {
        Value::Null => Ok(""),
        Value::Text { text, .. } => Ok(text),
        _ => Err((node.line, format!("{what} must be a single value"))),
    }
}

fn flag(node: &Node) -> Result<bool, Problem> {
    let word = text(node, "admin")?;
    match word.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Ok(true),
        "false" | "no" | "off" | "" => Ok(false),
        _ => Err(Error::not_allowed("admin", word, "true or false")).map_err(at(node)),
    }
}

/// The version is only displayed, so a malformed one is no error.
fn version(node: &Node) -> Option<(i64, i64)> {
    let fields = fields(items(node, "").ok()?.first()?, "").ok()?;
    let number = |key: &str| {
        let field = fields.iter().find(|field| &*field.key == key)?;
        text(&field.node, key).ok()?.parse().ok()
    };
    Some((number("counter")?, number("timestamp")?))
}
