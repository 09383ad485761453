//! The features' only access to messages: reading them from the store or the archive, and
//! appending them.

mod age;
mod append;
mod copy;
mod history;
mod position;
mod read;
mod readers;

pub(crate) use age::{Cutoff, first_young};
pub(crate) use append::batch;
pub(crate) use copy::MessageCopy;
pub use copy::readable_queue;
pub(crate) use history::{History, Place, bounds, next_stored, oldest_position, slow_bucket};
pub(crate) use position::offset_at;
pub(crate) use read::{
    NotReady, copy_of_record, copy_of_unit, earliest_store_time, now, offset_by_time,
    pending_record, record, record_at, records, store_time_at, units,
};
pub(crate) use readers::Readers;
