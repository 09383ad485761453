//! An account of ACL 1.0, and its translation into policy entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftmq_proto::message::name::RETRY_TOPIC_PREFIX;
use raftmq_proto::signature::Secret;

use crate::address::WhiteList;
use crate::policy::{Entry, Policies, Tier, canonical};
use crate::user::{AccountRights, User, check_credentials};
use crate::{Actions, Error, shown};

/// RocketMQ's minimum for `accessKey` and `secretKey`.
const KEY_CHARS_MIN: usize = 7;
/// Every account may send to it.
const TRACE_TOPIC: &str = "Topic:RMQ_SYS_TRACE_TOPIC";
const READ: Actions = Actions::GET.or(Actions::LIST);
const MANAGE: Actions = Actions::CREATE.or(Actions::UPDATE).or(Actions::DELETE);

pub(crate) const PERMS: &str = "PUB, SUB, PUB|SUB or DENY";

/// The actions of a permission; `None` for an unknown word.
pub(crate) fn perm(word: &str) -> Option<Actions> {
    match word.trim() {
        "PUB" => Some(Actions::PUB),
        "SUB" => Some(Actions::SUB),
        "PUB|SUB" | "SUB|PUB" => Some(Actions::PUB.or(Actions::SUB)),
        "DENY" => Some(Actions::NONE),
        _ => None,
    }
}

/// Splits `name=PERM`.
pub(crate) fn listed(item: &str) -> Result<(&str, &str), Error> {
    let parts = item.split_once('=');
    let parts = parts.map(|(name, word)| (name.trim(), word.trim()));
    let is_part = |part: &str| !part.is_empty() && !part.contains('=');
    let parts = parts.filter(|(name, word)| is_part(name) && is_part(word));
    parts.ok_or_else(|| {
        Error(format!(
            "{} is not name=PERM, such as orders=SUB",
            shown(item)
        ))
    })
}

/// The fields of request 50. Those that are absent keep their value.
#[derive(Clone, Debug, Default)]
pub struct AccountUpdate {
    /// `accessKey`.
    pub access_key: String,
    /// `secretKey`.
    pub secret: Option<Secret>,
    /// `whiteRemoteAddress`.
    pub white_address: Option<String>,
    /// `admin`.
    pub is_admin: bool,
    /// `defaultTopicPerm`.
    pub default_topic: Option<String>,
    /// `defaultGroupPerm`.
    pub default_group: Option<String>,
    /// `topicPerms`: `name=PERM`, separated by commas.
    pub topics: Option<String>,
    /// `groupPerms`, likewise.
    pub groups: Option<String>,
}

/// An account as it is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) secret: Secret,
    pub(crate) white: WhiteList,
    pub(crate) is_admin: bool,
    pub(crate) default_topic: String,
    pub(crate) default_group: String,
    /// Items of the form `name=PERM`.
    pub(crate) topics: Vec<String>,
    pub(crate) groups: Vec<String>,
}

impl Account {
    pub(crate) fn check_keys(&self) -> Result<(), Error> {
        let is_short = |key: &str| key.chars().count() < KEY_CHARS_MIN;
        let name = shown(&self.name);
        if is_short(&self.name) {
            let text = format!("accessKey {name} needs at least {KEY_CHARS_MIN} characters");
            return Err(Error(text));
        }
        if is_short(self.secret.expose()) {
            return Err(Error(format!(
                "the secretKey of {name} is missing or has fewer than {KEY_CHARS_MIN} characters"
            )));
        }
        check_credentials(&self.name, self.secret.expose())
    }

    /// Applies request 50. Unlike a file, a request must not have an unknown permission.
    pub(crate) fn updated(mut self, update: &AccountUpdate) -> Result<Account, Error> {
        let known = |word: &str| match perm(word) {
            Some(_) => Ok(word.trim().to_owned()),
            None => Err(Error::not_allowed("permission", word, PERMS)),
        };
        let item = |item: &str| {
            let (name, word) = listed(item)?;
            Ok::<_, Error>(format!("{name}={}", known(word)?))
        };
        self.name.clone_from(&update.access_key);
        self.is_admin = update.is_admin;
        if let Some(secret) = update.secret.as_ref().filter(|it| !it.expose().is_empty()) {
            self.secret = secret.clone();
        }
        if let Some(pattern) = &update.white_address {
            self.white = WhiteList::parse([pattern.as_str()])?;
        }
        for (word, field) in [
            (&update.default_topic, &mut self.default_topic),
            (&update.default_group, &mut self.default_group),
        ] {
            if let Some(word) = word.as_ref().filter(|word| !word.is_empty()) {
                *field = known(word)?;
            }
        }
        for (list, field) in [
            (&update.topics, &mut self.topics),
            (&update.groups, &mut self.groups),
        ] {
            if let Some(list) = list {
                let items = list.split(',').filter(|item| !item.trim().is_empty());
                *field = items.map(item).collect::<Result<_, _>>()?;
            }
        }
        self.check_keys()?;
        Ok(self)
    }

