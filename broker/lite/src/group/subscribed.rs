//! A Bloom filter of the names to which a group subscribes. With it, indexing a message reads rows
//! only of the groups that it may concern.
//!
//! Invariant: it contains every name that has a subscriber. Others leave it only with a restore.

use std::hash::{DefaultHasher, Hasher};

use crate::rows::Id;
use crate::{Result, Txn};

const WORDS: usize = 64;
/// A restore reads so many names. A group with more may subscribe to any.
const NAMES_MAX: usize = 256;

/// The place of a name in every filter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bit {
    word: usize,
    mask: u64,
}

impl Bit {
    pub(crate) fn of(name: &[u8]) -> Bit {
        let mut hasher = DefaultHasher::new();
        hasher.write(name);
        let [word, bit, ..] = hasher.finish().to_be_bytes();
        Bit {
            word: usize::from(word) % WORDS,
            mask: 1 << (bit % 64),
        }
    }
}

#[derive(Debug)]
pub(super) struct Subscribed([u64; WORDS]);

impl Subscribed {
    pub(super) fn restore(txn: &mut Txn<'_>, group: Id) -> Result<Subscribed> {
        let page = txn.page(&group.subscribers(""), &[], NAMES_MAX)?;
        let mut filter = Subscribed([if page.next.is_some() { u64::MAX } else { 0 }; WORDS]);
        for (name, _) in &page.rows {
            filter.add(Bit::of(name));
        }
        Ok(filter)
    }

    pub(super) fn add(&mut self, name: Bit) {
        self.0[name.word] |= name.mask;
    }

    pub(super) fn may_contain(&self, name: Bit) -> bool {
        self.0[name.word] & name.mask != 0
    }
}
