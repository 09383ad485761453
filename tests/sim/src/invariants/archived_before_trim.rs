//! No trim passes a message of an archived topic before a chunk row has covered it.

use crate::archive::ledger::Ledger;
use crate::history::Check;
use crate::violation;

/// To be called with each entry that trims the log.
pub fn check(ledger: &Ledger, index: u64, position: u64) -> Check {
    for topic in ledger.topics(index) {
        for (id, queue) in topic.queues.iter().enumerate() {
            let mut kept = (0..).zip(&queue.messages).skip(queue.floor(index) as usize);
            let lost = kept.find(|(_, it)| it.position < position && !it.was_archived);
            if let Some((offset, _)) = lost {
                return violation!(
                    "archived_before_trim",
                    "entry {index} trims the log to {position}, and offset {offset} of {}/{id} is \
                     not archived",
                    topic.name
                );
            }
        }
    }
    Ok(())
}
