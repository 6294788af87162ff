//! Extracts the subject from a certificate, which must have exactly one URI SAN of the form
//! `hearth://mesh/r1/core/2`, or `hearth://mesh/r1/edge/*` for all nodes of a region and role.
//!
//! This module only parses certificates. `tls` verifies the chain.

use rustls_pki_types::CertificateDer;
use wire::{NodeId, NodePattern};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

const PREFIX: &str = "hearth://mesh/";

/// The reason a certificate does not authenticate a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The named input is not valid PEM of the expected type.
    #[error("{0}: empty or not PEM")]
    Pem(&'static str),
    /// The input is not a valid X.509 certificate.
    #[error("not a certificate")]
    Malformed,
    /// The certificate has no `hearth://mesh/` name, more than one, or one that is not a valid node
    /// id.
    #[error("the certificate must name one node as hearth://mesh/r1/core/2; it names {0}")]
    Name(String),
    /// The certificate belongs to a different node.
    #[error("the certificate is that of {actual}, not of {expected}")]
    WrongNode {
        /// The node id in the certificate.
        actual: NodePattern,
        /// The expected node id.
        expected: NodeId,
    },
    /// The chain has the issuer of a different node.
    #[error("the certificate of {0} comes with the issuer of another node")]
    ForeignIssuer(NodePattern),
    /// The certificate, an intermediate or the authority has expired.
    #[error("the certificate, an intermediate or the CA has expired")]
    Expired,
    /// The key and the certificate, or the authority, cannot be used for TLS.
    #[error("unusable for TLS: {0}")]
    Tls(String),
}

/// Returns the URI SAN that identifies `subject`.
pub(crate) fn uri_of(subject: &NodePattern) -> String {
    format!("{PREFIX}{subject}")
}

/// Returns the nodes that the certificate authenticates.
pub(crate) fn subject_of(cert: &CertificateDer<'_>) -> Result<NodePattern, IdentityError> {
    match node_names(cert)?.as_slice() {
        [uri] => uri.parse().map_err(|error| IdentityError::Name(format!("{uri:?} ({error})"))),
        [] => Err(IdentityError::Name("none".to_owned())),
        more => Err(IdentityError::Name(format!("{} of them", more.len()))),
    }
}

/// Like [`subject_of`], but fails if an intermediate names other nodes. The verifier builds its path
/// from these intermediates alone, so this confines a [`crate::NodeIssuer`] to its node. X.509 name
/// constraints cannot, because those of URIs cover only the host.
pub(crate) fn subject_of_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<NodePattern, IdentityError> {
    let subject = subject_of(leaf)?;
    for intermediate in intermediates {
        if node_names(intermediate)?.iter().any(|name| *name != subject.to_string()) {
            return Err(IdentityError::ForeignIssuer(subject));
        }
    }
    Ok(subject)
}

/// Returns the certificate's names that start with [`PREFIX`], without it.
fn node_names(cert: &CertificateDer<'_>) -> Result<Vec<String>, IdentityError> {
    let (_, cert) = X509Certificate::from_der(cert).map_err(|_| IdentityError::Malformed)?;
    let names = cert.subject_alternative_name().map_err(|_| IdentityError::Malformed)?;
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let uris = names.filter_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(PREFIX).map(str::to_owned),
        _ => None,
    });
    Ok(uris.collect())
}

/// Returns whether the certificate may sign others.
pub(crate) fn is_authority(cert: &CertificateDer<'_>) -> bool {
    X509Certificate::from_der(cert).is_ok_and(|(_, cert)| cert.is_ca())
}

