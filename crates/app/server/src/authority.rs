//! Stores the mesh's certificate authority in a directory: `ca.pem`, which every node trusts, and
//! `ca.key.pem`, whose holder can impersonate any node.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use mesh::MeshCa;

/// File name of the CA certificate.
pub const CERT_FILE: &str = "ca.pem";
const KEY_FILE: &str = "ca.key.pem";

/// Loads the CA from `dir`, or creates one if there is none.
///
/// # Errors
/// Fails if the existing CA is invalid, or the directory is not writable.
pub fn load_or_create(dir: &Path) -> anyhow::Result<MeshCa> {
    // The key is written last, so the CA is complete only if the key exists.
    if dir.join(KEY_FILE).exists() { load(dir) } else { create(dir) }
}

/// Creates a CA, overwriting any existing one.
///
/// # Errors
/// Fails if the directory is not writable.
pub fn create(dir: &Path) -> anyhow::Result<MeshCa> {
    let ca = MeshCa::create().context("cannot create the mesh CA")?;
    let [cert, key] = files(dir);
    for (path, pem) in [(cert, ca.cert_pem()), (key, &ca.key_pem())] {
        write(&path, pem)?;
    }
    Ok(ca)
}

/// Loads the CA from `dir`.
///
/// # Errors
/// Fails if the CA is missing or invalid, or other users can read its key.
pub fn load(dir: &Path) -> anyhow::Result<MeshCa> {
    let [cert, key] = files(dir);
    let read = |path: &Path| match config::text::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!(
                "no CA in {}: create one with `hearth admin ca init --dir {}`",
                dir.display(),
                dir.display()
            )
        }
        read => read.with_context(|| format!("cannot read {}", path.display())),
    };
    let pems = (read(&cert)?, read(&key)?);
    ensure_private(&key)?;
    MeshCa::load(&pems.0, &pems.1).with_context(|| format!("invalid CA in {}", dir.display()))
}

/// Returns the path of the first CA file that exists in `dir`, if any.
pub fn existing_file(dir: &Path) -> Option<PathBuf> {
    files(dir).into_iter().find(|path| path.exists())
}

/// Returns the paths of the certificate and the key.
pub fn files(dir: &Path) -> [PathBuf; 2] {
    [CERT_FILE, KEY_FILE].map(|file| dir.join(file))
}

/// Writes a PEM file atomically, readable only by its owner.
///
/// # Errors
/// Fails if the directory is not writable.
pub fn write(path: &Path, pem: &str) -> anyhow::Result<()> {
    auth::private::replace(path, pem.as_bytes())
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Checks that only its owner, or the group of a file that root owns, can read a private key.
///
/// # Errors
/// Fails if the file is missing or other users can read it.
pub fn ensure_private(key: &Path) -> anyhow::Result<()> {
    let name = key.display();
    if auth::private::is_exposed(key).with_context(|| format!("cannot read {name}"))? {
        bail!(
            "{name}: this file is readable by other users; run chmod 600 on it, or mount the \
             Kubernetes Secret with defaultMode 0440 and an fsGroup"
        );
    }
    Ok(())
}

/// Logs a warning if the system trusts no public CA, which is common in minimal container images.
pub(crate) fn warn_without_system_roots() {
    if !client::Trust::has_system_roots() {
        tracing::warn!(
            "no trusted root certificates found, so HTTPS requests to identity providers, push \
             providers, buckets and webhooks will fail: install ca-certificates or set SSL_CERT_FILE"
        );
    }
}
