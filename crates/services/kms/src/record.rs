//! The record of a zone's wrapped data keys.
//!
//! The record changes only by compare-and-swap, and a change never removes or replaces a data key.
//! Nodes use a key only after reading it from the record, so no data depends on a key that a crash
//! or a concurrent rotation could lose.

use std::fmt::Display;
use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::shard::Cas;
use data_encoding::BASE64;
use encryption::{DataKey, KeySource, ZoneKeys};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use store::{Store, StoreError};
use topology::World;
use topology::world::Zone;

use crate::provider::{Kms, KmsKey};

/// Bounds the size of the record and the number of KMS calls at startup.
const VERSIONS_MAX: usize = 1_000;

/// The wrapped data keys of a zone, oldest first. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRecord {
    pub keys: Vec<WrappedKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// Describes the KMS key, for operators.
    pub wrapped_by: String,
    /// The KMS's output, in base64.
    wrapped: String,
}

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// A retry may succeed. A change may have been applied.
    #[error("cannot access the encryption keys of zone {zone} in the store: {error}")]
    Store { zone: String, error: StoreError },
    /// Nothing was changed.
    #[error("encryption of zone {zone}: {reason}")]
    Rejected { zone: String, reason: String },
}

/// Access to the key record of one zone. Every method can fail with a [`KeyError`].
pub struct KeyStore {
    store: Arc<dyn Store>,
    zone: Zone,
    kms: Kms,
}

impl KeyStore {
    /// Fails if the zone is not encrypted.
    pub fn new(store: Arc<dyn Store>, zone: &Zone, kms: &Kms) -> Result<Self, KeyError> {
        let this = Self { store, zone: zone.clone(), kms: kms.clone() };
        if zone.is_encrypted { Ok(this) } else { Err(this.rejected("it is off in the world file")) }
    }

    /// Returns the record, after verifying that every key in it can be unwrapped.
    pub async fn status(&self) -> Result<KeyRecord, KeyError> {
        let (_, record) = self.read(&*self.store).await?;
        self.unwrap_after(&record, 0).await?;
        Ok(record)
    }

    /// Adds a data key. It is wrapped by the same KMS key as the newest one, to which every node is
    /// known to have access.
    pub async fn rotate(&self) -> Result<KeyRecord, KeyError> {
        let (stored, mut record) = self.read(&*self.store).await?;
        let (kms_keys, newest) = (self.kms_keys(false).await?, record.keys.len());
        let (_, kms_key) = self.unwrap_one(&kms_keys, newest, &record.keys[newest - 1]).await?;
        record.keys.push(self.wrap(kms_key, newest + 1, encryption::random()).await?);
        self.replace(stored, record).await
    }

    /// Wraps all data keys with the first KMS key that is configured for the zone.
    pub async fn rewrap(&self) -> Result<KeyRecord, KeyError> {
        let (stored, record) = self.read(&*self.store).await?;
        let (kms_keys, mut keys) = (self.kms_keys(false).await?, Vec::new());
        for key in self.unwrap_after(&record, 0).await? {
            keys.push(self.wrap(&*kms_keys[0], keys.len() + 1, key).await?);
        }
        self.replace(stored, KeyRecord { keys }).await
    }

    /// Adds the versions of a saved record that the store lacks, because it was restored from a
    /// backup that predates a rotation.
    pub async fn import(&self, saved: KeyRecord) -> Result<KeyRecord, KeyError> {
        let (stored, mut record) = self.read(&*self.store).await?;
        let ours = self.unwrap_after(&record, 0).await?;
        let theirs = self.unwrap_after(&saved, 0).await?;
        if ours.iter().zip(&theirs).any(|(ours, theirs)| ours != theirs) {
            return Err(self.rejected("the file has different keys for the same versions"));
        }
        record.keys.extend(saved.keys.into_iter().skip(ours.len()));
        self.replace(stored, record).await
    }

    /// Unwraps a record in its stored form, such as that of a backup.
    pub async fn unlock_record(self, stored: &[u8]) -> Result<ZoneKeys, KeyError> {
        let keys = self.unwrap_after(&self.parse(stored)?, 0).await?;
        Ok(ZoneKeys::new(&keys, Box::new(self)))
    }

    pub(crate) async fn load_or_create(&self, world: &World) -> Result<Vec<DataKey>, KeyError> {
        // The local replica lets a node start while the zone has no majority. It may be outdated.
        let mut failed = None;
        if let Ok((_, record)) = self.read(&*self.store.local()).await {
            match self.unwrap_after(&record, 0).await {
                Ok(keys) => return Ok(keys),
                Err(error) => failed = Some((record, error)),
            }
        } else {
            self.create_if_new(world).await?;
        }
        let (_, record) = self.read(&*self.store).await?;
        match failed {
            // Do not try again, because an HSM locks its token after a few wrong PINs.
            Some((tried, error)) if tried == record => Err(error),
            Some(_) | None => self.unwrap_after(&record, 0).await,
        }
    }

    async fn create_if_new(&self, world: &World) -> Result<(), KeyError> {
        // Nodes create the record before they claim a shard, so the leases must be read first.
        let mut shards = world.all_shards();
        shards.retain(|shard| shard.zone == self.zone.id);
        let mut is_used = false;
        for shards in shards.chunks(32) {
            let reads: Vec<_> = shards.iter().map(|shard| self.store.lease(*shard)).collect();
            let leases = self.in_store(try_join_all(reads).await)?;
            is_used |= leases.iter().any(|lease| lease.epoch.0 > 0);
        }
        if self.in_store(self.store.key_record(self.zone.id).await)?.is_some() {
            return Ok(());
        }
        if is_used {
            return Err(self.rejected(
                "the zone has data but no data key. Only a new zone can be encrypted: restore \
                 encryption = \"off\" in the world file. If the key was lost, restore a backup",
            ));
        }
        let kms_keys = self.kms_keys(true).await?;
        let keys = vec![self.wrap(&*kms_keys[0], 1, encryption::random()).await?];
        // If another node was first, its key is used.
        self.swap(None, &KeyRecord { keys }).await.map(drop)
    }

