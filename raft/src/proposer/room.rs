//! Decides what is still proposed as disks fill up; see [`raftmq_store::budget`].

use raftmq_proto::command::{Op, Write};
use raftmq_proto::table;
use raftmq_store::CommitLog;
use raftmq_store::budget::WriteClass;

use super::batch::Item;
use super::submission::{ProposeError, Step, Submission};

/// Admits submissions against the disk budget, for one term.
#[derive(Default)]
pub(super) struct SpaceGate {
    /// Where the log will end once the entries proposed so far are appended.
    end: u64,
}

impl SpaceGate {
    /// Rejects the items that there is no space for and returns the others, in their order.
    pub(super) fn keep_what_fits(&mut self, log: &CommitLog, items: Vec<Item>) -> Vec<Item> {
        self.end = self.end.max(log.end_position());
        // Usually the whole entry passes the strictest check, which saves a check per item.
        let bytes = items.iter().map(|item| item.content.len as u64).sum();
        if let Ok(end) = log.admit(WriteClass::Pending, self.end, bytes) {
            self.end = end;
            return items;
        }
        let mut kept = Vec::with_capacity(items.len());
        for item in items {
            match log.admit(item.content.class, self.end, item.content.len as u64) {
                Ok(end) => {
                    self.end = end;
                    kept.push(item);
                }
                Err(what) => item.refuse(ProposeError::DiskFull { what }),
            }
        }
        kept
    }

    /// Counts padding towards the end of the log. False if there is no space for it.
    pub(super) fn admit_padding(&mut self, log: &CommitLog, bytes: usize) -> bool {
        let end = log.admit(WriteClass::Pending, self.end, bytes as u64);
        end.map(|end| self.end = end).is_ok()
    }
}

/// The class follows from the content, so no submitter can forget the quota or misuse the reserve.
pub(crate) fn classify(submission: &Submission) -> WriteClass {
    match submission {
        Submission::Messages(_) => WriteClass::Send,
        Submission::Step(step) => classify_step(step),
        Submission::Ops(ops) if matches!(**ops, [Op::TrimLog(_)]) => WriteClass::Reclaim,
        _ => WriteClass::Metadata,
    }
}

fn classify_step(step: &Step) -> WriteClass {
    let is_pending = |write: &&Write| write.table >= table::RECORDS_FROM.into();
    let rows = || step.writes.iter().filter(is_pending);
    let deleted = rows().find(|write| write.value.is_none());
    let put = rows().find(|write| write.value.is_some());
    if step.messages.is_empty() {
        if permits_trim(&step.writes) {
            return WriteClass::Relocation;
        }
        // A higher level enables relocation, and a shorter retention is how operators free space.
        let enables_trim = matches!(&*step.writes, [write]
            if write.table == u32::from(table::GROUP)
                && (write.key == table::FEATURE_LEVEL || write.key == table::RETENTION));
        return match enables_trim || (deleted.is_some() && put.is_none()) {
            true => WriteClass::Reclaim,
            false => WriteClass::Metadata,
        };
    }
    let deleted_from = |table| rows().any(|write| write.value.is_none() && write.table == table);
    match (deleted, put) {
        (None, None) => WriteClass::Send,
        (None, Some(_)) => WriteClass::Pending,
        (Some(_), Some(put)) if deleted_from(put.table) => WriteClass::Relocation,
        // Includes the commit of a delayed half message, which turns it into a timer.
        (Some(_), _) => WriteClass::Delivery,
    }
}

/// Whether rows can move the archive's barrier. Consumer offsets must not use up their space, or a
/// full disk would stay full after the bucket has returned.
fn permits_trim(writes: &[Write]) -> bool {
    let is_upload = |it: &Write| it.table == u32::from(table::ARCHIVE_CHUNKS) && it.value.is_some();
    let is_resident = |it: &Write| it.table == u32::from(table::ARCHIVE);
    writes.iter().any(is_upload) || (!writes.is_empty() && writes.iter().all(is_resident))
}
