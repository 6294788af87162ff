//! Keeps a node's certificate valid with the node's [issuer](NodeIssuer).
//!
//! This runs in a process of its own, so that an attacker who takes over the node gets only a
//! certificate that expires. The node reloads the files by itself.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use control_api::out;
use mesh::{IssuedPem, NodeIssuer};
use tasks::signals::{Signal, Signals};

use crate::authority;

/// File name of a node's certificate.
pub const CERT_FILE: &str = "node.pem";
/// File name of a node's private key.
pub const KEY_FILE: &str = "node.key.pem";
/// Default validity period of a certificate, which limits how long a stolen one can be used.
pub const DAYS: u32 = 90;

/// The files are polled, because the clock can jump and the issuer can be replaced.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Renews the certificate in `dir` whenever that is due, until the process is told to stop.
///
/// # Errors
/// Fails if the signal handlers cannot be installed. Other errors are printed and retried, because
/// a container that exits would take its pod out of service.
pub async fn run(issuer: &Path, dir: &Path) -> anyhow::Result<()> {
    let mut signals = Signals::listen()?;
    let mut reported = None;
    loop {
        let error = renew_if_due(issuer, dir).err();
        let text = error.as_ref().map(|error| format!("{error:#}"));
        if let Some(error) = error.filter(|_| text != reported) {
            out::print_error(&error);
        }
        reported = text;
        if tokio::time::timeout(POLL_INTERVAL, signals.next()).await == Ok(Signal::Stop) {
            return Ok(());
        }
    }
}

/// Replaces the certificate and key in `dir` unless they are [fresh](NodeIssuer::is_fresh).
///
/// # Errors
/// Fails if the issuer is invalid or not private, or the directory is not writable.
pub fn renew_if_due(issuer: &Path, dir: &Path) -> anyhow::Result<()> {
    let name = issuer.display();
    authority::ensure_private(issuer)?;
    let pem = config::text::read(issuer).with_context(|| format!("cannot read {name}"))?;
    let issuer = NodeIssuer::from_pem(&pem).with_context(|| name.to_string())?;
    let paths = [CERT_FILE, KEY_FILE].map(|file| dir.join(file));
    let [cert, key] = paths.each_ref().map(|path| config::text::read(path).unwrap_or_default());
    if let Ok(present) = mesh::subject_of_pem(&cert) {
        let (file, node) = (paths[0].display(), issuer.node());
        ensure!(present == *node, "{file} belongs to {present}, but {name} to {node}");
    }
    let present = IssuedPem { cert, key };
    if issuer.is_fresh(&present) {
        return Ok(());
    }
    let days = issuer.days_of(&present.cert).unwrap_or(DAYS);
    let issued = issuer.issue_pem(days)?;
    ensure!(issuer.is_fresh(&issued), "{name} has expired, or its key is of another certificate");
    // After a crash between the two, the next run finds that they do not match.
    for (path, pem) in paths.iter().zip([&issued.cert, &issued.key]) {
        replace(path, pem).with_context(|| format!("cannot write {}", path.display()))?;
    }
    out::note(format_args!("renewed {} for {days} days", paths[0].display()));
    Ok(())
}

/// Replaces a file atomically. It keeps its owner, group and mode, through which the node reads it.
fn replace(path: &Path, pem: &str) -> io::Result<()> {
    let new = path.with_extension("renewed");
    auth::private::replace(&new, pem.as_bytes())?;
    if let Ok(old) = fs::metadata(path) {
        chown(&new, Some(old.uid()), Some(old.gid()))?;
        fs::set_permissions(&new, old.permissions())?;
    } else if fs::metadata(&new)?.uid() == 0 {
        // The unit runs as root, with the node's group.
        fs::set_permissions(&new, fs::Permissions::from_mode(0o640))?;
    }
    fs::rename(new, path)
}
