//! An edge behind proxies: which peers it trusts, and which address a connection is attributed to.

use std::net::SocketAddr;
use std::time::Duration;

use hearth_edge::{Limits, Proxies, ProxyHeader};
use net::{Net, OsNet};
use rustls::version;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::{Harness, TIMEOUT, wait_until};
use crate::socket::{Client, HttpResponse};
use crate::tls::{Certificate, tls_connect};

const REQUEST: &[u8] = b"GET /nowhere HTTP/1.1\r\nhost: x\r\n\r\n";

/// Trusts every loopback address as a proxy.
fn trust_loopback(header: ProxyHeader) -> Proxies {
    Proxies { networks: vec!["127.0.0.0/8".parse().unwrap()], header }
}

/// Trusts only proxies on another network.
fn trust_other_network() -> Proxies {
    Proxies { networks: vec!["10.0.0.0/8".parse().unwrap()], header: ProxyHeader::ProxyV2 }
}

fn one_per_address() -> Limits {
    Limits { connections_per_address: 1, ..Limits::default() }
}

/// Returns a PROXY protocol v2 header for the client address `192.0.2.<last>`.
fn header(last: u8) -> Vec<u8> {
    let signature = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c";
    [&signature[..], &[192, 0, 2, last], &[127, 0, 0, 1], &[1, 1, 1, 187]].concat()
}

async fn open(edge: SocketAddr, header: &[u8]) -> net::Stream {
    let mut stream = OsNet.connect(edge).await.unwrap();
    stream.write_all(header).await.unwrap();
    stream
}

/// Sends a request and returns the status code, or `None` if there is no response.
async fn ask(stream: &mut net::Stream) -> Option<u16> {
    let _ = stream.write_all(REQUEST).await;
    read_status(stream).await
}

async fn read_status(stream: &mut net::Stream) -> Option<u16> {
    let mut response = vec![0; 16 * 1024];
    let read = tokio::time::timeout(TIMEOUT, stream.read(&mut response))
        .await
        .expect("a response or a close");
    let response = String::from_utf8_lossy(&response[..read.unwrap_or(0)]).into_owned();
    response.split(' ').nth(1).map(|status| status.parse().unwrap())
}

#[tokio::test]
async fn a_connection_is_attributed_to_the_address_in_the_proxy_header() {
    let harness =
        Harness::with_proxies(one_per_address(), None, trust_loopback(ProxyHeader::ProxyV2)).await;
    let edge = harness.edge.local_addr();
    let mut first = open(edge, &header(1)).await;
    let mut second = open(edge, &header(2)).await;
    assert_eq!((ask(&mut first).await, ask(&mut second).await), (Some(404), Some(404)));
    assert_eq!(
        ask(&mut open(edge, &header(1)).await).await,
        None,
        "the address has reached its connection limit"
    );
    drop(first);
    loop {
        if ask(&mut open(edge, &header(1)).await).await == Some(404) {
            break;
        }
    }
    // The proxy's own health checks are not limited.
    let local_header = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
    let mut checks = [open(edge, local_header).await, open(edge, local_header).await];
    for check in &mut checks {
        assert_eq!(ask(check).await, Some(404));
    }
}

#[tokio::test]
async fn the_proxy_header_precedes_the_tls_handshake() {
    let certificate = Certificate::new();
    let tls = Some(certificate.tls(None));
    let harness =
        Harness::with_proxies(one_per_address(), tls, trust_loopback(ProxyHeader::ProxyV2)).await;
    let client = certificate.client(&version::TLS13);
    for n in 1..4 {
        let stream = open(harness.edge.local_addr(), &header(n)).await;
        let mut stream = net::Stream::boxed(tls_connect(stream, &client).await.unwrap());
        assert_eq!(ask(&mut stream).await, Some(404));
    }
}

#[tokio::test]
async fn a_proxy_connection_without_a_valid_header_is_closed() {
    let limits = Limits { http_head_timeout: Duration::from_millis(500), ..Limits::default() };
    let harness = Harness::with_proxies(limits, None, trust_loopback(ProxyHeader::ProxyV2)).await;
    let edge = harness.edge.local_addr();
    assert_eq!(ask(&mut open(edge, b"").await).await, None);
    assert_eq!(ask(&mut open(edge, b"PROXY TCP4 192.0.2.7 127.0.0.1 1 2\r\n").await).await, None);
    let mut silent = open(edge, &header(1)[..14]).await;
    let ended = tokio::time::timeout(TIMEOUT, silent.read(&mut [0])).await.expect("it is closed");
    assert!(matches!(ended, Ok(0) | Err(_)));
}