/// Returns the serial numbers of the certificates that name a node. Those of other intermediates
/// may be equal to a revoked one by chance.
pub(crate) fn serials_of(chain: &[CertificateDer<'_>]) -> impl Iterator<Item = String> {
    chain.iter().filter(|cert| subject_of(cert).is_ok()).filter_map(|cert| serial_of(cert).ok())
}

/// Returns the certificate's serial number in the format of [`normalize_serial`].
pub(crate) fn serial_of(cert: &CertificateDer<'_>) -> Result<String, IdentityError> {
    let (_, cert) = X509Certificate::from_der(cert).map_err(|_| IdentityError::Malformed)?;
    let digits: String = cert.raw_serial().iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(normalize_serial(&digits))
}

/// Converts a hexadecimal serial number, as printed by `openssl x509 -serial`, to lowercase without
/// leading zeros. Zero becomes `0`.
pub(crate) fn normalize_serial(serial: &str) -> String {
    match serial.trim_start_matches('0') {
        "" => "0".to_owned(),
        digits => digits.to_ascii_lowercase(),
    }
}

/// Returns the earliest expiry in a chain, including the authority that signed it, in seconds since
/// the Unix epoch. Other authorities, such as the previous one during a rotation, do not count.
pub(crate) fn expires_at(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> u64 {
    let (chain, authorities) = (parse_all(chain), parse_all(authorities));
    let not_after = |cert: &X509Certificate<'_>| cert.validity().not_after.timestamp();
    let signers = authorities.iter().filter(|authority| {
        chain.iter().any(|cert| cert.verify_signature(Some(authority.public_key())).is_ok())
    });
    // An authority that was reissued with the same key is valid as long as its last certificate.
    let earliest = chain.iter().map(not_after).chain(signers.map(not_after).max()).min();
    earliest.and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or_default()
}

/// Returns the length of a certificate's validity period in seconds, or 0 if it is malformed.
pub(crate) fn lifetime_s(cert: &CertificateDer<'_>) -> u64 {
    let Ok((_, cert)) = X509Certificate::from_der(cert) else { return 0 };
    cert.validity().not_after.timestamp().abs_diff(cert.validity().not_before.timestamp())
}

fn parse_all<'a>(certs: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    certs.iter().filter_map(|cert| Some(X509Certificate::from_der(cert).ok()?.1)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::{CertificateParams, KeyPair, SanType};

    use super::*;

    fn certificate(uris: &[&str]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.subject_alt_names =
            uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())).collect();
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_certificate_must_contain_exactly_one_node_id() {
        let actual = subject_of(&certificate(&["https://elsewhere/", "hearth://mesh/r1/core/2"]));
        assert_eq!(actual.unwrap().to_string(), "r1/core/2");
        for bad in [
            &[][..],
            &["hearth://mesh/r1/core/2", "hearth://mesh/r1/core/3"],
            &["hearth://mesh/r1/king/2"],
            &["hearth://mesh/r1/core/2/3"],
            &["hearth://mesh/r1/*/2"],
            &["hearth://mesh/*/edge/*"],
            &["hearth://other/r1/core/2"],
        ] {
            assert!(
                matches!(subject_of(&certificate(bad)), Err(IdentityError::Name(_))),
                "{bad:?}"
            );
        }
    }

    #[test]
    fn a_chain_expires_with_its_leaf_intermediate_or_own_authority() {
        let params = |year: i32| {
            let mut params = CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            params
        };
        let retired = params(2020).self_signed(&KeyPair::generate().unwrap()).unwrap();
        for years in [[2030, 2040, 2040], [2040, 2030, 2040], [2040, 2040, 2030]] {
            let [root, middle, leaf] =
                years.map(|year| (params(year), KeyPair::generate().unwrap()));
            let chain = [(&leaf, &middle), (&middle, &root)].map(|(subject, issuer)| {
                let issuer = rcgen::Issuer::from_params(&issuer.0, &issuer.1);
                subject.0.signed_by(&subject.1, &issuer).unwrap().der().clone()
            });
            let root = root.0.self_signed(&root.1).unwrap();
            let authorities = [retired.der().clone(), root.der().clone()];
            assert_eq!(expires_at(&chain, &authorities), 1_893_456_000, "{years:?}");
        }
    }

    proptest! {
        #[test]
        fn malformed_certificates_never_cause_a_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            at in 0usize..300,
            to: u8,
        ) {
            let _ = subject_of(&CertificateDer::from(bytes));
            let mut corrupted = certificate(&["hearth://mesh/r1/core/2"]).to_vec();
            let at = at % corrupted.len();
            corrupted[at] = to;
            let _ = subject_of(&CertificateDer::from(corrupted));
        }
    }
}
