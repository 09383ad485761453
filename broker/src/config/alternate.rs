//! `alternateAddress` and `alternateLeaderEndpoint`: the addresses for clients in a second network.

use super::checked::endpoint_address;
use super::values::Values;
use super::{ConfigError, host_port, refused};

const OWN: &str = "alternateAddress";
const ENDPOINT: &str = "alternateLeaderEndpoint";

/// What a nameserver's `alternateListenPort` puts into routes. A member neither binds nor resolves
/// these addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alternate {
    /// Replaces `brokerIP1` and `advertisedPort`.
    pub own: Option<String>,
    /// Replaces `leaderEndpoint`.
    pub endpoint: Option<String>,
}

/// Invariant: a member has an alternate for each of its addresses, or for none. Clients cannot use
/// a route that mixes two networks.
pub(super) fn read(values: &Values) -> Result<Alternate, ConfigError> {
    let (own, endpoint) = (address(values, OWN)?, address(values, ENDPOINT)?);
    let needs_endpoint = own.is_some() && values.optional("leaderEndpoint").is_some();
    let allowed = match &endpoint {
        None if needs_endpoint => "host:port, because alternateAddress and leaderEndpoint are set",
        Some(_) if !needs_endpoint => "only together with alternateAddress and leaderEndpoint",
        Some(_) if endpoint == own => "an address that differs from alternateAddress",
        _ => return Ok(Alternate { own, endpoint }),
    };
    Err(values.rejected(ENDPOINT, allowed))
}

fn address(values: &Values, key: &'static str) -> Result<Option<String>, ConfigError> {
    let Some(text) = values.optional(key) else {
        return Ok(None);
    };
    let allowed = "one host:port that clients can connect to, with a port of 3 to 65535";
    let (host, port) = endpoint_address(text).ok_or_else(|| refused(key, text, allowed))?;
    Ok(Some(host_port(&host, port)))
}

#[cfg(test)]
mod tests {
    use raftmq_proto::properties_file::parse;

    use super::*;

    fn of(lines: &str) -> Result<Alternate, String> {
        let values = Values::from_file(&parse(lines.replace(' ', "\n").as_bytes())).unwrap();
        read(&values).map_err(|error| error.to_string())
    }

    #[test]
    fn every_address_has_an_alternate_or_none_has() {
        assert_eq!(of("leaderEndpoint=e:9"), Ok(Alternate::default()));
        let both = of("leaderEndpoint=e:9 alternateAddress=[::1]:7 alternateLeaderEndpoint=f:9");
        let Alternate { own, endpoint } = both.unwrap();
        assert_eq!([own.unwrap(), endpoint.unwrap()], ["[::1]:7", "f:9"]);
        for (lines, cause) in [
            ("alternateAddress=a", "one host:port"),
            ("alternateAddress=0.0.0.0:7", "one host:port"),
            ("alternateAddress=a:7;b:7", "one host:port"),
            ("alternateAddress=a:7 leaderEndpoint=e:9", "are set"),
            (
                "alternateLeaderEndpoint=f:9 leaderEndpoint=e:9",
                "only together",
            ),
            (
                "alternateAddress=f:9 alternateLeaderEndpoint=f:9 leaderEndpoint=e:9",
                "differs",
            ),
        ] {
            assert!(of(lines).unwrap_err().contains(cause), "{lines}");
        }
    }
}
