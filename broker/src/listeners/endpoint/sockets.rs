//! The sockets that the leader listens on at its endpoint, shared by the members of a group on one machine.
//!
//! The system keeps a listening socket for as long as any process has it. So when the leader dies, clients that connect to its
//! endpoint are not refused: they wait in the socket's queue until the next leader, which has the same socket, accepts them.
//! Members ask the leader for the socket over a Unix socket with an abstract name. Only processes on the same machine, in the
//! same network namespace, find that name: other members share nothing.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use rustix::cmsg_space;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType, bind, connect,
    listen, recvmsg, sendmsg, socket_with, sockopt,
};

/// How long a member may take to give its sockets. On the same machine it answers at once, unless its process is frozen.
const ANSWER_WITHIN: Duration = Duration::from_millis(100);
/// Members that may wait to be given the sockets.
const ASKING_MAX: i32 = 16;

/// The name under which a member of a group gives its sockets away.
pub(crate) fn name(group: &str, port: u16, member: u64) -> String {
    format!("raftmq/{group}/{port}/n{member}")
}

/// Listens for processes that ask for the sockets; nonblocking.
///
/// # Errors
/// When the name is taken.
pub(crate) fn give_at(name: &str) -> io::Result<UnixListener> {
    let socket = unix_socket()?;
    bind(&socket, &address_of(name)?)?;
    listen(&socket, ASKING_MAX)?;
    Ok(UnixListener::from(socket))
}

/// Gives the sockets to the process that asked, if it belongs to the same user.
pub(crate) fn give(asking: impl AsFd, sockets: &[TcpListener]) -> io::Result<()> {
    require_same_user(&asking)?;
    let sockets = Vec::from_iter(sockets.iter().map(AsFd::as_fd));
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !control.push(SendAncillaryMessage::ScmRights(&sockets)) {
        return Err(io::Error::other(
            "the control message buffer is too small for the sockets",
        ));
    }
    sendmsg(
        asking,
        &[IoSlice::new(b"2")],
        &mut control,
        SendFlags::NOSIGNAL,
    )?;
    Ok(())
}

/// Asks the member with this name for its sockets, and checks that they listen at these addresses. Takes [`ANSWER_WITHIN`] at
/// most.
///
/// # Errors
/// When no process has the name, when it does not answer or has no sockets, or when its sockets listen elsewhere.
pub(crate) fn ask(name: &str, addresses: &[SocketAddr]) -> io::Result<Vec<TcpListener>> {
    let socket = unix_socket()?;
    // The socket is nonblocking: connecting to a frozen member whose queue is full fails instead of waiting.
    connect(&socket, &address_of(name)?)?;
    require_same_user(&socket)?;
    rustix::io::ioctl_fionbio(&socket, false)?;
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(ANSWER_WITHIN))?;
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut text = [0];
    let mut text = [IoSliceMut::new(&mut text)];
    recvmsg(&socket, &mut text, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut given: Vec<OwnedFd> = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(sockets) = message {
            given.extend(sockets);
        }
    }
    if given.len() != addresses.len() {
        return Err(io::Error::other(format!(
            "received an unexpected number of sockets: {}",
            given.len()
        )));
    }
    let sockets = Vec::from_iter(given.into_iter().map(TcpListener::from));
    for (listener, address) in sockets.iter().zip(addresses) {
        if !sockopt::socket_acceptconn(listener)? || listener.local_addr()? != *address {
            return Err(io::Error::other(format!(
                "the received socket does not listen on {address}"
            )));
        }
    }
    Ok(sockets)
}

fn address_of(name: &str) -> io::Result<SocketAddrUnix> {
    Ok(SocketAddrUnix::new_abstract_name(name.as_bytes())?)
}

fn unix_socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(socket_with(
        AddressFamily::UNIX,
        SocketType::STREAM,
        flags,
        None,
    )?)
}

/// An abstract name has no permissions: a process of any user can take it, or connect to it.
fn require_same_user(socket: &impl AsFd) -> io::Result<()> {
    let theirs = sockopt::socket_peercred(socket)?.uid;
    if theirs == rustix::process::geteuid() {
        return Ok(());
    }
    let text = format!(
        "the peer process belongs to another user (uid {})",
        theirs.as_raw()
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;
    use crate::listeners::ports::Pair;

    fn pair() -> (Pair, [SocketAddr; 2]) {
        let any = || TcpListener::bind("127.0.0.1:0").unwrap();
        let pair = [any(), any()];
        let addresses = [pair[0].local_addr().unwrap(), pair[1].local_addr().unwrap()];
        (pair, addresses)
    }

    fn own_name(of: &str) -> String {
        name(of, 1, u64::from(std::process::id()))
    }

    /// What a process gets that asks the owner of `pair` once.
    fn ask_for(
        pair: &Pair,
        name: &str,
        addresses: [SocketAddr; 2],
    ) -> io::Result<Vec<TcpListener>> {
        let giving = give_at(name).unwrap();
        giving.set_nonblocking(false).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| give(giving.accept().unwrap().0, pair).unwrap());
            ask(name, &addresses)
        })
    }

    /// A client that connects while the first owner is gone is accepted by the process that was given the sockets.
    #[test]
    fn a_queue_outlives_the_process_that_bound_it() {
        let (first, addresses) = pair();
        let name = own_name("outlives");
        let given = ask_for(&first, &name, addresses).unwrap();
        drop(first);
        let client = TcpStream::connect(addresses[1]).unwrap();
        let (_, peer) = given[1].accept().unwrap();
        assert_eq!(peer, client.local_addr().unwrap());
        drop(given);
        assert!(TcpStream::connect(addresses[1]).is_err());
    }

    #[test]
    fn nobody_answers_there() {
        let (_pair, addresses) = pair();
        let name = own_name("nobody");
        let error = ask(&name, &addresses).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        // Frozen: it has the name and says nothing, however often it is asked.
        let _frozen = give_at(&name).unwrap();
        for _ in 0..3 {
            assert_eq!(
                ask(&name, &addresses).unwrap_err().kind(),
                io::ErrorKind::WouldBlock
            );
        }
        assert_eq!(give_at(&name).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn sockets_of_something_else_are_not_taken() {
        let (first, _) = pair();
        let (_other, addresses) = pair();
        let name = own_name("else");
        let error = ask_for(&first, &name, addresses).unwrap_err();
        assert!(
            error.to_string().contains("does not listen on 127.0.0.1:"),
            "{error}"
        );
    }
}
