//! The bucket has the pack of every committed chunk row.

use raftmq_archive::Memory;

use crate::archive::PREFIX;
use crate::archive::ledger::Ledger;
use crate::history::Check;
use crate::violation;

pub fn check(ledger: &Ledger, bucket: &Memory) -> Check {
    let objects = bucket.0.lock();
    let mut names = ledger.chunks.values().map(|it| it.pack.object(PREFIX));
    match names.find(|name| !objects.contains_key(name)) {
        None => Ok(()),
        Some(name) => violation!("no_missing_object", "a chunk row names {name}"),
    }
}
