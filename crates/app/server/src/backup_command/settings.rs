//! Extracts the world and the keys from backups, as the files of a deployment.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use backup::{Backup, Check, Settings};
use clap::Args;
use control_api::out;
use serde_json::json;

use super::selection::Selection;
use crate::local_mesh::backups::{STREAM_KEY, WORLD, generated_key, read_settings};

const KMS: &str = "kms.toml";

#[derive(Args, Debug)]
pub struct Extract {
    #[command(flatten)]
    selection: Selection,
    /// Directory for the files. No existing file is overwritten
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub(super) async fn run(options: Extract) -> anyhow::Result<()> {
    let chosen = Box::pin(options.selection.open(Check::Sizes)).await?;
    let paths = Box::pin(extract(&chosen, &options.out)).await?;
    if options.selection.source.json {
        let files: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
        return Ok(out::json(&json!({ "files": files }))?);
    }
    Ok(paths.iter().try_for_each(|path| out::line(format_args!("wrote {}", path.display())))?)
}

/// Writes the files into `dir`, and returns their paths. Writes nothing if one of them exists with
/// other content.
async fn extract(backups: &[Backup], dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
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
