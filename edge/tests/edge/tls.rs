//! TLS termination at the edge, from a client's point of view.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hearth_edge::{Limits, Tls, TlsError};
use net::{Net, OsNet};
use rustls::crypto::ring::default_provider;
use rustls::{ClientConfig, HandshakeKind, RootCertStore, SupportedProtocolVersion, version};
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::harness::{Harness, TIMEOUT, wait_until};
use crate::socket::Client;

const NAME: &str = "edge.example.org";
const SECRET: &str = "0123456789abcdef0123456789abcdef";
const NEXT_SECRET: &str = "fedcba9876543210fedcba9876543210";

/// A self-signed certificate.
pub(crate) struct Certificate {
    der: CertificateDer<'static>,
    pem: String,
    key: String,
}

impl Certificate {
    pub(crate) fn new() -> Self {
        let generated = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
        let (der, pem) = (generated.cert.der().clone(), generated.cert.pem());
        Self { der, pem, key: generated.signing_key.serialize_pem() }
    }

    pub(crate) fn tls(&self, tickets: Option<&str>) -> Tls {
        Tls::from_pem(&self.pem, &self.key, tickets).unwrap()
    }

    /// Returns a client configuration that trusts this certificate and supports only one TLS
    /// version.
    pub(crate) fn client(&self, protocol: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone()).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[protocol])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        Arc::new(config)
    }
}

pub(crate) async fn tls_connect(
    stream: net::Stream,
    config: &Arc<ClientConfig>,
) -> std::io::Result<TlsStream<net::Stream>> {
    let name = ServerName::try_from(NAME).unwrap();
    TlsConnector::from(config.clone()).connect(name, stream).await
}

async fn connect(
    edge: SocketAddr,
    config: &Arc<ClientConfig>,
) -> std::io::Result<TlsStream<net::Stream>> {
    tls_connect(OsNet.connect(edge).await?, config).await
}

