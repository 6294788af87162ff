//! Trusted proxies, which forward the client's address. Forwarded addresses from other peers are
//! ignored.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use ppp::v2::{Addresses, Command, Header};
use tokio::io::{AsyncRead, AsyncReadExt as _};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The size of the fixed part of a PROXY v2 header, which ends with the length of the rest.
const HEAD_BYTES: usize = 16;
/// Maximum size of the addresses and TLVs that follow.
const REST_BYTES_MAX: usize = 2 * 1024;

/// The trusted proxies in front of an edge.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    /// The networks of the proxies. If empty, no peer is trusted.
    pub networks: Vec<IpNet>,
    /// The header that carries the client's address.
    pub header: ProxyHeader,
}

/// The header in which proxies forward the client's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyHeader {
    /// A PROXY protocol version 2 header at the start of the connection. Connections without one
    /// are closed.
    #[default]
    ProxyV2,
    /// The `X-Forwarded-For` header. Clients share the proxy's connections, so only their sessions
    /// count against the connection limit of an address.
    ForwardedFor,
}

impl Proxies {
    fn is_trusted(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.networks.iter().any(|network| network.contains(&address))
    }

    /// Returns how a peer forwards client addresses, or `None` if it is not a trusted proxy.
    pub(super) fn header_of(&self, peer: IpAddr) -> Option<ProxyHeader> {
        self.is_trusted(peer).then_some(self.header)
    }

    /// Returns the last address in the chain that is not a trusted proxy; earlier entries can be
    /// forged. Returns the proxy's address if there is no header, and `None` if the header is
    /// malformed.
    pub(crate) fn forwarded_for(&self, proxy: IpAddr, headers: &HeaderMap) -> Option<IpAddr> {
        let mut client = proxy;
        for value in headers.get_all(FORWARDED_FOR).iter().rev() {
            for forwarded in value.to_str().ok()?.rsplit(',') {
                client = parse_address(forwarded.trim())?;
                if !self.is_trusted(client) {
                    return Some(client);
                }
            }
        }
        Some(client)
    }
}

/// Parses an address with an optional port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    bare.parse().ok().or_else(with_port)
}

/// Reads exactly the PROXY header and returns the client address. Returns `None` for the proxy's
/// own connections, such as health checks.
///
/// # Errors
/// Fails if the header is missing or malformed.
pub(crate) async fn read_header(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<IpAddr>> {
    let mut header = vec![0; HEAD_BYTES];
    stream.read_exact(&mut header).await?;
    let rest = usize::from(u16::from_be_bytes([header[HEAD_BYTES - 2], header[HEAD_BYTES - 1]]));
    if !header.starts_with(ppp::v2::PROTOCOL_PREFIX) || rest > REST_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    header.resize(HEAD_BYTES + rest, 0);
    stream.read_exact(&mut header[HEAD_BYTES..]).await?;
    let header = Header::try_from(header.as_slice())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
    Ok(match (header.command, header.addresses) {
        (Command::Local, _) => None,
        (Command::Proxy, Addresses::IPv4(addresses)) => Some(addresses.source_address.into()),
        (Command::Proxy, Addresses::IPv6(addresses)) => Some(addresses.source_address.into()),
        (Command::Proxy, Addresses::Unspecified | Addresses::Unix(_)) => None,
    })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    fn proxies() -> Proxies {
        let networks = ["10.0.0.0/8", "fd00::/8"].map(|network| network.parse().unwrap()).to_vec();
        Proxies { networks, header: ProxyHeader::ForwardedFor }
    }

    fn read(mut bytes: &[u8]) -> (io::Result<Option<IpAddr>>, usize) {
        let before = bytes.len();
        let read = read_header(&mut bytes).now_or_never().unwrap();
        (read, before - bytes.len())
    }

    fn header(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [ppp::v2::PROTOCOL_PREFIX, &[command, family], &length, rest].concat()
    }

    #[test]
    fn only_configured_networks_are_trusted_as_proxies() {
        for (peer, is_trusted) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("fd12::1", true),
            ("11.0.0.1", false),
            ("::1", false),
        ] {
            assert_eq!(proxies().header_of(peer.parse().unwrap()).is_some(), is_trusted, "{peer}");
        }
        assert!(Proxies::default().header_of("10.1.2.3".parse().unwrap()).is_none());
    }

    #[test]
    fn the_client_is_the_last_untrusted_address_of_the_chain() {
        let proxy = "10.0.0.1".parse().unwrap();
        for (values, client) in [
            (&[][..], Some("10.0.0.1")),
            (&["192.0.2.7"], Some("192.0.2.7")),
            (&["198.51.100.1, 192.0.2.7"], Some("192.0.2.7")),
            (&["nonsense, 192.0.2.7, 10.9.9.9"], Some("192.0.2.7")),
            (&["198.51.100.1", "192.0.2.7:4711,10.9.9.9"], Some("192.0.2.7")),
            (&["[2001:db8::7]:443"], Some("2001:db8::7")),
            (&["[2001:db8::7]"], Some("2001:db8::7")),
            (&["10.3.3.3, 10.2.2.2"], Some("10.3.3.3")),
            (&["192.0.2.7, unknown"], None),
            (&["192.0.2.7", ""], None),
        ] {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(FORWARDED_FOR, HeaderValue::from_static(value));
            }
            let client = client.map(|client| client.parse().unwrap());
            assert_eq!(proxies().forwarded_for(proxy, &headers), client, "{values:?}");
        }
    }

    #[test]
    fn a_header_is_read_to_its_end_and_no_further() {
        let v4 = [192, 0, 2, 7, 10, 0, 0, 1, 0, 80, 1, 187];
        let with_tlv = [&v4[..], &[4, 0, 1, 42]].concat();
        for (bytes, client) in [
            (header(0x21, 0x11, &v4), Some("192.0.2.7")),
            (header(0x21, 0x11, &with_tlv), Some("192.0.2.7")),
            (header(0x20, 0x11, &v4), None),
            (header(0x21, 0x00, &[]), None),
        ] {
            let whole = [&bytes[..], b"GET /"].concat();
            let (read, used) = read(&whole);
            assert_eq!(read.unwrap(), client.map(|client| client.parse().unwrap()));
            assert_eq!(used, bytes.len());
        }
        for bad in [
            b"GET / HTTP/1.1\r\nhost: x\r\n\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.1 80 443\r\n".to_vec(),
            header(0x11, 0x11, &v4),
            header(0x21, 0x11, &v4[..11]),
            header(0x21, 0x11, &[0; REST_BYTES_MAX + 1]),
        ] {
            assert!(read(&bad).0.is_err(), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_headers_do_not_panic(command: u8, family: u8, rest in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = read(&header(command, family, &rest));
            let _ = read(&rest);
        }
    }
}
