//! Reads the password and TLS files in `[store]`, with which a node and its store authenticate each
//! other.

use std::path::Path;

use ::store::scylla::access::{Access, Login, Tls};
use anyhow::{Context as _, bail};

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
            let password = secret(file, "[store] password_file")?;
            Some(Login { user: user.clone(), password })
        }
        _ => None,
    };
    let tls = match &store.tls_ca {
        Some(ca) => {
            let own = match (&store.tls_cert, &store.tls_key) {
                (Some(cert), Some(key)) => {
                    Some((read_text(cert, "[store] tls_cert")?, secret(key, "[store] tls_key")?))
                }
                _ => None,
            };
            let server_name = store.tls_name.clone();
            Some(Tls { authorities: read_text(ca, "[store] tls_ca")?, server_name, own })
        }
        None => None,
    };
    Ok(Access { login, tls })
}

fn secret(path: &Path, what: &str) -> anyhow::Result<String> {
    let secret = read_text(path, what)?;
    authority::refuse_exposed(path).with_context(|| what.to_owned())?;
    // Editors and `echo` add a trailing newline.
    let secret = secret.trim_end_matches(['\r', '\n']);
    if secret.is_empty() {
        bail!("{what}: {} is empty", path.display());
    }
    Ok(secret.to_owned())
}
