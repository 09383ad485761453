//! Ports for members under test.

use std::net::{TcpListener, UdpSocket};

/// A port that is free together with the two below it and the one above, and that no other test is
/// given while this process runs. All lie below the range of ephemeral ports.
pub(crate) fn free_ports() -> u16 {
    let free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    for port in (28_102..32_000).step_by(4) {
        // The UDP port of the same number is the lock.
        if let Ok(lock) = UdpSocket::bind(("127.0.0.1", port))
            && (port - 2..=port + 1).all(free)
        {
            std::mem::forget(lock);
            return port;
        }
    }
    panic!("no free port");
}
