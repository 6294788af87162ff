//! Reads the password and TLS files in `[store]`, with which a node and its store authenticate each
//! other.

use std::path::Path;

use anyhow::{Context as _, bail};
use store_cql::access::{Access, Login, Tls};

use super::config::StoreSection;
use super::context::read_text;
use crate::authority;

/// Reads the current credentials.
///
/// # Errors
/// Fails if a file cannot be read, or other users can read a secret.
pub(super) fn read(store: &StoreSection) -> anyhow::Result<Access> {
    let login = match (&store.user, &store.password_file) {
        (Some(user), Some(file)) => {
            let password = read_secret(file, "[store] password_file")?;
            Some(Login { user: user.clone(), password })
        }
        _ => None,
    };
    let tls = match &store.tls_ca {
        Some(ca) => {
            let own = match (&store.tls_cert, &store.tls_key) {
                (Some(cert), Some(key)) => Some((
                    read_text(cert, "[store] tls_cert")?,
                    read_secret(key, "[store] tls_key")?,
                )),
                _ => None,
            };
            let server_name = store.tls_name.clone();
            Some(Tls {
                authorities: read_text(ca, "[store] tls_ca")?,
                server_name,
                client_cert: own,
            })
        }
        None => None,
    };
    Ok(Access { login, tls })
}

fn read_secret(path: &Path, key: &str) -> anyhow::Result<String> {
    let secret = read_text(path, key)?;
    authority::ensure_private(path).with_context(|| key.to_owned())?;
    // Editors and `echo` add a trailing newline.
    let secret = secret.trim_end_matches('\n');
    if secret.is_empty() {
        bail!("{key}: {} is empty", path.display());
    }
    Ok(secret.to_owned())
}
