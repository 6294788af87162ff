//! Clients over TLS that check no certificate: it is the server that is measured.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme, StreamOwned,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Takes everybody for the server, and never returns with a ticket.
pub(crate) fn client() -> Arc<ClientConfig> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anybody))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

/// A connection whose handshake is done.
pub(crate) struct TlsWire(pub(crate) StreamOwned<ClientConnection, TcpStream>);

impl TlsWire {
    pub(crate) fn connect(server: &str, config: &Arc<ClientConfig>) -> Self {
        let mut stream = TcpStream::connect(server).unwrap();
        stream.set_nodelay(true).unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let mut connection = ClientConnection::new(config.clone(), name).unwrap();
        while connection.is_handshaking() {
            connection.complete_io(&mut stream).unwrap();
        }
        Self(StreamOwned::new(connection, stream))
    }

    /// A session that has had its `hello` and one exchange.
    pub(crate) fn session(base: &str, token: &str, config: &Arc<ClientConfig>) -> Self {
        let Ok(mut wire) = Self::hello(base, token, config) else { panic!("told to come later") };
        let ping = br#"{"type":"ping","id":"1"}"#;
        let head = [0x81, 0x80 | u8::try_from(ping.len()).unwrap(), 0, 0, 0, 0];
        wire.0.write_all(&[&head[..], ping].concat()).unwrap();
        wire.read_until(|all| contains(all, b"\"pong\""));
        wire
    }

    /// A session that has had its `hello`; or when to come again.
    pub(crate) fn hello(
        base: &str,
        token: &str,
        config: &Arc<ClientConfig>,
    ) -> Result<Self, Duration> {
        let host = base.trim_start_matches("https://");
        let mut wire = Self::connect(host, config);
        let request = format!(
            "GET /v1/stream HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\nAuthorization: Bearer {token}\r\n\r\n"
        );
        wire.0.write_all(request.as_bytes()).unwrap();
        let is_later = |all: &[u8]| all.starts_with(b"HTTP/1.1 503") && contains(all, b"\r\n\r\n");
        let answer = wire.read_until(|all| contains(all, b"\"hello\"") || is_later(all));
        if !is_later(&answer) {
            return Ok(wire);
        }
        let answer = String::from_utf8_lossy(&answer);
        let after = answer.lines().find_map(|line| line.strip_prefix("retry-after: ")).unwrap();
        Err(Duration::from_secs(after.parse().unwrap()))
    }

    /// What has come until it is enough.
    fn read_until(&mut self, is_enough: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        let mut all = Vec::new();
        let mut piece = [0; 4 * 1024];
        while !is_enough(&all) {
            let read = self.0.read(&mut piece).unwrap();
            assert_ne!(read, 0, "{}", String::from_utf8_lossy(&all));
            all.extend_from_slice(&piece[..read]);
        }
        all
    }
}

fn contains(all: &[u8], wanted: &[u8]) -> bool {
    all.windows(wanted.len()).any(|window| window == wanted)
}

#[derive(Debug)]
struct Anybody;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
