//! Credentials that the cluster requires from clients: a user name, a password and mutual TLS.
//!
//! All files are kept in one directory, as they would be in a deployment. For an existing cluster,
//! `HEARTH_CQL_ACCESS` specifies that directory.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Environment variable that specifies the credentials directory.
pub(crate) const ACCESS_ENV: &str = "HEARTH_CQL_ACCESS";

/// A directory that contains credentials.
#[derive(Clone, Debug)]
pub struct Access(PathBuf);

impl Access {
    /// Returns the credentials of an existing cluster, or `None` if it uses neither authentication
    /// nor TLS.
    pub(crate) fn from_env() -> Option<Self> {
        std::env::var_os(ACCESS_ENV).map(|dir| Self(dir.into()))
    }

    /// Generates credentials for new servers at these addresses.
    #[must_use]
    pub fn generate(dir: &Path, servers: &[IpAddr]) -> Self {
        fs::create_dir_all(dir).expect("the target directory is writable");
        let access = Self(dir.to_owned());
        access.write("user", "hearth");
        access.write("password", "not the one that every cluster has");
        let key = KeyPair::generate().expect("failed to generate or parse a key");
        let mut ca = cert_params("the authority of the test cluster");
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        access.write(
            "ca.pem",
            &ca.self_signed(&key).expect("failed to create or parse a certificate").pem(),
        );
        let issuer = Issuer::new(ca, key);
        let mut server = cert_params("a server of the test cluster");
        server.subject_alt_names =
            servers.iter().map(|address| rcgen::SanType::IpAddress(*address)).collect();
        let (cert, key) = issue(server, ExtendedKeyUsagePurpose::ServerAuth, &issuer);
        access.write("server.pem", &(key + &cert));
        let (cert, key) =
            issue(cert_params("hearth"), ExtendedKeyUsagePurpose::ClientAuth, &issuer);
        access.write("client.pem", &cert);
        access.write("client.key.pem", &key);
        access
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.0
    }

    /// Returns the path of a file in the directory: `password`, `ca.pem`, `client.pem` or
    /// `client.key.pem`.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Returns the trimmed content of a file in the directory.
    #[must_use]
    pub fn read(&self, name: &str) -> String {
        let file = self.file(name);
        let text = fs::read_to_string(&file);
        text.unwrap_or_else(|error| panic!("{}: {error}", file.display())).trim().to_owned()
    }

    /// Returns the user name.
    #[must_use]
    pub fn user(&self) -> String {
        self.read("user")
    }

    /// Returns a TLS configuration that uses the client certificate.
    #[must_use]
    pub fn tls(&self) -> Arc<ClientConfig> {
        let certificate = |name: &str| {
            CertificateDer::from_pem_slice(self.read(name).as_bytes())
                .expect("failed to create or parse a certificate")
        };
        let mut roots = RootCertStore::empty();
        roots.add(certificate("ca.pem")).expect("the CA certificate is valid");
        let key = PrivateKeyDer::from_pem_slice(self.read("client.key.pem").as_bytes());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .with_root_certificates(roots)
            .with_client_auth_cert(
                vec![certificate("client.pem")],
                key.expect("failed to generate or parse a key"),
            );
        Arc::new(config.expect("the key matches the certificate"))
    }

    /// Writes a file in the directory that only its owner can access.
    pub fn write(&self, name: &str, text: &str) {
        let file = self.file(name);
        fs::write(&file, text).expect("the target directory is writable");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600))
            .expect("it is owned by this process");
    }
}

fn cert_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Issues a certificate, and returns it with its private key.
fn issue(
    mut params: CertificateParams,
    purpose: ExtendedKeyUsagePurpose,
    issuer: &Issuer<'_, KeyPair>,
) -> (String, String) {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![purpose];
    let key = KeyPair::generate().expect("failed to generate or parse a key");
    (
        params.signed_by(&key, issuer).expect("failed to create or parse a certificate").pem(),
        key.serialize_pem(),
    )
}
