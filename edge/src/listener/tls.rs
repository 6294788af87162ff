//! TLS 1.3 and 1.2 termination for the client port.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::crypto::ring::default_provider;
use rustls::server::{ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{HandshakeKind, ServerConfig, version};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tasks::clock::unix_time;
use tokio_rustls::TlsAcceptor;

use super::tickets::{SECRET_BYTES_MIN, SECRETS_MAX, Tickets};

/// Maximum encrypted bytes buffered for a client: one record.
const SEND_BYTES_MAX: usize = 16 * 1024;

/// The ALPN protocol ID of HTTP/2.
const HTTP_2: &[u8] = b"h2";
/// The ALPN protocol ID with which a CA validates a TLS-ALPN-01 challenge (RFC 8737).
const ACME_TLS: &[u8] = b"acme-tls/1";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpVersion {
    /// HTTP/1.1, the default without ALPN.
    Http1,
    Http2,
}

/// The TLS configuration of an edge. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ServerConfig>,
    /// The same configuration with the ALPN protocol of MQTT.
    mqtt: Arc<ServerConfig>,
    certificate: Option<Arc<CertifiedKey>>,
    /// The earliest expiry in the certificate chain, in Unix seconds.
    expires_s: i64,
    lifetime_s: u64,
}

/// An invalid TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The PEM text contains no valid certificate.
    #[error("no PEM certificate found")]
    Certificate,
    /// The PEM text contains no valid private key.
    #[error("no private key in PEM")]
    Key,
    /// The certificate has expired, so clients would reject it.
    #[error("the certificate has expired, or an intermediate has")]
    Expired,
    /// The key belongs to another certificate.
    #[error("the key does not match the certificate")]
    Mismatch,
    /// The certificate or the type of the key is unsupported.
    #[error("certificate and key: {0}")]
    Unusable(#[from] rustls::Error),
    /// The ticket secrets are invalid.
    #[error(
        "session tickets need 1 to {SECRETS_MAX} secrets, one per line, of \
         {SECRET_BYTES_MIN} characters or more"
    )]
    Tickets,
    /// The operating system's random number generator failed.
    #[error("no randomness")]
    Randomness,
}

impl Tls {
    /// Parses a PEM certificate chain, leaf first, and its key. `tickets` holds the session ticket
    /// secrets that the region's edges share, one per line with the current one first. Without
    /// them, tickets are valid only at this edge.
    ///
    /// # Errors
    /// Fails if a part is missing, malformed or inconsistent with the others.
    pub fn from_pem(chain: &str, key: &str, tickets: Option<&str>) -> Result<Self, TlsError> {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|_| TlsError::Certificate)?;
        let periods = chain.iter().map(validity_s).collect::<Result<Vec<_>, _>>()?;
        let leaf = periods.first().ok_or(TlsError::Certificate)?;
        let lifetime_s = leaf.end.abs_diff(leaf.start);
        let expires_s = periods.iter().map(|period| period.end).fold(leaf.end, i64::min);
        if expires_s <= i64::try_from(unix_time().as_secs()).unwrap_or(i64::MAX) {
            return Err(TlsError::Expired);
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| TlsError::Key)?;
        let certificate = match CertifiedKey::from_der(chain, key, &default_provider()) {
            Err(rustls::Error::InconsistentKeys(_)) => return Err(TlsError::Mismatch),
            certificate => Arc::new(certificate?),
        };
        Ok(Self { expires_s, lifetime_s, ..Self::new(Some(certificate), tickets)? })
    }

    /// Returns the configuration of an edge that awaits its first certificate. Handshakes fail.
    ///
    /// # Errors
    /// Fails if the operating system provides no randomness.
    pub fn without_certificate() -> Result<Self, TlsError> {
        Self::new(None, None)
    }

    fn new(
        certificate: Option<Arc<CertifiedKey>>,
        tickets: Option<&str>,
    ) -> Result<Self, TlsError> {
        let secrets = secrets(tickets)?;
        let resolver = Resolver { certificate: certificate.clone(), challenge: None };
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&version::TLS13, &version::TLS12])?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        config.alpn_protocols = vec![HTTP_2.to_vec(), b"http/1.1".to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.ticketer = Arc::new(Tickets::new(&secrets).ok_or(TlsError::Randomness)?);
        let mut mqtt = config.clone();
        mqtt.alpn_protocols = vec![b"mqtt".to_vec()];
        Ok(Self {
            config: Arc::new(config),
            mqtt: Arc::new(mqtt),
            certificate,
            expires_s: 0,
            lifetime_s: 0,
        })
    }

    /// Returns a configuration that also presents the PEM certificate of an ACME challenge to a CA.
    ///
    /// # Errors
    /// Fails if the certificate or its key is malformed.
    pub fn with_acme_challenge(&self, certificate: &str, key: &str) -> Result<Self, TlsError> {
        let leaf = CertificateDer::from_pem_slice(certificate.as_bytes());
        let leaf = leaf.map_err(|_| TlsError::Certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| TlsError::Key)?;
        let key = default_provider().key_provider.load_private_key(key)?;
        // `from_der` would reject the critical extension of a challenge.
        let challenge = Some(Arc::new(CertifiedKey::new(vec![leaf], key)));
        let mut config = ServerConfig::clone(&self.config);
        config.cert_resolver =
            Arc::new(Resolver { certificate: self.certificate.clone(), challenge });
        config.alpn_protocols.push(ACME_TLS.to_vec());
        Ok(Self { config: Arc::new(config), ..self.clone() })
    }

    /// Returns whether the certificate names a host or an IP address.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        let leaf = self.certificate.as_ref().and_then(|it| it.cert.first());
        let leaf = leaf.and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        let (Some(leaf), Ok(name)) = (leaf, ServerName::try_from(host)) else { return false };
        rustls::client::verify_server_name(&leaf, &name).is_ok()
    }

    /// Returns the earliest expiry in the certificate chain, in Unix seconds.
    #[must_use]
    pub fn expires_at(&self) -> u64 {
        u64::try_from(self.expires_s).unwrap_or_default()
    }

    /// Returns the length of the leaf certificate's validity period in seconds.
    #[must_use]
    pub fn lifetime_s(&self) -> u64 {
        self.lifetime_s
    }

    fn report_expiry(&self) {
        #[expect(clippy::cast_precision_loss, reason = "exact for the next 285 million years")]
        metrics::gauge!("hearth_certificate_expiry_seconds", "certificate" => "edge")
            .set(self.expires_s as f64);
    }
}

