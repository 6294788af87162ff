//! Keeps key packages available at the server, with which others add this device to groups.

use serde::{Deserialize, Serialize};

use super::Checked;
use crate::bytes::{Bytes, json};
use crate::host::Error;
use crate::keys::Status;

/// The storage key of the private keys, newest first.
pub(crate) const SECRETS: &str = "key-packages";
/// Number of single-use key packages in one upload.
const BATCH: usize = 20;
/// More are uploaded when fewer than this remain.
const AVAILABLE_MIN: u32 = 10;
/// Maximum number of unused private keys. The oldest are deleted first.
const SECRETS_MAX: usize = 500;
/// Key packages are valid for 80 days, and new ones are uploaded after this long.
const REPUBLISH_MS: u64 = 30 * 24 * 3_600_000;
/// A private key is deleted once the device has been online this long after its creation, and so
/// has seen every Welcome for it.
const KEEP_MS: u64 = 81 * 24 * 3_600_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Secret {
    pub(crate) reference: Bytes,
    pub(crate) secret: Bytes,
    pub(crate) is_last_resort: bool,
    created_ms: u64,
    /// The epochs that were joined with it. Joining one twice would reuse its keys.
    pub(crate) joined: Vec<Bytes>,
}

#[derive(Deserialize)]
struct Count {
    available: u32,
}

impl Checked<'_> {
    /// Does nothing unless the device is approved.
    pub(crate) async fn refill_key_packages(&mut self) -> Result<(), Error> {
        let (context, now_ms) = (self.context, self.view.now_ms);
        let path = context.device_path("key-packages");
        let is_recent = now_ms.abs_diff(self.keys.published_ms) < REPUBLISH_MS;
        if self.keys.status != Status::Approved
            || (is_recent && context.get::<Count>(path.clone()).await?.available >= AVAILABLE_MIN)
        {
            return Ok(());
        }
        // The last-resort package is replaced too, because it may have been used many times.
        let (mut packages, mut secrets) = (Vec::new(), Vec::new());
        for number in 0..=BATCH {
            let package = self.keys.member().key_package(now_ms)?;
            packages.push(Bytes(package.message));
            secrets.push(Secret {
                reference: Bytes(package.reference),
                secret: Bytes(package.secret),
                is_last_resort: number == BATCH,
                created_ms: now_ms,
                joined: Vec::new(),
            });
        }
        // A device that has just returned may not have read its Welcomes yet.
        let oldest_ms = self.keys.published_ms.saturating_sub(KEEP_MS);
        let add = |stored: &mut Vec<Secret>| {
            stored.retain(|secret| is_recent || secret.created_ms >= oldest_ms);
            *stored = [&secrets[..], stored].concat();
            stored.truncate(SECRETS_MAX);
        };
        context.update(SECRETS, &add).await?;
        let body = json!({"key_packages": packages[..BATCH], "last_resort": packages[BATCH]});
        context.send("PUT", path, body).await?;
        self.keys.published_ms = now_ms;
        self.save().await
    }
}
