//! Certificates for `hearth up --tls`: a CA that is constrained to loopback names, and one
//! certificate from it that all edges present. The CA persists in the data directory, so clients
//! keep trusting it after a restart.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use edge::Tls;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
    PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use tasks::clock::unix_time;
use time::{Duration, OffsetDateTime};

use crate::authority;

const CERT_FILE: &str = "edge-ca.pem";
const KEY_FILE: &str = "edge-ca.key.pem";
/// The longest validity that browsers accept. The certificate is reissued at every start.
const VALID_DAYS: i64 = 397;

/// The edges' TLS configuration and the CA that signed their certificate.
pub(super) struct Certificates {
    pub(super) tls: Tls,
    /// Path of the CA certificate.
    pub(super) ca: PathBuf,
}

/// Loads or creates the CA in `dir`, and issues a certificate for the edges.
///
/// # Errors
/// Fails if the directory contains an invalid CA or is not writable.
pub(super) fn load_or_create(dir: &Path) -> anyhow::Result<Certificates> {
    let [ca, key] = [CERT_FILE, KEY_FILE].map(|file| dir.join(file));
    // The key is written last, so the CA is complete only if the key exists.
    if !key.exists() {
        let (cert_pem, key_pem) = new_authority().context("cannot create the CA for edges")?;
        authority::write(&ca, &cert_pem)?;
        authority::write(&key, &key_pem)?;
    }
    let read = |path: &Path| {
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
    };
    let (cert_pem, key_pem) = (read(&ca)?, read(&key)?);
    authority::ensure_private(&key)?;
    let invalid_ca = || format!("invalid CA in {} and {}", ca.display(), key.display());
    let issuer = KeyPair::from_pem(&key_pem)
        .and_then(|key| Issuer::from_ca_cert_pem(&cert_pem, key))
        .with_context(invalid_ca)?;
    let (chain, key_pem) = issue(&issuer).context("cannot issue the certificate for edges")?;
    Ok(Certificates { tls: Tls::from_pem(&chain, &key_pem, None)?, ca })
}

fn new_authority() -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::default();
    params.not_before = date_time_ymd(2024, 1, 1);
    params.not_after = date_time_ymd(2050, 1, 1);
    params.distinguished_name.push(DnType::CommonName, "hearth up on this machine");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // Name constraints ensure that a stolen CA key cannot impersonate any other host.
    let permitted_subtrees = vec![
        GeneralSubtree::DnsName("localhost".to_owned()),
        GeneralSubtree::IpAddress(CidrSubnet::V4([127, 0, 0, 0], [255, 0, 0, 0])),
        GeneralSubtree::IpAddress(CidrSubnet::V6(1_u128.to_be_bytes(), [255; 16])),
    ];
    let excluded_subtrees = Vec::new();
    params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn issue(issuer: &Issuer<'_, KeyPair>) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let mut params = CertificateParams::new(names)?;
    let seconds = i64::try_from(unix_time().as_secs()).unwrap_or(i64::MAX);
    let now = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    params.not_before = now.saturating_sub(Duration::DAY);
    params.not_after = now.saturating_add(Duration::days(VALID_DAYS));
    params.distinguished_name.push(DnType::CommonName, "hearth edge");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    Ok((params.signed_by(&key, issuer)?.pem(), key.serialize_pem()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ca_persists_and_is_recreated_after_an_interrupted_first_start() {
        let dir = tempfile::tempdir().unwrap();
        let first = load_or_create(dir.path()).unwrap().ca;
        let pem = || fs::read_to_string(&first).unwrap();
        let original = pem();
        load_or_create(dir.path()).unwrap();
        assert_eq!(pem(), original);
        fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
        load_or_create(dir.path()).unwrap();
        assert_ne!(pem(), original);
        fs::write(dir.path().join(KEY_FILE), "no key").unwrap();
        assert!(load_or_create(dir.path()).is_err());
    }
}
