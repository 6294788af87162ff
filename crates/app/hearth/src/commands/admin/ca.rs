//! `hearth admin ca`: manages a mesh's certificate authority and its node certificates.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Subcommand;
use control_api::out;
use mesh::{Admission, IssuedPem, MeshCa, NodeIssuer};
use server::authority;
use server::node_process::read_world;
use server::renewal::{self, CERT_FILE as CERT, DAYS, KEY_FILE as KEY};

const ISSUER: &str = "issuer.pem";

/// Manage the certificate authority (CA) that authenticates nodes to each other
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin ca init --dir ca\n  hearth admin ca issue --dir ca --node eu-west/core/1 --world \
                        world.toml --out eu-west-core-1"
)]
pub(crate) enum Command {
    /// Create a CA: ca.pem, which every node trusts, and ca.key.pem. Keep the key private, because
    /// anyone who has it can impersonate any node
    #[command(after_help = "Example:\n  hearth admin ca init --dir ca")]
    Init {
        /// Directory in which to create the CA
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Overwrite an existing CA. The new CA does not validate certificates issued by the old
        /// one
        #[arg(long)]
        force: bool,
        /// Print the paths of the written files as JSON
        #[arg(long)]
        json: bool,
    },
    /// Issue a node certificate. Writes node.pem, node.key.pem and a copy of ca.pem
    #[command(
        after_help = "Example:\n  hearth admin ca issue --dir ca --node eu-west/core/1 --world world.toml --out eu-west-core-1"
    )]
    Issue {
        /// Directory containing the CA
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Node to issue the certificate for, as REGION/ROLE/NAME. With `*` as the name, all nodes
        /// of that region and role can share it
        #[arg(long, value_name = "NODE")]
        node: String,
        /// World file that defines the node's region
        #[arg(long, value_name = "FILE")]
        world: PathBuf,
        /// Output directory. It will contain the node's private key
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Validity period in days
        #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=3650))]
        days: u32,
        /// Also write issuer.pem, with which `auto-renew` renews this node's certificate and no other
        #[arg(long)]
        issuer: bool,
        /// Overwrite existing files
        #[arg(long)]
        force: bool,
        /// Print the paths of the written files as JSON
        #[arg(long)]
        json: bool,
    },
    /// Replace a node's certificate and key with new ones. A running node uses them within seconds
    #[command(after_help = "Example:\n  hearth admin ca renew --dir ca --out eu-west-core-1")]
    Renew {
        /// Directory containing the CA
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Directory containing the node's current certificate
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Validity period in days
        #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=3650))]
        days: u32,
        /// Print the paths of the written files as JSON
        #[arg(long)]
        json: bool,
    },
    /// Keep running on a node's machine, and renew its certificate when a third of the validity
    /// period is left. This needs neither the CA nor a network
    #[command(
        after_help = "Example:\n  hearth admin ca auto-renew --issuer /etc/hearth/core-issuer.pem --out /etc/hearth/core"
    )]
    AutoRenew {
        /// The node's issuer, from `hearth init` or `issue --issuer`. The node's user should have no
        /// access to it
        #[arg(long, value_name = "FILE")]
        issuer: PathBuf,
        /// Directory of node.pem and node.key.pem
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Renew the certificate if that is due, and exit
        #[arg(long)]
        once: bool,
    },
    /// Add a certificate to a revocation list. Nodes that have the list close the links
    /// authenticated with that certificate
    #[command(
        after_help = "Example:\n  hearth admin ca revoke --cert eu-west-core-1/node.pem --list revoked.txt"
    )]
    Revoke {
        /// Certificate or issuer to revoke. A certificate from an issuer revokes that issuer. The
        /// private key is not needed
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// Revocation list (the file set in `[mesh] revoked`). Created if it does not exist
        #[arg(long, value_name = "FILE")]
        list: PathBuf,
        /// Print the paths of the written files as JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs `hearth admin ca`.
///
/// # Errors
/// Fails if an output already exists, or a file cannot be read or written.
pub(crate) fn run(command: &Command) -> anyhow::Result<()> {
    let (written, json) = match command {
        Command::Init { dir, force, json } => (init(dir, *force)?, *json),
        Command::Issue { dir, node, world, out, days, issuer, force, json } => {
            (issue(dir, node, world, (out, *days), *issuer, *force)?, *json)
        }
        Command::AutoRenew { issuer, out, once: true } => {
            return renewal::renew_if_due(issuer, out);
        }
        Command::AutoRenew { issuer, out, once: false } => {
            return control_api::runtime::block_on(renewal::run(issuer, out));
        }
        Command::Renew { dir, out, days, json } => (renew(dir, out, *days)?, *json),
        Command::Revoke { cert, list, json } => (revoke(cert, list)?, *json),
    };
    let written: Vec<_> = written.iter().map(|path| path.display().to_string()).collect();
    if json {
        out::json(&serde_json::json!({ "written": written }))?;
    } else {
        for path in written {
            out::line(format_args!("wrote {path}"))?;
        }
    }
    Ok(())
}

fn init(dir: &Path, force: bool) -> anyhow::Result<Vec<PathBuf>> {
    if let Some(existing) = authority::existing_file(dir)
        && !force
    {
        bail!(
            "{} already exists; choose another --dir or use --force to overwrite it",
            existing.display()
        );
    }
    authority::create(dir)?;
    Ok(authority::files(dir).into())
}

fn issue(
    dir: &Path,
    node: &str,
    world: &Path,
    (out, days): (&Path, u32),
    has_issuer: bool,
    force: bool,
) -> anyhow::Result<Vec<PathBuf>> {
    let world = read_world(world)?;
    let node = world.parse_node_pattern(node).context("--node")?;
    let ca = authority::load(dir)?;
    let existing = [CERT, KEY, authority::CERT_FILE, ISSUER].map(|name| out.join(name));
    if let Some(existing) = existing.iter().find(|path| path.exists())
        && !force
    {
        bail!(
            "{} already exists; choose another --out or use --force to overwrite it",
            existing.display()
        );
    }
    if !has_issuer {
        return write(&ca, &ca.issue_pem(&node, days)?, out);
    }
    let issuer = NodeIssuer::create(&ca, &node)?;
    let mut written = write(&ca, &issuer.issue_pem(days)?, out)?;
    authority::write(&out.join(ISSUER), issuer.pem())?;
    written.push(out.join(ISSUER));
    Ok(written)
}

fn write(ca: &MeshCa, issued: &IssuedPem, out: &Path) -> anyhow::Result<Vec<PathBuf>> {
    // During a CA rotation the file holds both CAs, and a running node must keep trusting both.
    let trusted = config::text::read(out.join(authority::CERT_FILE)).unwrap_or_default();
    let trusted =
        if trusted.contains(ca.cert_pem().trim()) { trusted.as_str() } else { ca.cert_pem() };
    let files = [(CERT, issued.cert.as_str()), (KEY, &issued.key), (authority::CERT_FILE, trusted)];
    let files = files.map(|(name, pem)| (out.join(name), pem));
    for (path, pem) in &files {
        authority::write(path, pem)?;
    }
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

fn renew(dir: &Path, out: &Path, days: u32) -> anyhow::Result<Vec<PathBuf>> {
    let ca = authority::load(dir)?;
    let cert = out.join(CERT);
    let pem = config::text::read(&cert).with_context(|| {
        format!(
            "cannot read {} (use `hearth admin ca issue` to create the first certificate)",
            cert.display()
        )
    })?;
    let node = mesh::subject_of_pem(&pem).with_context(|| cert.display().to_string())?;
    write(&ca, &ca.issue_pem(&node, days)?, out)
}

fn revoke(cert: &Path, list: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let pem = config::text::read(cert)
        .with_context(|| format!("cannot read the certificate {}", cert.display()))?;
    let node = mesh::subject_of_pem(&pem).with_context(|| cert.display().to_string())?;
    // An issuer would replace a revoked certificate.
    let serial =
        mesh::serials_of_pem(&pem)?.pop().context("the certificate has no serial number")?;
    let before = match config::text::read(list) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", list.display()))?,
    };
    let revoked = Admission::parse_revoked(&before).with_context(|| list.display().to_string())?;
    if revoked.contains(&serial) {
        bail!("{} already lists serial number {serial}", list.display());
    }
    let separator = if before.is_empty() || before.ends_with('\n') { "" } else { "\n" };
    authority::write(list, &format!("{before}{separator}{serial} # {node}\n"))?;
    Ok(vec![list.to_owned()])
}

#[cfg(test)]
mod tests {
    use std::fs;

    use std::os::unix::fs::PermissionsExt as _;

    use mesh::Identity;
    use topology::World;

    use super::*;

    fn world(dir: &Path) -> PathBuf {
        let path = dir.join("world.toml");
        fs::write(&path, topology::world::SHIPPED[0].1).unwrap();
        path
    }

    #[test]
    fn an_issued_certificate_identifies_the_node_and_its_key_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, out) = (dir.path().join("ca"), dir.path().join("out"));
        init(&ca, false).unwrap();
        let name = World::default_world().name_of(&"r2/edge/7".parse().unwrap());
        let written = issue(&ca, &name, &world(dir.path()), (&out, DAYS), false, false).unwrap();
        let pem = |name: &str| fs::read_to_string(out.join(name)).unwrap();
        let identity =
            Identity::from_pem(&pem("node.pem"), &pem("node.key.pem"), &pem("ca.pem")).unwrap();
        assert_eq!(identity.subject().unwrap().to_string(), "r2/edge/7");
        for path in written.iter().chain(&authority::files(&ca)) {
            assert_eq!(
                fs::metadata(path).unwrap().permissions().mode() & 0o777,
                0o600,
                "{}",
                path.display()
            );
        }
    }

    #[test]
    fn renewal_keeps_the_node_id_and_the_old_certificate_can_be_revoked() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, out) = (dir.path().join("ca"), dir.path().join("out"));
        let list = dir.path().join("revoked.txt");
        assert!(renew(&ca, &out, 1).is_err(), "the CA does not exist yet");
        init(&ca, false).unwrap();
        let error = format!("{:#}", renew(&ca, &out, 1).unwrap_err());
        assert!(error.contains("hearth admin ca issue"), "{error}");
        let name = World::default_world().name_of(&"r2/edge/7".parse().unwrap());
        issue(&ca, &name, &world(dir.path()), (&out, DAYS), false, false).unwrap();
        let [first, second] = [false, true].map(|again| {
            if again {
                renew(&ca, &out, 1).unwrap();
            }
            fs::read_to_string(out.join(CERT)).unwrap()
        });
        assert_eq!(mesh::subject_of_pem(&first).unwrap(), mesh::subject_of_pem(&second).unwrap());
        let serials = [&first, &second].map(|pem| mesh::serials_of_pem(pem).unwrap().concat());
        assert_ne!(serials[0], serials[1]);
        fs::write(&list, "# stolen in May").unwrap();
        revoke(&out.join(CERT), &list).unwrap();
        let listed = fs::read_to_string(&list).unwrap();
        assert_eq!(listed, format!("# stolen in May\n{} # r2/edge/7\n", serials[1]));
        assert!(revoke(&out.join(CERT), &list).unwrap_err().to_string().contains("already"));
    }

    #[test]
    fn revoking_a_certificate_revokes_the_issuer_that_would_replace_it() {
        let dir = tempfile::tempdir().unwrap();
        let [ca, out, list] = ["ca", "out", "list"].map(|name| dir.path().join(name));
        init(&ca, false).unwrap();
        issue(&ca, "eu-west/edge/*", &world(dir.path()), (&out, DAYS), true, false).unwrap();
        fs::remove_file(out.join(KEY)).unwrap();
        renewal::renew_if_due(&out.join(ISSUER), &out).unwrap();
        let key = fs::metadata(out.join(KEY)).unwrap();
        let is_of_root = std::os::unix::fs::MetadataExt::uid(&key) == 0;
        assert_eq!(key.permissions().mode() & 0o777, if is_of_root { 0o640 } else { 0o600 });
        let pem = |name: &str| fs::read_to_string(out.join(name)).unwrap();
        Identity::from_pem(&pem(CERT), &pem(KEY), &pem("ca.pem")).unwrap().verify().unwrap();
        revoke(&out.join(CERT), &list).unwrap();
        assert!(revoke(&out.join(ISSUER), &list).unwrap_err().to_string().contains("already"));
    }

    #[test]
    fn renewal_during_a_ca_rotation_keeps_both_cas_and_the_wildcard() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new, out] = ["old", "new", "out"].map(|name| dir.path().join(name));
        let both =
            [&old, &new].map(|ca| authority::create(ca).unwrap().cert_pem().to_owned()).concat();
        issue(&old, "eu-west/edge/*", &world(dir.path()), (&out, DAYS), false, false).unwrap();
        fs::write(out.join("ca.pem"), &both).unwrap();
        renew(&new, &out, DAYS).unwrap();
        let pem = |name: &str| fs::read_to_string(out.join(name)).unwrap();
        assert_eq!(pem("ca.pem"), both);
        assert_eq!(mesh::subject_of_pem(&pem(CERT)).unwrap().to_string(), "r1/edge/*");
    }

    #[test]
    fn existing_files_are_overwritten_only_with_force() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, out, world) = (dir.path().join("ca"), dir.path().join("out"), world(dir.path()));
        init(&ca, false).unwrap();
        let first = fs::read(ca.join("ca.pem")).unwrap();
        let error = init(&ca, false).unwrap_err().to_string();
        assert!(
            error.contains("--force") && fs::read(ca.join("ca.pem")).unwrap() == first,
            "{error}"
        );
        let name = World::default_world().name_of(&"r1/core/1".parse().unwrap());
        issue(&ca, &name, &world, (&out, DAYS), false, false).unwrap();
        let error = issue(&ca, &name, &world, (&out, DAYS), false, false).unwrap_err().to_string();
        assert!(error.contains("node.pem already exists") && error.contains("--force"), "{error}");
        issue(&ca, &name, &world, (&out, DAYS), false, true).unwrap();
        init(&ca, true).unwrap();
        assert_ne!(fs::read(ca.join("ca.pem")).unwrap(), first);
    }

    #[test]
    fn errors_for_missing_or_invalid_input_include_a_hint() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, out, world) = (dir.path().join("ca"), dir.path().join("out"), world(dir.path()));
        let name = World::default_world().name_of(&"r1/core/1".parse().unwrap());
        let error_for = |node: &str, world: &Path| {
            issue(&ca, node, world, (&out, DAYS), false, false)
                .map_err(|error| format!("{error:#}"))
                .unwrap_err()
        };
        assert!(
            error_for(&name, &world).contains("hearth admin ca init"),
            "{}",
            error_for(&name, &world)
        );
        assert!(error_for("atlantis/core/1", &world).contains("it has: "));
        assert!(
            error_for(&name, Path::new("/nowhere/world.toml"))
                .contains("cannot read the world file /nowhere/world.toml")
        );
        init(&ca, false).unwrap();
        fs::set_permissions(ca.join("ca.key.pem"), fs::Permissions::from_mode(0o644)).unwrap();
        assert!(error_for(&name, &world).contains("run chmod 600"), "{}", error_for(&name, &world));
        assert!(!out.exists(), "nothing was written");
    }
}
