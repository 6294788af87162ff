//! Stores projection rows with CQL statements.
//!
//! There is one table per partition layout, not per row type. Each row is one cell, whose write
//! timestamp is the row's stamp. A frame's rows with the same partition key are sent as one
//! unlogged batch, which is a single request and, in Cassandra, a single mutation. A message
//! therefore costs three requests: one for the message and its change; one for the head, last
//! message and read cursor; and one for its `client_msg_id`. Writes are not atomic across partition
//! keys and need not be, because a frame is projected again until all of its rows are stored.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use async_trait::async_trait;
use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow};
use futures_util::stream::{StreamExt, TryStreamExt};
use scylla::statement::batch::{Batch, BatchStatement, BatchType};
use scylla::statement::bound::BoundStatement;
use scylla::statement::prepared::PreparedStatement;
use scylla::value::CqlValue;
use wire::{ConversationId, RegionId, ShardId};
use xxhash_rust::xxh3::xxh3_64;

use super::handle::{Handle, limit_value};
use super::routing::Routing;
use super::statements::{RowStatements, Statements};
use crate::contract::StoreError;
use crate::rows::Rows;

/// Maximum number of concurrent requests for one frame.
const CONCURRENT_WRITES_MAX: usize = 16;
/// Limits of a batch, far below the servers' warning thresholds.
const BATCH_ROWS_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 32 * 1024;
/// Number of partitions over which one user's sends to one conversation are spread, since a bot may
/// send for years.
const SENDER_PARTS: u64 = 16;
/// Number of those partitions that are read concurrently.
const CONCURRENT_PARTS_MAX: usize = 4;

/// Returns the sub-partition of a [`Partition::Sender`] row, or 0 for other partitions.
fn sub_partition(partition: &Partition, key: &[u8]) -> i8 {
    match partition {
        Partition::Conversation(_) | Partition::Bucket(..) => 0,
        Partition::Sender(..) => {
            i8::try_from(xxh3_64(key) % SENDER_PARTS).expect("the remainder fits in an i8")
        }
    }
}

fn blob(id: ConversationId) -> CqlValue {
    CqlValue::Blob(id.to_bytes().to_vec())
}

fn kind_value(kind: Kind) -> CqlValue {
    // Kind codes stay far below 128, so they are never negative.
    CqlValue::TinyInt(i8::from_be_bytes([kind.code()]))
}

/// Rows with the same partition key.
#[derive(Default)]
struct Group<'a> {
    /// One statement per row.
    statements: Vec<&'a PreparedStatement>,
    rows: Vec<Vec<CqlValue>>,
    bytes: usize,
}

impl Statements {
    fn for_layout(&self, partition: &Partition) -> &RowStatements {
        match partition {
            Partition::Conversation(_) => &self.by_conversation,
            Partition::Bucket(..) => &self.by_bucket,
            Partition::Sender(..) => &self.by_sender,
        }
    }
}

impl Handle {
    /// Returns the column values of a partition key.
    fn partition_values(
        &self,
        partition: &Partition,
        part: i8,
    ) -> Result<Vec<CqlValue>, StoreError> {
        Ok(match partition {
            Partition::Conversation(id) => vec![blob(*id)],
            Partition::Bucket(id, n) => {
                let n = i32::try_from(*n).map_err(|_| self.out_of_range(*n))?;
                vec![blob(*id), CqlValue::Int(n)]
            }
            Partition::Sender(id, sender) => {
                vec![blob(*id), CqlValue::Text(sender.to_string()), CqlValue::TinyInt(part)]
            }
        })
    }

