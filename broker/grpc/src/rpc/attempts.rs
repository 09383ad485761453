//! Tells whether a client has repeated a receive. The repetition gets the same messages, so the
//! abandoned original must not release them.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The session of the newest pop in flight, by the client's attempt ID.
#[derive(Default)]
pub(crate) struct Attempts(Mutex<HashMap<String, u64>>);

pub(super) struct Attempt {
    all: Arc<Attempts>,
    id: String,
    session: u64,
}

impl Attempt {
    pub(super) fn begin(all: &Arc<Attempts>, id: &str, session: u64) -> Self {
        all.0.lock().insert(id.to_owned(), session);
        Self {
            all: Arc::clone(all),
            id: id.to_owned(),
            session,
        }
    }

    pub(super) fn is_repeated(&self) -> bool {
        self.all.0.lock().get(&self.id) != Some(&self.session)
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if all.get(&self.id) == Some(&self.session) {
            all.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_stays_repeated_after_the_repetition_ends() {
        let all = Arc::default();
        let first = Attempt::begin(&all, "id", 1);
        assert!(!first.is_repeated());
        let second = Attempt::begin(&all, "id", 2);
        assert!(first.is_repeated() && !second.is_repeated());
        drop(second);
        assert!(first.is_repeated() && all.0.lock().is_empty());
    }
}
