//! `hearth up --tls`: an authority for this machine's names alone, and a certificate of it that all
//! edges of the local mesh show. The authority stays in the data folder, so that whoever trusts it
//! need not do so again after a restart.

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
/// Browsers take no longer one. It is made anew at every start.
const VALID_DAYS: i64 = 397;

/// What edges show, and who vouches for it.
pub(super) struct Certificates {
    pub(super) tls: Tls,
    /// The file with the authority's certificate.
    pub(super) ca: PathBuf,
}

/// Loads the authority of this folder, or makes one, and has it issue a certificate.
///
/// # Errors
/// When the folder holds what it should not, or cannot be written.
pub(super) fn gather(dir: &Path) -> anyhow::Result<Certificates> {
    let [ca, key] = [CERT_FILE, KEY_FILE].map(|file| dir.join(file));
    // The key is written last: without it there was none yet.
    if !key.exists() {
        let (cert_pem, key_pem) = new_authority().context("an authority for edges")?;
        authority::write(&ca, &cert_pem)?;
        authority::write(&key, &key_pem)?;
    }
    let read = |path: &Path| {
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
    };
    let (cert_pem, key_pem) = (read(&ca)?, read(&key)?);
    authority::refuse_exposed(&key)?;
    let wrong = || format!("the authority in {} and {}", ca.display(), key.display());
    let issuer = KeyPair::from_pem(&key_pem)
        .and_then(|key| Issuer::from_ca_cert_pem(&cert_pem, key))
        .with_context(wrong)?;
    let (chain, key_pem) = issue(&issuer).context("a certificate for edges")?;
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
    // Whoever steals it can be no other machine.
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
    fn the_authority_stays_and_a_first_start_that_was_cut_short_makes_another() {
        let dir = tempfile::tempdir().unwrap();
        let first = gather(dir.path()).unwrap().ca;
        let pem = || fs::read_to_string(&first).unwrap();
        let made = pem();
        gather(dir.path()).unwrap();
        assert_eq!(pem(), made);
        fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
        gather(dir.path()).unwrap();
        assert_ne!(pem(), made);
        fs::write(dir.path().join(KEY_FILE), "no key").unwrap();
        assert!(gather(dir.path()).is_err());
    }
}
