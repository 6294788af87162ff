//! Reads the objects of cold history for a limited time. Only a purge verifies every copy.

use std::cell::Cell;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use cold_history::catalogue;
use futures_util::TryStreamExt as _;
use store::Store;
use topology::World;
use topology::world::Zone;

use super::{Check, Checks};

/// Shorter than [`super::TIMEOUT`], because a large history is not a fault.
const READING_TIME_MAX: Duration = Duration::from_secs(10);
const CONCURRENT_CHATS_MAX: usize = 8;
/// Retries could outlast [`READING_TIME_MAX`], and thereby hide the failure.
const PAGE_RETRIES: u32 = 0;
const HINT: &str = "if it fails again, repair the storage and run `hearth admin purge`, which \
                    names all lost objects; see docs/guides/cold-history.md";
const TIMEOUT_HINT: &str = "if the store and the bucket respond, the zone may be too large for this \
                            check: `hearth admin purge` verifies every copy";

/// Returns whether a zone is known to have objects. The `store` check reports a failing store.
pub(crate) async fn has_cold_history(store: &Arc<dyn Store>, zone: &Zone) -> bool {
    compliance::cold::revision(&store.local(), zone).read().await.is_ok_and(|it| it > 0)
}

/// `open` returns a store that reads the zone's cold history, if it has any.
pub(crate) fn check_cold_history<'a>(
    checks: &mut Checks<'a>,
    world: &'a World,
    zone: &'a Zone,
    open: impl Future<Output = anyhow::Result<Option<Arc<dyn Store>>>> + 'a,
) {
    let (subject, open) = (format!("cold history of zone {}", zone.name), Box::pin(open));
    checks.add_many("bucket", subject.clone(), HINT, async move {
        let count = Cell::new(0);
        let read = async {
            if let Some(store) = open.await? {
                read_objects(&store.local(), world, zone, &count).await?;
            }
            anyhow::Ok(())
        };
        let finished = tokio::time::timeout(READING_TIME_MAX, read).await.ok().transpose()?;
        let state = match (finished, count.get()) {
            (Some(()), 0) => return Ok(Vec::new()),
            (Some(()), count) => format!("all {count} objects are readable"),
            (None, 0) => {
                let detail = format!(
                    "{subject} could not be verified: no object was read within {READING_TIME_MAX:?}"
                );
                return Ok(vec![Check::failed("bucket", detail, TIMEOUT_HINT)]);
            }
            (None, count) => format!("{count} objects were read in time, and no others checked"),
        };
        Ok(vec![Check::passed("bucket", format!("{subject}: {state}"))])
    });
}

/// Counts the objects that were read, and stops at the first that is unreadable.
async fn read_objects(
    store: &Arc<dyn Store>,
    world: &World,
    zone: &Zone,
    count: &Cell<u64>,
) -> anyhow::Result<()> {
    let read_chat = |id| async move {
        for object in catalogue::active(store, id).await? {
            store.messages(id, object.first, object.last).await?;
            count.set(count.get() + 1);
        }
        anyhow::Ok(())
    };
    compliance::stored_conversations(store, world, zone.id, PAGE_RETRIES)
        .map_err(|refusal| anyhow!(refusal.message))
        .try_filter(|id| ready(id.kind.is_chat()))
        .try_for_each_concurrent(CONCURRENT_CHATS_MAX, read_chat)
        .await
}

#[cfg(test)]
mod tests {
    use boxed_async::boxed_async;
    use store::conformance::{REGIONS, zones};
    use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
    use store::{Layer, Layered, StoreError};
    use wire::{ConversationId, ShardId};

    use super::*;

    /// Aborts every scan after the time that a CQL server allows for it.
    struct AbortedScans(Arc<dyn Store>);

    #[boxed_async]
    impl Layer for AbortedScans {
        fn below(&self) -> &Arc<dyn Store> {
            &self.0
        }

        fn over(&self, below: Arc<dyn Store>) -> Self {
            Self(below)
        }

        async fn zone_conversations(
            &self,
            _like: ShardId,
            _after: Option<ConversationId>,
        ) -> Result<(Vec<ConversationId>, Option<ConversationId>), StoreError> {
            tokio::time::sleep(Duration::from_secs(5)).await;
            Err(StoreError::ScanFailed { detail: "too many tombstones".into() })
        }
    }

    /// Returns the details of the checks that fail.
    async fn failures(
        open: impl Future<Output = anyhow::Result<Option<Arc<dyn Store>>>>,
    ) -> Vec<String> {
        let world = World::default_world();
        let mut checks = Checks::default();
        check_cold_history(&mut checks, &world, &world.zones[0], open);
        checks.run().await.into_iter().filter(|it| !it.ok).map(|it| it.detail).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_check_that_reads_no_object_in_time_fails() {
        let failed = failures(std::future::pending()).await;
        assert!(matches!(&failed[..], [it] if it.contains("no object was read")), "{failed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_scan_is_reported_before_the_time_is_up() {
        let simulated = Simulated::new(SimulatedOptions {
            seed: 1,
            regions: REGIONS.to_vec(),
            zones: zones(),
            fault_profile: FaultProfile::calm(),
            sync_all: false,
        });
        let store: Arc<dyn Store> = Arc::new(Layered(AbortedScans(simulated.store(REGIONS[0]))));
        let failed = failures(ready(Ok(Some(store)))).await;
        assert!(matches!(&failed[..], [it] if it.contains("too many tombstones")), "{failed:?}");
    }
}
