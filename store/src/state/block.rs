//! A block: up to 256 units of a consume queue, stored as one row of the database.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 1 | number within the block (0 to 255) of the row's first unit |
//! | 1 | 20 × n | units |
//!
//! New units are added to a row by RocksDB's merge operator. So persisting writes the new units
//! only, and never reads a row. A row without the first byte (its size is a multiple of 20) begins
//! with unit 0.

use rocksdb::MergeOperands;

use super::queue::{BLOCK_UNITS, UNIT, Unit};

/// Name of the merge operator, which RocksDB keeps in the database.
pub(crate) const MERGE: &str = "raftmq.units";

/// Encodes a row, or units that the merge operator adds to one. `first` is the queue offset of the
/// first unit.
pub(crate) fn encode(first: u64, units: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(1 + units.len());
    row.push(u8::try_from(first % BLOCK_UNITS).unwrap_or(0));
    row.extend_from_slice(units);
    row
}

/// Number within the block of a row's first unit, and the bytes of its units.
fn decode(row: &[u8]) -> Option<(usize, &[u8])> {
    match row.len() % UNIT {
        0 => Some((0, row)),
        1 => row
            .split_first()
            .map(|(first, units)| (usize::from(*first), units)),
        _ => None,
    }
}

/// Queue offset of a row's first unit, and the row's units. `block` is the number of the block.
pub(crate) fn units(block: u64, row: &[u8]) -> Option<(u64, impl ExactSizeIterator<Item = Unit>)> {
    let (first, units) = decode(row)?;
    let units = units.chunks_exact(UNIT);
    // A chunk always has the size of a unit, so the default is never used.
    let units = units.map(|unit| Unit::decode(unit).unwrap_or_default());
    Some((block * BLOCK_UNITS + first as u64, units))
}

/// Appends the units with the numbers `first..first + count` within the block to `out`; false when
/// the row lacks one of them.
pub(crate) fn copy(row: &[u8], first: u64, count: u64, out: &mut Vec<Unit>) -> bool {
    let Some((begin, units)) = decode(row) else {
        return false;
    };
    let Some(from) = (first as usize).checked_sub(begin) else {
        return false;
    };
    let bytes = units.get(from * UNIT..(from + count as usize) * UNIT);
    out.extend(
        bytes
            .into_iter()
            .flat_map(|bytes| bytes.chunks_exact(UNIT))
            .filter_map(Unit::decode),
    );
    bytes.is_some()
}

/// The merge operator: joins a row and the units that were added to it. `None`, which RocksDB
/// reports as corruption, when one does not begin where the one before ends.
pub(crate) fn merge(_key: &[u8], row: Option<&[u8]>, added: &MergeOperands) -> Option<Vec<u8>> {
    join(row.into_iter().chain(added))
}

fn join<'a>(mut rows: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let (begin, units) = decode(rows.next()?)?;
    let mut out = encode(begin as u64, units);
    for row in rows {
        let (first, units) = decode(row)?;
        if first.checked_sub(begin)? * UNIT != out.len() - 1 {
            return None;
        }
        out.extend_from_slice(units);
    }
    Some(out).filter(|out| begin * UNIT + out.len() - 1 <= BLOCK_UNITS as usize * UNIT)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn unit(n: u64) -> Unit {
        Unit {
            physical_offset: n,
            size: 1,
            tags_code: -1,
            checksum: 5,
        }
    }

    fn row(range: std::ops::Range<u64>) -> Vec<u8> {
        let bytes: Vec<u8> = range.clone().flat_map(|n| unit(n).encode()).collect();
        encode(range.start, &bytes)
    }

    /// Rows join in any grouping, also behind a row without the first byte. Rows with a gap between
    /// them do not.
    #[test]
    fn rows_join() {
        let join = |rows: &[&[u8]]| join(rows.iter().copied());
        let (a, b, c) = (row(10..20), row(20..21), row(21..256));
        let all = row(10..256);
        assert_eq!(join(&[&a, &b, &c]), Some(all.clone()));
        let bc = join(&[&b, &c]).unwrap();
        assert_eq!(join(&[&a, &bc]), Some(all.clone()));
        assert_eq!(join(&[&a, &c]), None);
        assert_eq!(join(&[&all, &b]), None);
        assert_eq!(join(&[&row(0..10)[1..], &a, &b, &c]), Some(row(0..256)));
        let mut out = Vec::new();
        assert!(copy(&all, 250, 6, &mut out));
        assert_eq!(out, (250..256).map(unit).collect::<Vec<_>>());
        assert!(!copy(&all, 250, 7, &mut out));
        assert!(!copy(&all, 9, 1, &mut out));
        let (first, units) = units(3, &a).unwrap();
        assert_eq!((first, units.len()), (3 * 256 + 10, 10));
    }

    proptest! {
        /// No bytes make a decoder panic.
        #[test]
        fn any_bytes(rows in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..50), 0..4)) {
            drop(join(rows.iter().map(Vec::as_slice)));
            for row in &rows {
                drop(units(1, row).map(|(_, units)| units.collect::<Vec<_>>()));
                copy(row, 3, 2, &mut Vec::new());
            }
        }
    }
}