#[tokio::test]
async fn a_proxy_header_from_an_untrusted_peer_is_rejected() {
    let certificate = Certificate::new();
    for proxies in [Proxies::default(), trust_other_network()] {
        let plain = Harness::with_proxies(one_per_address(), None, proxies.clone()).await;
        let forged = ask(&mut open(plain.edge.local_addr(), &header(1)).await).await;
        assert!(matches!(forged, None | Some(400)), "{forged:?}");
        let tls = Some(certificate.tls(None));
        let secured = Harness::with_proxies(Limits::default(), tls, proxies).await;
        let stream = open(secured.edge.local_addr(), &header(1)).await;
        let client = certificate.client(&version::TLS13);
        assert!(tls_connect(stream, &client).await.is_err());
    }
}

async fn session(harness: &Harness, forwarded_for: &str) -> Result<Client, HttpResponse> {
    let token = format!("Bearer {}", harness.token("ann"));
    let headers = [("authorization", token.as_str()), ("x-forwarded-for", forwarded_for)];
    Client::open_with(harness.edge.local_addr(), &headers).await
}

#[tokio::test]
async fn behind_an_http_proxy_sessions_are_attributed_to_the_forwarded_address() {
    let harness =
        Harness::with_proxies(one_per_address(), None, trust_loopback(ProxyHeader::ForwardedFor))
            .await;
    let ann = session(&harness, "192.0.2.1").await.unwrap();
    let _bob = session(&harness, "192.0.2.2").await.unwrap();
    // Addresses that the client put in the header come first and are ignored.
    for chain in ["192.0.2.1", "198.51.100.9, 192.0.2.1", "198.51.100.9, 192.0.2.1, 127.0.0.2"] {
        let refused = session(&harness, chain).await.err().unwrap();
        assert_eq!((refused.status, &refused.body["code"]), (429, &"rate_limited".into()));
    }
    assert_eq!(session(&harness, "nobody").await.err().unwrap().status, 400);
    drop(ann);
    wait_until("ann's session has ended", || harness.edge.status().sessions == 1).await;
    loop {
        if session(&harness, "192.0.2.1").await.is_ok() {
            break;
        }
    }
    // The proxy's connections carry the requests of many clients.
    let mut shared =
        [open(harness.edge.local_addr(), b"").await, open(harness.edge.local_addr(), b"").await];
    for stream in &mut shared {
        assert_eq!(ask(stream).await, Some(404));
    }
}

#[tokio::test]
async fn behind_an_http_proxy_unauthenticated_requests_are_limited_by_forwarded_address() {
    let limits = Limits { unauthenticated_per_minute: 1, ..Limits::default() };
    let harness =
        Harness::with_proxies(limits, None, trust_loopback(ProxyHeader::ForwardedFor)).await;
    let mut shared = open(harness.edge.local_addr(), b"").await;
    let good = harness.token("ann");
    for (client, token, status) in [
        (1, good.as_str(), 200),
        (1, "none", 401),
        (1, "none", 429),
        (1, good.as_str(), 429),
        (2, good.as_str(), 200),
        (2, "none", 401),
    ] {
        let request = format!(
            "GET /v1/limits HTTP/1.1\r\nhost: x\r\nx-forwarded-for: 192.0.2.{client}\r\n\
             authorization: Bearer {token}\r\n\r\n"
        );
        shared.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(read_status(&mut shared).await, Some(status), "{client} with {token}");
    }
}

#[tokio::test]
async fn x_forwarded_for_from_an_untrusted_peer_is_ignored() {
    let harness = Harness::with_proxies(one_per_address(), None, trust_other_network()).await;
    let _first = session(&harness, "192.0.2.1").await.unwrap();
    let mut second = open(harness.edge.local_addr(), b"").await;
    assert_eq!(ask(&mut second).await, None, "the peer address has reached its connection limit");
}
