//! The bucket has the pack of every committed chunk row.

use raftmq_archive::Memory;

use crate::archive::ledger::Ledger;
use crate::history::Check;
use crate::violation;

pub fn check(ledger: &Ledger, bucket: &Memory) -> Check {
    let objects = bucket.0.lock();
    let packs = ledger.chunks.values().map(|it| it.pack);
    let mut names = packs.map(|id| id.object(&ledger.prefixes[&id]));
    match names.find(|name| !objects.contains_key(name)) {
        None => Ok(()),
        Some(name) => violation!("no_missing_object", "a chunk row names {name}"),
    }
}
