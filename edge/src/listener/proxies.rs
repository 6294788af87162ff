//! Proxies in front of an edge, which tell whose connection it is. Nobody else is believed.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use ppp::v2::{Addresses, Command, Header};
use tokio::io::{AsyncRead, AsyncReadExt as _};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// Before the length of the rest.
const HEAD_BYTES: usize = 16;
/// Addresses, and what proxies like to add, bytes.
const REST_BYTES_MAX: usize = 2 * 1024;

/// The proxies in front of an edge.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    /// Where they are. Nobody is one if this is empty.
    pub networks: Vec<IpNet>,
    /// How they tell a client's address.
    pub tell: ProxiesTell,
}

/// How proxies tell a client's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxiesTell {
    /// By a PROXY protocol header, version 2, before all else. A connection without one is closed.
    #[default]
    ProxyV2,
    /// By `X-Forwarded-For`. A proxy's connections are then shared by many, and only sessions count
    /// for an address.
    ForwardedFor,
}

impl Proxies {
    fn has(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.networks.iter().any(|network| network.contains(&address))
    }

    /// How this peer tells for whom it speaks; none when it is no proxy.
    pub(super) fn header_of(&self, peer: IpAddr) -> Option<ProxiesTell> {
        self.has(peer).then_some(self.tell)
    }

    /// For whom a proxy speaks: the last in the chain that is no proxy, for what stands before it
    /// anybody can write. Without the header, the proxy itself. None when it is garbled.
    pub(crate) fn forwarded_for(&self, proxy: IpAddr, headers: &HeaderMap) -> Option<IpAddr> {
        let mut client = proxy;
        for value in headers.get_all(FORWARDED_FOR).iter().rev() {
            for forwarded in value.to_str().ok()?.rsplit(',') {
                client = address(forwarded.trim())?;
                if !self.has(client) {
                    return Some(client);
                }
            }
        }
        Some(client)
    }
}

/// An address, with or without a port.
fn address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    bare.parse().ok().or_else(with_port)
}

/// Reads the header of a proxy, and nothing beyond it. None: the proxy speaks for itself, as for a
/// check of its own.
///
/// # Errors
/// When there is none, or it is garbled.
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
        (Command::Proxy, Addresses::IPv4(ends)) => Some(ends.source_address.into()),
        (Command::Proxy, Addresses::IPv6(ends)) => Some(ends.source_address.into()),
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
        Proxies { networks, tell: ProxiesTell::ForwardedFor }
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
    fn who_is_a_proxy_is_said_by_the_configuration() {
        for (peer, is_one) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("fd12::1", true),
            ("11.0.0.1", false),
            ("::1", false),
        ] {
            assert_eq!(proxies().header_of(peer.parse().unwrap()).is_some(), is_one, "{peer}");
        }
        assert!(Proxies::default().header_of("10.1.2.3".parse().unwrap()).is_none());
    }

    #[test]
    fn of_a_chain_the_last_that_is_no_proxy_counts() {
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
        let more = [&v4[..], &[4, 0, 1, 42]].concat();
        for (bytes, client) in [
            (header(0x21, 0x11, &v4), Some("192.0.2.7")),
            (header(0x21, 0x11, &more), Some("192.0.2.7")),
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
        fn no_bytes_make_it_panic(command: u8, family: u8, rest in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = read(&header(command, family, &rest));
            let _ = read(&rest);
        }
    }
}
