//! Every message is at the offset that a client was told, before or after the cut. The messages of
//! the adopted broker are all there, once and in their order.

use crate::adopted::SOURCE;
use crate::history::{Check, LINKED};
use crate::replay::Replay;
use crate::violation;

/// At the end, when the source is drained.
pub fn check(replay: &Replay) -> Check {
    let source = SOURCE.lock();
    let mut stored = Vec::from_iter(replay.queues[LINKED].iter().map(|((number, _), _)| *number));
    for (offset, number) in &source.told {
        let found = stored.get(*offset as usize);
        if found != Some(number) {
            return violation!(
                "adopted_offsets",
                "offset {offset} has {found:?}, not {number}"
            );
        }
    }
    let originals = Vec::from_iter(source.queues[0].iter().map(|it| it.0));
    stored.retain(|it| originals.contains(it));
    if stored != originals {
        return violation!(
            "adopted_offsets",
            "the copies are {stored:?}, not {originals:?}"
        );
    }
    Ok(())
}