    /// RocketMQ 4.9.8 applies the permissions to an admin too, unless both lists are empty.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.is_admin && self.topics.is_empty() && self.groups.is_empty()
    }

    /// The account as the engine checks it.
    pub(crate) fn user(&self) -> User {
        let always = match self.is_admin {
            true if self.is_unrestricted() => Actions::ALL,
            true => READ.or(MANAGE),
            false => READ,
        };
        let mut user = User::new(&self.name, self.secret.clone());
        user.is_super = self.is_admin;
        user.policies = Arc::new(Policies::new(entries(self.permissions(), self)));
        let white = self.white.clone();
        user.account = Some(AccountRights { always, white });
        user
    }

    /// A user of ACL 2.0 with no right that the account lacks. An admin with lists does not become
    /// a super user, who could use every topic.
    pub(crate) fn migrated(&self) -> User {
        let mut user = User::new(&self.name, self.secret.clone());
        user.is_configured = true;
        user.is_super = self.is_unrestricted();
        if user.is_super {
            return user;
        }
        let mut permissions = self.permissions();
        let trace = permissions.entry(TRACE_TOPIC.to_owned());
        let trace = trace.or_insert_with(|| perm(&self.default_topic).unwrap_or(Actions::NONE));
        *trace = trace.or(Actions::PUB);
        let mut entries = entries(permissions, self);
        entries.push(entry(Tier::Default, "Cluster:*", READ, true));
        if self.is_admin {
            entries.push(entry(Tier::Custom, "*", MANAGE, true));
        }
        user.policies = Arc::new(Policies::new(entries));
        user
    }

    /// The listed permissions by resource. The last one for a resource counts, topics after groups.
    fn permissions(&self) -> BTreeMap<String, Actions> {
        let groups = self.groups.iter().map(|item| (false, item));
        let items = groups.chain(self.topics.iter().map(|item| (true, item)));
        let permission = |(is_topic, item): (bool, &String)| {
            let (name, word) = listed(item).ok()?;
            let resource = match name.strip_prefix(RETRY_TOPIC_PREFIX) {
                Some(group) if is_topic => format!("Group:{group}"),
                None if is_topic => format!("Topic:{name}"),
                _ => format!("Group:{name}"),
            };
            // A star is an ordinary character here. It must not turn into a wildcard.
            let is_exact = !name.contains('*') && canonical(&resource).as_ref() == Ok(&resource);
            is_exact.then(|| (resource, perm(word).unwrap_or(Actions::NONE)))
        };
        items.filter_map(permission).collect()
    }
}

fn entries(permissions: BTreeMap<String, Actions>, account: &Account) -> Vec<Entry> {
    let mut entries = Vec::new();
    // `Get` also reads messages, so it comes only with `Sub`.
    let allow = |tier, resource: &str, actions: Actions| match actions {
        Actions::NONE => None,
        Actions::PUB => Some(entry(tier, resource, actions, true)),
        _ => Some(entry(tier, resource, actions.or(Actions::GET), true)),
    };
    let topics = perm(&account.default_topic).unwrap_or(Actions::NONE);
    let groups = perm(&account.default_group).unwrap_or(Actions::NONE);
    entries.extend(allow(Tier::Default, "Topic:*", topics));
    entries.extend(allow(Tier::Default, "Group:*", groups));
    for (resource, actions) in permissions {
        entries.extend(allow(Tier::Custom, &resource, actions));
        // A listed permission replaces the default, whereas a `Custom` entry only adds to it.
        let is_topic = resource.starts_with("Topic:");
        let default = if is_topic { topics } else { groups };
        if actions.or(default) != actions {
            entries.push(entry(Tier::Default, &resource, Actions::ALL, false));
        }
    }
    entries
}

fn entry(tier: Tier, resource: &str, actions: Actions, allows: bool) -> Entry {
    Entry {
        tier,
        resource: resource.to_owned(),
        actions,
        sources: Vec::new(),
        allows,
    }
}