/// Sends a request, expects a 404, and returns whether the handshake was full or resumed.
async fn handshake_kind(edge: SocketAddr, config: &Arc<ClientConfig>) -> Option<HandshakeKind> {
    let mut stream = connect(edge, config).await.unwrap();
    stream.write_all(b"GET /nowhere HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut response = [0; 12];
    stream.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 404");
    stream.get_ref().1.handshake_kind()
}

async fn session(harness: &Harness, config: &Arc<ClientConfig>, user: &str) -> Client {
    let stream = connect(harness.edge.local_addr(), config).await.unwrap();
    let token = format!("Bearer {}", harness.token(user));
    let headers = [("authorization", token.as_str())];
    let mut client = Client::open_over(net::Stream::boxed(stream), &headers).await.unwrap();
    assert_eq!(client.next().await.unwrap()["type"], "hello");
    client
}

#[tokio::test]
async fn both_tls_versions_work_and_large_responses_arrive_intact() {
    let certificate = Certificate::new();
    let harness = Harness::with_tls(Limits::default(), Some(certificate.tls(None))).await;
    let group = harness.group("ann", &["bob"]);
    let mut ann = session(&harness, &certificate.client(&version::TLS13), "ann").await;
    let mut bob = session(&harness, &certificate.client(&version::TLS12), "bob").await;
    let body = "x".repeat(16_000);
    for n in 0..60 {
        ann.send_message(group, &format!("m{n}"), &body).await;
        assert_eq!(ann.next_of("message.ack").await["payload"]["seq"], n + 1);
    }
    for n in 0..60 {
        assert_eq!(bob.next_of("message.new").await["payload"]["seq"], n + 1);
    }
    // Request a page of about one megabyte.
    bob.sync(group, 0).await;
    let (seqs, _) = bob.synced().await;
    assert_eq!(seqs, (1..=60).collect::<Vec<u64>>());
}

#[tokio::test]
#[allow(clippy::disallowed_types, reason = "the test needs a socket with a small receive buffer")]
async fn a_client_that_pauses_reading_still_receives_every_byte() {
    let certificate = Certificate::new();
    let limits = Limits {
        heartbeat: Duration::from_secs(3_600),
        outbox_bytes: 64 * 1024 * 1024,
        outbox_events: 10_000,
        ..Limits::default()
    };
    let harness = Harness::with_tls(limits, Some(certificate.tls(None))).await;
    let group = harness.group("ann", &["bob"]);
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4 * 1024).unwrap();
    let tcp = socket.connect(harness.edge.local_addr()).await.unwrap();
    let stream = tls_connect(tcp.into(), &certificate.client(&version::TLS13)).await.unwrap();
    let token = format!("Bearer {}", harness.token("bob"));
    let headers = [("authorization", token.as_str())];
    let mut bob = Client::open_over(net::Stream::boxed(stream), &headers).await.unwrap();
    assert_eq!(bob.next().await.unwrap()["type"], "hello");
    let body = "x".repeat(16_000);
    // More data than the kernel buffers for a socket.
    for n in 0..600 {
        harness.send_message("ann", group, &format!("m{n}"), &body);
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    for n in 0..600 {
        assert_eq!(bob.next_of("message.new").await["payload"]["seq"], n + 1);
    }
}

#[tokio::test]
async fn a_tls_session_resumes_at_any_edge_that_has_the_ticket_secret() {
    let certificate = Certificate::new();
    let both = format!("{NEXT_SECRET}\n{SECRET}\n");
    let first = Harness::with_tls(Limits::default(), Some(certificate.tls(Some(SECRET)))).await;
    let second = Harness::with_tls(Limits::default(), Some(certificate.tls(Some(&both)))).await;
    let standalone = Harness::with_tls(Limits::default(), Some(certificate.tls(None))).await;
    let [first, second, standalone] =
        [&first, &second, &standalone].map(|harness| harness.edge.local_addr());
    for protocol in [&version::TLS13, &version::TLS12] {
        let client = certificate.client(protocol);
        assert_eq!(handshake_kind(first, &client).await, Some(HandshakeKind::Full));
        assert_eq!(
            handshake_kind(second, &client).await,
            Some(HandshakeKind::Resumed),
            "{protocol:?}"
        );
        // The second edge encrypts tickets with the next secret, which the first edge does not have
        // yet.
        let client = certificate.client(protocol);
        assert_eq!(handshake_kind(second, &client).await, Some(HandshakeKind::Full));
        assert_eq!(handshake_kind(first, &client).await, Some(HandshakeKind::Full));
        let client = certificate.client(protocol);
        assert_eq!(handshake_kind(standalone, &client).await, Some(HandshakeKind::Full));
        assert_eq!(handshake_kind(standalone, &client).await, Some(HandshakeKind::Resumed));
        assert_eq!(handshake_kind(first, &client).await, Some(HandshakeKind::Full));
    }
}

#[tokio::test]
async fn a_new_certificate_applies_to_new_clients_and_keeps_existing_connections() {
    let (old, new) = (Certificate::new(), Certificate::new());
    let harness = Harness::with_tls(Limits::default(), Some(old.tls(None))).await;
    let edge = harness.edge.local_addr();
    let mut ann = session(&harness, &old.client(&version::TLS13), "ann").await;
    harness.edge.renew_tls(new.tls(None));
    assert_eq!(handshake_kind(edge, &new.client(&version::TLS13)).await, Some(HandshakeKind::Full));
    assert!(connect(edge, &old.client(&version::TLS13)).await.is_err());
    ann.send(json!({"type": "ping", "id": "p"})).await;
    assert_eq!(ann.next().await.unwrap()["type"], "pong");
}

#[tokio::test]
async fn plaintext_and_stalled_handshakes_are_closed_and_do_not_block_others() {
    let certificate = Certificate::new();
    let limits = Limits {
        http_connections: 4,
        http_head_timeout: Duration::from_millis(500),
        ..Limits::default()
    };
    let harness = Harness::with_tls(limits, Some(certificate.tls(None))).await;
    let edge = harness.edge.local_addr();
    let mut plain = OsNet.connect(edge).await.unwrap();
    plain.write_all(b"GET /nowhere HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(TIMEOUT, plain.read_to_end(&mut rest))
        .await
        .expect("the connection closes");
    assert!(ended.is_err() || !rest.starts_with(b"HTTP"), "{rest:?}");
    let mut stalled = Vec::new();
    for _ in 0..20 {
        let mut tcp = OsNet.connect(edge).await.unwrap();
        // The start of a record with a 256-byte ClientHello whose remainder never arrives.
        tcp.write_all(&[22, 3, 1, 1, 0, 1]).await.unwrap();
        stalled.push(tcp);
    }
    handshake_kind(edge, &certificate.client(&version::TLS13)).await;
    for tcp in &mut stalled {
        let ended = tokio::time::timeout(TIMEOUT, tcp.read_to_end(&mut Vec::new())).await;
        ended.expect("it is closed").ok();
    }
    let client = certificate.client(&version::TLS13);
    let mut sessions = Vec::new();
    for _ in 0..8 {
        sessions.push(session(&harness, &client, "ann").await);
    }
    wait_until("all sessions are open", || harness.edge.status().sessions == 8).await;
}

#[test]
fn an_unusable_certificate_is_rejected_with_the_reason() {
    let (certificate, other) = (Certificate::new(), Certificate::new());
    let Certificate { pem, key, .. } = &certificate;
    let old = {
        let mut params = rcgen::CertificateParams::new([NAME.to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
        params.self_signed(&rcgen::KeyPair::from_pem(key).unwrap()).unwrap().pem()
    };
    let refused = |chain: &str, key: &str, tickets| Tls::from_pem(chain, key, tickets).unwrap_err();
    assert!(matches!(refused("", key, None), TlsError::Certificate));
    assert!(matches!(refused(pem, "", None), TlsError::Key));
    assert!(matches!(refused(pem, &other.key, None), TlsError::Mismatch));
    assert!(matches!(refused(&old, key, None), TlsError::Expired));
    for tickets in ["", "short", &format!("{SECRET}\nshort"), &format!("{SECRET}\n").repeat(5)] {
        assert!(matches!(refused(pem, key, Some(tickets)), TlsError::Tickets), "{tickets:?}");
    }
}
