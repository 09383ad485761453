//! The block of units that each queue has read last.
//!
//! A consumer reads a block in eight pulls, and the database would merge it from its parts for each
//! of them. Invariant: a stored unit never changes and a storage ID is never reused, so a kept
//! block can only be too short, never wrong.

use parking_lot::Mutex;

use super::block;
use super::queue::Unit;

/// Queues share this many slots of up to 5 KiB. It is prime, because the IDs of one topic's queues
/// can be any distance apart.
const SLOTS: usize = 251;

/// A queue's storage ID, and the number of the block.
type BlockId = (u32, u64);

pub(super) struct RecentBlocks(Vec<Mutex<(BlockId, Vec<u8>)>>);

impl RecentBlocks {
    pub(super) fn new() -> RecentBlocks {
        RecentBlocks(std::iter::repeat_with(Mutex::default).take(SLOTS).collect())
    }

    /// As [`block::copy`]; false if the block is not kept.
    pub(super) fn copy(&self, id: BlockId, first: u64, count: u64, out: &mut Vec<Unit>) -> bool {
        let slot = self.0[id.0 as usize % SLOTS].lock();
        slot.0 == id && block::copy(&slot.1, first, count, out)
    }

    pub(super) fn keep(&self, id: BlockId, row: Vec<u8>) {
        *self.0[id.0 as usize % SLOTS].lock() = (id, row);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_units_of_the_kept_block_are_returned() {
        let (recent, mut out) = (RecentBlocks::new(), Vec::new());
        assert!(!recent.copy((0, 0), 0, 1, &mut out));
        recent.keep((1, 0), block::encode(0, &Unit::default().encode()));
        for (id, count) in [((1, 0), 2), ((1, 1), 1), ((1 + SLOTS as u32, 0), 1)] {
            assert!(!recent.copy(id, 0, count, &mut out));
        }
        assert!(recent.copy((1, 0), 0, 1, &mut out));
        assert_eq!(out, [Unit::default()]);
    }
}
