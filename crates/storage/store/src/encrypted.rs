//! Encrypts log frames and row values on their way into any store.
//!
//! Replication, repair and purges copy ciphertext. Row keys, stamps, leases and marks stay readable,
//! and a removal stays empty. A frame is bound to its shard and position, and a row to its
//! conversation and kind.
//!
//! Writing a frame or row again produces a different ciphertext. Whichever copy a replica keeps,
//! the plaintext is the same, except for receipts: see [`tie_breaker`].

use std::ops::RangeInclusive;
use std::sync::Arc;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogRow;
use conversation::projection::{
    ClusteringKey, DeliveredRow, Kind, Partition, ReadReceiptRow, RowId, StampedRow,
};
use encryption::value::{Decryptor, Encryptor};
use encryption::{DecryptError, Keyring, ZoneKeys};
use wire::{ConversationId, Position, RegionId, ShardId, Slot, ZoneId};

use crate::cell::log_key;
use crate::contract::{Projections, Purge, PurgeOutcome, Rows, Store, StoreError, StoredRows};
use crate::layer::{Layer, Layered};

/// Returns a store that encrypts the data of the zones in `keyring`. It must be the lowest layer.
#[must_use]
pub fn encrypted(store: Arc<dyn Store>, keyring: Keyring) -> Arc<dyn Store> {
    if keyring.is_empty() {
        store
    } else {
        Arc::new(Layered(Encrypted::new(store, keyring.into())))
    }
}

/// Decrypts log rows that were read beneath this layer.
///
/// # Errors
/// Fails if a frame is damaged, or its key version is unknown.
pub async fn decrypt_frames(
    keys: &ZoneKeys,
    shard: ShardId,
    rows: &mut [LogRow],
) -> Result<(), DecryptError> {
    let mut decryptor = Decryptor::new(keys);
    for row in rows {
        let frame = decryptor.decrypt(&log_key(shard, row.at), &row.frame).await?;
        row.frame = frame.into();
    }
    Ok(())
}

struct Encrypted {
    below: Arc<dyn Store>,
    rows: Arc<EncryptedRows>,
}

impl Encrypted {
    fn new(below: Arc<dyn Store>, keyring: Arc<Keyring>) -> Self {
        let rows = Arc::new(EncryptedRows { below: below.clone().stored_rows().0, keyring });
        Self { below, rows }
    }
}

#[boxed_async]
impl Layer for Encrypted {
    fn below(&self) -> &Arc<dyn Store> {
        &self.below
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self::new(below, self.rows.keyring.clone())
    }

    fn projections(&self) -> Arc<dyn Projections> {
        self.rows.clone()
    }

    fn stored_rows(&self) -> StoredRows {
        StoredRows(self.rows.clone())
    }

    fn zone_keys(&self, zone: ZoneId) -> Option<Arc<ZoneKeys>> {
        self.rows.keyring.get(&zone).cloned()
    }

    async fn append(&self, shard: ShardId, at: Position, frame: Bytes) -> Result<(), StoreError> {
        let frame = match self.rows.keyring.get(&shard.zone) {
            Some(keys) => Encryptor::new(keys).encrypt(&[], &log_key(shard, at), &frame).into(),
            None => frame,
        };
        self.below.append(shard, at, frame).await
    }

    async fn read_log(
        &self,
        shard: ShardId,
        from: Slot,
        limit: usize,
    ) -> Result<Vec<LogRow>, StoreError> {
        let mut rows = self.below.read_log(shard, from, limit).await?;
        let Some(keys) = self.rows.keyring.get(&shard.zone) else { return Ok(rows) };
        let decrypted = decrypt_frames(keys, shard, &mut rows).await;
        decrypted.map_err(|error| self.rows.failed(shard.zone, &error))?;
        Ok(rows)
    }

    async fn purge(&self, request: &Purge) -> Result<PurgeOutcome, StoreError> {
        let mut request = request.clone();
        let keyring = self.rows.keyring.clone();
        request.decrypt = Arc::new(move |id: &RowId, value: Bytes| {
            let zone = id.partition.conversation().shard.zone;
            let Some(keys) = keyring.get(&zone) else { return Some(value) };
            let mut context = Vec::new();
            let value = split(&mut context, id.partition.conversation(), id.kind, &value);
            Decryptor::new(keys).try_decrypt(&context, value).ok().map(Bytes::from)
        });
        self.below.purge(&request).await
    }

    /// Unlike the default, this does not clone the rows.
    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.rows.project(shard, rows).await
    }
}

struct EncryptedRows {
    below: Arc<dyn Rows>,
    keyring: Arc<Keyring>,
}

impl EncryptedRows {
    fn encrypt(&self, shard: ShardId, rows: &mut [StampedRow]) {
        if let Some(keys) = self.keyring.get(&shard.zone) {
            let (mut encryptor, mut context) = (Encryptor::new(keys), Vec::new());
            for row in rows.iter_mut().filter(|row| !row.is_removal()) {
                let tie_breaker = tie_breaker(row);
                let prefix = tie_breaker.as_deref().unwrap_or(&[0]);
                set_context(&mut context, row.id.partition.conversation(), row.id.kind, prefix);
                row.value = encryptor.encrypt(prefix, &context, &row.value).into();
            }
        }
    }