    fn group<'a>(
        &self,
        statements: &'a Statements,
        rows: Vec<StampedRow>,
    ) -> Result<Vec<Group<'a>>, StoreError> {
        let mut open: BTreeMap<(Partition, i8), Group<'a>> = BTreeMap::new();
        let mut full = Vec::new();
        for StampedRow { id: RowId { partition, kind, key }, stamp, value } in rows {
            let key = key.to_bytes();
            let part = sub_partition(&partition, &key);
            let bytes = value.len() + 64;
            let time = self.write_time(stamp)?;
            let mut values = vec![CqlValue::BigInt(time), CqlValue::Blob(value.into())];
            values.extend(self.partition_values(&partition, part)?);
            values.extend([kind_value(kind), CqlValue::Blob(key)]);
            let statement = &statements.for_layout(&partition).write;
            let group = open.entry((partition, part)).or_default();
            if group.rows.len() == BATCH_ROWS_MAX
                || (group.bytes + bytes > BATCH_BYTES_MAX && !group.rows.is_empty())
            {
                full.push(std::mem::take(group));
            }
            group.statements.push(statement);
            group.rows.push(values);
            group.bytes += bytes;
        }
        full.extend(open.into_values());
        Ok(full)
    }

    async fn write_group(&self, routing: &Routing, group: Group<'_>) -> Result<(), StoreError> {
        if let ([statement], [row]) = (&group.statements[..], &group.rows[..]) {
            return self.scylla.write(routing, self.bind(statement, row)?).await;
        }
        let statements =
            group.statements.into_iter().cloned().map(BatchStatement::PreparedStatement).collect();
        let mut batch = Batch::new_with_statements(BatchType::Unlogged, statements);
        batch.set_execution_profile_handle(Some(routing.profile.clone()));
        batch.set_is_idempotent(true);
        self.scylla
            .retry_idempotent(routing, || Box::pin(self.scylla.session.batch(&batch, &group.rows)))
            .await
    }

    /// Runs a statement that selects `kind, value`.
    async fn rows_with_kinds(
        &self,
        routing: &Routing,
        statement: BoundStatement,
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let found: Vec<(i8, Vec<u8>)> = self.scylla.rows(routing, statement, usize::MAX).await?;
        let kind = |code: i8| {
            Kind::from_code(code.to_be_bytes()[0])
                .ok_or_else(|| self.corrupt(format!("a row has unknown kind {code}")))
        };
        found.into_iter().map(|(code, value)| Ok((kind(code)?, value.into()))).collect()
    }

    /// Reads the keys in one sub-partition of a [`Partition::Sender`].
    async fn sub_partition_keys(
        &self,
        kind: Kind,
        sender: &Partition,
        part: i8,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>,)>, StoreError> {
        let (routing, statements) = self.routing(sender.conversation().shard)?;
        let mut values = self.partition_values(sender, part)?;
        values.extend([kind_value(kind), CqlValue::Int(limit_value(limit))]);
        self.scylla.rows(&routing, self.bind(&statements.keys_of_sender, &values)?, limit).await
    }

    /// Reads the keys and values of a bucket's rows between two inclusive keys.
    async fn read_key_range(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, StoreError> {
        let (routing, statements) = self.routing(bucket.conversation().shard)?;
        let mut values = self.partition_values(bucket, 0)?;
        values.push(kind_value(kind));
        values.extend(keys.map(CqlValue::Blob));
        values.push(CqlValue::Int(limit_value(limit)));
        let statement = self.bind(&statements.key_range, &values)?;
        self.scylla.rows(&routing, statement, limit).await
    }
}

#[async_trait]
impl Rows for Handle {
    fn region(&self) -> RegionId {
        self.scylla.options.region
    }

    async fn write_rows(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let groups = self.group(statements, rows)?;
        let several = groups.len() > 1;
        // Collect the futures first: a closure over borrowed groups is not general enough for a
        // `Send` future.
        let writes: Vec<_> =
            groups.into_iter().map(|group| self.write_group(&routing, group)).collect();
        let written = futures_util::stream::iter(writes)
            .buffer_unordered(CONCURRENT_WRITES_MAX)
            .try_collect::<()>()
            .await;
        written.map_err(|error| match error {
            // Other groups may have been written.
            StoreError::Unavailable { .. } if several => StoreError::Unknown,
            error => error,
        })
    }

