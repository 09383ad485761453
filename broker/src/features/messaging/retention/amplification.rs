//! Bounds the write amplification of relocation. Pure.
//!
//! The oldest segment is relocated if pending records are at most half of it, or of the whole log.
//! Either way, a pass over the log frees at least as many bytes as it copies. The quota keeps a
//! full disk within that bound. A disk that has shrunk, or was filled by an earlier version, may
//! exceed it; while sends are rejected it gets one pass, and another only for new garbage.

/// The log when its oldest segment is to be trimmed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) segment_bytes: u64,
    pub(super) pending_bytes: u64,
    /// Whether sends are rejected for lack of space.
    pub(super) is_full: bool,
}

/// Decides on segments that hold mostly pending records.
#[derive(Debug, Default)]
pub(super) struct Limiter {
    /// Where the log ended when the current emergency pass began.
    pass_end: Option<u64>,
    /// Garbage that the last pass did not free, such as padding at the ends of segments.
    residue: u64,
}

impl Limiter {
    /// Whether the oldest segment is relocated, however much of it is pending.
    pub(super) fn allows(&mut self, log: Usage) -> bool {
        let garbage = log.end.saturating_sub(log.start + log.pending_bytes);
        // Padding counts as garbage here, but is always smaller than the entry that follows it.
        if garbage >= log.pending_bytes || !log.is_full {
            *self = Limiter::default();
            return garbage >= log.pending_bytes;
        }
        if self.pass_end.take_if(|end| log.start >= *end).is_some() {
            self.residue = garbage;
        }
        if self.pass_end.is_none() && garbage >= self.residue + log.segment_bytes / 4 {
            self.pass_end = Some(log.end);
        }
        self.pass_end.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Relocates segments without freeing anything, and returns how many the limiter allowed.
    fn churn(limiter: &mut Limiter, log: &mut Usage) -> usize {
        let relocate = |_: &u32| {
            let allowed = limiter.allows(*log);
            if allowed {
                log.start += log.segment_bytes;
                log.end += log.segment_bytes;
            }
            allowed
        };
        (0..1000).take_while(relocate).count()
    }

    #[test]
    fn a_mostly_pending_log_gets_one_pass_and_only_when_full() {
        let mut limiter = Limiter::default();
        let mut log = Usage {
            start: 0,
            end: 1000,
            segment_bytes: 100,
            pending_bytes: 500,
            is_full: false,
        };
        assert!(limiter.allows(log));
        log.pending_bytes = 800;
        assert_eq!(churn(&mut limiter, &mut log), 0);
        log.is_full = true;
        assert_eq!(churn(&mut limiter, &mut log), 10);
        assert_eq!(churn(&mut limiter, &mut log), 0);
        log.pending_bytes = 700;
        assert_eq!(churn(&mut limiter, &mut log), 10);
        log.pending_bytes = 1000;
        assert_eq!(churn(&mut Limiter::default(), &mut log), 0);
    }
}
