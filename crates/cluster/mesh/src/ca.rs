//! The mesh's certificate authority and the node identities that it issues.
//!
//! Keys are Ed25519. They are small, and their fixed-length signatures keep simulated handshakes
//! deterministic.

use std::fmt;
use std::time::Duration;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ED25519, SanType,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tasks::clock;
use wire::{NodeId, NodePattern};

use crate::proof::{self, IdentityError};

/// CAs, issuers and in-memory node certificates are valid from 2024 until this year.
/// Certificates issued for files expire sooner; see [`MeshCa::issue_pem`].
const VALID_UNTIL_YEAR: i32 = 2050;
/// Certificates are backdated by this much to tolerate clock skew.
const CLOCK_SLACK: Duration = Duration::from_secs(60 * 60);

/// An error from the certificate authority. Nothing was issued.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// A key or certificate could not be generated, or could not be parsed from PEM.
    #[error("mesh authority: {0}")]
    Rcgen(#[from] rcgen::Error),
    /// A node's issuer is malformed, or names no node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A node's own certificate was given in place of its issuer.
    #[error("this is a node's certificate, not its issuer")]
    NotAnIssuer,
}

/// The mesh's certificate authority. Anyone with its key can impersonate any node.
pub struct MeshCa {
    pub(crate) issuer: Issuer<'static, KeyPair>,
    pub(crate) cert: CertificateDer<'static>,
    pub(crate) cert_pem: String,
}

impl MeshCa {
    /// Creates an authority with a new key.
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn create() -> Result<Self, CaError> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = validity(CertificateParams::default());
        params.distinguished_name.push(DnType::CommonName, "hearth mesh");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert = params.self_signed(&key)?;
        Ok(Self {
            cert: cert.der().clone(),
            cert_pem: cert.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads an authority from the PEM returned by [`MeshCa::cert_pem`] and [`MeshCa::key_pem`].
    ///
    /// # Errors
    /// Fails if either input is malformed.
    pub fn load(cert_pem: &str, key_pem: &str) -> Result<Self, CaError> {
        let cert = CertificateDer::from_pem_slice(cert_pem.as_bytes())
            .map_err(|error| rcgen::Error::PemError(error.to_string()))?;
        let issuer = Issuer::from_ca_cert_der(&cert, KeyPair::from_pem(key_pem)?)?;
        Ok(Self { issuer, cert, cert_pem: cert_pem.to_owned() })
    }

    /// Returns the CA certificate as PEM. Every node trusts this certificate.
    #[must_use]
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// Returns the CA's private key as PEM. It must be kept secret.
    #[must_use]
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a new key and certificate for `node`, with a URI SAN such as
    /// `hearth://mesh/r1/core/2`.
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn issue(&self, node: &NodeId) -> Result<Identity, CaError> {
        let (cert, key) = self.sign(&node.into(), validity(CertificateParams::default()))?;
        Ok(Identity {
            chain: vec![cert.der().clone()],
            key: PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
            authorities: vec![self.cert.clone()],
        })
    }

    /// Like [`MeshCa::issue`], but the certificate is valid for `days` days from now and is
    /// returned as PEM, to be stored in files and loaded with [`Identity::from_pem`].
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn issue_pem(&self, node: &NodePattern, days: u32) -> Result<IssuedPem, CaError> {
        let mut params = CertificateParams::default();
        let now = rcgen::date_time_ymd(1970, 1, 1) + clock::unix_time();
        params.not_before = now - CLOCK_SLACK;
        params.not_after = now + Duration::from_secs(u64::from(days) * 24 * 60 * 60);
        let (cert, key) = self.sign(node, params)?;
        Ok(IssuedPem { cert: cert.pem(), key: key.serialize_pem() })
    }

    fn sign(
        &self,
        node: &NodePattern,
        mut params: CertificateParams,
    ) -> Result<(Certificate, KeyPair), CaError> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        params.distinguished_name.push(DnType::CommonName, node.to_string());
        params.subject_alt_names = vec![SanType::URI(proof::uri_of(node).try_into()?)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let cert = params.signed_by(&key, &self.issuer)?;
        Ok((cert, key))
    }
}

impl fmt::Debug for MeshCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MeshCa")
    }
}

