//! What a configuration takes from the process and the machine it runs on.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::PathBuf;

/// What a configuration depends on beside its text; tests pass their own.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    /// `$HOME`, for the default store folder.
    pub home: Option<PathBuf>,
    /// The account's home directory, used without `$HOME`.
    pub account_home: Option<PathBuf>,
    /// The working directory.
    pub working_dir: Option<PathBuf>,
    /// `$NAMESRV_ADDR`, used when the file names no nameserver.
    pub namesrv_addr: Option<String>,
    /// The host's name, the default broker name.
    pub host_name: Option<String>,
    /// The address other machines reach this one by, the default `brokerIP1`.
    pub address: Option<IpAddr>,
    /// What is wrong with the time zone, which `deleteWhen` counts in.
    pub time_zone: Option<String>,
    /// `$ROCKETMQ_HOME`, below which the ACL files are.
    pub rocketmq_home: Option<PathBuf>,
    /// `$RMQ_PROXY_HOME`, below which the proxy's config file is.
    pub proxy_home: Option<PathBuf>,
    /// `$RAFTMQ_TRY_CUT`, the file with which `fast-try.sh` cuts the link between regions.
    pub cut_marker: Option<PathBuf>,
    /// Java's `-D` options, from `$JAVA_OPT` and `$JAVA_OPT_EXT`; later ones win.
    pub java_properties: Vec<(String, String)>,
}

impl Environment {
    /// The environment of this process.
    pub fn of_process() -> Environment {
        let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
        let path = |name| {
            std::env::var_os(name)
                .filter(|it| !it.is_empty())
                .map(PathBuf::from)
        };
        Environment {
            home: path("HOME"),
            // System accounts often have a home that does not exist, such as /nonexistent.
            account_home: std::env::home_dir().filter(|home| home.is_dir()),
            working_dir: std::env::current_dir().ok(),
            namesrv_addr: std::env::var("NAMESRV_ADDR").ok(),
            host_name: host_name
                .map(|name| name.trim().to_owned())
                .filter(|name| !name.is_empty()),
            address: routed_address(),
            time_zone: crate::base::time::unknown_zone(),
            rocketmq_home: path("ROCKETMQ_HOME"),
            proxy_home: path("RMQ_PROXY_HOME"),
            cut_marker: path("RAFTMQ_TRY_CUT"),
            java_properties: raftmq_tls::java_properties(),
        }
    }

    /// The value of a `-D` option, unless it is empty.
    pub(super) fn java_property(&self, name: &str) -> Option<&str> {
        let (_, value) = self.java_properties.iter().rfind(|(key, _)| key == name)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }
}

/// The source address of packets to other machines. Connecting a datagram socket sends nothing.
pub(crate) fn routed_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((Ipv4Addr::new(198, 51, 100, 1), 9)).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_unspecified())
}
