//! The certificate authorities used to verify `https://` edges.

use std::io;
use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::{ClientConfig, RootCertStore, version};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

/// A set of trusted certificate authorities. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Trust(Authorities);

#[derive(Clone, Debug)]
enum Authorities {
    System,
    Given(Arc<ClientConfig>),
}

/// The input does not contain valid PEM-encoded CA certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no valid PEM-encoded CA certificate found")]
pub struct TrustError;

impl Trust {
    /// Trusts the system's root certificates. They are loaded by the first connection that needs
    /// them.
    #[must_use]
    pub fn system() -> Self {
        Self(Authorities::System)
    }

    /// Returns whether the system has any root certificates. Blocks while it reads them.
    #[must_use]
    pub fn has_system_roots() -> bool {
        !rustls_native_certs::load_native_certs().certs.is_empty()
    }

    /// Trusts only the given PEM-encoded CA certificates.
    ///
    /// # Errors
    /// Fails if `pem` contains no certificate or an invalid one.
    pub fn authorities(pem: &str) -> Result<Self, TrustError> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let added = certificate.ok().and_then(|certificate| roots.add(certificate).ok());
            added.ok_or(TrustError)?;
        }
        if roots.is_empty() {
            return Err(TrustError);
        }
        config(roots).map(|config| Self(Authorities::Given(config))).map_err(|_| TrustError)
    }

    async fn config(&self) -> io::Result<Arc<ClientConfig>> {
        static SYSTEM: OnceCell<Arc<ClientConfig>> = OnceCell::const_new();
        match &self.0 {
            Authorities::Given(config) => Ok(config.clone()),
            Authorities::System => {
                let read = || async { tokio::task::spawn_blocking(system).await? };
                SYSTEM.get_or_try_init(read).await.cloned()
            }
        }
    }

    /// Performs the TLS handshake over `stream` and verifies the certificate against `host`.
    pub(crate) async fn handshake(
        &self,
        host: &str,
        stream: net::Stream,
    ) -> io::Result<net::Stream> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let connector = TlsConnector::from(self.config().await?);
        connector.connect(name, stream).await.map(net::Stream::boxed)
    }
}

fn system() -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    // System stores often contain unparsable certificates. Skip them and use the rest.
    let _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    config(roots).map_err(io::Error::other)
}

fn config(roots: RootCertStore) -> Result<Arc<ClientConfig>, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&version::TLS13, &version::TLS12])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ca_certificates_are_rejected() {
        let garbled = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for pem in ["", "no PEM", garbled] {
            assert_eq!(Trust::authorities(pem).unwrap_err(), TrustError, "{pem}");
        }
    }

    #[tokio::test]
    async fn the_system_root_certificates_are_loaded_once() {
        let (one, other) = (Trust::system().config().await, Trust::system().config().await);
        assert!(Arc::ptr_eq(&one.unwrap(), &other.unwrap()));
    }
}
