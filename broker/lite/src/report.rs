//! What tools show. It is read from the applied rows alone, so it delays no delivery.

use std::collections::BTreeMap;

use bytes::Buf;
use raftmq_proto::body::LiteProgress;
use raftmq_proto::message::record::RecordRef;

use crate::rows::{self, Head, Id, Key};
use crate::{Place, Read, Result, Store, Txn};

/// Rows that are read at a time.
const PAGE: usize = 512;

/// The rows of a parent. Its methods fail only if those cannot be read.
pub struct View<'a> {
    txn: Txn<'a>,
    id: Id,
    lite_topics: u64,
    /// The ID and the mode of each group.
    groups: BTreeMap<String, (Id, u8)>,
}

/// What a group has not consumed of a lite topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backlog {
    /// The lite topic.
    pub name: String,
    /// The group's offset.
    pub offset: u64,
    /// The number of messages from there on.
    pub count: u64,
}

impl<'a> View<'a> {
    /// `None` if the parent has no rows.
    pub fn of(store: &'a dyn Store, topic: &str) -> Result<Option<View<'a>>> {
        let (mut txn, mut own, mut groups) = (Txn::reading(store), None, BTreeMap::new());
        txn.each(&Key::id(topic, ""), |group, value| {
            let (id, rest) = (Id::of(value)?, value.get(8..)?);
            match std::str::from_utf8(group).ok()? {
                "" => own = Some((id, rows::number(rest)?)),
                group => drop(groups.insert(group.to_owned(), (id, *rest.first()?))),
            }
            Some(())
        })?;
        Ok(own.map(|(id, lite_topics)| View {
            txn,
            id,
            lite_topics,
            groups,
        }))
    }

    /// The number of lite topics.
    pub fn lite_topics(&self) -> u64 {
        self.lite_topics
    }

    /// The bounds of a lite topic, if it exists.
    pub fn head(&mut self, name: &str) -> Result<Option<Head>> {
        self.txn.get(&self.id.head(name), Head::decode)
    }

    /// Up to `max` lite topics that begin with `prefix`, in ascending order after `after`.
    pub fn heads(&mut self, prefix: &str, after: &str, max: usize) -> Result<Vec<(String, Head)>> {
        let from = match after.strip_prefix(prefix) {
            Some(rest) => [rest.as_bytes(), &[0]].concat(),
            None if after < prefix => Vec::new(),
            None => return Ok(Vec::new()),
        };
        let key = self.id.head(prefix);
        let page = self.txn.page(&key, &from, max.max(1))?;
        let decode = |(rest, value): &(Vec<u8>, Vec<u8>)| {
            let head = Head::decode(value).ok_or_else(|| key.with(rest).error())?;
            Ok((format!("{prefix}{}", rows::name(&key, rest)?), head))
        };
        page.rows.iter().map(decode).collect()
    }

    /// A group's offset in a lite topic, if it has a cursor.
    pub fn offset(&mut self, group: &str, name: &str) -> Result<Option<u64>> {
        let Some(&(id, _)) = self.groups.get(group) else {
            return Ok(None);
        };
        match self.txn.get(&id.active(name), rows::number)? {
            None => self.txn.get(&id.idle(name), rows::number),
            active => Ok(active),
        }
    }

    /// The groups that subscribe to a lite topic or have consumed from it.
    pub fn consumers(&mut self, name: &str, head: Head) -> Result<BTreeMap<String, LiteProgress>> {
        let mut found = BTreeMap::new();
        for (group, (id, mode)) in self.groups.clone() {
            let numbers = self.txn.get(&id.subscribers(name), rows::client_numbers)?;
            let mut subscribers = Vec::new();
            for number in numbers.unwrap_or_default() {
                let client_id = |value: &[u8]| String::from_utf8(value.get(4..)?.to_vec()).ok();
                let key = id.clients().with(&number.to_be_bytes());
                subscribers.extend(self.txn.get(&key, client_id)?);
            }
            let offset = self.offset(&group, name)?;
            if mode != 0 || offset.is_some() || !subscribers.is_empty() {
                let offset = offset.unwrap_or(0).clamp(head.min, head.next);
                let progress = LiteProgress {
                    lag: head.next - offset,
                    offset,
                    subscribers,
                };
                found.insert(group, progress);
            }
        }
        Ok(found)
    }

    /// The number of a client's subscriptions, and the first `max` of them.
    pub fn subscriptions(
        &mut self,
        group: &str,
        client: &str,
        max: usize,
    ) -> Result<Option<(u32, Vec<String>)>> {
        let Some(&(id, _)) = self.groups.get(group) else {
            return Ok(None);
        };
        let mut found = None;
        self.txn.each(&id.clients(), |mut key, mut value| {
            let row = (key.try_get_u32().ok()?, value.try_get_u32().ok()?);
            found = found.or_else(|| (value == client.as_bytes()).then_some(row));
            Some(())
        })?;
        let Some((number, count)) = found else {
            return Ok(None);
        };
        let prefix = id.subscription(number, "");
        let page = self.txn.page(&prefix, &[], max.max(1))?;
        let names = page.rows.iter().take(max);
        let names = names.map(|(key, _)| rows::name(&prefix, key).map(str::to_owned));
        Ok(Some((count, names.collect::<Result<_>>()?)))
    }

    /// Whether a wildcard group has found the lite topics that are older than it. Until then, only
    /// a pass over all of them finds its [`backlogs`](Self::backlogs).
    pub fn has_scanned(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|(_, mode)| *mode == 2)
    }

    /// Visits a group's backlog in each lite topic that has a subscriber. With `all`, it visits the
    /// others too, which takes a pass over all lite topics. `visit` returns whether to continue.
    pub fn backlogs(
        &mut self,
        group: &str,
        all: bool,
        mut visit: impl FnMut(&mut Self, Backlog) -> Result<bool>,
    ) -> Result<()> {
        let prefix = match self.groups.get(group) {
            _ if all => self.id.head(""),
            Some((id, _)) => id.active(""),
            None => return Ok(()),
        };
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let page = self.txn.page(&prefix, &from, PAGE)?;
            for (key, _) in &page.rows {
                let name = rows::name(&prefix, key)?.to_owned();
                let head = self.head(&name)?.unwrap_or_default();
                let offset = self.offset(group, &name)?.unwrap_or(0).max(head.min);
                let count = head.next.saturating_sub(offset);
                if count > 0
                    && !visit(
                        self,
                        Backlog {
                            name,
                            offset,
                            count,
                        },
                    )?
                {
                    return Ok(());
                }
            }
            next = page.next;
        }
        Ok(())
    }

    /// Where a message is stored; `None` if it does not exist.
    pub fn place(&mut self, name: &str, offset: u64) -> Result<Option<Place>> {
        self.txn.get(&self.id.unit(name, offset), Place::decode)
    }

    /// When a message was stored; `None` if it does not exist or cannot be read now.
    pub fn store_time(&mut self, name: &str, offset: u64) -> Result<Option<i64>> {
        let place = self.place(name, offset)?;
        Ok(match place.map(|it| self.txn.store.read(it)) {
            Some(Read::Found(record)) => RecordRef::parse(&record)
                .ok()
                .map(|it| it.store_timestamp()),
            _ => None,
        })
    }
}
