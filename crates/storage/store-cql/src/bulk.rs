//! Exports and imports the projection tables of a zone. An imported row gets a new TTL.

use std::sync::Arc;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{DedupeRow, StampedRow};
use conversation::shard::Lease;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use scylla::errors::PrepareError;
use scylla::statement::prepared::PreparedStatement;
use scylla::value::{CqlValue, Row};
use serde::{Deserialize, Serialize};
use store::contract::{Bulk, ExportPage, ExportedRow, StoreError};
use wire::change::RowPartition;
use wire::{ConversationId, Durability, ShardId, UserId, ZoneId};

use super::handle::Handle;
use super::routing::{self, Routing};
use super::scan::Range;
use super::schema::keyspaces;
use super::senders::OVERFLOW_PART;
use super::stamp::position_of;
use super::statements::{Statements, token_scan};
use super::{OpenError, Scylla};

/// The tables and their partition keys.
const TABLES: [(&str, &str); 3] = [
    ("row_by_conversation", "conv"),
    ("row_by_bucket", "conv, bucket"),
    ("row_by_sender", "conv, sender, part"),
];
const ROWS_PER_PAGE: i32 = 512;
const CONCURRENT_BATCHES_MAX: usize = 16;

/// The position of an export.
#[derive(Serialize, Deserialize)]
struct Cursor {
    table: u8,
    /// The unread parts of the table.
    ranges: Vec<Range>,
}

impl Cursor {
    fn start_of(table: u8) -> Self {
        Self { table, ranges: Range::split_ring(0) }
    }
}

struct ZoneTables {
    handle: Handle,
    zone: ZoneId,
    /// The scan of each of [`TABLES`].
    tables: Vec<PreparedStatement>,
    statements: Statements,
    /// Deletes and inserts a lease.
    lease: [PreparedStatement; 2],
}

impl Scylla {
    /// Returns a handle for exporting or importing a zone.
    ///
    /// # Errors
    /// Fails if a keyspace, table or column is missing.
    pub async fn bulk(&self, zone: ZoneId) -> Result<Arc<dyn Bulk>, OpenError> {
        match Box::pin(ZoneTables::prepare(self, zone)).await {
            Ok(tables) => Ok(Arc::new(tables)),
            Err(source) => Err(OpenError::NoSchema { zone, source: source.into() }),
        }
    }
}

impl ZoneTables {
    async fn prepare(scylla: &Scylla, zone: ZoneId) -> Result<Self, PrepareError> {
        let ((ctl, z), session) = (keyspaces(&scylla.options, zone), &scylla.session);
        let mut tables = Vec::new();
        for (table, partition) in TABLES {
            let selected = format!("writetime(value), value, {partition}, kind, key");
            let scan = token_scan(&selected, &format!("{z}.{table}"), partition);
            let mut scan = session.prepare(scan).await?;
            scan.set_page_size(ROWS_PER_PAGE);
            tables.push(scan);
        }
        let statements = Box::pin(Statements::prepare(session, &scylla.options, zone)).await?;
        let delete = format!(
            "DELETE FROM {ctl}.shard_lease WHERE home = ? AND class = ? AND n = ? IF EXISTS"
        );
        let insert = format!(
            "INSERT INTO {ctl}.shard_lease (home, class, n, epoch, owner, nonce, sealed, starts, \
             fence_mode, acting, acting_mode, released, forks) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) IF NOT EXISTS"
        );
        let lease = [session.prepare(delete).await?, session.prepare(insert).await?];
        let (target_region, zones) = (scylla.options.region, Arc::default());
        let handle = Handle { scylla: scylla.clone(), target_region, is_local: false, zones };
        Ok(Self { handle, zone, tables, statements, lease })
    }

    fn routing(&self, durability: Durability) -> Result<Routing, StoreError> {
        let Scylla { options, profiles, .. } = &self.handle.scylla;
        let any = ShardId { zone: self.zone, home: options.region, durability, n: 0 };
        routing::for_shard(options, profiles, any, durability, options.region)
            .map(Routing::for_rows)
    }

    fn table(&self, index: u8) -> Result<&PreparedStatement, StoreError> {
        self.tables.get(usize::from(index)).ok_or_else(|| self.malformed())
    }

    fn malformed(&self) -> StoreError {
        self.handle.corrupt("a row is malformed".into())
    }
}

fn decode(row: Row) -> Option<ExportedRow> {
    let mut columns = row.columns.into_iter();
    let stamp = position_of(columns.next()??.as_bigint()?);
    let value = Bytes::from(columns.next()??.into_blob()?);
    let conversation = ConversationId::from_bytes(&columns.next()??.into_blob()?).ok()?;
    let key = Bytes::from(columns.next_back()??.into_blob()?);
    let kind = columns.next_back()??.as_tinyint()?.cast_unsigned();
    let partition = match columns.as_slice() {
        [] => Some(RowPartition::Conversation),
        [Some(CqlValue::Int(n))] => Some(RowPartition::Bucket(u64::try_from(*n).ok()?)),
        [_, Some(CqlValue::TinyInt(OVERFLOW_PART))] => None,
        [Some(CqlValue::Text(user)), _] => Some(RowPartition::Sender(UserId::new(user).ok()?)),
        _ => return None,
    };
    Some(ExportedRow { conversation, kind, key: partition.map(|it| (it, key)), stamp, value })
}

/// An import writes its own markers for the rows that overflow then.
fn is_overflow_marker(row: &ExportedRow) -> bool {
    matches!(&row.key, Some((RowPartition::Sender(_), key)) if key[..] == DedupeRow::OVERFLOW_MARKER)
}

#[boxed_async]
impl Bulk for ZoneTables {
    async fn export(
        &self,
        durability: Durability,
        cursor: Option<Vec<u8>>,
    ) -> Result<ExportPage, StoreError> {
        let Cursor { table, ranges } = match cursor {
            Some(bytes) => postcard::from_bytes(&bytes).map_err(|_| self.malformed())?,
            None => Cursor::start_of(0),
        };
        let routing = self.routing(durability)?;
        let statement = self.table(table)?;
        let (found, ranges) = self.handle.scan_pages(&routing, statement, ranges).await?;
        let mut rows = Vec::new();
        for row in found {
            let row = decode(row).ok_or_else(|| self.malformed())?;
            if row.conversation.shard.durability == durability && !is_overflow_marker(&row) {
                rows.push(row);
            }
        }
        let next = if ranges.is_empty() {
            self.table(table + 1).ok().map(|_| Cursor::start_of(table + 1))
        } else {
            Some(Cursor { table, ranges })
        };
        let next = next.map(|cursor| {
            postcard::to_extend(&cursor, Vec::new())
                .expect("plain data in memory always serializes")
        });
        Ok(ExportPage { rows, next })
    }

    async fn import(&self, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        if rows.iter().any(|row| row.id.partition.conversation().shard.zone != self.zone) {
            return Err(self.malformed());
        }
        let routing = self.routing(Durability::MultiRegion)?;
        let batches = self.handle.group(&self.statements, rows)?;
        let scylla = &self.handle.scylla;
        let writes: Vec<_> =
            batches.iter().map(|batch| scylla.write_to_all_regions(&routing, batch)).collect();
        stream::iter(writes).buffer_unordered(CONCURRENT_BATCHES_MAX).try_collect::<()>().await
    }

    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError> {
        Box::pin(self.handle.replace_lease(shard, lease, &self.lease)).await
    }
}