    async fn row(&self, id: &RowId) -> Result<Option<Bytes>, StoreError> {
        let (routing, statements) = self.routing(id.partition.conversation().shard)?;
        let key = id.key.to_bytes();
        let mut values =
            self.partition_values(&id.partition, sub_partition(&id.partition, &key))?;
        values.extend([kind_value(id.kind), CqlValue::Blob(key)]);
        let statement = self.bind(&statements.for_layout(&id.partition).row, &values)?;
        let found: Option<(Vec<u8>,)> = self.scylla.row(&routing, statement).await?;
        Ok(found.map(|(value,)| value.into()))
    }

    async fn rows_at(
        &self,
        partition: &Partition,
        keys: &[(Kind, ClusteringKey)],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let (routing, statements) = self.routing(partition.conversation().shard)?;
        let tuple = |(kind, key): &(Kind, ClusteringKey)| {
            CqlValue::Tuple(vec![Some(kind_value(*kind)), Some(CqlValue::Blob(key.to_bytes()))])
        };
        let mut values = self.partition_values(partition, 0)?;
        values.push(CqlValue::List(keys.iter().map(tuple).collect()));
        let statement = self.bind(&statements.for_layout(partition).rows, &values)?;
        self.rows_with_kinds(&routing, statement).await
    }

    async fn rows_of(
        &self,
        id: ConversationId,
        kinds: &[Kind],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let (routing, statements) = self.routing(id.shard)?;
        let kinds = CqlValue::List(kinds.iter().copied().map(kind_value).collect());
        let statement = self.bind(&statements.rows_by_kind, &vec![blob(id), kinds])?;
        self.rows_with_kinds(&routing, statement).await
    }

    async fn range_by_number(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError> {
        let keys = [numbers.start(), numbers.end()].map(|n| ClusteringKey::Number(*n).to_bytes());
        let found = self.read_key_range(kind, bucket, keys, limit).await?;
        let number = |key: &[u8]| {
            let bytes = key
                .try_into()
                .map_err(|_| self.corrupt(format!("a {kind:?} row has a malformed key")))?;
            Ok(u64::from_be_bytes(bytes))
        };
        found.into_iter().map(|(key, value)| Ok((number(&key)?, value.into()))).collect()
    }

    async fn range_by_key(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        let found = self.read_key_range(kind, bucket, keys, limit).await?;
        Ok(found.into_iter().map(|(_, value)| value.into()).collect())
    }

    async fn keys(
        &self,
        kind: Kind,
        sender: &Partition,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let parts = (0..).take(SENDER_PARTS as usize);
        let reads: Vec<_> =
            parts.map(|part| self.sub_partition_keys(kind, sender, part, limit)).collect();
        let mut reads = futures_util::stream::iter(reads).buffer_unordered(CONCURRENT_PARTS_MAX);
        let mut keys = Vec::new();
        while keys.len() < limit
            && let Some(found) = reads.try_next().await?
        {
            keys.extend(found.into_iter().map(|(key,)| key));
        }
        keys.truncate(limit);
        Ok(keys)
    }

    /// Scans in token order, which is unrelated to key order. If two conversations share a token
    /// (probability 2^-64), one may be skipped.
    async fn scan(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
        limit: usize,
    ) -> Result<Vec<ConversationId>, StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let statement = match after {
            Some(after) => {
                self.bind(&statements.scan_after, &(after.to_bytes(), limit_value(limit)))?
            }
            None => self.bind(&statements.scan, &(limit_value(limit),))?,
        };
        let found: Vec<(Vec<u8>,)> = self.scylla.rows(&routing, statement, limit).await?;
        let id = |bytes: &[u8]| {
            ConversationId::from_bytes(bytes)
                .map_err(|error| self.corrupt(format!("malformed conversation key: {error}")))
        };
        found.iter().map(|(key,)| id(key)).collect()
    }
}
