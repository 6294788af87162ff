//! Reads the objects of cold history for a limited time. Only a purge verifies every copy.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use cold_history::catalogue;
use futures_util::{TryStreamExt as _, stream};
use store::{Store, StoreError};
use topology::world::Zone;
use wire::{Durability, ShardId};

use super::{Check, Checks};

/// Shorter than [`super::TIMEOUT`], because a large history is not a fault.
const READING_TIME_MAX: Duration = Duration::from_secs(10);
const CONCURRENT_CHATS_MAX: usize = 8;
const HINT: &str = "repair the storage and run `hearth admin purge`, which names all lost \
                    objects; see docs/guides/cold-history.md";

/// Returns whether a zone is known to have objects. The `store` check reports a failing store.
pub(crate) async fn has_cold_history(store: &Arc<dyn Store>, zone: &Zone) -> bool {
    compliance::cold::revision(&store.local(), zone).read().await.is_ok_and(|it| it > 0)
}

/// `open` returns a store that reads the zone's cold history, if it has any.
pub(crate) fn check_cold_history<'a>(
    checks: &mut Checks<'a>,
    zone: &'a Zone,
    open: impl Future<Output = anyhow::Result<Option<Arc<dyn Store>>>> + 'a,
) {
    let (subject, open) = (format!("cold history of zone {}", zone.name), Box::pin(open));
    checks.add_many("bucket", subject.clone(), HINT, async move {
        let count = Cell::new(0);
        let read = async {
            if let Some(store) = open.await? {
                read_objects(&store.local(), zone, &count).await?;
            }
            anyhow::Ok(())
        };
        let finished = tokio::time::timeout(READING_TIME_MAX, read).await.ok().transpose()?;
        let state = match (finished, count.get()) {
            (Some(()), 0) => return Ok(Vec::new()),
            (Some(()), count) => format!("all {count} objects are readable"),
            (None, count) => format!("{count} objects were read in time, and no others checked"),
        };
        Ok(vec![Check::passed("bucket", format!("{subject}: {state}"))])
    });
}

/// Counts the objects that were read, and stops at the first that is unreadable.
async fn read_objects(
    store: &Arc<dyn Store>,
    zone: &Zone,
    count: &Cell<u64>,
) -> Result<(), StoreError> {
    let read_chat = |id| async move {
        for object in catalogue::active(store, id).await? {
            store.messages(id, object.first, object.last).await?;
            count.set(count.get() + 1);
        }
        Ok::<_, StoreError>(())
    };
    for durability in [Durability::Region, Durability::MultiRegion] {
        let like = ShardId { zone: zone.id, home: zone.regions[0], durability, n: 0 };
        let mut after = None;
        loop {
            let (ids, next) = store.zone_conversations(like, after).await?;
            let chats = ids.into_iter().filter(|id| id.kind.is_chat()).map(Ok);
            stream::iter(chats).try_for_each_concurrent(CONCURRENT_CHATS_MAX, read_chat).await?;
            after = next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(())
}
