//! Chooses the ports before the servers start, because each server's config names the others'.
//!
//! Invariant: no other process is given a port between its choice and its use. A socket stays bound
//! to it without listening, and Linux lets a server with `SO_REUSEADDR` listen there all the same.

use std::io;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, Result, bail};
use tokio::net::TcpSocket;

use super::arguments::Request;

/// The broker also listens this far below its port, for the VIP channel of old clients.
const VIP_DISTANCE: u16 = 2;
const PAIR_ATTEMPTS: usize = 100;

pub(super) struct Ports {
    pub(super) namesrv: u16,
    pub(super) broker: u16,
    pub(super) grpc: u16,
    pub(super) raft: u16,
    _reserved: Reservations,
}

impl Ports {
    pub(super) fn reserve(request: &Request) -> Result<Ports> {
        let mut reserved = Reservations {
            ip: request.bind,
            sockets: Vec::new(),
        };
        Ok(Ports {
            namesrv: reserved.given_or_free(request.namesrv_port)?,
            broker: match request.broker_port {
                0 => reserved.free_pair()?,
                given => given,
            },
            grpc: reserved.given_or_free(request.grpc_port)?,
            raft: reserved.free()?,
            _reserved: reserved,
        })
    }
}

struct Reservations {
    ip: IpAddr,
    sockets: Vec<TcpSocket>,
}

impl Reservations {
    fn given_or_free(&mut self, port: u16) -> Result<u16> {
        if port == 0 { self.free() } else { Ok(port) }
    }

    fn free(&mut self) -> Result<u16> {
        let ip = self.ip;
        let port = self.bind(0);
        port.with_context(|| format!("cannot listen on {ip} (--bind)"))
    }

    fn free_pair(&mut self) -> Result<u16> {
        for _ in 0..PAIR_ATTEMPTS {
            let port = self.free()?;
            if port > VIP_DISTANCE && self.bind(port - VIP_DISTANCE).is_ok() {
                return Ok(port);
            }
        }
        bail!("found no pair of free ports for the broker; use --broker-port")
    }

    fn bind(&mut self, port: u16) -> io::Result<u16> {
        let socket = match self.ip {
            IpAddr::V4(_) => TcpSocket::new_v4()?,
            IpAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // The option is set afterwards, so that binding fails on another process's reservation.
        socket.bind(SocketAddr::new(self.ip, port))?;
        socket.set_reuseaddr(true)?;
        let port = socket.local_addr()?.port();
        self.sockets.push(socket);
        Ok(port)
    }
}
