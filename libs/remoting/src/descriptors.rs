//! Keeps file descriptors free for the store: a member whose store cannot open a file stops, and connections use
//! up the same limit.

use std::os::fd::{AsRawFd, RawFd};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// File descriptors that connections leave to the rest of the process; a quarter of the limit if that is less.
const KEPT: u64 = 1024;

/// Raises this process's limit of file descriptors as far as it may, and returns it; `None` is no limit.
pub fn raise_limit() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => maximum,
        // The system refused, so the current limit stays.
        Err(_) => current,
    }
}

/// Tells by the number of a connection's socket whether enough file descriptors are left. The system gives out the
/// lowest free number, so a high one means that nearly all are in use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DescriptorLimit {
    pub(crate) end: u64,
}

impl DescriptorLimit {
    /// For the current limit of the process.
    pub(crate) fn now() -> DescriptorLimit {
        DescriptorLimit::within(getrlimit(Resource::Nofile).current)
    }

    fn within(limit: Option<u64>) -> DescriptorLimit {
        let end = limit.map_or(u64::MAX, |limit| limit - KEPT.min(limit / 4));
        DescriptorLimit { end }
    }

    /// Whether enough file descriptors are left to keep the connection of this new socket.
    pub(crate) fn has(self, socket: &impl AsRawFd) -> bool {
        self.has_number(socket.as_raw_fd())
    }

    fn has_number(self, number: RawFd) -> bool {
        u64::try_from(number).is_ok_and(|number| number < self.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_some_to_files() {
        for (limit, last) in [(65_536, 64_511), (4096, 3071), (1024, 767), (256, 191)] {
            let room = DescriptorLimit::within(Some(limit));
            assert!(
                room.has_number(last) && !room.has_number(last + 1),
                "{limit}"
            );
        }
        assert!(DescriptorLimit::within(None).has_number(RawFd::MAX));
    }
}
