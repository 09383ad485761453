//! `brokerIP1` and `advertisedPort`: the address that clients are told.

use std::net::{Ipv6Addr, SocketAddr};

use super::checked::{endpoint_address, is_host};
use super::values::Values;
use super::{ConfigError, host_port, refused};

/// The key of the advertised host.
pub const HOST: &str = "brokerIP1";
/// The key of the advertised port.
pub const PORT: &str = "advertisedPort";
/// Longest name in DNS.
const NAME_MAX: usize = 253;

/// The address that clients are told. Behind NAT it is not one that this member binds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertised {
    /// `brokerIP1`: a name or an IP address, without brackets. A name may not resolve yet.
    pub host: String,
    /// `advertisedPort`, by default `listenPort`. Clients derive the fast port by subtracting two.
    pub port: u16,
}

impl Advertised {
    /// `host:port`.
    pub fn address(&self) -> String {
        host_port(&self.host, self.port)
    }

    /// The address of the HA server. Nothing listens there, but nameservers require the field.
    pub fn ha_address(&self) -> String {
        host_port(&self.host, self.port.saturating_add(1))
    }
}

pub(super) fn advertised(values: &mut Values) -> Result<Advertised, ConfigError> {
    if !values.is_given(PORT) {
        values.set(PORT, values.text("listenPort").to_owned());
    }
    let Ok(port @ 3..) = values.text(PORT).parse::<u16>() else {
        let allowed = "3 to 65535 (the VIP channel uses the port two below)";
        return Err(values.rejected(PORT, allowed));
    };
    let host = values.text(HOST).trim_matches(['[', ']']).to_owned();
    let advertised = Advertised { host, port };
    let host = &advertised.host;
    match advertised.address().parse::<SocketAddr>() {
        Ok(address) if address.ip().is_unspecified() => values.warnings.push(format!(
            "configuration key {HOST} = '{host}' is not an address that clients can connect to; \
             to choose the listen address, set bindAddress"
        )),
        Ok(_) => {}
        Err(_) if is_name(host) || has_zone(host) => {}
        Err(_) => {
            let shown: String = host.escape_debug().take(NAME_MAX).collect();
            let allowed = "an IP address or a host name, without a port (that is advertisedPort)";
            return Err(refused(HOST, &shown, allowed));
        }
    }
    let endpoint = values.optional("leaderEndpoint").and_then(endpoint_address);
    if endpoint.is_some_and(|other| other.0.eq_ignore_ascii_case(host) && other.1 == port) {
        let allowed = format!(
            "{} is the leaderEndpoint, and each member needs an address of its own",
            advertised.address()
        );
        return Err(values.rejected(PORT, &allowed));
    }
    Ok(advertised)
}

/// Digits and dots alone are a mistyped IP address, for which a member must not wait.
fn is_name(host: &str) -> bool {
    let is_numeric = host.chars().all(|c| c.is_ascii_digit() || c == '.');
    host.len() <= NAME_MAX && is_host(host) && !is_numeric
}

/// Whether this is an IPv6 address with an interface, such as `fe80::1%eth0`.
fn has_zone(host: &str) -> bool {
    host.split_once('%')
        .is_some_and(|(ip, zone)| ip.parse::<Ipv6Addr>().is_ok() && is_name(zone))
}

#[cfg(test)]
mod tests {
    use super::super::checked::{Environment, read};
    use super::super::of_text;
    use super::super::running::ChangeError;

    #[test]
    fn the_advertised_port_defaults_to_the_bound_one() {
        for (text, address) in [
            ("brokerIP1=10.0.0.1", "10.0.0.1:2000"),
            (
                "brokerIP1=[fd00::1]\nadvertisedPort=65535",
                "[fd00::1]:65535",
            ),
            ("brokerIP1=fe80::1%eth0", "[fe80::1%eth0]:2000"),
            ("brokerIP1=late.invalid\nadvertisedPort=3", "late.invalid:3"),
        ] {
            let node = of_text(&format!("listenPort=2000\n{text}")).node;
            assert_eq!(node.advertised.get().address(), address);
            assert_eq!(node.listen.port, 2000);
        }
    }

    #[test]
    fn addresses_that_can_never_work_are_rejected() {
        let endpoint = "brokerIP1=lb\nleaderEndpoint=LB:900\n";
        for (line, part) in [
            ("brokerIP1=10.0.0.256", "brokerIP1 = '10.0.0.256'"),
            ("brokerIP1=10.0.0.1:10911", "without a port"),
            ("brokerIP1=a;b", "brokerIP1 = 'a;b'"),
            ("brokerIP1=a\\nb", "brokerIP1 = 'a\\nb'"),
            ("advertisedPort=2", "3 to 65535"),
            ("advertisedPort=65536", "advertisedPort = '65536'"),
            ("advertisedPort=900", "lb:900 is the leaderEndpoint"),
        ] {
            let text = format!("{endpoint}{line}");
            let error = read(text.as_bytes(), &[], &Environment::default()).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
            let running = of_text(endpoint).node.advertised;
            let error = running.owner().check(line.as_bytes()).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
        }
    }

    #[test]
    fn a_changed_listen_port_is_advertised_but_never_bound() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("b.conf");
        std::fs::write(&file, "listenPort=2000\n").unwrap();
        let running = of_text("listenPort=2000\n").node.advertised;
        let request = b"brokerIP1=10.0.0.1\nlistenPort=3000";
        running.owner().change(request, Some(&file), 0).unwrap();
        assert_eq!(running.get().address(), "10.0.0.1:3000");
        let restarted = of_text(&std::fs::read_to_string(&file).unwrap()).node;
        assert_eq!(*restarted.advertised.get(), *running.get());
        assert_eq!(restarted.listen.port, 2000);
    }

    #[test]
    fn the_black_list_protects_the_port_under_both_names() {
        let names = ["listenPort", "advertisedPort"];
        for listed in names {
            let running = of_text(&format!("configBlackList={listed}"))
                .node
                .advertised;
            for key in names {
                let error = running.owner().check(format!("{key}=3000").as_bytes());
                assert!(matches!(error, Err(ChangeError::Forbidden { .. })));
            }
        }
    }
}
