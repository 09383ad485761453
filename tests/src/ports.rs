//! Free ports below the range from which the system takes the ports of outgoing connections: a port of a killed broker
//! must still be free when the broker is started again.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use anyhow::{Result, bail};

/// tests/README.md lists the ranges of all suites.
const FIRST: u16 = 23_100;
const LAST: u16 = 28_000;

/// A port `p` such that `p` and `p - 2` are free: a broker also listens two below its listen port.
/// No other test is given it while this process runs.
pub fn free_port() -> Result<u16> {
    // Steps of four keep `p - 2` clear of every other port handed out.
    let ports = (FIRST + 2..LAST).step_by(4);
    // Processes start at different places, so that a port is not reused at once.
    let (count, start) = (ports.len(), std::process::id() as usize * 13);
    for port in ports.cycle().skip(start % count).take(count) {
        // The UDP port of the same number is the lock. It also covers a server that is down.
        if let Ok(lock) = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))
            && is_free(port)
            && is_free(port - 2)
        {
            std::mem::forget(lock);
            return Ok(port);
        }
    }
    bail!("no free port between {FIRST} and {LAST}")
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
}
