//! Keys, passwords and certificates. The originals stay in one directory that belongs to no
//! machine, and each machine gets only what its roles read.

use anyhow::{Context as _, anyhow, bail};
use auth::StreamKey;
use mesh::{Admission, Identity, MeshCa};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::SECRETS;
use super::database::{Cluster, SETUP_FILE, TLS_NAME};
use super::output::Output;
use super::plan::{Plan, Role};
use crate::authority;

/// Creates the secrets that do not exist yet, and adds them to the machines' folders.
pub(super) fn add(
    plan: &Plan,
    cluster: &Cluster<'_>,
    days: u32,
    output: &mut Output,
) -> anyhow::Result<()> {
    let dir = output.dir().join(SECRETS);
    output.check_secrets()?;
    let ca = authority::load_or_create(&dir)?;
    StreamKey::load_or_create(&dir)?;
    output.secret("ca.key.pem", || Ok(ca.key_pem()))?;
    let stream_key = output.secret("stream.pem", || bail!("the stream key was not created"))?;
    let admin_token = output.secret("admin.token", random_token)?;
    let revoked = output.secret("revoked.txt", || Ok(String::new()))?;
    let revoked_serials = Admission::parse_revoked(&revoked).context("revoked.txt")?;
    let store_files = if cluster.is_external() { Vec::new() } else { database(cluster, output)? };
    for (host, role) in plan.hosts.iter().flat_map(|it| it.nodes().map(move |role| (it, role))) {
        let path = |name: &str| host.path(&format!("{role}/{name}"));
        let node = plan.world.parse_node_pattern(&host.node_name(role))?;
        let existing = output.read(&path("node.pem"))?.zip(output.read(&path("node.key.pem"))?);
        let reusable = existing.filter(|(cert, key)| {
            mesh::subject_of_pem(cert).is_ok_and(|subject| subject == node)
                && mesh::serial_of_pem(cert).is_ok_and(|it| !revoked_serials.contains(&it))
                && is_fresh(cert, key, &ca)
        });
        let (cert, key) = match reusable {
            Some(pems) => pems,
            None => ca.issue_pem(&node, days).map(|issued| (issued.cert, issued.key))?,
        };
        output.add(path("node.pem"), cert);
        output.add(path("node.key.pem"), key);
        output.add(path("ca.pem"), ca.cert_pem());
        output.add(path("revoked.txt"), &revoked);
        output.add(path("admin.token"), &admin_token);
        if role == Role::Edge {
            output.add(path("stream.pem"), &stream_key);
        } else {
            store_files.iter().for_each(|(name, text)| output.add(path(name), text));
        }
    }
    Ok(())
}

/// Returns whether the certificate is valid for at least another third of its lifetime.
fn is_fresh(cert: &str, key: &str, ca: &MeshCa) -> bool {
    Identity::from_pem(cert, key, ca.cert_pem()).is_ok_and(|identity| {
        let renew_at = identity.expires_at().saturating_sub(identity.lifetime_s() / 3);
        identity.verify().is_ok() && tasks::clock::unix_time().as_secs() < renew_at
    })
}

/// Adds the servers' certificates, and returns the files with which a node connects to them.
/// They have a CA of their own, because a server admits every holder of a certificate as a peer.
fn database(
    cluster: &Cluster<'_>,
    output: &mut Output,
) -> anyhow::Result<Vec<(&'static str, String)>> {
    let ca_file = output.dir().join(SECRETS).join("database-ca.pem");
    let key = output.secret("database-ca.key.pem", || {
        // The certificate of a lost key cannot be kept.
        _ = std::fs::remove_file(ca_file);
        Ok(KeyPair::generate()?.serialize_pem())
    })?;
    let key = KeyPair::from_pem(&key).context("database-ca.key.pem")?;
    let ca = output.secret("database-ca.pem", || {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "hearth database");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(params.self_signed(&key)?.pem())
    })?;
    let issuer = Issuer::from_ca_cert_pem(&ca, key).context("database-ca.pem")?;
    for host in cluster.servers() {
        let path = |name: &str| host.path(&format!("{}/hearth/{name}", cluster.dir()));
        let has_same_ca = output.read(&path("ca.pem"))?.is_some_and(|known| known == ca);
        let server = match output.read(&path("server.pem"))?.filter(|_| has_same_ca) {
            Some(existing) => existing,
            None => server_pem(host.name.as_str(), &issuer)?,
        };
        output.add(path("server.pem"), server);
        output.add(path("ca.pem"), &ca);
    }
    let password = output.secret("database.password", random_token)?;
    let admin_password = output.secret("database-admin.password", random_token)?;
    output.add(SETUP_FILE.to_owned(), cluster.setup(password.trim(), admin_password.trim()));
    Ok(vec![("database.password", password), ("database-ca.pem", ca)])
}

/// Returns a new key, followed by its certificate. It does not expire, because nothing would warn
/// of that.
fn server_pem(name: &str, issuer: &Issuer<'_, KeyPair>) -> anyhow::Result<String> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new([TLS_NAME.to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(key.serialize_pem() + &params.signed_by(&key, issuer)?.pem())
}

fn random_token() -> anyhow::Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("cannot generate a secret: {error}"))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).chain(["\n".to_owned()]).collect())
}
