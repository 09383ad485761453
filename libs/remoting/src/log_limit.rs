//! Rate limit for log messages that a client can trigger.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(10);

/// Logs like `tracing::warn!` (or the level named first), at most 10 times in 10 s per call site.
/// The first message after a gap has the field `suppressed`, the number of messages left out.
///
/// `log_limited!(warn, %client, group, "unknown consumer group");`
#[macro_export]
macro_rules! log_limited {
    ($level:ident, $($event:tt)+) => {{
        static LIMIT: $crate::LogLimit = $crate::LogLimit::new(10);
        if let Some(suppressed) = LIMIT.admit(::std::time::Instant::now()) {
            ::tracing::$level!(suppressed = ::std::num::NonZeroU64::new(suppressed), $($event)+);
        }
    }};
}

/// Admits a fixed number of log messages every 10 s, and counts the rest.
#[derive(Debug)]
pub struct LogLimit {
    burst: u32,
    window: Mutex<Window>,
}

#[derive(Debug)]
struct Window {
    end: Option<Instant>,
    admitted: u32,
    suppressed: u64,
}

impl LogLimit {
    /// A limit of `burst` messages in 10 s.
    pub const fn new(burst: u32) -> Self {
        let window = Mutex::new(Window {
            end: None,
            admitted: 0,
            suppressed: 0,
        });
        Self { burst, window }
    }

    /// If a message may be logged at `now`, returns how many were suppressed since the last one.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        let mut window = self.window.lock().unwrap_or_else(PoisonError::into_inner);
        if window.end.is_none_or(|end| end <= now) {
            window.end = Some(now + WINDOW);
            window.admitted = 0;
        }
        if window.admitted == self.burst {
            window.suppressed += 1;
            return None;
        }
        window.admitted += 1;
        Some(std::mem::take(&mut window.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_messages_are_reported_once_in_the_next_window() {
        let (limit, start) = (LogLimit::new(2), Instant::now());
        let admit = |seconds| limit.admit(start + Duration::from_secs(seconds));
        assert_eq!(
            [0, 1, 2, 9, 10, 11, 12].map(admit),
            [Some(0), Some(0), None, None, Some(2), Some(0), None]
        );
    }
}
