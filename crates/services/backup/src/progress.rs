//! The checkpoint from which the next backup continues an interrupted full backup.
//!
//! The rows and files of a full backup need no common time, so a pause between them is harmless as
//! long as the logs still reach back to its start. The copied segments stay in the directory of the
//! interrupted backup, and the manifest of the next one refers to them there.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tasks::clock;
use wire::version::FORMAT;
use wire::{Durability, Position, RegionId, ShardId};

use crate::repository::{PROGRESS, Repository, is_outage};
use crate::segment::{Check, Segment, Writer, checksum};
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, retry};
use crate::{cut, status};

/// A backup without a manifest may still be in progress, or be continued, for this long.
pub(crate) const UNFINISHED_AGE_MAX: Duration = Duration::from_secs(2 * 24 * 60 * 60);

#[derive(Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The backup that wrote the checkpoint.
    id: String,
    /// The store has this number too, unless it is another store or an older copy.
    saves: u64,
    region: RegionId,
    cold_revision: u64,
    /// See [`Manifest::base_ms`](crate::Manifest::base_ms).
    pub(crate) base_ms: u64,
    /// Each shard's projected position when the copy started.
    pub(crate) marks: Vec<(ShardId, Position)>,
    pub(crate) files: Vec<Segment>,
    pub(crate) index: Vec<Segment>,
    rows: Vec<Segment>,
    unscanned: BTreeSet<Durability>,
    /// The position in the first unscanned class.
    cursor: Option<Vec<u8>>,
}

fn header(body: &[u8]) -> String {
    format!("{FORMAT} {}\n", checksum(body))
}

/// Returns the position up to which the rows reflect each shard's log.
async fn projected_marks(zone: &ZoneAccess) -> anyhow::Result<Vec<(ShardId, Position)>> {
    let shards = zone.shards();
    let reads = stream::iter(&shards).map(|shard| cut::projected(&zone.raw, *shard, zone.region));
    let marks: Vec<Position> = reads.buffered(CONCURRENT_SHARDS_MAX).try_collect().await?;
    Ok(shards.into_iter().zip(marks).collect())
}

impl Progress {
    /// Continues from the repository's checkpoint if that is usable, and otherwise starts anew.
    pub(crate) async fn open(
        zone: &ZoneAccess,
        repository: &Repository,
        id: &str,
    ) -> anyhow::Result<Self> {
        if let Some(saved) = Self::read(repository).await?
            && saved.is_usable(zone, repository).await?
        {
            return Ok(Self { id: id.to_owned(), ..saved });
        }
        let base_ms = clock::unix_ms();
        let marks = projected_marks(zone).await?;
        // A class without projected frames needs no scan, because its logs are copied completely.
        let used = marks.iter().filter(|(_, mark)| mark.slot.0 > 0);
        let unscanned = used.map(|(shard, _)| shard.durability).collect();
        Ok(Self {
            id: id.to_owned(),
            saves: 0,
            region: zone.region,
            cold_revision: zone.cold_revision().await?,
            base_ms,
            marks,
            files: Vec::new(),
            index: Vec::new(),
            rows: Vec::new(),
            unscanned,
            cursor: None,
        })
    }

    /// Returns `None` if the checkpoint is missing, damaged or of another format.
    async fn read(repository: &Repository) -> anyhow::Result<Option<Self>> {
        let bytes = repository.get(PROGRESS).await?.unwrap_or_default();
        let parts = bytes.split_at_checked(header(&[]).len());
        let intact = parts.filter(|(found, body)| *found == header(body).as_bytes());
        Ok(intact.and_then(|(_, body)| postcard::from_bytes(body).ok()))
    }

    /// Returns whether the repository's checkpoint was written by this backup.
    pub(crate) async fn is_saved_by(repository: &Repository, id: &str) -> anyhow::Result<bool> {
        Ok(Self::read(repository).await?.is_some_and(|saved| saved.id == id))
    }

    async fn is_usable(&self, zone: &ZoneAccess, repository: &Repository) -> anyhow::Result<bool> {
        let age = Duration::from_millis(clock::unix_ms().abs_diff(self.base_ms));
        if age >= UNFINISHED_AGE_MAX.min(zone.zone.backups_kept / 2)
            || self.region != zone.region
            || self.cold_revision != zone.cold_revision().await?
            || status::checkpoints(zone, &self.id).await? < self.saves
        {
            return Ok(false);
        }
        for (shard, mark) in &self.marks {
            if zone.raw.trimmed(*shard).await? > mark.slot {
                return Ok(false);
            }
        }
        // The finished backup verifies the remaining checksums.
        for (segments, check) in [
            (&self.index, Check::Checksums),
            (&self.files, Check::Sizes),
            (&self.rows, Check::Sizes),
        ] {
            for segment in segments {
                if let Err(error) = segment.verify(repository, check).await {
                    return if is_outage(&error) { Err(error) } else { Ok(false) };
                }
            }
        }
        Ok(true)
    }

    pub(crate) fn has_segments(&self) -> bool {
        self.saves > 0
    }

    pub(crate) async fn save(
        &mut self,
        zone: &ZoneAccess,
        repository: &Repository,
    ) -> anyhow::Result<()> {
        self.saves += 1;
        status::record_checkpoints(zone, &self.id, self.saves).await?;
        let body = postcard::to_stdvec(&*self)?;
        let bytes = [header(&body).into_bytes(), body].concat();
        repository.put(PROGRESS, bytes.into()).await
    }

    /// Scans the remaining rows, and returns the segments of all rows.
    pub(crate) async fn copy_rows(
        &mut self,
        zone: &ZoneAccess,
        repository: &Repository,
    ) -> anyhow::Result<Vec<Segment>> {
        let mut out = Writer::new(repository, &self.id, "rows");
        out.resume(&self.rows);
        while let Some(&class) = self.unscanned.first() {
            let page = retry(|| zone.bulk.export(class, self.cursor.clone())).await?;
            if !page.rows.is_empty() {
                out.push(&page.rows).await?;
            }
            self.cursor = page.next;
            if self.cursor.is_none() {
                self.unscanned.remove(&class);
            }
            if out.is_checkpoint_due(&self.rows) {
                self.rows = out.checkpoint().await?;
                self.save(zone, repository).await?;
            }
        }
        out.finish().await
    }
}
