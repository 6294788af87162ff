//! `hearth admin verify`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use control_api::out;

/// Check the signatures of a saved erasure or audit log page, without contacting a mesh
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  hearth admin verify erasure.json --keys keys.json")]
pub(crate) struct Options {
    /// Saved response of `GET /v1/erasures/{id}` or `GET /v1/audit`
    file: PathBuf,
    /// Saved response of `GET /v1/attestation-keys`
    #[arg(long, value_name = "JWKS")]
    keys: PathBuf,
}

pub(super) fn run(options: &Options) -> anyhow::Result<()> {
    let verified = compliance::verify(&read(&options.file)?, &read(&options.keys)?)?;
    Ok(out::line(format!("ok: {verified}"))?)
}

fn read(path: &Path) -> anyhow::Result<serde_json::Value> {
    let name = path.display();
    let text = config::text::read(path).with_context(|| format!("failed to read {name}"))?;
    serde_json::from_str(&text).with_context(|| format!("{name} is not valid JSON"))
}
