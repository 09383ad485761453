//! Reads the entries of a fenced log that the new log lacks.
//!
//! A power loss can leave holes near the end of every log of a region, and no member repairs a
//! fenced log. So damage must not hide the intact entries before or after it.

use raftmq_proto::command::{Command, Op};
use raftmq_proto::message::record::{self, RecordRef};
use raftmq_store::{CommitLog, EntryKind, Error, LogId, StoredEntry};

/// Visits the intact entries after those that the new log `has`. Returns how many are damaged.
pub(super) fn read(
    log: &CommitLog,
    has: impl Fn(LogId) -> bool,
    mut visit: impl FnMut(&[Op], &[RecordRef<'_>]) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let (mut low, mut high) = (log.first_index(), log.next_index());
    while low < high {
        let middle = low.midpoint(high);
        match intact(log, middle)? {
            Some(entry) if has(entry.id) => low = middle + 1,
            _ => high = middle,
        }
    }
    let mut damaged = 0;
    for index in low..log.next_index() {
        match intact(log, index)? {
            None => damaged += 1,
            // The search has stopped early, at damage before the fork.
            Some(entry) if has(entry.id) => damaged = 0,
            Some(entry) if entry.kind == EntryKind::Data => {
                let ops = Command::decode(entry.command())?.ops;
                let records = record::records(entry.records_slice());
                visit(&ops, &records.collect::<Result<Vec<_>, _>>()?)?;
            }
            Some(_) => {}
        }
    }
    Ok(damaged)
}

fn intact(log: &CommitLog, index: u64) -> Result<Option<StoredEntry>, Error> {
    match log.read(index, index + 1, None) {
        Err(Error::Corrupt { .. }) => Ok(None),
        entries => Ok(entries?.pop()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{damage, make, open};

    #[test]
    fn damage_hides_no_intact_message_after_the_fork() {
        let dir = tempfile::tempdir().unwrap();
        make(dir.path());
        let store = open(dir.path());
        // The search for the fork reads entry 16 first.
        let positions = [16, 25].map(|index| intact(&store.log, index).unwrap().unwrap().position);
        store.close().unwrap();
        drop(store);
        for position in positions {
            let segment = format!("commitlog/{:020}", position / 4096 * 4096);
            damage(&dir.path().join(segment), position % 4096, &[0; 512]);
        }
        let (store, mut indexes) = (open(dir.path()), Vec::new());
        let has = |id: LogId| id.index <= 22;
        let damaged = read(&store.log, has, |_, records| {
            indexes.extend(records.iter().map(|record| record.body()[0] + 2));
            Ok(())
        });
        assert_eq!(damaged.unwrap(), 1);
        assert_eq!(indexes, [23, 24, 26, 27, 28, 29, 30, 31]);
    }
}
