//! Mutual authentication of this process and the servers, with a password and TLS.
//!
//! Credentials can be replaced at run time and then apply to new connections. No process-wide TLS
//! state is used: the crypto provider is always ring, and session resumption is disabled because it
//! would skip certificate verification.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::RwLock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::ring::default_provider;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use scylla::authentication::{
    AuthError, AuthenticatorProvider, AuthenticatorSession, PlainTextAuthenticator,
};

/// Credentials and TLS settings. If both are absent, connections are unauthenticated and
/// unencrypted.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// `None` if the cluster requires no password.
    pub login: Option<Login>,
    /// `None` for unencrypted connections.
    pub tls: Option<Tls>,
}

/// The credentials of a cluster role.
#[derive(Clone)]
pub struct Login {
    /// The role's name.
    pub user: String,
    /// The role's password.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// TLS settings. Certificates and keys are PEM text.
#[derive(Clone)]
pub struct Tls {
    /// CA certificates for verifying the servers.
    pub authorities: String,
    /// The name that every server certificate must contain. With `None`, each certificate must
    /// match the server's address.
    pub server_name: Option<String>,
    /// The client certificate chain, leaf first, and its private key, for servers that require
    /// them.
    pub client_cert: Option<(String, String)>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

/// The credentials are invalid. No server was contacted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// The CA certificates are missing or invalid.
    #[error("[store] tls_ca: {0}")]
    Authorities(String),
    /// The server name is not valid in a certificate.
    #[error("[store] tls_name: {0:?} is neither a DNS name nor an IP address")]
    ServerName(String),
    /// The client certificate or key is missing, or they do not match.
    #[error("[store] tls_cert and tls_key: {0}")]
    ClientCert(String),
    /// The new settings enable or disable TLS.
    #[error("[store]: enabling or disabling TLS requires a restart")]
    TlsToggled,
}

/// The current credentials, in the form that the driver uses.
pub(super) struct Credentials {
    login: RwLock<Option<Login>>,
    tls: Option<Arc<ReloadableTls>>,
}

impl Credentials {
    pub(super) fn new(access: &Access) -> Result<Arc<Self>, AccessError> {
        let tls = match &access.tls {
            Some(tls) => {
                Some(Arc::new(ReloadableTls(RwLock::new(Arc::new(TlsMaterial::new(tls)?)))))
            }
            None => None,
        };
        Ok(Arc::new(Self { login: RwLock::new(access.login.clone()), tls }))
    }

    /// Replaces the credentials for new connections.
    pub(super) fn renew(&self, access: &Access) -> Result<(), AccessError> {
        match (&self.tls, &access.tls) {
            (Some(reloadable), Some(tls)) => {
                let material = Arc::new(TlsMaterial::new(tls)?);
                *reloadable.0.write() = material;
            }
            (None, None) => {}
            (Some(_), None) | (None, Some(_)) => return Err(AccessError::TlsToggled),
        }
        *self.login.write() = access.login.clone();
        Ok(())
    }

    /// Returns the TLS configuration for the driver, or `None` for unencrypted connections.
    pub(super) fn tls_config(&self) -> Option<Arc<ClientConfig>> {
        let reloadable = self.tls.clone()?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .dangerous()
            .with_custom_certificate_verifier(reloadable.clone())
            .with_client_cert_resolver(reloadable);
        config.resumption = Resumption::disabled();
        Some(Arc::new(config))
    }

    pub(super) fn has_login(&self) -> bool {
        self.login.read().is_some()
    }
}

#[async_trait]
impl AuthenticatorProvider for Credentials {
    async fn start_authentication_session(
        &self,
        authenticator_name: &str,
    ) -> Result<(Option<Vec<u8>>, Box<dyn AuthenticatorSession>), AuthError> {
        let login = self.login.read().clone();
        let Login { user, password } =
            login.ok_or("the server requires a password, but none is configured")?;
        let plain = PlainTextAuthenticator::new(user, password);
        plain.start_authentication_session(authenticator_name).await
    }
}

/// Returns a TLS configuration with an empty trust store, for detecting whether a server uses TLS.
pub(super) fn tls_config_without_roots() -> Arc<ClientConfig> {
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default TLS versions")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    Arc::new(config)
}

/// Verifies servers and supplies the client certificate, using the current TLS material.
#[derive(Debug)]
struct ReloadableTls(RwLock<Arc<TlsMaterial>>);

#[derive(Debug)]
struct TlsMaterial {
    /// Verifies server certificates against the configured CAs.
    verifier: Arc<WebPkiServerVerifier>,
    server_name: Option<ServerName<'static>>,
    client_cert: Option<Arc<CertifiedKey>>,
}

impl TlsMaterial {
    fn new(tls: &Tls) -> Result<Self, AccessError> {
        let provider = Arc::new(default_provider());
        let unusable = |error: &dyn fmt::Display| AccessError::Authorities(error.to_string());
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(tls.authorities.as_bytes()) {
            let authority = authority.map_err(|error| unusable(&error))?;
            roots.add(authority).map_err(|error| unusable(&error))?;
        }
        if roots.is_empty() {
            return Err(unusable(&"no PEM certificate found"));
        }
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
                .build()
                .map_err(|error| unusable(&error))?;
        let parse_name = |name: &String| {
            ServerName::try_from(name.clone()).map_err(|_| AccessError::ServerName(name.clone()))
        };
        let server_name = tls.server_name.as_ref().map(parse_name).transpose()?;
        let client_cert = match &tls.client_cert {
            Some((chain, key)) => {
                let unusable =
                    |error: &dyn fmt::Display| AccessError::ClientCert(error.to_string());
                let chain = CertificateDer::pem_slice_iter(chain.as_bytes())
                    .collect::<Result<Vec<_>, _>>()
                    .map_err(|error| unusable(&error))?;
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
                let key = key.map_err(|error| unusable(&error))?;
                let client_cert = CertifiedKey::from_der(chain, key, &provider);
                Some(Arc::new(client_cert.map_err(|error| unusable(&error))?))
            }
            None => None,
        };
        Ok(Self { verifier, server_name, client_cert })
    }
}

impl ReloadableTls {
    fn material(&self) -> Arc<TlsMaterial> {
        self.0.read().clone()
    }
}

impl ServerCertVerifier for ReloadableTls {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let material = self.material();
        let name = material.server_name.as_ref().unwrap_or(server_name);
        material.verifier.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.material().verifier.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.material().verifier.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.material().verifier.supported_verify_schemes()
    }
}

impl ResolvesClientCert for ReloadableTls {
    fn resolve(
        &self,
        _root_hint_subjects: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        self.material().client_cert.clone()
    }

    fn has_certs(&self) -> bool {
        self.material().client_cert.is_some()
    }
}
