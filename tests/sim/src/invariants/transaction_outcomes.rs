//! A committed transaction is delivered once, and one that was rolled back never.

use crate::history::Check;
use crate::pulling::ledger::Ledger;
use crate::pulling::stored::Stored;
use crate::violation;

/// To be called once no transaction is open.
pub fn check(ledger: &Ledger, stored: &Stored) -> Check {
    for (number, transaction) in &ledger.transactions {
        let messages = stored.current.values().flatten();
        let copies = messages.filter(|it| it.number == *number).count();
        let most = usize::from(transaction.commits);
        if copies > most || (transaction.is_stored && copies < most) {
            return violation!(
                "transaction_outcomes",
                "message {number} is in its queue {copies} times, not {most}"
            );
        }
    }
    Ok(())
}
