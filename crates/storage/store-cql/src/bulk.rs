//! Exports and imports the projection tables of a zone, with their write timestamps and TTLs.

use std::sync::Arc;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::shard::Lease;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use scylla::errors::PrepareError;
use scylla::statement::Consistency;
use scylla::statement::batch::{Batch, BatchStatement, BatchType};
use scylla::statement::prepared::PreparedStatement;
use scylla::value::{CqlValue, Row};
use serde::{Deserialize, Serialize};
use store::contract::{Bulk, ExportPage, StoreError};
use wire::{ConversationId, Durability, ShardId, ZoneId};

use super::handle::Handle;
use super::routing::{self, Routing};
use super::scan::Range;
use super::schema::keyspaces;
use super::statements::token_scan;
use super::{OpenError, Scylla};

/// The tables and their partition keys. Backups refer to a table by its index.
const TABLES: [(&str, &[&str]); 3] = [
    ("row_by_conversation", &["conv"]),
    ("row_by_bucket", &["conv", "bucket"]),
    ("row_by_sender", &["conv", "sender", "part"]),
];
/// A row has its timestamp, TTL and value, then the partition key, and then `kind` and `key`.
const PARTITION_START: usize = 3;
const ROWS_PER_PAGE: i32 = 512;
const BATCH_BYTES: usize = 32 * 1024;
const CONCURRENT_BATCHES_MAX: usize = 16;

/// A value in a backup. Variants must not be reordered.
#[derive(Serialize, Deserialize)]
enum Column {
    Blob(Bytes),
    Text(String),
    TinyInt(i8),
    Int(i32),
    BigInt(i64),
}

impl Column {
    fn new(value: Option<CqlValue>) -> Option<Self> {
        Some(match value {
            Some(CqlValue::Blob(bytes)) => Self::Blob(bytes.into()),
            Some(CqlValue::Text(text)) => Self::Text(text),
            Some(CqlValue::TinyInt(n)) => Self::TinyInt(n),
            Some(CqlValue::Int(n)) => Self::Int(n),
            Some(CqlValue::BigInt(n)) => Self::BigInt(n),
            // Only the TTL can be null. Writing 0 has the same meaning.
            None => Self::Int(0),
            Some(_) => return None,
        })
    }

    fn into_value(self) -> CqlValue {
        match self {
            Self::Blob(bytes) => CqlValue::Blob(bytes.into()),
            Self::Text(text) => CqlValue::Text(text),
            Self::TinyInt(n) => CqlValue::TinyInt(n),
            Self::Int(n) => CqlValue::Int(n),
            Self::BigInt(n) => CqlValue::BigInt(n),
        }
    }
}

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
    /// The scan and the write of each of [`TABLES`].
    tables: Vec<[PreparedStatement; 2]>,
    /// Deletes and inserts a lease.
    lease: [PreparedStatement; 2],
}

/// Rows of one partition.
struct Group {
    table: u8,
    rows: Vec<Vec<CqlValue>>,
    bytes: usize,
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
            let (columns, condition) = (partition.join(", "), partition.join(" = ? AND "));
            let selected = format!("writetime(value), ttl(value), value, {columns}, kind, key");
            let scan = token_scan(&selected, &format!("{z}.{table}"), &columns);
            let write = format!(
                "UPDATE {z}.{table} USING TIMESTAMP ? AND TTL ? SET value = ? \
                 WHERE {condition} = ? AND kind = ? AND key = ?"
            );
            let mut scan = session.prepare(scan).await?;
            scan.set_page_size(ROWS_PER_PAGE);
            tables.push([scan, session.prepare(write).await?]);
        }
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
        Ok(Self { handle, zone, tables, lease })
    }

    fn routing(&self, durability: Durability) -> Result<Routing, StoreError> {
        let Scylla { options, profiles, .. } = &self.handle.scylla;
        let any = ShardId { zone: self.zone, home: options.region, durability, n: 0 };
        routing::for_shard(options, profiles, any, durability, options.region)
            .map(Routing::for_rows)
    }

    fn table(&self, index: u8) -> Result<&[PreparedStatement; 2], StoreError> {
        self.tables.get(usize::from(index)).ok_or_else(|| self.malformed())
    }

    fn malformed(&self) -> StoreError {
        self.handle.corrupt("a row is malformed".into())
    }

    async fn write(&self, group: Group) -> Result<(), StoreError> {
        let (scylla, routing) = (&self.handle.scylla, self.routing(Durability::MultiRegion)?);
        let statement = BatchStatement::PreparedStatement(self.table(group.table)?[1].clone());
        let statements = vec![statement; group.rows.len()];
        let mut batch = Batch::new_with_statements(BatchType::Unlogged, statements);
        batch.set_consistency(Consistency::EachQuorum);
        batch.set_is_idempotent(true);
        scylla
            .retry_idempotent(&routing, || Box::pin(scylla.session.batch(&batch, &group.rows)))
            .await
    }
}

fn partition(row: &[CqlValue]) -> Option<&[CqlValue]> {
    row.get(PARTITION_START..row.len().saturating_sub(2))
}

/// Returns the durability class and the columns of a scanned row.
fn decode(row: Row) -> Option<(Durability, Vec<Column>)> {
    let columns: Vec<Column> = row.columns.into_iter().map(Column::new).collect::<Option<_>>()?;
    let Column::Blob(id) = columns.get(PARTITION_START)? else { return None };
    let durability = ConversationId::from_bytes(id).ok()?.shard.durability;
    Some((durability, columns))
}

#[boxed_async]
impl Bulk for ZoneTables {
    fn format(&self) -> &'static str {
        "cql"
    }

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
        let statement = &self.table(table)?[0];
        let (found, ranges) = self.handle.scan_pages(&routing, statement, ranges).await?;
        let mut rows = Vec::new();
        for row in found {
            let (class, columns) = decode(row).ok_or_else(|| self.malformed())?;
            if class == durability {
                rows = postcard::to_extend(&(table, columns), rows)
                    .expect("plain data in memory always serializes");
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
        Ok(ExportPage { rows: rows.into(), next })
    }

    async fn import(&self, rows: Bytes) -> Result<(), StoreError> {
        let (mut rest, mut groups) = (&rows[..], Vec::<Group>::new());
        while !rest.is_empty() {
            let row = postcard::take_from_bytes::<(u8, Vec<Column>)>(rest);
            let ((table, columns), after) = row.map_err(|_| self.malformed())?;
            let row: Vec<CqlValue> = columns.into_iter().map(Column::into_value).collect();
            let bytes = rest.len() - after.len();
            match groups.last_mut() {
                Some(group)
                    if group.bytes + bytes <= BATCH_BYTES
                        && partition(&group.rows[0]) == partition(&row) =>
                {
                    group.rows.push(row);
                    group.bytes += bytes;
                }
                Some(_) | None => groups.push(Group { table, rows: vec![row], bytes }),
            }
            rest = after;
        }
        let writes: Vec<_> = groups.into_iter().map(|group| self.write(group)).collect();
        stream::iter(writes).buffer_unordered(CONCURRENT_BATCHES_MAX).try_collect::<()>().await
    }

    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError> {
        Box::pin(self.handle.replace_lease(shard, lease, &self.lease)).await
    }
}
