//! No consumer is moved back without a command or a fork.

use crate::history::Check;
use crate::pulling::ledger::{Ledger, Pulled, Reader};
use crate::violation;

/// A consumer starts at or after its last confirmed commit.
pub fn start(ledger: &Ledger, reader: Reader, offset: i64) -> Check {
    let account = &ledger.accounts[&reader];
    let is_ordered = ledger.was_deleted || account.resets.first().is_some_and(|it| *it <= offset);
    // A known limit: an adopted broker stores the last commit that it gets, and a leader that was
    // paused relays an old one late.
    let is_overtaken = account.unconfirmed.contains(&offset);
    let is_excused = is_ordered || is_overtaken || ledger.has_forked || ledger.is_cut;
    match account.committed {
        Some(committed) if offset < committed && !is_excused => {
            violation!(
                "no_needless_rewind",
                "{reader:?} starts at {offset}, and has committed {committed}"
            )
        }
        _ => Ok(()),
    }
}

/// The response to a pull names a lower offset. A fork is no reason if the leader has just served
/// the same connection, because it then knows that the offset is of its history.
pub fn redirect(ledger: &Ledger, reader: Reader, pull: &Pulled) -> Check {
    let (account, (offset, next)) = (&ledger.accounts[&reader], (pull.offset, pull.next));
    let is_ordered = ledger.was_deleted || account.resets.contains(&next);
    let is_known = pull.route.serves && account.served == Some((pull.process, pull.route));
    if is_ordered || ((ledger.has_forked || ledger.is_cut) && !is_known) {
        return Ok(());
    }
    violation!(
        "no_needless_rewind",
        "{reader:?} is moved from {offset} to {next}"
    )
}
