//! Stores projection rows with CQL statements.
//!
//! There is one table per partition layout, not per row type. Each row is one cell, whose write
//! timestamp is the row's stamp. A frame's rows with the same partition key are sent as one
//! unlogged batch, which is a single request and, in Cassandra, a single mutation. A message writes
//! to three partitions: one for the message and its change; one for the head, last message and read
//! cursor; and one for its `client_msg_id`. Small partitions share a batch, so about three short
//! messages cost one request. Writes are not atomic across partition keys and need not be, because
//! a frame is projected again until all of its rows are stored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{ClusteringKey, DedupeRow, Kind, Partition, RowId, StampedRow};
use futures_util::stream::{self, StreamExt};
use scylla::statement::bound::BoundStatement;
use scylla::value::CqlValue;
use store::contract::{ROWS_MAX, Rows, StoreError};
use tokio::time::Instant;
use wire::{ConversationId, Position, RegionId, ShardId, UserId};

use super::batch::{Writes, merge_small};
use super::handle::{Handle, limit_value};
use super::routing::Routing;
use super::scan::{RANGES, Range, rank};
use super::senders::{OVERFLOW_KEY, OVERFLOW_PART, PARTS, overflow_name, part_of};
use super::slices::{END_KEY, Slices};
use super::stamp::position_of;
use super::statements::{RowStatements, Statements};

/// Number of concurrent requests of one projection.
const CONCURRENT_WRITES: usize = 16;
/// Upper limit of that number for a distant quorum.
const CROSS_REGION_WRITES_MAX: usize = 256;

fn blob(id: ConversationId) -> CqlValue {
    CqlValue::Blob(id.to_bytes().to_vec())
}

