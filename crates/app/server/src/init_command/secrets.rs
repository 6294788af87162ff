//! Keys, passwords and certificates. The originals stay in one directory that belongs to no
//! machine, and each machine gets only what its roles read.

use std::collections::BTreeSet;

use anyhow::{Context as _, anyhow, bail};
use auth::StreamKey;
use mesh::{Admission, Identity, IssuedPem, MeshCa, NodeIssuer};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use wire::NodePattern;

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
    let revoked = revoke_removed_nodes(plan, output)?;
    let revoked_serials = Admission::parse_revoked(&revoked).context("revoked.txt")?;
    let store_files = if cluster.is_external() { Vec::new() } else { database(cluster, output)? };
    for (host, role) in plan.hosts.iter().flat_map(|it| it.nodes().map(move |role| (it, role))) {
        let path = |name: &str| host.path(&format!("{role}/{name}"));
        let node = plan.world.parse_node_pattern(&host.node_name(role))?;
        let issuer_path = host.path(&format!("{role}-issuer.pem"));
        let issuer = issuer(output.read(&issuer_path)?, &ca, &node, &revoked_serials)?;
        let existing = output.read(&path("node.pem"))?.zip(output.read(&path("node.key.pem"))?);
        let reusable = existing
            .map(|(cert, key)| IssuedPem { cert, key })
            .filter(|it| issuer.is_fresh(it) && !is_revoked(&it.cert, &revoked_serials));
        let IssuedPem { cert, key } = reusable.map_or_else(|| issuer.issue_pem(days), Ok)?;
        output.record_issuer(host.node_name(role), mesh::serials_of_pem(issuer.pem())?);
        output.add(issuer_path, issuer.pem());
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
    for host in plan.upkeep_hosts() {
        let path = |name: &str| host.path(&format!("upkeep/{name}"));
        store_files.iter().for_each(|(name, text)| output.add(path(name), text));
    }
    Ok(())
}

/// Returns the revocation list, after adding the issuers of the nodes that have left the plan.
/// Otherwise a removed machine would be admitted again if a new one took its name.
fn revoke_removed_nodes(plan: &Plan, output: &mut Output) -> anyhow::Result<String> {
    let before = output.secret("revoked.txt", || Ok(String::new()))?;
    let known = Admission::parse_revoked(&before).context("revoked.txt")?;
    let nodes =
        plan.hosts.iter().flat_map(|host| host.nodes().map(move |role| host.node_name(role)));
    let nodes: BTreeSet<_> = nodes.collect();
    let mut lines: Vec<_> = before.lines().map(str::to_owned).collect();
    let count = lines.len();
    for (node, serials) in output.previous_issuers().iter().filter(|it| !nodes.contains(it.0)) {
        lines.extend(serials.difference(&known).map(|serial| format!("{serial} # {node}")));
    }
    if lines.len() == count {
        return Ok(before);
    }
    let list = lines.join("\n") + "\n";
    output.replace_secret("revoked.txt", &list);
    Ok(list)
}

/// Returns the node's existing issuer if peers accept its certificates, or else a new one.
fn issuer(
    existing: Option<String>,
    ca: &MeshCa,
    node: &NodePattern,
    revoked: &BTreeSet<String>,
) -> anyhow::Result<NodeIssuer> {
    let is_trusted = |issuer: &NodeIssuer| {
        let sample = issuer.issue_pem(1).ok()?;
        Identity::from_pem(&sample.cert, &sample.key, ca.cert_pem()).ok()?.verify().ok()
    };
    let reusable = existing.and_then(|pem| NodeIssuer::from_pem(&pem).ok()).filter(|it| {
        it.node() == node && !is_revoked(it.pem(), revoked) && is_trusted(it).is_some()
    });
    Ok(reusable.map_or_else(|| NodeIssuer::create(ca, node), Ok)?)
}

fn is_revoked(pem: &str, revoked: &BTreeSet<String>) -> bool {
    mesh::serials_of_pem(pem).is_ok_and(|serials| serials.iter().any(|it| revoked.contains(it)))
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
