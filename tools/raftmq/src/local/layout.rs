//! The servers of a cluster, with their files and ports. Pure.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use super::options::Options;

/// Members of a broker group in one region.
pub(super) const MEMBERS: u32 = 3;
pub(super) const NAMESRV_PORT: u32 = 9876;

#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Server {
    #[display("namesrv")]
    Namesrv,
    /// The process with this member of every broker group.
    #[display("n{_0}")]
    Broker(u32),
}

pub(super) fn group_name(group: u32) -> String {
    format!("RaftNode0{group}")
}

/// What distinguishes the files of a further group from those of the first.
pub(super) fn group_suffix(group: u32) -> String {
    match group {
        0 => String::new(),
        _ => format!("-g{group}"),
    }
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// An absolute path.
    pub(super) dir: String,
    pub(super) options: Options,
    pub(super) is_foreground: bool,
}

impl Layout {
    pub(super) fn members(&self) -> Range<u32> {
        0..MEMBERS * self.options.regions
    }

    pub(super) fn groups(&self) -> Range<u32> {
        0..self.options.groups
    }

    pub(super) fn brokers(&self) -> impl Iterator<Item = Server> + use<> {
        self.members().map(Server::Broker)
    }

    /// The servers that the cluster starts, the nameserver first.
    pub(super) fn servers(&self) -> Vec<Server> {
        let namesrv = self.options.namesrv.is_none().then_some(Server::Namesrv);
        namesrv.into_iter().chain(self.brokers()).collect()
    }

    pub(super) fn has_standby(&self) -> bool {
        self.options.regions > 1
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        PathBuf::from(&self.dir).join(relative)
    }

    pub(super) fn config(&self, server: Server, group: u32) -> PathBuf {
        self.path(&format!("conf/{server}{}.conf", group_suffix(group)))
    }

    /// All config files of a process.
    pub(super) fn configs(&self, server: Server) -> Vec<PathBuf> {
        match server {
            Server::Namesrv => vec![self.config(server, 0)],
            Server::Broker(_) => self.groups().map(|it| self.config(server, it)).collect(),
        }
    }

    pub(super) fn output(&self, name: impl fmt::Display) -> PathBuf {
        self.path(&format!("logs/{name}.out"))
    }

    pub(super) fn pid_file(&self, name: impl fmt::Display) -> PathBuf {
        self.path(&format!("run/{name}.pid"))
    }

    /// While this file exists, brokers reject requests from the other region.
    pub(super) fn cut_marker(&self) -> PathBuf {
        self.path("run/cut")
    }

    pub(super) fn namesrv_address(&self) -> String {
        let own = || format!("127.0.0.1:{}", self.namesrv_port());
        self.options.namesrv.clone().unwrap_or_else(own)
    }

    fn port(&self, above_base: u32, default: u32) -> u32 {
        let base = self.options.port_base;
        base.map_or(default, |base| base + above_base)
    }

    /// In the foreground, the default base keeps the gRPC and console ports that RocketMQ has.
    fn well_known_port(&self, above_base: u32, default: u32) -> u32 {
        if self.is_foreground && self.namesrv_port() == NAMESRV_PORT {
            return default;
        }
        self.port(above_base, default)
    }

    pub(super) fn namesrv_port(&self) -> u32 {
        self.port(0, NAMESRV_PORT)
    }

    pub(super) fn listen_port(&self, member: u32, group: u32) -> u32 {
        self.port(11, 30911) + 10 * member + 20 * (member / MEMBERS) + 100 * group
    }

    pub(super) fn raft_port(&self, member: u32, group: u32) -> u32 {
        self.port(41, 40911) + member + 100 * group
    }

    pub(super) fn endpoint_port(&self, region: u32, group: u32) -> u32 {
        self.port(5, 30905) + 90 * region + 100 * group
    }

    pub(super) fn grpc_port(&self, region: u32) -> u32 {
        self.well_known_port(7 + 90 * region, 8081 + region)
    }

    pub(super) fn console_port(&self) -> u32 {
        self.well_known_port(8, 8080)
    }

    pub(super) fn metrics_port(&self, server: Server) -> u32 {
        match server {
            Server::Namesrv => self.port(50, 30950),
            Server::Broker(member) => self.port(51, 30951) + member,
        }
    }

    pub(super) fn highest_port(&self) -> u32 {
        let (member, group) = (self.members().end - 1, self.options.groups - 1);
        let region = member / MEMBERS;
        (self.raft_port(member, group))
            .max(self.endpoint_port(region, group))
            .max(self.grpc_port(region))
            .max(self.metrics_port(Server::Broker(member)))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::local::options::tests::options;

    pub(in crate::local) fn layout(pairs: &[(&str, &str)]) -> Layout {
        Layout {
            dir: "/d".to_owned(),
            options: options(pairs),
            is_foreground: false,
        }
    }

    #[test]
    fn the_largest_cluster_uses_no_port_twice() {
        for base in ["", "20000"] {
            let it = layout(&[("port-base", base), ("groups", "9"), ("regions", "2")]);
            let mut ports = vec![it.namesrv_port(), it.console_port()];
            ports.extend([it.grpc_port(0), it.grpc_port(1)]);
            ports.extend(
                it.servers()
                    .into_iter()
                    .map(|server| it.metrics_port(server)),
            );
            for group in it.groups() {
                let listeners = it.members().map(|member| it.listen_port(member, group));
                let endpoints = [0, 1].map(|region| it.endpoint_port(region, group));
                // Old clients send to the port two below.
                ports.extend(listeners.chain(endpoints).flat_map(|port| [port - 2, port]));
                ports.extend(it.members().map(|member| it.raft_port(member, group)));
            }
            ports.sort_unstable();
            assert!(ports.windows(2).all(|it| it[0] != it[1]), "{ports:?}");
            assert_eq!(ports.last(), Some(&it.highest_port()));
        }
    }

    #[test]
    fn the_foreground_keeps_well_known_ports_with_the_default_base() {
        let mut it = layout(&[("port-base", "9876")]);
        assert_eq!((it.grpc_port(0), it.console_port()), (9883, 9884));
        it.is_foreground = true;
        assert_eq!((it.grpc_port(0), it.console_port()), (8081, 8080));
        assert_eq!(it.listen_port(0, 0), 9887);
    }
}
