//! The command line. Pure.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raftmq_broker::config::keys;
use raftmq_proto::message::name;

/// The config keys that `--set` rejects, and what to use instead.
const RESERVED_KEYS: [(&str, &str); 10] = [
    ("bindAddress", "--bind"),
    ("brokerIP1", "--advertise"),
    ("advertisedPort", "--advertise"),
    ("listenPort", "--broker-port"),
    ("grpcServerPort", "--grpc-port"),
    ("storePathRootDir", "--dir"),
    ("namesrvAddr", "mqbroker"),
    ("enableDLegerCommitLog", "mqbroker"),
    ("dLegerPeers", "mqbroker"),
    ("dLegerSelfId", "mqbroker"),
];

/// What the command line asks for. Port 0 stands for a free port.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) bind: IpAddr,
    pub(super) advertised_host: String,
    pub(super) advertised_port: Option<u16>,
    pub(super) namesrv_port: u16,
    pub(super) broker_port: u16,
    pub(super) grpc_port: u16,
    pub(super) directory: Option<PathBuf>,
    pub(super) topics: Vec<Resource>,
    pub(super) groups: Vec<Resource>,
    pub(super) settings: Vec<(String, String)>,
}

/// A topic or a consumer group.
#[derive(Debug, Clone)]
pub(super) struct Resource {
    pub(super) name: String,
    /// The message type, in upper case.
    pub(super) kind: Option<String>,
}

impl Request {
    /// The address at which this process reaches one of its own ports.
    pub(super) fn local(&self, port: u16) -> String {
        SocketAddr::new(reachable(self.bind), port).to_string()
    }

    /// The address at which clients reach a port.
    pub(super) fn advertised(&self, port: u16) -> String {
        match &self.advertised_host {
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        }
    }
}

fn reachable(bind: IpAddr) -> IpAddr {
    if bind.is_unspecified() {
        Ipv4Addr::LOCALHOST.into()
    } else {
        bind
    }
}

pub(crate) fn command() -> Command {
    let option = |name, value, help| Arg::new(name).long(name).value_name(value).help(help);
    let port = |name, help| option(name, "PORT", help).value_parser(value_parser!(u16));
    let repeated = |name, value, help| option(name, value, help).action(ArgAction::Append);
    Command::new(super::PROGRAM)
        .version(env!("CARGO_PKG_VERSION"))
        .about("Runs a nameserver and a broker without replication, for tests")
        .args_override_self(true)
        .args([
            repeated(
                "topic",
                "NAME[:TYPE]",
                "Create a topic, such as orders or orders:FIFO",
            )
            .value_delimiter(',')
            .value_parser(topic),
            repeated("group", "NAME[:FIFO]", "Create a consumer group")
                .value_delimiter(',')
                .value_parser(group),
            port(
                "port",
                "Nameserver port; with 0, all ports are free ones [default: 9876]",
            ),
            port(
                "broker-port",
                "Remoting port of the broker [default: 10911]",
            ),
            port("grpc-port", "Port for the 5.x SDKs [default: 8081]"),
            option("bind", "IP", "Address to listen on [default: 127.0.0.1]")
                .value_parser(value_parser!(IpAddr)),
            option("advertise", "HOST[:PORT]", "The broker's address in routes")
                .value_parser(host_and_port),
            option(
                "dir",
                "DIRECTORY",
                "Keep the data here, instead of deleting it at exit",
            )
            .value_parser(value_parser!(PathBuf)),
            repeated("set", "KEY=VALUE", "Set a config key of the broker").value_parser(setting),
        ])
}

pub(super) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Request, clap::Error> {
    fn all<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> Vec<T> {
        matches
            .get_many(name)
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }
    let matches = command().no_binary_name(true).try_get_matches_from(words)?;
    let wants_free_ports = matches.get_one::<u16>("port") == Some(&0);
    let port = |name, default| match matches.get_one::<u16>(name) {
        Some(port) => *port,
        None if wants_free_ports => 0,
        None => default,
    };
    let bind = matches.get_one("bind").copied();
    let bind = bind.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let advertised = matches.get_one("advertise").cloned();
    let (advertised_host, advertised_port) =
        advertised.unwrap_or_else(|| (reachable(bind).to_string(), None));
    Ok(Request {
        bind,
        advertised_host,
        advertised_port,
        namesrv_port: port("port", 9876),
        broker_port: port("broker-port", 10911),
        grpc_port: port("grpc-port", 8081),
        directory: matches.get_one("dir").cloned(),
        topics: all(&matches, "topic"),
        groups: all(&matches, "group"),
        settings: all(&matches, "set"),
    })
}

fn resource(text: &str) -> Resource {
    let mut parts = text.splitn(2, ':').map(str::trim);
    Resource {
        name: parts.next().unwrap_or_default().to_owned(),
        kind: parts.next().map(str::to_ascii_uppercase),
    }
}

/// The broker checks the type.
fn topic(text: &str) -> Result<Resource, name::NameError> {
    let topic = resource(text);
    name::check_topic(&topic.name).map(|()| topic)
}

fn group(text: &str) -> Result<Resource, String> {
    let group = resource(text);
    name::check_group(&group.name).map_err(|error| error.to_string())?;
    match group.kind.as_deref() {
        None | Some("FIFO") => Ok(group),
        Some(_) => Err("only FIFO may follow the name".to_owned()),
    }
}

/// The broker checks the host.
fn host_and_port(text: &str) -> Result<(String, Option<u16>), &'static str> {
    let bare = |host: &str| host.trim().trim_matches(['[', ']']).to_owned();
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if bare(text).parse::<IpAddr>().is_err() => {
            let port = port.trim().parse().or(Err("the port must be 3 to 65535"))?;
            (bare(host), Some(port))
        }
        _ => (bare(text), None),
    };
    if host.is_empty() {
        return Err("the host is missing");
    }
    Ok((host, port))
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("the form is KEY=VALUE")?;
    let (known, _) = keys::resolve(key.trim());
    match RESERVED_KEYS.iter().find(|(it, _)| *it == known) {
        Some((_, instead)) => Err(format!("standalone sets {known} itself; use {instead}")),
        None => Ok((key.trim().to_owned(), value.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str) -> Request {
        parse(line.split_whitespace().map(OsString::from)).unwrap()
    }

    #[test]
    fn port_0_frees_the_ports_that_are_not_given() {
        let ports = |it: Request| [it.namesrv_port, it.broker_port, it.grpc_port];
        assert_eq!(ports(request("")), [9876, 10911, 8081]);
        assert_eq!(ports(request("--port 0 --grpc-port 7")), [0, 0, 7]);
    }

    #[test]
    fn clients_are_told_an_address_that_they_can_connect_to() {
        for (line, expected) in [
            ("", "127.0.0.1:7"),
            ("--bind 0.0.0.0", "127.0.0.1:7"),
            ("--bind 0.0.0.0 --bind ::1", "[::1]:7"),
            ("--advertise mq", "mq:7"),
            ("--advertise mq:90", "mq:90"),
            ("--advertise fd00::1:90", "[fd00::1:90]:7"),
            ("--advertise [fd00::1]:90", "[fd00::1]:90"),
        ] {
            let request = request(line);
            let port = request.advertised_port.unwrap_or(7);
            assert_eq!(request.advertised(port), expected);
        }
    }
}
