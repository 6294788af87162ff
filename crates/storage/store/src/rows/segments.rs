//! Loads the members of a channel, one segment at a time.

use conversation::projection::{Partition, WholeRow};
use conversation::sequencer::LoadedSegment;
use futures_util::future::try_join;
use wire::ConversationId;

use super::{Rows, decode};
use crate::contract::StoreError;

/// Number of rows per read. Other reads can run between pages.
pub(crate) const PAGE_ROWS: usize = 1_024;

pub(super) async fn load(
    rows: &impl Rows,
    id: ConversationId,
    segment: u8,
) -> Result<LoadedSegment, StoreError> {
    let (members, roles) =
        try_join(read_all(rows, id, segment), read_all(rows, id, segment)).await?;
    Ok(LoadedSegment { members, roles })
}

async fn read_all<T: WholeRow>(
    rows: &impl Rows,
    id: ConversationId,
    segment: u8,
) -> Result<Vec<T>, StoreError> {
    let partition = Partition::segment(id, segment);
    // UTF-8 never contains the byte 0xff.
    let (mut from, end) = (vec![segment], vec![segment, u8::MAX]);
    let mut found = Vec::new();
    loop {
        let page = rows.range_by_key(T::KIND, &partition, [from, end.clone()], PAGE_ROWS).await?;
        for value in &page {
            found.push(decode::<T>(rows, value)?);
        }
        match found.last() {
            Some(last) if page.len() == PAGE_ROWS => {
                from = [last.key().to_bytes(), vec![0]].concat()
            }
            Some(_) | None => return Ok(found),
        }
    }
}
