//! Checks that this region's reaction counts no longer include erased users.
//!
//! A count is written together with its change row, so that row normally implies the count. A scrub
//! writes the change row again on its own, also to a region that missed the original write.

use std::collections::BTreeMap;

use conversation::moving::stamp;
use conversation::projection::{
    ChangeContent, ChangeEntry, ClusteringKey, Kind, Partition, ReactionRow, RequiredMessage, RowId,
};
use conversation::scrub::RowQuery;
use store::{Store, StoreError};
use wire::UserId;
use wire::change::Event;

/// Returns whether the counts reflect every reaction among `entries` that names an erased user
/// or was forgotten.
pub(super) async fn are_counted(
    store: &dyn Store,
    entries: &[ChangeEntry],
) -> Result<bool, StoreError> {
    let mut expected = BTreeMap::new();
    let mut forgotten = Vec::new();
    for entry in entries {
        let ChangeContent::Change(change) = &entry.content else { continue };
        if let Event::Scrubbed(scrubbed) = &change.event
            && let Some(recounted) = &scrubbed.recounted
        {
            forgotten.push((change.conversation, recounted, stamp(change, entry.at)));
        } else if let Event::Reacted(reacted) = &change.event
            && (reacted.by.is_erased() || reacted.reactor().is_some_and(UserId::is_erased))
        {
            let partition = Partition::bucket(change.conversation, reacted.seq);
            let key = ClusteringKey::Reaction(reacted.seq, reacted.emoji.clone());
            let id = RowId { partition, kind: Kind::Reaction, key };
            expected.insert(id, (reacted.count, stamp(change, entry.at)));
        }
    }
    if expected.len() + forgotten.len() > super::REVISED_MAX {
        return Ok(false);
    }
    for (id, recounted, at) in forgotten {
        let loaded = store.message(id, &RequiredMessage { seq: recounted.seq, user: None }).await?;
        if loaded.stamps.iter().any(|it| *it < at && !recounted.unchanged.contains(it)) {
            return Ok(false);
        }
    }
    for (id, (count, at)) in expected {
        let rows = store.raw_rows(&RowQuery::One(id)).await?;
        let row = rows.first().and_then(|row| row.read::<ReactionRow>());
        if !row.map_or(count == 0, |row| row.count == count || row.at >= at) {
            return Ok(false);
        }
    }
    Ok(true)
}
