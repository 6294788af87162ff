//! Recovers the keys of exported deduplication rows. The CQL store keeps the rows of a fast sender
//! under a hash, which no other store can use.

use conversation::projection::{
    ClusteringKey, DedupeRow, Kind, Partition, Projection as _, RowId, StampedRow,
};

use crate::contract::{ExportedRow, Store, StoreError};
use crate::encrypted::decrypt_row;

/// Returns a row with the key of the request that it records. Returns `None` if that request was
/// erased, has expired or was lost in a failover. `store` must decrypt, and have all other rows.
///
/// # Errors
/// Fails if the store is unavailable or the row cannot be decrypted.
pub async fn recover_key(
    store: &dyn Store,
    row: &ExportedRow,
) -> Result<Option<StampedRow>, StoreError> {
    let conversation = row.conversation;
    let value = match store.zone_keys(conversation.shard.zone) {
        Some(keys) => decrypt_row(&keys, conversation, Kind::Dedupe, &row.value).await.ok(),
        None => Some(row.value.clone()),
    };
    let Some(entry) = value.and_then(|value| DedupeRow::read(&value)) else {
        let detail = "a deduplication row cannot be decrypted or decoded".into();
        return Err(StoreError::Corrupt { region: conversation.shard.home, detail });
    };
    let changes = match store.changes(conversation, entry.ver.saturating_sub(1), 1).await {
        // The backup has reported the object as missing, and the rest must still be restored.
        Err(StoreError::ColdUnavailable { .. }) => return Ok(None),
        changes => changes?,
    };
    let change = changes.first().filter(|it| it.ver == entry.ver && it.epoch == entry.epoch);
    let Some((sender, client_msg_id)) = change.and_then(|it| it.event.request()) else {
        return Ok(None);
    };
    let id = RowId {
        partition: Partition::Sender(conversation, sender.clone()),
        kind: Kind::Dedupe,
        key: ClusteringKey::Send(client_msg_id.clone()),
    };
    Ok(Some(StampedRow { id, stamp: row.stamp, value: row.value.clone() }))
}
