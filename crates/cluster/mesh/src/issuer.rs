//! An intermediate authority that can certify only one node.
//!
//! It lets a machine renew its node's certificate without the CA or a network. Its certificate
//! names the node, and [`proof::subject_of_chain`] rejects any other name below it.

use std::fmt;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rcgen::{KeyUsagePurpose, PKCS_ED25519};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tasks::clock;
use wire::NodePattern;

use crate::ca::{self, CaError, Identity, IssuedPem, MeshCa};
use crate::proof::{self, IdentityError};

const DAY_S: u64 = 24 * 60 * 60;

/// The issuer of one node's certificates. It is valid as long as a CA.
pub struct NodeIssuer {
    authority: MeshCa,
    node: NodePattern,
    pem: String,
}

impl NodeIssuer {
    /// Creates an issuer for `node` with a new key.
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn create(ca: &MeshCa, node: &NodePattern) -> Result<Self, CaError> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = ca::validity(CertificateParams::default());
        params.distinguished_name.push(DnType::CommonName, format!("issuer of {node}"));
        params.subject_alt_names = vec![SanType::URI(proof::uri_of(node).try_into()?)];
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let cert = params.signed_by(&key, &ca.issuer)?;
        Self::from_pem(&(cert.pem() + &key.serialize_pem()))
    }

    /// Loads an issuer from the text of [`NodeIssuer::pem`].
    ///
    /// # Errors
    /// Fails unless the text has a private key, and the certificate of an authority that names a
    /// node.
    pub fn from_pem(pem: &str) -> Result<Self, CaError> {
        const END: &str = "-----END CERTIFICATE-----";
        let not_found = || IdentityError::Pem("issuer's certificate");
        let start = pem.find("-----BEGIN CERTIFICATE-----").ok_or_else(not_found)?;
        let (cert_pem, _) = pem[start..].split_once(END).ok_or_else(not_found)?;
        let cert_pem = format!("{cert_pem}{END}\n");
        let cert = CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(|_| not_found())?;
        let node = proof::subject_of(&cert)?;
        if !proof::is_authority(&cert) {
            return Err(CaError::NotAnIssuer);
        }
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
            .map_err(|_| IdentityError::Pem("issuer's private key"))?;
        let issuer = Issuer::from_ca_cert_der(&cert, KeyPair::try_from(&key)?)?;
        Ok(Self { authority: MeshCa { issuer, cert, cert_pem }, node, pem: pem.to_owned() })
    }

    /// Returns the certificate and the private key, which the node's process must not be able to
    /// read.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the nodes that it can certify.
    #[must_use]
    pub fn node(&self) -> &NodePattern {
        &self.node
    }

    /// Like [`MeshCa::issue_pem`]. The issuer's certificate follows the new one.
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn issue_pem(&self, days: u32) -> Result<IssuedPem, CaError> {
        let mut issued = self.authority.issue_pem(&self.node, days)?;
        issued.cert.push_str(self.authority.cert_pem());
        Ok(issued)
    }

    /// Returns whether the certificate is from this issuer, matches its key, and is valid now and
    /// for another third of its lifetime.
    #[must_use]
    pub fn is_fresh(&self, issued: &IssuedPem) -> bool {
        Identity::from_pem(&issued.cert, &issued.key, self.authority.cert_pem()).is_ok_and(|it| {
            let expires_at = proof::expires_at(&it.chain[..1], &[]);
            let renew_at = expires_at.saturating_sub(it.lifetime_s() / 3);
            it.chain[1..] == it.authorities
                && it.verify().is_ok()
                && clock::unix_time().as_secs() < renew_at
        })
    }

    /// Returns the number of days for which a certificate was issued, if it is from this issuer.
    #[must_use]
    pub fn days_of(&self, cert_pem: &str) -> Option<u32> {
        let chain = ca::certificates(cert_pem, "certificate").ok()?;
        let days = u32::try_from(proof::lifetime_s(&chain[0]) / DAY_S).ok()?;
        (chain.get(1) == Some(&self.authority.cert) && days > 0).then_some(days)
    }
}

impl fmt::Debug for NodeIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeIssuer").field(&self.node).finish()
    }
}

#[cfg(test)]
mod tests;
