//! The trusted proxies of an edge, as configured in `edge.toml`.

use std::net::IpAddr;
use std::str::FromStr;

use edge::{Proxies, ProxyHeader};
use ipnet::IpNet;
use serde::{Deserialize, Deserializer};

use super::config::EdgeSection;

/// An IP address or a network in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Network(IpNet);

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let network = text.parse::<IpNet>().ok().map(|network| network.trunc());
        let single_address = || text.parse::<IpAddr>().ok().map(IpNet::from);
        network
            .or_else(single_address)
            .map(Self)
            .ok_or("expected an address or network, such as 10.0.0.1, 10.0.0.0/8 or fd00::/8")
    }
}

impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The way in which proxies report the client's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ProxyProtocol {
    ProxyV2,
    XForwardedFor,
}

impl EdgeSection {
    pub(super) fn proxies(&self) -> Proxies {
        let networks = self.proxies.iter().map(|network| network.0).collect();
        let header = match self.proxy_header {
            ProxyProtocol::ProxyV2 => ProxyHeader::ProxyV2,
            ProxyProtocol::XForwardedFor => ProxyHeader::ForwardedFor,
        };
        Proxies { networks, header }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_an_address_or_a_network() {
        for (text, network) in [
            ("10.0.0.0/8", Some("10.0.0.0/8")),
            ("10.1.2.3/8", Some("10.0.0.0/8")),
            ("10.1.2.3", Some("10.1.2.3/32")),
            ("fd00::/8", Some("fd00::/8")),
            ("::1", Some("::1/128")),
            ("10.0.0.0/33", None),
            ("proxy.example.org", None),
            ("", None),
        ] {
            let network = network.map(|network| Network(network.parse().unwrap()));
            assert_eq!(text.parse().ok(), network, "{text}");
        }
    }
}