    /// Returns the record, which has at least one key, and its stored form.
    async fn read(&self, store: &dyn Store) -> Result<(Vec<u8>, KeyRecord), KeyError> {
        let stored = self.in_store(store.key_record(self.zone.id).await)?;
        let stored = stored.ok_or_else(|| self.rejected("it has no key yet: start a core"))?;
        let record = self.parse(&stored)?;
        Ok((stored, record))
    }

    fn parse(&self, stored: &[u8]) -> Result<KeyRecord, KeyError> {
        let record = serde_json::from_slice(stored).ok();
        let record = record.filter(|record: &KeyRecord| !record.keys.is_empty());
        record.ok_or_else(|| self.rejected("its key record is malformed"))
    }

    async fn replace(&self, stored: Vec<u8>, record: KeyRecord) -> Result<KeyRecord, KeyError> {
        if record.keys.len() > VERSIONS_MAX {
            return Err(self.rejected(format!("a zone has at most {VERSIONS_MAX} key versions")));
        }
        match self.swap(Some(stored), &record).await? {
            Cas::Applied => Ok(record),
            Cas::Refused => Err(self.rejected("its keys were changed concurrently; try again")),
        }
    }

    async fn swap(&self, stored: Option<Vec<u8>>, record: &KeyRecord) -> Result<Cas, KeyError> {
        let bytes = serde_json::to_vec(record).expect("strings always serialize");
        self.in_store(self.store.swap_key_record(self.zone.id, stored, bytes).await)
    }

    /// Wraps a key, and verifies the result: a KMS policy may allow encrypting but not decrypting.
    async fn wrap(
        &self,
        kms_key: &dyn KmsKey,
        version: usize,
        key: DataKey,
    ) -> Result<WrappedKey, KeyError> {
        let (context, failed) =
            (self.context(version), |error| self.rejected(format!("{kms_key}: {error}")));
        let wrapped = kms_key.wrap_key(&context, &key).await.map_err(failed)?;
        if kms_key.unwrap_key(&context, &wrapped).await.map_err(failed)? != key {
            return Err(self.rejected(format!("{kms_key} does not return the key that it wrapped")));
        }
        Ok(WrappedKey { wrapped_by: kms_key.to_string(), wrapped: BASE64.encode(&wrapped) })
    }

    async fn unwrap_after(
        &self,
        record: &KeyRecord,
        known: usize,
    ) -> Result<Vec<DataKey>, KeyError> {
        let mut keys = Vec::new();
        if record.keys.len() > known {
            let kms_keys = self.kms_keys(false).await?;
            for (index, key) in record.keys.iter().enumerate().skip(known) {
                keys.push(self.unwrap_one(&kms_keys, index + 1, key).await?.0);
            }
        }
        Ok(keys)
    }

    /// Returns a data key and the KMS key that unwrapped it. Every KMS key is tried, because the
    /// same key can have a different path or ID on each node.
    async fn unwrap_one<'a>(
        &self,
        kms_keys: &'a [Box<dyn KmsKey>],
        version: usize,
        key: &WrappedKey,
    ) -> Result<(DataKey, &'a dyn KmsKey), KeyError> {
        let wrapped = BASE64.decode(key.wrapped.as_bytes()).map_err(|it| self.rejected(it))?;
        let mut candidates: Vec<_> = kms_keys.iter().collect();
        candidates.sort_by_key(|kms_key| kms_key.to_string() != key.wrapped_by);
        let mut failures = Vec::new();
        for kms_key in candidates {
            match kms_key.unwrap_key(&self.context(version), &wrapped).await.map(DataKey::try_from)
            {
                Ok(Ok(key)) => return Ok((key, &**kms_key)),
                Ok(Err(_)) => failures.push(format!("{kms_key}: the result is not a key")),
                Err(error) => failures.push(format!("{kms_key}: {error}")),
            }
        }
        Err(self.rejected(format!(
            "cannot unwrap data key {version} ({}). It was wrapped by {}: restore that key. No \
             data was changed",
            failures.join("; "),
            key.wrapped_by
        )))
    }

    async fn kms_keys(&self, is_new: bool) -> Result<Vec<Box<dyn KmsKey>>, KeyError> {
        self.kms.keys(&self.zone, is_new).await.map_err(|error| self.rejected(error))
    }

    /// Binds a wrapped key to its zone and version.
    fn context(&self, version: usize) -> String {
        format!("zone-{}-key-{version}", self.zone.id.0)
    }

    fn in_store<T>(&self, result: Result<T, StoreError>) -> Result<T, KeyError> {
        result.map_err(|error| KeyError::Store { zone: self.zone.name.clone(), error })
    }

    fn rejected(&self, reason: impl Display) -> KeyError {
        KeyError::Rejected { zone: self.zone.name.clone(), reason: reason.to_string() }
    }
}

#[boxed_async]
impl KeySource for KeyStore {
    async fn keys_after(&self, known: usize) -> Result<Vec<DataKey>, String> {
        let (_, record) = match self.read(&*self.store.local()).await {
            Ok(local) if local.1.keys.len() > known => local,
            Ok(_) | Err(_) => self.read(&*self.store).await.map_err(|error| error.to_string())?,
        };
        self.unwrap_after(&record, known).await.map_err(|error| error.to_string())
    }
}
