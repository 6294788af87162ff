//! Reads the read cursors of users and the delivery cursors of their devices.

use std::collections::BTreeMap;

use conversation::projection::{
    ClusteringKey, DeliveredRow, Partition, ReadCursorRow, ReadReceiptRow,
};
use conversation::sequencer::LoadedConversation;
use futures_util::future::try_join;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use wire::receipt::Receipt;
use wire::{ConversationId, Durability, Epoch, UserId};

use super::{
    CONCURRENT_READS_MAX, Kind, ROWS_MAX, Rows, decode, load, message_if_available, read_one,
};
use crate::contract::StoreError;

/// Reads the read cursors. A user's own messages count as read, and are tracked in separate rows.
pub(super) async fn reads(
    rows: &impl Rows,
    id: ConversationId,
    user: Option<UserId>,
) -> Result<Vec<Receipt>, StoreError> {
    let Some(user) = user else {
        let found = rows.rows_of(id, &[Kind::ReadCursor, Kind::ReadReceipt]).await?;
        let receipt = |(kind, value): (Kind, bytes::Bytes)| match kind {
            Kind::ReadCursor => decode::<ReadCursorRow>(rows, &value).map(from_send),
            _ => decode::<ReadReceiptRow>(rows, &value).map(Receipt::from),
        };
        let cursors = found.into_iter().map(receipt).collect::<Result<Vec<_>, _>>()?;
        return surviving(rows, id, cursors).await;
    };
    let (partition, key) = (Partition::of_member(id, &user), ClusteringKey::of_member(id, &user));
    let (cursor, receipt) = try_join(
        read_one::<ReadCursorRow>(rows, partition.clone(), key.clone()),
        read_one::<ReadReceiptRow>(rows, partition, key),
    )
    .await?;
    let cursors = cursor.map(from_send).into_iter().chain(receipt.map(Receipt::from)).collect();
    surviving(rows, id, cursors).await
}

fn from_send(row: ReadCursorRow) -> Receipt {
    let ReadCursorRow { conversation, user, read_seq: seq, epoch } = row;
    Receipt {
        conversation,
        user,
        read: true,
        device: None,
        seq,
        private: false,
        away: false,
        epoch,
    }
}

pub(super) async fn delivered(
    rows: &impl Rows,
    id: ConversationId,
    user: Option<UserId>,
) -> Result<Vec<Receipt>, StoreError> {
    let keys = match user {
        Some(user) => [0, u8::MAX].map(|n| ClusteringKey::Device(user.clone(), n).to_bytes()),
        None => [vec![0], vec![u8::MAX]],
    };
    let [from, mut to] = keys;
    // Makes the upper bound exclusive.
    to.push(0);
    let partition = DeliveredRow::partition_of(id);
    let found = rows.range_by_key(Kind::Delivered, &partition, [from, to], ROWS_MAX).await?;
    let mut cursors = Vec::with_capacity(found.len());
    for value in &found {
        let row = decode::<DeliveredRow>(rows, value)?;
        cursors.push(Receipt::from(row));
    }
    surviving(rows, id, cursors).await
}

/// Applies [`surviving_seq`] to many cursors. Only the highest of each epoch needs to be checked.
async fn surviving(
    rows: &impl Rows,
    id: ConversationId,
    mut cursors: Vec<Receipt>,
) -> Result<Vec<Receipt>, StoreError> {
    if id.shard.durability == Durability::Region && !cursors.is_empty() {
        let loaded = load(rows, id, &[Kind::LastMessage]).await?;
        let mut highest: BTreeMap<Epoch, u64> = BTreeMap::new();
        for receipt in &cursors {
            let seq = highest.entry(receipt.epoch).or_default();
            *seq = receipt.seq.max(*seq);
        }
        let checks: Vec<_> = highest
            .iter()
            .map(|(epoch, seq)| surviving_seq(rows, id, &loaded, *epoch, *seq))
            .collect();
        let limits: Vec<u64> =
            stream::iter(checks).buffered(CONCURRENT_READS_MAX).try_collect().await?;
        let limits: BTreeMap<_, _> = highest.into_keys().zip(limits).collect();
        for receipt in &mut cursors {
            receipt.seq = receipt.seq.min(limits[&receipt.epoch]);
        }
    }
    Ok(cursors)
}

/// Returns the seq of a cursor, or the last seq before the fork if the cursor points to a message
/// that was lost with its region. Reads nothing unless a message has been sent in a later epoch
/// than the cursor's. `loaded` must include the last message.
pub(super) async fn surviving_seq(
    rows: &impl Rows,
    id: ConversationId,
    loaded: &LoadedConversation,
    epoch: Epoch,
    seq: u64,
) -> Result<u64, StoreError> {
    if id.shard.durability != Durability::Region {
        return Ok(seq);
    }
    if loaded.last_message.is_none_or(|last| last.at.epoch <= epoch) {
        return Ok(seq);
    }
    // Epochs never decrease with seq. The binary search usually ends at its first probe.
    let (mut covered, mut newer, mut probe) = (0_u64, seq.saturating_add(1), seq);
    while covered < probe {
        if message_if_available(rows, id, probe).await?.is_some_and(|sent| sent.epoch > epoch) {
            newer = probe;
        } else {
            covered = probe;
        }
        probe = covered.midpoint(newer);
    }
    Ok(covered)
}
