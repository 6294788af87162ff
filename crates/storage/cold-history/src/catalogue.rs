//! The [rows](ColdObjectRow) that list a conversation's objects, and the revision of a zone.

use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use conversation::projection::{ColdObjectRow, ColdState, Kind, Partition, Projection, StampedRow};
use store::contract::Rows;
use store::{Mark, Store, StoreError};
use tasks::clock::unix_time;
use tokio::time::{Instant, sleep};
use wire::{ConversationId, Epoch, Position, ShardId, Slot};

const PAGE_ROWS: usize = 1_024;
/// A request to [hold](Revision::hold) the revision expires after this time.
const HOLD_LEASE: Duration = Duration::from_secs(15);

/// A half-open range of keys.
pub(crate) type Keys = [Vec<u8>; 2];

pub(crate) fn all_keys() -> Keys {
    [vec![0], vec![u8::MAX]]
}

/// Selects the objects of the bucket that contains a seq.
pub(crate) fn keys_of_bucket(seq: u64) -> Keys {
    let end = Partition::last_of_bucket(seq).saturating_add(1);
    [Partition::first_of_bucket(seq), end].map(ColdObjectRow::key_prefix)
}

/// Returns objects in any state, ordered by their first seq.
pub(crate) async fn read(
    rows: &dyn Rows,
    id: ConversationId,
    mut keys: Keys,
) -> Result<Vec<ColdObjectRow>, StoreError> {
    let partition = ColdObjectRow::partition_of(id);
    let mut objects = Vec::new();
    loop {
        let page = rows.range_by_key(Kind::ColdObject, &partition, keys.clone(), PAGE_ROWS).await?;
        for value in &page {
            objects.push(ColdObjectRow::read(value).ok_or_else(|| StoreError::Corrupt {
                region: rows.region(),
                detail: "the row of a cold object cannot be decoded".into(),
            })?);
        }
        match objects.last().filter(|_| page.len() == PAGE_ROWS) {
            Some(last) => keys[0] = [last.key().to_bytes(), vec![0]].concat(),
            None => return Ok(objects),
        }
    }
}

/// Returns the active objects that may have rows in a range of one bucket.
pub(crate) async fn overlapping(
    rows: &dyn Rows,
    id: ConversationId,
    seqs: &RangeInclusive<u64>,
) -> Result<Vec<ColdObjectRow>, StoreError> {
    let mut objects = read(rows, id, keys_of_bucket(*seqs.start())).await?;
    objects.retain(|it| is_active(it) && it.first <= *seqs.end() && *seqs.start() <= it.last);
    Ok(objects)
}

/// Returns the objects that readers of a conversation need.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn active(
    store: &Arc<dyn Store>,
    id: ConversationId,
) -> Result<Vec<ColdObjectRow>, StoreError> {
    let mut objects = read(&*store.clone().stored_rows().0, id, all_keys()).await?;
    objects.retain(is_active);
    Ok(objects)
}

/// Returns whether an object has been retired or abandoned since the caller read its row.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn was_retired(
    store: &Arc<dyn Store>,
    object: &ColdObjectRow,
) -> Result<bool, StoreError> {
    let key = object.key().to_bytes();
    let keys = [key.clone(), [key, vec![0]].concat()];
    let found = read(&*store.clone().stored_rows().0, object.conversation, keys).await?;
    Ok(found.iter().all(is_retired))
}

pub(crate) fn is_active(object: &ColdObjectRow) -> bool {
    object.state == ColdState::Active
}

pub(crate) fn is_retired(object: &ColdObjectRow) -> bool {
    matches!(object.state, ColdState::Retired { .. })
}

/// Returns the row of an object. A late write of an earlier state loses against its stamp.
pub(crate) fn row(object: &ColdObjectRow) -> StampedRow {
    let rank = match object.state {
        ColdState::Pending => 1,
        ColdState::Active => 2,
        ColdState::Retired { .. } => 3,
    };
    StampedRow::new(object, position(rank))
}

pub(crate) fn removal(object: &ColdObjectRow) -> StampedRow {
    StampedRow::removal(row(object).id, position(4))
}

fn is_from_fast_clock(hold: Position) -> bool {
    let began_ms = hold.slot.0.saturating_sub(HOLD_LEASE.as_secs()) * 1_000;
    conversation::dates::is_future(began_ms, tasks::clock::unix_ms())
}

fn position(slot: u64) -> Position {
    Position { epoch: Epoch(0), slot: Slot(slot) }
}

/// A zone's counter that rises before an object is created, and before rows or objects are deleted.
/// A backup during which it stays the same has every row, either itself or in an object.
pub struct Revision {
    pub store: Arc<dyn Store>,
    /// A multi-region shard that does not exist. The counter is one of its progress marks.
    pub shard: ShardId,
}

impl Revision {
    fn mark() -> Mark {
        Mark::Consumer("cold-history".into())
    }

    /// Returns 0 if the zone has never had cold history.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn read(&self) -> Result<u64, StoreError> {
        Ok(self.store.mark(self.shard, &Self::mark()).await?.unwrap_or_default().slot.0)
    }

    /// Sets a lower bound.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn raise_to(&self, revision: u64) -> Result<(), StoreError> {
        self.store.write_mark(self.shard, &Self::mark(), position(revision)).await
    }

    /// Its slot is the end of the lease, in seconds since the Unix epoch.
    fn hold_mark() -> Mark {
        Mark::Consumer("cold-history-hold".into())
    }

    /// Asks the archivers to wait while this future runs. The caller must still compare revisions.
    pub async fn hold(&self) -> Infallible {
        loop {
            let mut until = position((unix_time() + HOLD_LEASE).as_secs());
            // A mark falls only with a new epoch.
            if let Ok(Some(last)) = self.store.mark(self.shard, &Self::hold_mark()).await {
                until.epoch.0 = last.epoch.0 + u64::from(is_from_fast_clock(last));
            }
            if let Err(error) = self.store.write_mark(self.shard, &Self::hold_mark(), until).await {
                tracing::warn!(%error, "failed to pause the archiving of cold history");
            }
            sleep(HOLD_LEASE / 3).await;
        }
    }

    /// Waits for the holders, at most until `deadline`. Concurrent calls may return the same number,
    /// which is above the one at the start of each.
    pub(crate) async fn raise(&self, deadline: Instant) -> Result<u64, StoreError> {
        while Instant::now() < deadline
            && let Some(until) = self.store.mark(self.shard, &Self::hold_mark()).await?
            && until.slot.0 > unix_time().as_secs()
            && !is_from_fast_clock(until)
        {
            tracing::info!("cold history is waiting for a backup");
            sleep(HOLD_LEASE).await;
        }
        let revision = self.read().await? + 1;
        self.raise_to(revision).await.map(|()| revision)
    }
}