/// Selects the certificate of a handshake.
#[derive(Debug)]
struct Resolver {
    certificate: Option<Arc<CertifiedKey>>,
    challenge: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_validation = hello.alpn().is_some_and(|protocols| protocols.eq([ACME_TLS]));
        if is_validation { self.challenge.clone() } else { self.certificate.clone() }
    }
}

/// Returns a certificate's validity period in Unix seconds.
fn validity_s(certificate: &CertificateDer<'_>) -> Result<Range<i64>, TlsError> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|_| TlsError::Certificate)?;
    Ok(parsed.validity().not_before.timestamp()..parsed.validity().not_after.timestamp())
}

fn secrets(tickets: Option<&str>) -> Result<Vec<&str>, TlsError> {
    let Some(tickets) = tickets else { return Ok(Vec::new()) };
    let secrets: Vec<_> =
        tickets.lines().map(str::trim).filter(|secret| !secret.is_empty()).collect();
    let is_valid = (1..=SECRETS_MAX).contains(&secrets.len())
        && secrets.iter().all(|secret| secret.len() >= SECRET_BYTES_MIN);
    is_valid.then_some(secrets).ok_or(TlsError::Tickets)
}

/// Performs handshakes with the current certificate.
pub(crate) struct TlsTerminator(RwLock<Tls>);

impl TlsTerminator {
    pub(crate) fn new(tls: Tls) -> Self {
        tls.report_expiry();
        Self(RwLock::new(tls))
    }

    /// Replaces the configuration for new handshakes.
    pub(crate) fn renew(&self, tls: Tls) {
        tls.report_expiry();
        *self.0.write() = tls;
    }

    /// Performs a handshake. Returns `None` if it fails or times out. Failures are common on a
    /// public port, so they are counted and logged only at trace level.
    pub(super) async fn accept(
        &self,
        stream: net::Stream,
        timeout: Duration,
        is_mqtt: bool,
    ) -> Option<(net::Stream, HttpVersion)> {
        let config =
            if is_mqtt { self.0.read().mqtt.clone() } else { self.0.read().config.clone() };
        let accepting = TlsAcceptor::from(config)
            .accept_with(stream, |connection| connection.set_buffer_limit(Some(SEND_BYTES_MAX)));
        let (outcome, stream) = match tokio::time::timeout(timeout, accepting).await {
            Ok(Ok(stream)) => match stream.get_ref().1.handshake_kind() {
                Some(HandshakeKind::Resumed) => ("resumed", Some(stream)),
                _ => ("full", Some(stream)),
            },
            Ok(Err(error)) => {
                tracing::trace!(%error, "handshake failed");
                ("failed", None)
            }
            Err(_) => ("timeout", None),
        };
        metrics::counter!("hearth_edge_tls_handshakes_total", "outcome" => outcome).increment(1);
        // The validation of a challenge ends with its handshake.
        let stream = stream.filter(|it| it.get_ref().1.alpn_protocol() != Some(ACME_TLS))?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP_2);
        Some((
            net::Stream::boxed(stream),
            if is_http2 { HttpVersion::Http2 } else { HttpVersion::Http1 },
        ))
    }
}
