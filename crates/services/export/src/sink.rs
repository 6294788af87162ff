//! Where records go. A sink connects at its first write, and again after each one that failed.

mod file;
mod kafka;
mod nats;

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

pub use self::file::File;
pub use self::kafka::{Kafka, Mechanism};
pub use self::nats::Nats;
use crate::record::Record;

/// Longest wait for one answer of a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

#[async_trait]
pub trait Sink: Send {
    /// Returns when all records are stored. No record is stored before all earlier ones of its
    /// conversation.
    ///
    /// # Errors
    /// Some may be stored; the caller writes all of them again.
    async fn write(&mut self, records: &[Record]) -> Result<(), SinkError>;
}

/// What went wrong, in words for operators.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SinkError(String);

fn failed(error: impl Display) -> SinkError {
    SinkError(error.to_string())
}

/// The clients of the brokers retry by themselves, for ever and without a word.
async fn in_time<T, E: Display>(
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, SinkError> {
    let answer = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    answer.map_err(|_| failed("the broker did not answer in time"))?.map_err(failed)
}

/// How an export and its broker prove who they are.
pub struct Access {
    tls: Option<ClientConfig>,
    /// User and password.
    login: Option<(String, String)>,
}

impl Access {
    /// With TLS if there is a PEM file of authorities. Blocks.
    ///
    /// # Errors
    /// When that file cannot be read or holds no certificate.
    pub fn new(tls_ca: Option<&Path>, login: Option<(String, String)>) -> Result<Self, SinkError> {
        Ok(Self { tls: tls_ca.map(trusting).transpose()?, login })
    }
}

fn trusting(file: &Path) -> Result<ClientConfig, SinkError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(file).map_err(failed)? {
        roots.add(certificate.map_err(failed)?).map_err(failed)?;
    }
    if roots.is_empty() {
        return Err(failed("the file holds no certificate"));
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Ok(builder.map_err(failed)?.with_root_certificates(roots).with_no_client_auth())
}
