//! Extracts the world and the keys from backups, as the files of a deployment.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use backup::{Backup, Settings};

use crate::local_mesh::backups::{STREAM_KEY, WORLD, generated_key, read_settings};

const KMS: &str = "kms.toml";

/// Writes the files into `dir`, and returns their paths. Writes nothing if one of them exists with
/// other content.
pub(super) async fn extract(backups: &[Backup], dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut saved = read_settings(&Vec::from_iter(backups)).await?;
    let mut files: Settings =
        [WORLD, STREAM_KEY, KMS].into_iter().filter_map(|name| saved.remove_entry(name)).collect();
    // Only a local mesh finds a generated key that the file does not list.
    for zone in backups.iter().map(|backup| &backup.manifest().zone) {
        let Some((path, key)) = saved.remove_entry(&generated_key(zone)) else { continue };
        let section =
            format!("\n[[key]]\nzone = {zone:?}\nkms = {{ kind = \"file\", path = {path:?} }}\n");
        let listed = files.entry(KMS.to_owned()).or_default();
        *listed = [&listed[..], section.as_bytes()].concat().into();
        files.insert(path, key);
    }
    for (name, content) in &files {
        let path = dir.join(name);
        ensure!(
            !path.exists() || fs::read(&path).is_ok_and(|found| found[..] == content[..]),
            "{} differs from the backup's: move it away, or use another --out",
            path.display()
        );
    }
    let mut paths = Vec::new();
    for (name, content) in &files {
        let path = dir.join(name);
        auth::private::create(&path, content)
            .with_context(|| format!("cannot write {}", path.display()))?;
        paths.push(path);
    }
    Ok(paths)
}
