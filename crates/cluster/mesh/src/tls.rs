//! Mutual TLS. Both sides present a certificate from the mesh's authority, and the dialer accepts
//! only the node that it dialed.
//!
//! The crypto provider (ring) is passed explicitly instead of using the process default, because
//! the simulator depends on it. Session resumption is disabled, since a resumed session would skip
//! certificate verification.

use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    RootCertStore, ServerConfig, SignatureScheme, version,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use wire::{NodeId, NodePattern};

use crate::ca::Identity;
use crate::proof::{self, IdentityError};

/// Placeholder server name for the TLS API. The server is identified by its URI SAN instead.
pub(crate) const SERVER_NAME: &str = "mesh.hearth.internal";

/// Returns the ALPN protocol of a link. Nodes with different stamps fail the TLS handshake.
fn link_alpn() -> Vec<u8> {
    format!("hearth-mesh/{}", wire::version::STAMP).into_bytes()
}

/// Returns the ALPN protocol of the TLS session inside a relayed stream. It differs from a link's
/// so that the two cannot be confused.
fn relayed_alpn() -> Vec<u8> {
    [link_alpn().as_slice(), b"+relayed"].concat()
}

/// Builds a node's TLS configurations.
pub(crate) struct Tls {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    identity: Identity,
    /// The nodes that `identity` authenticates.
    pub(crate) subject: NodePattern,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl Tls {
    /// Creates the builder for `identity`, which must belong to `node`.
    pub(crate) fn new(node: &NodeId, identity: Identity) -> Result<Self, IdentityError> {
        let actual = identity.subject()?;
        if !actual.matches(node) {
            return Err(IdentityError::WrongNode { actual, expected: node.clone() });
        }
        let tls = Self::of(identity)?;
        tls.client(node, &link_alpn())?;
        Ok(tls)
    }

    fn of(identity: Identity) -> Result<Self, IdentityError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        for authority in &identity.authorities {
            roots.add(authority.clone()).map_err(unusable)?;
        }
        let roots = Arc::new(roots);
        let chain = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|error| IdentityError::Tls(error.to_string()))?;
        let tls = Self {
            provider,
            roots,
            subject: identity.subject()?,
            identity,
            client_verifier: Arc::new(AnyNodeVerifier { chain }),
        };
        tls.server(&link_alpn())?;
        Ok(tls)
    }

    /// Returns the QUIC client configuration for dialing `expected`.
    pub(crate) fn quic_client(&self, expected: &NodeId) -> Result<QuicClientConfig, IdentityError> {
        QuicClientConfig::try_from(self.client(expected, &link_alpn())?)
            .map_err(|error| IdentityError::Tls(error.to_string()))
    }

    /// Returns the QUIC server configuration.
    pub(crate) fn quic_server(&self) -> Result<QuicServerConfig, IdentityError> {
        QuicServerConfig::try_from(self.server(&link_alpn())?)
            .map_err(|error| IdentityError::Tls(error.to_string()))
    }

    /// Returns the client configuration for reaching `expected` through a relay.
    pub(crate) fn relayed_client(&self, expected: &NodeId) -> Result<ClientConfig, IdentityError> {
        self.client(expected, &relayed_alpn())
    }

    /// Returns the server configuration for relayed channels.
    pub(crate) fn relayed_server(&self) -> Result<ServerConfig, IdentityError> {
        self.server(&relayed_alpn())
    }

    /// Returns the private key's bytes, for deriving other secrets.
    pub(crate) fn key_bytes(&self) -> &[u8] {
        self.identity.key.secret_der()
    }

    /// Returns when this node's certificate chain expires, in seconds since the Unix epoch.
    pub(crate) fn expires_at(&self) -> u64 {
        self.identity.expires_at()
    }

    pub(crate) fn client(
        &self,
        expected: &NodeId,
        alpn: &[u8],
    ) -> Result<ClientConfig, IdentityError> {
        let verifier = ExpectedNodeVerifier {
            expected: expected.clone(),
            roots: self.roots.clone(),
            algorithms: self.provider.signature_verification_algorithms,
        };
        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(self.identity.chain.clone(), self.identity.key.clone_key())
            .map_err(unusable)?;
        config.alpn_protocols = vec![alpn.to_vec()];
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(config)
    }

    fn server(&self, alpn: &[u8]) -> Result<ServerConfig, IdentityError> {
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(self.client_verifier.clone())
            .with_single_cert(self.identity.chain.clone(), self.identity.key.clone_key())
            .map_err(unusable)?;
        config.alpn_protocols = vec![alpn.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }
}

impl Identity {
    /// Checks that peers with the same authorities would accept this identity now.
    ///
    /// # Errors
    /// Fails if the key belongs to another certificate, the chain does not lead to one of the
    /// authorities, or a certificate is not currently valid.
    pub fn verify(&self) -> Result<(), IdentityError> {
        if self.expires_at() <= UnixTime::now().as_secs() {
            return Err(IdentityError::Expired);
        }
        verify_chain(&Tls::of(self.clone())?, &self.chain)
    }
}

fn unusable(error: Error) -> IdentityError {
    IdentityError::Tls(error.to_string())
}

/// Converts the error for rustls, preserving the reason for the rejecting node's log.
fn refused(error: IdentityError) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(Refused(error)))))
}

/// Makes `Debug` print the `Display` text, because rustls formats custom errors with `Debug`.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Refused(IdentityError);

impl std::fmt::Debug for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&self.0, f)
    }
}

/// Returns the peer's subject from the certificates that a completed handshake has verified.
pub(crate) fn verified_subject(
    certificates: Option<&[CertificateDer<'_>]>,
) -> Result<NodePattern, IdentityError> {
    proof::subject_of(certificates.and_then(|chain| chain.first()).ok_or(IdentityError::Malformed)?)
}

/// Checks whether this chain would currently be accepted from a dialer, had it not expired.
pub(crate) fn verify_chain(tls: &Tls, chain: &[CertificateDer<'_>]) -> Result<(), IdentityError> {
    let (leaf, rest) = chain.split_first().ok_or(IdentityError::Malformed)?;
    let seconds = UnixTime::now().as_secs().min(proof::expires_at(chain, &[]));
    let at = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    tls.client_verifier.verify_client_cert(leaf, rest, at).map(drop).map_err(unusable)
}

/// A server certificate verifier that accepts only the expected node.
#[derive(Debug)]
struct ExpectedNodeVerifier {
    expected: NodeId,
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ExpectedNodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let cert = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(
            &cert,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        let actual = proof::subject_of_chain(end_entity, intermediates).map_err(refused)?;
        if !actual.matches(&self.expected) {
            return Err(refused(IdentityError::WrongNode {
                actual,
                expected: self.expected.clone(),
            }));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// A client certificate verifier that accepts any node of the mesh, but rejects certificates
/// without a node id.
#[derive(Debug)]
struct AnyNodeVerifier {
    chain: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for AnyNodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chain.verify_client_cert(end_entity, intermediates, now)?;
        proof::subject_of_chain(end_entity, intermediates).map_err(refused)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
