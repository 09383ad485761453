//! The load balancers whose PROXY headers are believed.

use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use ipnet::IpNet;

/// `trustedProxies`: addresses and CIDR blocks, separated by commas. The default trusts nobody.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies(Arc<[IpNet]>);

/// An item of a list of [`Proxies`] that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is neither an IP address nor a CIDR block such as 10.0.0.0/24")]
pub struct BadProxy(String);

impl Proxies {
    /// Whether `ip` belongs to a trusted proxy.
    pub fn contains(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.0.iter().any(|block| block.contains(&ip))
    }
}

impl FromStr for Proxies {
    type Err = BadProxy;

    fn from_str(list: &str) -> Result<Self, BadProxy> {
        let block = |item: &str| {
            let single = item.parse().map(|ip: IpAddr| ip.to_canonical().into());
            // `ipnet` reads 010 as decimal, and other programs as octal.
            let address = item.split_once('/').map(|it| it.0.parse::<IpAddr>());
            let block = address.and_then(Result::ok).and_then(|_| item.parse().ok());
            single
                .ok()
                .or(block)
                .ok_or_else(|| BadProxy(item.to_owned()))
        };
        let items = list.split(',').map(str::trim).filter(|it| !it.is_empty());
        items.map(block).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_blocks_are_trusted() {
        let proxies: Proxies = " 10.0.0.0/24, 10.1.1.1,fd00::/8,".parse().unwrap();
        let trusted = ["10.0.0.9", "::ffff:10.1.1.1", "fd00::1", "10.1.1.2"];
        let trusted = trusted.map(|ip| proxies.contains(ip.parse().unwrap()));
        assert_eq!(trusted, [true, true, true, false]);
        assert_eq!("".parse(), Ok(Proxies::default()));
        for bad in [
            "lb.example",
            "10.0.*",
            "10.0.0.0/33",
            "010.0.0.0/8",
            "::1;::2",
        ] {
            assert_eq!(bad.parse::<Proxies>(), Err(BadProxy(bad.to_owned())));
        }
    }
}
