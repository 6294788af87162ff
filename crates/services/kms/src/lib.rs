//! Envelope encryption for the data keys of zones.
//!
//! A zone's data keys are wrapped by a key management service (KMS) and kept in one record in the
//! zone's own store, so they are replicated and backed up with its data and never leave its
//! regions. A node unwraps them at startup and after a rotation. The KMS is on no other path.
//!
//! | module | contents |
//! |---|---|
//! | `provider` | `kms.toml`, and the KMS keys: a file, a PKCS#11 token or AWS KMS |
//! | `record` | creates, unwraps, rotates and rewraps a zone's data keys |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod provider;
mod record;

use std::sync::Arc;
use std::time::Duration;

use encryption::{Keyring, ZoneKeys};
use store::Store;
use topology::World;
use wire::{RegionId, ZoneId};

pub use provider::{Config, Kms};
pub use record::{KeyError, KeyRecord, KeyStore, WrappedKey};

/// Polling interval for new key versions. Reading data of an unknown version also triggers a poll.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Unwraps the keys of the region's encrypted zones, creating those of a new zone, and returns a
/// store that uses them.
///
/// # Errors
/// See [`KeyError`]. No existing key or data has been changed.
pub async fn unlock(
    store: Arc<dyn Store>,
    world: &World,
    region: RegionId,
    kms: &Kms,
) -> Result<Arc<dyn Store>, KeyError> {
    let mut keyring = Keyring::new();
    for zone in world.zones_of(region).filter(|zone| zone.is_encrypted) {
        let source = KeyStore::new(store.clone(), zone, kms)?;
        let keys = source.load_or_create(world).await?;
        keyring.insert(zone.id, Arc::new(ZoneKeys::new(&keys, Box::new(source))));
    }
    Ok(store::encrypted(store, keyring))
}

/// Loads new versions of a zone's key periodically. Never returns.
pub async fn follow_rotations(zone: ZoneId, keys: Arc<ZoneKeys>) {
    loop {
        metrics::gauge!("hearth_encryption_key_version", "zone" => zone.0.to_string())
            .set(keys.version());
        tokio::time::sleep(REFRESH_INTERVAL).await;
        if let Err(error) = keys.refresh().await {
            tracing::warn!(zone = zone.0, error, "cannot check for a new data key, retrying");
        }
    }
}

#[cfg(test)]
mod tests;
