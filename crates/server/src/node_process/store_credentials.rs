//! Reads the password and TLS files in `[store]`, with which a node and its store authenticate each
//! other.

use std::fs;
use std::path::Path;

use ::store::scylla::access::{Access, Login, Tls};
use anyhow::{Context as _, bail};

use super::config::StoreSection;
use crate::authority;

/// Reads the current credentials.
///
/// # Errors
/// Fails if a file cannot be read, or other users can read a secret.
pub(super) fn read(store: &StoreSection) -> anyhow::Result<Access> {
    let login = match (&store.user, &store.password_file) {
        (Some(user), Some(file)) => {
            let password = secret(file, "password_file")?;
            Some(Login { user: user.clone(), password })
        }
        _ => None,
    };
    let tls = match &store.tls_ca {
        Some(ca) => {
            let own = match (&store.tls_cert, &store.tls_key) {
                (Some(cert), Some(key)) => Some((text(cert, "tls_cert")?, secret(key, "tls_key")?)),
                _ => None,
            };
            let server_name = store.tls_name.clone();
            Some(Tls { authorities: text(ca, "tls_ca")?, server_name, own })
        }
        None => None,
    };
    Ok(Access { login, tls })
}

fn secret(path: &Path, what: &str) -> anyhow::Result<String> {
    let secret = text(path, what)?;
    authority::refuse_exposed(path).with_context(|| format!("[store] {what}"))?;
    // Editors and `echo` add a trailing newline.
    let secret = secret.trim_end_matches(['\r', '\n']);
    if secret.is_empty() {
        bail!("[store] {what}: {} is empty", path.display());
    }
    Ok(secret.to_owned())
}

fn text(path: &Path, what: &str) -> anyhow::Result<String> {
    fs::read_to_string(path)
        .with_context(|| format!("[store] {what}: cannot read {}", path.display()))
}