pub(crate) fn validity(mut params: CertificateParams) -> CertificateParams {
    params.not_before = rcgen::date_time_ymd(2024, 1, 1);
    params.not_after = rcgen::date_time_ymd(VALID_UNTIL_YEAR, 1, 1);
    params
}

/// A PEM-encoded certificate and its private key. See [`MeshCa::issue_pem`].
pub struct IssuedPem {
    /// The certificate, which is public.
    pub cert: String,
    /// The private key, which only the node may have access to.
    pub key: String,
}

/// A node's certificate chain, its private key, and the authorities it trusts.
pub struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    /// Never empty. Normally one authority, or two during a CA rotation.
    pub(crate) authorities: Vec<CertificateDer<'static>>,
}

impl Identity {
    /// Parses an identity from PEM: the node's chain (leaf first), its private key, and one or more
    /// CA certificates.
    ///
    /// # Errors
    /// Fails if any part is missing or malformed.
    pub fn from_pem(chain: &str, key: &str, ca: &str) -> Result<Self, IdentityError> {
        let chain = certificates(chain, "certificate chain")?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| IdentityError::Pem("private key"))?;
        let authorities = certificates(ca, "authority")?;
        Ok(Self { chain, key, authorities })
    }

    /// Returns the nodes that the certificate authenticates.
    ///
    /// # Errors
    /// Fails if the certificate does not contain exactly one valid node id.
    pub fn subject(&self) -> Result<NodePattern, IdentityError> {
        proof::subject_of(&self.chain[0])
    }

    /// Returns the earliest expiry of the certificate, its intermediates and the authority that
    /// signed them, in seconds since the Unix epoch.
    #[must_use]
    pub fn expires_at(&self) -> u64 {
        proof::expires_at(&self.chain, &self.authorities)
    }

    /// Returns the length of the leaf certificate's validity period in seconds.
    #[must_use]
    pub fn lifetime_s(&self) -> u64 {
        proof::lifetime_s(&self.chain[0])
    }
}

/// Parses all certificates in `pem`. Fails if there are none.
pub(crate) fn certificates(
    pem: &str,
    part: &'static str,
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let found = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty()).ok_or(IdentityError::Pem(part))
}

/// Returns the nodes that the first certificate in `pem` authenticates.
///
/// # Errors
/// Fails if there is no certificate, or if it does not contain exactly one valid node id.
pub fn subject_of_pem(pem: &str) -> Result<NodePattern, IdentityError> {
    proof::subject_of(&certificates(pem, "certificate")?[0])
}

/// Returns the serial numbers that revoke a chain: that of the node's certificate, and then that of
/// its [issuer](crate::NodeIssuer) if it has one. They have the format of a revocation list.
///
/// # Errors
/// Fails unless the first certificate names a node.
pub fn serials_of_pem(pem: &str) -> Result<Vec<String>, IdentityError> {
    let chain = certificates(pem, "certificate")?;
    proof::subject_of(&chain[0])?;
    Ok(proof::serials_of(&chain).collect())
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        Self {
            chain: self.chain.clone(),
            key: self.key.clone_key(),
            authorities: self.authorities.clone(),
        }
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.subject().ok()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_round_trips_through_pem_and_issues_certificates_with_the_node_id() {
        let created = MeshCa::create().unwrap();
        let ca = MeshCa::load(created.cert_pem(), &created.key_pem()).unwrap();
        let node: NodeId = "r3/edge/west-1".parse().unwrap();
        let identity = ca.issue(&node).unwrap();
        assert_eq!(identity.subject().unwrap().node(), Some(node));
        assert_eq!(identity.authorities, [created.cert]);
        let node: NodePattern = "r3/edge/*".parse().unwrap();
        let pem = ca.issue_pem(&node, 90).unwrap();
        assert_eq!(
            Identity::from_pem(&pem.cert, &pem.key, ca.cert_pem()).unwrap().subject().unwrap(),
            node
        );
        assert!(MeshCa::load("no", "pem").is_err());
        assert!(Identity::from_pem("", "", "").is_err());
    }
}