fn kind_value(kind: Kind) -> CqlValue {
    // Kind codes stay far below 128, so they are never negative.
    CqlValue::TinyInt(i8::from_be_bytes([kind.code()]))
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
    fn row_routing(&self, shard: ShardId) -> Result<(Routing, &Statements), StoreError> {
        self.routing(shard).map(|(routing, statements)| (routing.for_rows(), statements))
    }

    /// Returns the token of a [`Partition::Conversation`].
    fn token_of(&self, statements: &Statements, id: ConversationId) -> Result<i64, StoreError> {
        let values = vec![blob(id), CqlValue::List(Vec::new())];
        match statements.rows_by_kind.calculate_token(&values) {
            Ok(Some(token)) => Ok(token.value()),
            Ok(None) | Err(_) => Err(self.corrupt("a conversation has no token".into())),
        }
    }

    fn number(&self, kind: Kind, key: &[u8]) -> Result<u64, StoreError> {
        let malformed = |_| self.corrupt(format!("a {kind:?} row has a malformed key"));
        key.try_into().map(u64::from_be_bytes).map_err(malformed)
    }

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

    pub(super) fn group(
        &self,
        statements: &Statements,
        rows: Vec<StampedRow>,
    ) -> Result<Vec<Writes>, StoreError> {
        let mut open: BTreeMap<(Partition, i8), Writes> = BTreeMap::new();
        let (mut full, mut marked, now) = (Vec::new(), BTreeSet::new(), Instant::now());
        for StampedRow { id: RowId { partition, kind, key }, stamp, mut value } in rows {
            let (mut key, mut part) = (key.to_bytes(), 0);
            let time = self.write_time(stamp)?;
            let (layout, is_removal) = (statements.for_layout(&partition), value.is_empty());
            let statement = if is_removal { &layout.remove } else { &layout.write };
            let row = |value: Bytes, place: Vec<CqlValue>, key: Vec<u8>| {
                let bytes = value.len() + key.len();
                let mut values = vec![CqlValue::BigInt(time)];
                values.extend((!is_removal).then(|| CqlValue::Blob(value.into())));
                values.extend(place);
                values.extend([kind_value(kind), CqlValue::Blob(key)]);
                Writes::one(statement, values, bytes)
            };
            if let Partition::Sender(id, sender) = &partition
                && key != DedupeRow::OVERFLOW_MARKER
            {
                part = part_of(&key);
                let overflows =
                    !is_removal && !self.scylla.sender_budgets.take(*id, sender, part, now);
                // A row that is removed may be in either of its two places.
                if overflows || is_removal {
                    let name = CqlValue::Text(overflow_name(sender, &key));
                    let place = vec![blob(*id), name, CqlValue::TinyInt(OVERFLOW_PART)];
                    full.push(row(value.clone(), place, OVERFLOW_KEY.to_vec()));
                }
                if overflows {
                    if !marked.insert((*id, sender.clone())) {
                        continue;
                    }
                    // The marker is rewritten with each batch, so it expires after the rows.
                    (key, part, value) =
                        (DedupeRow::OVERFLOW_MARKER.to_vec(), 0, Bytes::from_static(&[1]));
                }
            }
            let write = row(value, self.partition_values(&partition, part)?, key);
            let group = open.entry((partition, part)).or_default();
            if !group.has_room(&write, 1) {
                full.push(std::mem::take(group));
            }
            group.add(write);
        }
        full.extend(open.into_values());
        Ok(merge_small(full))
    }

    /// Returns how many requests a projection sends at once. Across regions that is one for each
    /// millisecond of the round trip, so that distance does not lower the rate. It uses only the
    /// lane's free capacity for this, because a backlog would otherwise overflow the queue.
    fn write_concurrency(&self, routing: &Routing) -> usize {
        let speculation = routing.speculation.as_ref().filter(|_| routing.lane.crosses_regions);
        let round_trip_ms = speculation.map_or(0, |it| it.round_trip().as_millis());
        usize::try_from(round_trip_ms)
            .unwrap_or(usize::MAX)
            .min(self.scylla.admission.available(routing))
            .clamp(CONCURRENT_WRITES, CROSS_REGION_WRITES_MAX)
    }

    /// Writes the batches whose indexes are in `unconfirmed`, and removes each index on success.
    /// Stops at the first error.
    async fn write_batches(
        &self,
        routing: &Routing,
        batches: &[Writes],
        unconfirmed: &mut BTreeSet<usize>,
        concurrency: usize,
    ) -> Result<(), StoreError> {
        let write = |n: usize| async move {
            self.scylla.write_batch(routing, &batches[n]).await.map(|()| n)
        };
        let mut writes = stream::iter(unconfirmed.clone()).map(write).buffer_unordered(concurrency);
        while let Some(written) = writes.next().await {
            unconfirmed.remove(&written?);
        }
        Ok(())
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

    /// Reads a row of a [`Partition::Sender`] from both of its possible places.
    async fn row_of_sender(
        &self,
        id: ConversationId,
        sender: &UserId,
        kind: Kind,
        key: Vec<u8>,
    ) -> Result<Option<Bytes>, StoreError> {
        let (routing, statements) = self.row_routing(id.shard)?;
        let places =
            [(sender.to_string(), part_of(&key)), (overflow_name(sender, &key), OVERFLOW_PART)];
        let names = places.iter().map(|(name, _)| CqlValue::Text(name.clone())).collect();
        let parts = places.iter().map(|(_, part)| CqlValue::TinyInt(*part)).collect();
        let values = vec![
            blob(id),
            CqlValue::List(names),
            CqlValue::List(parts),
            kind_value(kind),
            CqlValue::List(vec![CqlValue::Blob(key), CqlValue::Blob(OVERFLOW_KEY.to_vec())]),
        ];
        let statement = self.bind(&statements.row_of_sender, &values)?;
        let mut found: Vec<(String, i8, i64, Vec<u8>)> =
            self.scylla.rows(&routing, statement, usize::MAX).await?;
        // The statement selects every combination of name and part, and one may be another user's.
        found.retain(|(name, part, ..)| places.iter().any(|it| (&it.0, &it.1) == (name, part)));
        let newest = found.into_iter().map(|(_, _, time, value)| (time, value)).max();
        Ok(newest.map(|(_, value)| value.into()))
    }

    /// Reads the keys and values of a bucket's rows between two inclusive keys.
    async fn read_key_range(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, StoreError> {
        let (routing, statements) = self.row_routing(bucket.conversation().shard)?;
        let mut values = self.partition_values(bucket, 0)?;
        values.push(kind_value(kind));
        values.extend(keys.clone().map(CqlValue::Blob));
        values.push(CqlValue::Int(limit_value(limit)));
        let statement = self.bind(&statements.key_range, &values)?;
        let found = self.scylla.rows(&routing, statement, limit).await;
        let Err(StoreError::ScanFailed { .. }) = found else { return found };
        let slices = Slices::between(kind.code(), &keys[0], &keys[1]);
        Box::pin(self.read_in_slices(bucket, 0, slices, limit.min(ROWS_MAX))).await
    }

    /// Reads keys and values after a single query has failed, usually because of tombstones.
    async fn read_in_slices(
        &self,
        partition: &Partition,
        part: i8,
        mut slices: Slices,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, StoreError> {
        let (routing, statements) = self.row_routing(partition.conversation().shard)?;
        let select = &statements.for_layout(partition).partition;
        let values = self.partition_values(partition, part)?;
        let mut found = Vec::new();
        while found.len() < limit && !slices.is_finished() {
            for row in self.read_slice(&routing, select, &values, &mut slices).await? {
                let mut blobs = row.columns.into_iter().flatten().filter_map(CqlValue::into_blob);
                let pair = blobs.next().zip(blobs.next());
                found.push(pair.ok_or_else(|| self.corrupt("a row is malformed".into()))?);
            }
        }
        found.truncate(limit);
        Ok(found)
    }
}

#[boxed_async]
impl Rows for Handle {
    fn region(&self) -> RegionId {
        self.scylla.options.region
    }

    async fn write_rows(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        let (routing, statements) = self.row_routing(shard)?;
        let groups = self.group(statements, rows)?;
        let several = groups.len() > 1 || groups.iter().any(|group| group.len() > 1);
        let concurrency = self.write_concurrency(&routing);
        let unconfirmed = &mut (0..groups.len()).collect();
        let mut written = self.write_batches(&routing, &groups, unconfirmed, concurrency).await;
        // The servers may be overloaded rather than distant. The caller would then repeat the same
        // burst and never succeed.
        if written.is_err() && concurrency.min(groups.len()) > CONCURRENT_WRITES {
            written = self.write_batches(&routing, &groups, unconfirmed, CONCURRENT_WRITES).await;
        }
        written.map_err(|error| match error {
            // Other partitions may have been written.
            StoreError::Unavailable { .. } if several => StoreError::Unknown,
            error => error,
        })
    }

    /// The servers make every write as durable as a frame.
    async fn write_settled(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.write_rows(shard, rows).await
    }

    async fn row(&self, id: &RowId) -> Result<Option<Bytes>, StoreError> {
        let key = id.key.to_bytes();
        if let Partition::Sender(conversation, sender) = &id.partition {
            return self.row_of_sender(*conversation, sender, id.kind, key).await;
        }
        let (routing, statements) = self.row_routing(id.partition.conversation().shard)?;
        let mut values = self.partition_values(&id.partition, 0)?;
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
        let (routing, statements) = self.row_routing(partition.conversation().shard)?;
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
        let (routing, statements) = self.row_routing(id.shard)?;
        let codes = CqlValue::List(kinds.iter().copied().map(kind_value).collect());
        let statement = self.bind(&statements.rows_by_kind, &vec![blob(id), codes])?;
        let found = self.rows_with_kinds(&routing, statement).await;
        let Err(StoreError::ScanFailed { .. }) = found else { return found };
        let partition = Partition::Conversation(id);
        let mut found = Vec::new();
        for &kind in kinds {
            let slices = Slices::between(kind.code(), &[], &END_KEY);
            let rows = Box::pin(self.read_in_slices(&partition, 0, slices, usize::MAX)).await?;
            found.extend(rows.into_iter().map(|(_, value)| (kind, Bytes::from(value))));
        }
        Ok(found)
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
        found.into_iter().map(|(key, value)| Ok((self.number(kind, &key)?, value.into()))).collect()
    }

    async fn stamped_range(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
    ) -> Result<Vec<(u64, (Position, Bytes))>, StoreError> {
        let (routing, statements) = self.row_routing(bucket.conversation().shard)?;
        let keys = [numbers.start(), numbers.end()].map(|n| ClusteringKey::Number(*n).to_bytes());
        let mut values = self.partition_values(bucket, 0)?;
        values.push(kind_value(kind));
        values.extend(keys.map(CqlValue::Blob));
        let statement = self.bind(&statements.stamped_range, &values)?;
        let found: Vec<(Vec<u8>, i64, Vec<u8>)> =
            self.scylla.rows(&routing, statement, ROWS_MAX).await?;
        let mut rows = Vec::new();
        for (key, time, value) in found {
            rows.push((self.number(kind, &key)?, (position_of(time), value.into())));
        }
        Ok(rows)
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
        let Partition::Sender(id, user) = sender else { return Ok(Vec::new()) };
        let (routing, statements) = self.row_routing(id.shard)?;
        let values = vec![
            blob(*id),
            CqlValue::Text(user.to_string()),
            CqlValue::List((0..PARTS).map(CqlValue::TinyInt).collect()),
            kind_value(kind),
            CqlValue::Int(limit_value(limit)),
        ];
        let statement = self.bind(&statements.keys_of_sender, &values)?;
        match self.scylla.rows::<(Vec<u8>,)>(&routing, statement, limit).await {
            Err(StoreError::ScanFailed { .. }) => {}
            found => return Ok(found?.into_iter().map(|(key,)| key).collect()),
        }
        let mut keys = Vec::new();
        for part in 0..PARTS {
            let slices = Slices::between(kind.code(), &[], &END_KEY);
            let remaining = limit.min(ROWS_MAX) - keys.len();
            let rows = Box::pin(self.read_in_slices(sender, part, slices, remaining)).await?;
            keys.extend(rows.into_iter().map(|(key, _)| key));
        }
        Ok(keys)
    }

    /// Scans in the order of [`rank`].
    async fn scan(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
        limit: usize,
    ) -> Result<Vec<ConversationId>, StoreError> {
        let (routing, statements) = self.row_routing(shard)?;
        let ranked = |id| self.token_of(statements, id).map(|token| (rank(token), id));
        let after = after.map(ranked).transpose()?;
        let mut statement = statements.scan.clone();
        // This allows speculative execution, which avoids a coordinator that does not respond.
        statement.set_is_idempotent(true);
        // With a quarter more than its share, a range rarely needs a second page.
        statement.set_page_size(limit_value(limit / RANGES * 5 / 4 + 1));
        let mut ranges = Range::split_ring(after.map_or(0, |(rank, _)| rank));
        let mut found = BTreeSet::new();
        while !ranges.is_empty() {
            let (rows, unread) = self.scan_pages(&routing, &statement, ranges).await?;
            for row in rows {
                let key = row.columns.first().and_then(|column| column.as_ref()?.as_blob());
                let id = key.and_then(|key| ConversationId::from_bytes(key).ok());
                let id = id.ok_or_else(|| self.corrupt("malformed conversation key".into()))?;
                let entry = ranked(id)?;
                if Some(entry) > after {
                    found.insert(entry);
                }
            }
            // A range that has passed the end of the result can add nothing to it.
            let end = found.iter().nth(limit).map_or(u64::MAX, |(rank, _)| *rank);
            ranges = unread;
            ranges.retain(|range| rank(range.position()) <= end);
        }
        Ok(found.into_iter().take(limit).map(|(_, id)| id).collect())
    }
}
