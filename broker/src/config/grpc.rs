//! The keys of the gRPC API.

use std::net::SocketAddr;
use std::time::Duration;

use super::checked::ip_of;
use super::values::Values;
use super::{ConfigError, ListenConfig, refused};

/// The key of the process's own port.
pub(crate) const PORT_KEY: &str = "grpcServerPort";
/// The key of the port that only the leader serves.
pub(crate) const ENDPOINT_KEY: &str = "leaderEndpointGrpcPort";

/// Where gRPC clients connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcConfig {
    /// `grpcServerPort` at `bindAddress`; `None` for port 0.
    pub address: Option<SocketAddr>,
    /// Whether `grpcServerPort` is set. Only then is a port in use an error.
    pub is_given: bool,
    /// `leaderEndpointGrpcPort` at `leaderEndpointBindAddress`, else at `bindAddress`.
    pub endpoint: Option<SocketAddr>,
    /// `minInvisibleTimeMillsForRecv`.
    pub invisible_min: Duration,
    /// `defaultInvisibleTimeMills`.
    pub renewed_invisible: Duration,
    /// `enableTopicMessageTypeCheck`.
    pub checks_message_type: bool,
}

impl GrpcConfig {
    /// Whether this config opens a gRPC port.
    pub(crate) fn is_on(&self) -> bool {
        self.address.is_some() || self.endpoint.is_some()
    }
}

/// `taken` are the member's other ports.
pub(super) fn grpc(
    values: &mut Values,
    listen: &ListenConfig,
    taken: &[u16],
) -> Result<GrpcConfig, ConfigError> {
    let is_given = values.is_given(PORT_KEY);
    let endpoint = port(values, ENDPOINT_KEY, taken)?;
    let taken = [taken, endpoint.as_slice()].concat();
    let own = match port(values, PORT_KEY, &taken) {
        // The default yields to a port that is configured for something else.
        Err(_) if !is_given => None,
        own => own?,
    };
    let endpoint_ip = match values.optional("leaderEndpointBindAddress") {
        Some(_) => ip_of(values, "leaderEndpointBindAddress")?,
        None => listen.bind,
    };
    Ok(GrpcConfig {
        address: own.map(|port| SocketAddr::new(listen.bind, port)),
        is_given,
        endpoint: endpoint.map(|port| SocketAddr::new(endpoint_ip, port)),
        invisible_min: values.millis("minInvisibleTimeMillsForRecv", 1, 43_200_000),
        renewed_invisible: values.millis("defaultInvisibleTimeMills", 10_000, 43_200_000),
        checks_message_type: values.flag("enableTopicMessageTypeCheck"),
    })
}

fn port(values: &Values, key: &'static str, taken: &[u16]) -> Result<Option<u16>, ConfigError> {
    let text = values.text(key);
    match raftmq_proto::properties_file::integer::<u16>(text) {
        Some(0) => Ok(None),
        Some(port) if !taken.contains(&port) => Ok(Some(port)),
        _ => {
            let allowed = format!("0 (off), or 1 to 65535 except this member's ports {taken:?}");
            Err(refused(key, text, &allowed))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::checked::{Environment, read};

    fn ports(text: &str) -> Result<[Option<u16>; 2], String> {
        let config = read(text.as_bytes(), &[], &Environment::default());
        let grpc = config.map_err(|error| error.to_string())?.node.grpc;
        Ok([grpc.address, grpc.endpoint].map(|it| Some(it?.port())))
    }

    #[test]
    fn the_default_port_yields_and_a_configured_one_must_be_distinct() {
        assert_eq!(ports(""), Ok([Some(8081), None]));
        assert_eq!(ports("grpcServerPort=0"), Ok([None, None]));
        assert_eq!(ports("listenPort=8083"), Ok([None, None]));
        assert_eq!(ports("leaderEndpointGrpcPort=8081"), Ok([None, Some(8081)]));
        for bad in [
            "grpcServerPort=10911",
            "grpcServerPort=65536",
            "leaderEndpointGrpcPort=-1",
            "grpcServerPort=900\nleaderEndpointGrpcPort=900",
        ] {
            assert!(ports(bad).unwrap_err().contains("0 (off)"), "{bad}");
        }
    }
}
