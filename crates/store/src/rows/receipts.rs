//! Reads the read cursors of users and the delivery cursors of their devices.

use conversation::projection::{
    ClusteringKey, DeliveredRow, Partition, ReadCursorRow, ReadReceiptRow,
};
use futures_util::future::try_join;
use wire::receipt::Receipt;
use wire::{ConversationId, UserId};

use super::{Kind, ROWS_MAX, Rows, decode, read_one};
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
            Kind::ReadCursor => decode::<ReadCursorRow>(rows, &value).map(cursor_to_receipt),
            _ => decode::<ReadReceiptRow>(rows, &value).map(Receipt::from),
        };
        return found.into_iter().map(receipt).collect();
    };
    let (partition, key) = (Partition::of_member(id, &user), ClusteringKey::of_member(id, &user));
    let (cursor, receipt) = try_join(
        read_one::<ReadCursorRow>(rows, partition.clone(), key.clone()),
        read_one::<ReadReceiptRow>(rows, partition, key),
    )
    .await?;
    Ok(cursor.map(cursor_to_receipt).into_iter().chain(receipt.map(Receipt::from)).collect())
}

fn cursor_to_receipt(row: ReadCursorRow) -> Receipt {
    let ReadCursorRow { conversation, user, read_seq: seq } = row;
    Receipt { conversation, user, read: true, device: None, seq, private: false }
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
    let receipt = |value: &bytes::Bytes| decode::<DeliveredRow>(rows, value).map(Receipt::from);
    found.iter().map(receipt).collect()
}
