//! Extracts the node id from a certificate, which must have exactly one URI SAN of the form
//! `hearth://mesh/r1/core/2`.
//!
//! This module only parses certificates. `tls` verifies the chain.

use rustls_pki_types::CertificateDer;
use wire::NodeId;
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
        actual: NodeId,
        /// The expected node id.
        expected: NodeId,
    },
    /// The key and the certificate, or the authority, cannot be used for TLS.
    #[error("unusable for TLS: {0}")]
    Tls(String),
}

/// Returns the URI SAN that identifies `node`.
pub(crate) fn uri_of(node: &NodeId) -> String {
    format!("{PREFIX}{node}")
}

/// Returns the node id in the certificate.
pub(crate) fn node_of(cert: &CertificateDer<'_>) -> Result<NodeId, IdentityError> {
    let (_, cert) = X509Certificate::from_der(cert).map_err(|_| IdentityError::Malformed)?;
    let names = cert.subject_alternative_name().map_err(|_| IdentityError::Malformed)?;
    let uris: Vec<&str> = names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(|name| match name {
            GeneralName::URI(uri) if uri.starts_with(PREFIX) => Some(&uri[PREFIX.len()..]),
            _ => None,
        })
        .collect();
    match uris.as_slice() {
        [uri] => uri.parse().map_err(|error| IdentityError::Name(format!("{uri:?} ({error})"))),
        [] => Err(IdentityError::Name("none".to_owned())),
        more => Err(IdentityError::Name(format!("{} of them", more.len()))),
    }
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

/// Returns when the certificate expires, in seconds since the Unix epoch.
pub(crate) fn expires_at(cert: &CertificateDer<'_>) -> Result<u64, IdentityError> {
    let (_, cert) = X509Certificate::from_der(cert).map_err(|_| IdentityError::Malformed)?;
    Ok(u64::try_from(cert.validity().not_after.timestamp()).unwrap_or_default())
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
        let actual = node_of(&certificate(&["https://elsewhere/", "hearth://mesh/r1/core/2"]));
        assert_eq!(actual.unwrap().to_string(), "r1/core/2");
        for bad in [
            &[][..],
            &["hearth://mesh/r1/core/2", "hearth://mesh/r1/core/3"],
            &["hearth://mesh/r1/king/2"],
            &["hearth://mesh/r1/core/2/3"],
            &["hearth://other/r1/core/2"],
        ] {
            assert!(matches!(node_of(&certificate(bad)), Err(IdentityError::Name(_))), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn malformed_certificates_never_cause_a_panic(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            at in 0usize..300,
            to: u8,
        ) {
            let _ = node_of(&CertificateDer::from(bytes));
            let mut corrupted = certificate(&["hearth://mesh/r1/core/2"]).to_vec();
            let at = at % corrupted.len();
            corrupted[at] = to;
            let _ = node_of(&CertificateDer::from(corrupted));
        }
    }
}
