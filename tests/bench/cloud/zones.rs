//! Distance between the servers: a proxy delays every connection that a server opens. Clients are
//! next to whichever server they use. A group ID tells the two apart, whatever their ports are.

use std::io::{self, Read};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use socket2::{Domain, SockRef, Socket, Type};

use super::delay::Delayed;

const SERVERS: libc::gid_t = 4242;

static IS_DELAYED: AtomicBool = AtomicBool::new(false);

/// Moves this process, which must have one thread, into a network namespace with the proxy.
pub(crate) fn delay_servers(round_trip: Duration) -> Result<()> {
    raftmq_tests::network::enter()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    let rules = format!(
        "nft table ip zones {{ chain out {{ type nat hook output priority 0; \
         meta skgid {SERVERS} meta mark 0 meta l4proto tcp redirect to :{port}; }}; }}"
    );
    super::run(&rules, &[])?;
    std::thread::spawn(move || {
        super::preempt_servers();
        for accepted in listener.incoming().flatten() {
            // The server connects again if its peer is not up yet.
            drop(relay(&accepted, round_trip / 2));
        }
    });
    IS_DELAYED.store(true, Ordering::Relaxed);
    Ok(())
}

/// The processes that `start` spawns count as servers.
pub(crate) fn as_servers<T>(start: impl FnOnce() -> T) -> T {
    if !IS_DELAYED.load(Ordering::Relaxed) {
        return start();
    }
    // SAFETY: a plain system call.
    let join = |group| assert_eq!(unsafe { libc::setgid(group) }, 0, "setgid");
    join(SERVERS);
    let started = start();
    join(0);
    started
}

fn relay(accepted: &TcpStream, delay: Duration) -> io::Result<()> {
    let target = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    target.set_mark(1)?;
    target.connect(&SockRef::from(accepted).original_dst_v4()?)?;
    let target = &TcpStream::from(target);
    for (from, to) in [(accepted, target), (target, accepted)] {
        to.set_nodelay(true)?;
        let line = Delayed::new(to.try_clone()?, delay, |to| {
            drop(to.shutdown(Shutdown::Both))
        });
        let (mut from, mut buffer) = (from.try_clone()?, vec![0; 256 * 1024]);
        std::thread::spawn(move || {
            while let Ok(size @ 1..) = from.read(&mut buffer)
                && line.write(buffer[..size].to_vec())
            {}
        });
    }
    Ok(())
}
