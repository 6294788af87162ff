//! Lists the users who reacted to a message.

use conversation::projection::{Partition, ReactorIndexRow, is_from_before};
use wire::{ConversationId, UserId};

use super::{Kind, ROWS_MAX, Rows, decode};
use crate::contract::{ReactionKey, ReactorPage, StoreError};

/// Minimum number of rows per read, because rows of withdrawn reactions are skipped.
const BATCH_MIN: usize = 256;

pub(super) async fn page(
    rows: &impl Rows,
    id: ConversationId,
    ReactionKey { seq, emoji, generation, sent_epoch }: &ReactionKey,
    after: Option<UserId>,
    limit: usize,
) -> Result<ReactorPage, StoreError> {
    let (bucket, prefix) =
        (Partition::bucket(id, *seq), ReactorIndexRow::prefix(*seq, emoji, *generation));
    let batch = (limit + 1).max(BATCH_MIN);
    let (mut users, mut cursor) = (Vec::new(), after);
    for _ in 0..ROWS_MAX.div_ceil(batch) {
        // A zero byte gives the smallest key after the cursor, and UTF-8 never contains 0xff.
        let last = cursor.as_ref().map_or("", UserId::as_str).as_bytes();
        let keys = [[&prefix[..], last, &[0]].concat(), [&prefix[..], &[0xff]].concat()];
        let found = rows.range_by_key(Kind::ReactorIndex, &bucket, keys, batch).await?;
        for value in &found {
            let ReactorIndexRow(row) = decode::<ReactorIndexRow>(rows, value)?;
            if row.active && !is_from_before(row.at, *sent_epoch) {
                if users.len() == limit {
                    let next = users.last().cloned();
                    return Ok(ReactorPage { users, next });
                }
                users.push(row.user.clone());
            }
            cursor = Some(row.user);
        }
        if found.len() < batch {
            return Ok(ReactorPage { users, next: None });
        }
    }
    Ok(ReactorPage { users, next: cursor })
}
