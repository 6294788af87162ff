//! Finds the directory of a user's device under `--keys`.
//!
//! It is `mesh-ID/device-USER@TENANT`. Releases up to 0.3.0 omitted the mesh, so such a directory
//! is used only with a mesh that knows its device.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use client::Http;
use client::e2ee::Keys;
use control_api::access::Access;
use etcetera::BaseStrategy as _;
use wire::{TenantId, UserId};

/// Returns the device's keys and their directory. The default root is outside the mesh's data
/// directory, which must never contain plaintext.
pub(super) async fn open(
    root: Option<PathBuf>,
    access: &Access,
    user: &UserId,
    http: &Http,
) -> anyhow::Result<(Keys, PathBuf)> {
    let default = || Some(etcetera::choose_base_strategy().ok()?.data_dir().join("hearth-keys"));
    let Some(root) = root.or_else(default) else {
        anyhow::bail!("cannot determine the home directory: specify --keys DIR");
    };
    let (mesh, device) = (format!("mesh-{}", access.mesh_id()), device_path(access.tenant(), user));
    let (own, earlier) = (root.join(&mesh).join(&device), root.join(&device));
    if earlier.exists() && !own.exists() {
        let keys = open_in(&earlier, user).await?;
        // The answer is recorded, because a restore can make the mesh forget the device.
        let marker = earlier.join(mesh);
        if marker.exists() {
            return Ok((keys, earlier));
        }
        let identity = http.identity().await.context("failed to list your devices")?;
        if identity.devices.iter().any(|it| it.device_id == keys.device().as_str()) {
            std::fs::write(&marker, "").with_context(|| marker.display().to_string())?;
            return Ok((keys, earlier));
        }
    }
    Ok((open_in(&own, user).await?, own))
}

async fn open_in(dir: &Path, user: &UserId) -> anyhow::Result<Keys> {
    Keys::open(dir, user).await.with_context(|| dir.display().to_string())
}

/// A user id may contain any character, and may be too long for a file name once encoded.
fn device_path(tenant: &TenantId, user: &UserId) -> PathBuf {
    let encoded = client::http::encode(&format!("{user}@{tenant}")).replace("%40", "@");
    let parts = encoded.as_bytes().chunks(200).map(String::from_utf8_lossy);
    parts.map(|part| format!("device-{part}")).collect()
}
