//! Sends several idempotent writes as one unlogged batch.
//!
//! A batch is one request, and one mutation per partition. It is not atomic, so the writes must be
//! independent of each other. [`Scylla::write_combined`] is a group commit: it builds batches from
//! the concurrent writes of different callers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, Shared, WeakShared};
use parking_lot::Mutex;
use scylla::statement::Consistency;
use scylla::statement::batch::{Batch, BatchStatement, BatchType};
use scylla::statement::prepared::PreparedStatement;
use scylla::value::CqlValue;
use store::contract::StoreError;
use wire::{RegionId, ShardId, ZoneId};

use super::Scylla;
use super::routing::Routing;

/// Limits of a batch for one partition.
const ROWS_MAX: usize = 64;
const BYTES_MAX: usize = 32 * 1024;
/// Limits of a batch that spans partitions. Its coordinator must forward each partition, and
/// Cassandra logs a warning above 10 partitions or 5 KiB.
const MIXED_PARTITIONS_MAX: usize = 10;
const MIXED_BYTES_MAX: usize = 4 * 1024;
/// Estimated size of a row without its variable-length columns.
const ROW_OVERHEAD_BYTES: usize = 64;
/// Delay of a progress mark, so that all marks of one timer tick share a batch.
const MARK_LINGER: Duration = Duration::from_millis(2);

/// The writes of one request.
#[derive(Default)]
pub(super) struct Writes {
    /// One statement per row.
    statements: Vec<BatchStatement>,
    rows: Vec<Vec<CqlValue>>,
    bytes: usize,
}

impl Writes {
    /// Creates one write, whose variable-length columns have `bytes` in total.
    pub(super) fn one(statement: &PreparedStatement, row: Vec<CqlValue>, bytes: usize) -> Self {
        let statements = vec![BatchStatement::PreparedStatement(statement.clone())];
        Self { statements, rows: vec![row], bytes: bytes + ROW_OVERHEAD_BYTES }
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether `more` can be added, if the result spans this many partitions.
    pub(super) fn has_room(&self, more: &Self, partitions: usize) -> bool {
        let bytes_max = if partitions > 1 { MIXED_BYTES_MAX } else { BYTES_MAX };
        self.rows.is_empty()
            || (partitions <= MIXED_PARTITIONS_MAX
                && self.len() + more.len() <= ROWS_MAX
                && self.bytes + more.bytes <= bytes_max)
    }

    pub(super) fn add(&mut self, more: Self) {
        self.statements.extend(more.statements);
        self.rows.extend(more.rows);
        self.bytes += more.bytes;
    }
}

/// Merges small batches, each of which has one partition.
pub(super) fn merge_small(batches: Vec<Writes>) -> Vec<Writes> {
    let mut merged = Vec::new();
    let (mut mixed, mut partitions) = (Writes::default(), 0);
    for batch in batches {
        if batch.bytes > MIXED_BYTES_MAX {
            merged.push(batch);
            continue;
        }
        if !mixed.has_room(&batch, partitions + 1) {
            merged.push(std::mem::take(&mut mixed));
            partitions = 0;
        }
        mixed.add(batch);
        partitions += 1;
    }
    merged.extend((partitions > 0).then_some(mixed));
    merged
}

/// Selects the writes that may share a request, provided that they need the same quorum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Combine {
    /// The progress marks of any shards.
    Marks,
    /// The appends to one chunk of a log that start together, as when a follower copies missed rows.
    /// An append never waits for a timer or for another request.
    Chunk(ShardId, u64),
}

type Request = BoxFuture<'static, Result<(), StoreError>>;

/// The batches that have not been sent yet. Each has a caller that is waiting for it.
#[derive(Default)]
pub(super) struct OpenBatches(Mutex<Vec<OpenBatch>>);

struct OpenBatch {
    key: (Combine, ZoneId, Option<RegionId>),
    /// `None` once the request has started.
    content: Arc<Mutex<Option<Content>>>,
    /// Any of the callers drives the request, so it is cancelled only if all of them are.
    request: WeakShared<Request>,
}

struct Content {
    writes: Writes,
    /// One per partition.
    shards: Vec<ShardId>,
}

impl Scylla {
    /// Like [`Scylla::write`], for a batch. If it spans partitions, some may have been written
    /// despite [`StoreError::Unavailable`].
    pub(super) async fn write_batch(
        &self,
        routing: &Routing,
        Writes { statements, rows, .. }: &Writes,
    ) -> Result<(), StoreError> {
        if let ([BatchStatement::PreparedStatement(statement)], [row]) =
            (&statements[..], &rows[..])
        {
            return self.write(routing, self.bind(statement, row)?).await;
        }
        let mut batch = Batch::new_with_statements(BatchType::Unlogged, statements.clone());
        batch.set_execution_profile_handle(Some(routing.profile.clone()));
        batch.set_is_idempotent(true);
        self.retry_idempotent(routing, || Box::pin(self.session.batch(&batch, rows))).await
    }

    /// Like [`Scylla::write_batch`], at a quorum in each of the zone's datacenters.
    pub(super) async fn write_to_all_regions(
        &self,
        routing: &Routing,
        Writes { statements, rows, .. }: &Writes,
    ) -> Result<(), StoreError> {
        let mut batch = Batch::new_with_statements(BatchType::Unlogged, statements.clone());
        batch.set_consistency(Consistency::EachQuorum);
        batch.set_is_idempotent(true);
        self.retry_idempotent(routing, || Box::pin(self.session.batch(&batch, rows))).await
    }

    /// Like [`Scylla::write`], but may share the request and its outcome with concurrent calls.
    pub(super) async fn write_combined(
        &self,
        routing: &Routing,
        combine: Combine,
        shard: ShardId,
        write: Writes,
    ) -> Result<(), StoreError> {
        let request = self.join_batch(routing, combine, shard, write);
        match combine {
            Combine::Marks => tokio::time::sleep(MARK_LINGER).await,
            Combine::Chunk(..) => tokio::task::yield_now().await,
        }
        request.await
    }

    /// Adds a write to an open batch or opens one. The first poll of the result sends the batch.
    fn join_batch(
        &self,
        routing: &Routing,
        combine: Combine,
        shard: ShardId,
        write: Writes,
    ) -> Shared<Request> {
        let key = (combine, routing.zone, routing.region);
        let mut open = self.open_batches.0.lock();
        // A request releases its reference to the content when it starts or is cancelled.
        open.retain(|batch| Arc::strong_count(&batch.content) > 1);
        if let Some(batch) = open.iter().rfind(|batch| batch.key == key)
            && let Some(request) = batch.request.upgrade()
            && let Some(Content { writes, shards }) = &mut *batch.content.lock()
        {
            let is_new = !shards.contains(&shard);
            if writes.has_room(&write, shards.len() + usize::from(is_new)) {
                writes.add(write);
                shards.extend(is_new.then_some(shard));
                return request;
            }
        }
        let content = Arc::new(Mutex::new(Some(Content { writes: write, shards: vec![shard] })));
        let (scylla, routing, unsent) = (self.clone(), routing.clone(), Arc::clone(&content));
        let request = async move {
            let Content { writes, shards } = unsent.lock().take().expect("a batch is sent once");
            drop(unsent);
            match scylla.write_batch(&routing, &writes).await {
                Err(StoreError::Unavailable { .. }) if shards.len() > 1 => Err(StoreError::Unknown),
                outcome => outcome,
            }
        };
        let request = request.boxed().shared();
        let weak = request.downgrade().expect("the request has not been polled");
        open.push(OpenBatch { key, content, request: weak });
        request
    }
}
