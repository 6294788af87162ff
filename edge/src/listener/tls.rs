//! TLS 1.3 and 1.2 on the client port. From the [listener](super), a connection; what
//! comes out is a stream like any other.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustls::crypto::ring::default_provider;
use rustls::server::NoServerSessionStorage;
use rustls::{HandshakeKind, ServerConfig, version};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tasks::clock::unix_time;
use tokio_rustls::TlsAcceptor;

use super::tickets::{SECRET_BYTES_MIN, SECRETS_MAX, Tickets};

/// What a client is still to be sent, encrypted, bytes: one record.
const SEND_BYTES_MAX: usize = 16 * 1024;

/// How HTTP/2 is chosen in a handshake.
const HTTP_2: &[u8] = b"h2";

/// Which HTTP a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpVersion {
    /// 1.1: what everybody speaks who does not say more.
    Http1,
    /// 2.
    Http2,
}

/// By what an edge proves its name to clients. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ServerConfig>,
    /// Seconds since 1970.
    expires_s: i64,
}

/// Why an edge cannot prove its name with what it was given.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// No certificate in the text.
    #[error("no certificate in PEM")]
    Certificate,
    /// No private key in the text.
    #[error("no private key in PEM")]
    Key,
    /// Clients would refuse it.
    #[error("the certificate has expired")]
    Expired,
    /// Key and certificate do not fit, or their kind is unknown.
    #[error("certificate and key: {0}")]
    Unusable(#[from] rustls::Error),
    /// The file of secrets is not as it should be.
    #[error(
        "session tickets need 1 to {SECRETS_MAX} secrets, one a line, of {SECRET_BYTES_MIN} characters or more"
    )]
    Tickets,
    /// The operating system has none.
    #[error("no randomness")]
    Randomness,
}

impl Tls {
    /// From PEM text: the chain, leaf first, and its key. `tickets` are the secrets that the edges
    /// of a region share, one a line, the current one first; without them tickets are good at this
    /// edge alone.
    ///
    /// # Errors
    /// When a part is missing, malformed or does not fit the others.
    pub fn from_pem(chain: &str, key: &str, tickets: Option<&str>) -> Result<Self, TlsError> {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|_| TlsError::Certificate)?;
        let expires_s = expires_s(chain.first().ok_or(TlsError::Certificate)?)?;
        if expires_s <= i64::try_from(unix_time().as_secs()).unwrap_or(i64::MAX) {
            return Err(TlsError::Expired);
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| TlsError::Key)?;
        let secrets = secrets(tickets)?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&version::TLS13, &version::TLS12])?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        config.alpn_protocols = vec![HTTP_2.to_vec(), b"http/1.1".to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.ticketer = Arc::new(Tickets::new(&secrets).ok_or(TlsError::Randomness)?);
        Ok(Self { config: Arc::new(config), expires_s })
    }

    fn report_expiry(&self) {
        #[expect(clippy::cast_precision_loss, reason = "a second in 285 million years")]
        metrics::gauge!("hearth_edge_tls_certificate_expires_seconds").set(self.expires_s as f64);
    }
}

/// When a certificate ends.
fn expires_s(certificate: &CertificateDer<'_>) -> Result<i64, TlsError> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|_| TlsError::Certificate)?;
    Ok(parsed.validity().not_after.timestamp())
}

fn secrets(tickets: Option<&str>) -> Result<Vec<&str>, TlsError> {
    let Some(tickets) = tickets else { return Ok(Vec::new()) };
    let secrets: Vec<_> =
        tickets.lines().map(str::trim).filter(|secret| !secret.is_empty()).collect();
    let is_valid = (1..=SECRETS_MAX).contains(&secrets.len())
        && secrets.iter().all(|secret| secret.len() >= SECRET_BYTES_MIN);
    is_valid.then_some(secrets).ok_or(TlsError::Tickets)
}

/// Makes handshakes with the certificate of the moment.
pub(crate) struct TlsTerminator(RwLock<Tls>);

impl TlsTerminator {
    pub(crate) fn new(tls: Tls) -> Self {
        tls.report_expiry();
        Self(RwLock::new(tls))
    }

    /// The next handshakes are made with this; what is open stays.
    pub(crate) fn renew(&self, tls: Tls) {
        tls.report_expiry();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = tls;
    }

    /// Waits for a client's handshake; none when it fails or is late. Strangers fail all the time:
    /// they are counted, and are no line of the log.
    pub(super) async fn accept(
        &self,
        stream: net::Stream,
        timeout: Duration,
    ) -> Option<(net::Stream, HttpVersion)> {
        let config = self.0.read().unwrap_or_else(PoisonError::into_inner).config.clone();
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
            Err(_) => ("late", None),
        };
        metrics::counter!("hearth_edge_tls_handshakes_total", "outcome" => outcome).increment(1);
        let stream = stream?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP_2);
        Some((
            net::Stream::boxed(stream),
            if is_http2 { HttpVersion::Http2 } else { HttpVersion::Http1 },
        ))
    }
}