    /// Decrypts the value that `select` finds in each of a conversation's rows.
    async fn decrypt<T: Send>(
        &self,
        id: ConversationId,
        mut rows: Vec<T>,
        select: impl Fn(&mut T) -> (Kind, &mut Bytes) + Send,
    ) -> Result<Vec<T>, StoreError> {
        let Some(keys) = self.keyring.get(&id.shard.zone) else { return Ok(rows) };
        let (mut decryptor, mut context) = (Decryptor::new(keys), Vec::new());
        for row in &mut rows {
            let (kind, value) = select(row);
            let encrypted = split(&mut context, id, kind, value);
            let plain = decryptor.decrypt(&context, encrypted).await;
            *value = plain.map_err(|error| self.failed(id.shard.zone, &error))?.into();
            tokio::task::coop::consume_budget().await;
        }
        Ok(rows)
    }

    fn failed(&self, zone: ZoneId, error: &DecryptError) -> StoreError {
        match error {
            DecryptError::KeyUnavailable { .. } => {
                tracing::warn!(zone = zone.0, %error, "cannot decrypt, rejecting the read");
                StoreError::Unavailable { zone, needed: 1, reachable: 0 }
            }
            DecryptError::UnknownVersion(_) | DecryptError::Invalid => {
                StoreError::Corrupt { region: self.region(), detail: error.to_string() }
            }
        }
    }
}

#[boxed_async]
impl Rows for EncryptedRows {
    fn region(&self) -> RegionId {
        self.below.region()
    }

    async fn write_rows(
        &self,
        shard: ShardId,
        mut rows: Vec<StampedRow>,
    ) -> Result<(), StoreError> {
        self.encrypt(shard, &mut rows);
        self.below.write_rows(shard, rows).await
    }

    async fn write_settled(
        &self,
        shard: ShardId,
        mut rows: Vec<StampedRow>,
    ) -> Result<(), StoreError> {
        self.encrypt(shard, &mut rows);
        self.below.write_settled(shard, rows).await
    }

    async fn row(&self, id: &RowId) -> Result<Option<Bytes>, StoreError> {
        let (found, kind) = (Vec::from_iter(self.below.row(id).await?), id.kind);
        Ok(self.decrypt(id.partition.conversation(), found, |value| (kind, value)).await?.pop())
    }

    async fn rows_at(
        &self,
        partition: &Partition,
        keys: &[(Kind, ClusteringKey)],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let found = self.below.rows_at(partition, keys).await?;
        self.decrypt(partition.conversation(), found, |(kind, value)| (*kind, value)).await
    }

    async fn rows_of(
        &self,
        id: ConversationId,
        kinds: &[Kind],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let found = self.below.rows_of(id, kinds).await?;
        self.decrypt(id, found, |(kind, value)| (*kind, value)).await
    }

    async fn range_by_number(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError> {
        let found = self.below.range_by_number(kind, bucket, numbers, limit).await?;
        self.decrypt(bucket.conversation(), found, |(_, value)| (kind, value)).await
    }

    async fn stamped_range(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
    ) -> Result<Vec<(u64, (Position, Bytes))>, StoreError> {
        let found = self.below.stamped_range(kind, bucket, numbers).await?;
        self.decrypt(bucket.conversation(), found, |(_, (_, value))| (kind, value)).await
    }

    async fn range_by_key(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        let found = self.below.range_by_key(kind, bucket, keys, limit).await?;
        self.decrypt(bucket.conversation(), found, |value| (kind, value)).await
    }

    async fn keys(
        &self,
        kind: Kind,
        sender: &Partition,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        self.below.keys(kind, sender, limit).await
    }

    async fn scan(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
        limit: usize,
    ) -> Result<Vec<ConversationId>, StoreError> {
        self.below.scan(shard, after, limit).await
    }
}

/// Decrypts a value that was read beneath this layer.
pub(crate) async fn decrypt_row(
    keys: &ZoneKeys,
    id: ConversationId,
    kind: Kind,
    value: &[u8],
) -> Result<Bytes, DecryptError> {
    let mut context = Vec::new();
    let encrypted = split(&mut context, id, kind, value);
    Decryptor::new(keys).decrypt(&context, encrypted).await.map(Bytes::from)
}

/// Returns the plaintext prefix of a receipt's stored value: a length byte and the fields that
/// decide between equal stamps. Stores keep the greater bytes in that case, which would otherwise
/// be a random choice. Other rows have only a zero length byte.
fn tie_breaker(row: &StampedRow) -> Option<Vec<u8>> {
    if let Some(receipt) = row.read::<ReadReceiptRow>() {
        return Some(vec![1, receipt.visibility as u8]);
    }
    let receipt = row.read::<DeliveredRow>()?;
    Some(vec![1, u8::from(receipt.is_attended)])
}

/// Sets a stored value's context and returns its encrypted part. Malformed ones fail to decrypt.
fn split<'a>(context: &mut Vec<u8>, id: ConversationId, kind: Kind, value: &'a [u8]) -> &'a [u8] {
    let parts = value.first().and_then(|length| value.split_at_checked(1 + usize::from(*length)));
    let (prefix, encrypted) = parts.unwrap_or_default();
    set_context(context, id, kind, prefix);
    encrypted
}

/// A row's context is longer than a frame's, so neither can be substituted for the other.
fn set_context(context: &mut Vec<u8>, id: ConversationId, kind: Kind, prefix: &[u8]) {
    let id = id.to_bytes();
    context.clear();
    context.reserve(id.len() + 1 + prefix.len());
    context.extend_from_slice(&id);
    context.push(kind.code());
    context.extend_from_slice(prefix);
}
