//! Reads and writes rows in every region of a zone. A quorum would not be enough, because
//! single-region conversations and replica reads use one region alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use conversation::projection::{ColdObjectRow, Kind, Partition, StampedRow};
use futures_util::future::try_join_all;
use store::contract::Rows;
use store::{Store, StoreError};
use wire::{ConversationId, RegionId};

use crate::catalogue::{self, Keys};
use crate::object::{Content, merge};

pub(super) struct Replicas(Vec<Arc<dyn Rows>>);

impl Replicas {
    pub(super) fn new(store: &dyn Store, regions: &[RegionId]) -> Self {
        Self(regions.iter().map(|region| store.local().at(*region).stored_rows().0).collect())
    }

    /// Returns the newest version of each live row of the bucket that starts at `first`.
    pub(super) async fn live_rows(
        &self,
        id: ConversationId,
        first: u64,
    ) -> Result<Content, StoreError> {
        let bucket = Partition::bucket(id, first);
        let mut rows = Content::new();
        // One region at a time, because a bucket can be large.
        for replica in &self.0 {
            let numbers = first..=Partition::last_of_bucket(first);
            merge(&mut rows, replica.stamped_range(Kind::Message, &bucket, numbers).await?);
        }
        Ok(rows)
    }

    /// Returns the latest state of each object, after writing it to the regions that lack it.
    pub(super) async fn reconcile(
        &self,
        id: ConversationId,
        keys: Keys,
    ) -> Result<Vec<ColdObjectRow>, StoreError> {
        let reads: Vec<_> =
            self.0.iter().map(|it| catalogue::read(&**it, id, keys.clone())).collect();
        let mut versions = BTreeMap::<_, Vec<ColdObjectRow>>::new();
        for object in try_join_all(reads).await?.into_iter().flatten() {
            versions.entry((object.first, object.nonce)).or_default().push(object);
        }
        let (mut objects, mut disputed) = (Vec::new(), Vec::new());
        for versions in versions.values() {
            let Some(latest) = versions.iter().max_by_key(|it| it.state) else { continue };
            objects.push(*latest);
            if versions.iter().filter(|it| *it == latest).count() < self.0.len() {
                disputed.push(*latest);
            }
        }
        // A region must have an object's successors before it retires the object.
        let (retired, others): (Vec<_>, Vec<_>) =
            disputed.into_iter().partition(catalogue::is_retired);
        for group in [others, retired] {
            let rows = group.iter().map(catalogue::row).collect();
            self.write(id, rows).await?;
        }
        Ok(objects)
    }

    /// Returns once the rows are on disk in every region.
    pub(super) async fn write(
        &self,
        id: ConversationId,
        rows: Vec<StampedRow>,
    ) -> Result<(), StoreError> {
        if rows.is_empty() {
            return Ok(());
        }
        let writes: Vec<_> =
            self.0.iter().map(|it| it.write_settled(id.shard, rows.clone())).collect();
        try_join_all(writes).await.map(drop)
    }
}
