//! All CQL statements of the store, prepared once per zone.

use scylla::client::session::Session;
use scylla::errors::PrepareError;
use scylla::statement::prepared::PreparedStatement;
use wire::ZoneId;

use super::ScyllaOptions;
use super::schema::keyspaces;

/// Page sizes in rows, chosen by the maximum row size so that a page is at most a few MiB.
const LARGE_ROWS: i32 = 64;
const MEDIUM_ROWS: i32 = 256;
const SMALL_ROWS: i32 = 1_000;

/// The `WHERE` clause that selects a shard.
const SHARD: &str = "home = ? AND class = ? AND n = ?";
const PARTS_OF_SENDER: &str = "conv = ? AND sender = ? AND part IN ? AND kind = ? LIMIT ?";
const PLACES_OF_SEND: &str = "conv = ? AND sender IN ? AND part IN ? AND kind = ? AND key IN ?";

/// Returns the text of a scan, which binds the first and last token and selects the token last.
pub(super) fn token_scan(columns: &str, table: &str, partition_key: &str) -> String {
    let token = format!("token({partition_key})");
    format!("SELECT {columns}, {token} FROM {table} WHERE {token} >= ? AND {token} <= ?")
}

/// The prepared statements of one zone. Writes bind the timestamp first, then the value, then the
/// key.
pub(super) struct Statements {
    pub(super) control: Control,
    pub(super) write_fence: PreparedStatement,
    pub(super) fence: PreparedStatement,
    pub(super) append: PreparedStatement,
    pub(super) read_log: PreparedStatement,
    pub(super) deletes: LogDeletes,
    pub(super) marks: PreparedStatement,
    pub(super) write_mark: PreparedStatement,
    pub(super) mark: PreparedStatement,
    pub(super) write_fresh_as_of: PreparedStatement,
    pub(super) fresh_as_of: PreparedStatement,
    pub(super) by_conversation: RowStatements,
    pub(super) by_bucket: RowStatements,
    pub(super) by_sender: RowStatements,
    /// Selects the rows of the given kinds from [`Statements::by_conversation`].
    pub(super) rows_by_kind: PreparedStatement,
    /// Selects a key range from [`Statements::by_bucket`].
    pub(super) key_range: PreparedStatement,
    /// Like [`Statements::key_range`], with the write timestamps and without a limit.
    pub(super) stamped_range: PreparedStatement,
    /// Selects the keys of a sender's shared partitions from [`Statements::by_sender`].
    pub(super) keys_of_sender: PreparedStatement,
    /// Selects a row of [`Statements::by_sender`] from its shared and its own partition.
    pub(super) row_of_sender: PreparedStatement,
    /// Selects the conversations of a token range.
    pub(super) scan: PreparedStatement,
    /// Selects the keys and write timestamps of a token range of [`Statements::by_sender`].
    pub(super) scan_of_sends: PreparedStatement,
}

/// The statements for the projection rows of one partition layout.
pub(super) struct RowStatements {
    pub(super) write: PreparedStatement,
    /// Binds the timestamp and the key.
    pub(super) remove: PreparedStatement,
    pub(super) row: PreparedStatement,
    /// Selects a list of rows from one partition.
    pub(super) rows: PreparedStatement,
    /// Selects the keys and values of one partition, for a read in slices.
    pub(super) partition: String,
}

impl RowStatements {
    async fn prepare(
        session: &Session,
        table: &str,
        partition: &str,
    ) -> Result<Self, PrepareError> {
        let key = format!("{partition} AND kind = ? AND key = ?");
        let write = format!("UPDATE {table} USING TIMESTAMP ? SET value = ? WHERE {key}");
        let remove = format!("DELETE FROM {table} USING TIMESTAMP ? WHERE {key}");
        let list = format!("{partition} AND (kind, key) IN ?");
        let mut rows =
            session.prepare(format!("SELECT kind, value FROM {table} WHERE {list}")).await?;
        rows.set_page_size(SMALL_ROWS);
        Ok(Self {
            write: session.prepare(write).await?,
            remove: session.prepare(remove).await?,
            row: session.prepare(format!("SELECT value FROM {table} WHERE {key}")).await?,
            rows,
            partition: format!("SELECT key, value FROM {table} WHERE {partition}"),
        })
    }
}

impl Statements {
    pub(super) async fn prepare(
        session: &Session,
        options: &ScyllaOptions,
        zone: ZoneId,
    ) -> Result<Self, PrepareError> {
        let (ctl, z) = keyspaces(options, zone);
        let paged = async |text: String, rows: i32| {
            let mut prepared = session.prepare(text).await?;
            prepared.set_page_size(rows);
            Ok::<_, PrepareError>(prepared)
        };
        let prepare = async |text: String| paged(text, SMALL_ROWS).await;
        // Writes one cell with an explicit timestamp.
        let put = async |table: &str, column: &str, key: &str| {
            prepare(format!("UPDATE {z}.{table} USING TIMESTAMP ? SET {column} = ? WHERE {key}"))
                .await
        };
        let get = async |table: &str, columns: &str, key: &str| {
            prepare(format!("SELECT {columns} FROM {z}.{table} WHERE {key}")).await
        };
        const FENCE: &str = "home = ? AND class = ? AND grp = ? AND n = ?";
        let layout = async |table: &str, partition: &str| {
            RowStatements::prepare(session, &format!("{z}.{table}"), partition).await
        };
        let mark = format!("{SHARD} AND kind = ? AND id = ?");
        let fresh = format!("{FENCE} AND region = ?");
        Ok(Self {
            control: Control::prepare(session, &ctl).await?,
            write_fence: put("shard_fence", "epoch", FENCE).await?,
            fence: get("shard_fence", "epoch", FENCE).await?,
            // Every tombstone is later than this timestamp, so no late write restores a trimmed row.
            append: prepare(format!(
                "UPDATE {z}.shard_log USING TIMESTAMP 0 SET frame = ? \
                 WHERE {SHARD} AND chunk = ? AND slot = ? AND epoch = ?"
            ))
            .await?,
            read_log: paged(
                format!(
                    "SELECT slot, epoch, frame FROM {z}.shard_log WHERE {SHARD} AND chunk = ? AND slot >= ? LIMIT ?"
                ),
                LARGE_ROWS,
            )
            .await?,
            deletes: LogDeletes::prepare(session, &z).await?,
            marks: get("shard_mark", "id, epoch, slot", &format!("{SHARD} AND kind = ?")).await?,
            write_mark: put("shard_mark", "epoch = ?, slot", &mark).await?,
            mark: get("shard_mark", "epoch, slot", &mark).await?,
            write_fresh_as_of: put("fresh_as_of", "as_of_ms", &fresh).await?,
            fresh_as_of: get("fresh_as_of", "as_of_ms", &fresh).await?,
            by_conversation: layout("row_by_conversation", "conv = ?").await?,
            by_bucket: layout("row_by_bucket", "conv = ? AND bucket = ?").await?,
            by_sender: layout("row_by_sender", "conv = ? AND sender = ? AND part = ?").await?,
            rows_by_kind: get("row_by_conversation", "kind, value", "conv = ? AND kind IN ?").await?,
            key_range: paged(
                format!(
                    "SELECT key, value FROM {z}.row_by_bucket \
                     WHERE conv = ? AND bucket = ? AND kind = ? AND key >= ? AND key <= ? LIMIT ?"
                ),
                MEDIUM_ROWS,
            )
            .await?,
            stamped_range: paged(
                format!(
                    "SELECT key, writetime(value), value FROM {z}.row_by_bucket \
                     WHERE conv = ? AND bucket = ? AND kind = ? AND key >= ? AND key <= ?"
                ),
                MEDIUM_ROWS,
            )
            .await?,
            keys_of_sender: get("row_by_sender", "key", PARTS_OF_SENDER).await?,
            row_of_sender: get("row_by_sender", "sender, part, writetime(value), value", PLACES_OF_SEND)
                .await?,
            scan: prepare(token_scan("DISTINCT conv", &format!("{z}.row_by_conversation"), "conv")).await?,
            scan_of_sends: paged(
                token_scan(
                    "conv, sender, part, key, writetime(value)",
                    &format!("{z}.row_by_sender"),
                    "conv, sender, part",
                ),
                SMALL_ROWS,
            )
            .await?,
        })
    }
}

/// The statements that delete log rows before they expire.
pub(super) struct LogDeletes {
    /// Deletes the rows of a chunk before a slot. Binds the timestamp first.
    pub(super) before: PreparedStatement,
    pub(super) row: PreparedStatement,
}

impl LogDeletes {
    async fn prepare(session: &Session, z: &str) -> Result<Self, PrepareError> {
        let chunk = format!("WHERE {SHARD} AND chunk = ?");
        let before = format!("DELETE FROM {z}.shard_log USING TIMESTAMP ? {chunk} AND slot < ?");
        let row = format!("DELETE FROM {z}.shard_log {chunk} AND slot = ? AND epoch = ?");
        Ok(Self { before: session.prepare(before).await?, row: session.prepare(row).await? })
    }
}

/// The statements for the keyspace that is only written conditionally.
pub(super) struct Control {
    pub(super) lease: PreparedStatement,
    pub(super) claim_first: PreparedStatement,
    pub(super) claim: PreparedStatement,
    pub(super) seal: PreparedStatement,
    pub(super) swap: PreparedStatement,
    pub(super) release: PreparedStatement,
    pub(super) close_fork: PreparedStatement,
    pub(super) failed_over: PreparedStatement,
    pub(super) fail_over: PreparedStatement,
    pub(super) fail_back: PreparedStatement,
    pub(super) core_lease: PreparedStatement,
    pub(super) core_leases: PreparedStatement,
    pub(super) register_core: PreparedStatement,
    pub(super) renew_core: PreparedStatement,
    pub(super) break_core: PreparedStatement,
    pub(super) key_record: KeyStatements,
}

pub(super) struct KeyStatements {
    pub(super) read: PreparedStatement,
    pub(super) create: PreparedStatement,
    pub(super) replace: PreparedStatement,
}

impl KeyStatements {
    async fn prepare(session: &Session, ctl: &str) -> Result<Self, PrepareError> {
        let table = format!("{ctl}.key_record");
        let read = format!("SELECT record FROM {table} WHERE zone = ?");
        let create = format!("INSERT INTO {table} (record, zone) VALUES (?, ?) IF NOT EXISTS");
        let replace = format!("UPDATE {table} SET record = ? WHERE zone = ? IF record = ?");
        Ok(Self {
            read: session.prepare(read).await?,
            create: session.prepare(create).await?,
            replace: session.prepare(replace).await?,
        })
    }
}

impl Control {
    async fn prepare(session: &Session, ctl: &str) -> Result<Self, PrepareError> {
        const CORE: &str = "region = ? AND incarnation = ?";
        let prepare = async |text: String| {
            let mut prepared = session.prepare(text).await?;
            prepared.set_page_size(SMALL_ROWS);
            Ok::<_, PrepareError>(prepared)
        };
        Ok(Self {
            lease: prepare(format!(
                "SELECT epoch, owner, nonce, sealed, starts, fence_mode, acting, acting_mode, released, forks \
                 FROM {ctl}.shard_lease WHERE {SHARD}"
            ))
            .await?,
            claim_first: prepare(format!(
                "INSERT INTO {ctl}.shard_lease (epoch, owner, nonce, sealed, fence_mode, starts, home, class, n) \
                 VALUES (?, ?, ?, false, ?, {{}}, ?, ?, ?) IF NOT EXISTS"
            ))
            .await?,
            claim: prepare(format!(
                "UPDATE {ctl}.shard_lease SET epoch = ?, owner = ?, nonce = ?, sealed = false, fence_mode = ? \
                 WHERE {SHARD} IF epoch = ?"
            ))
            .await?,
            seal: prepare(format!(
                "UPDATE {ctl}.shard_lease SET sealed = true, released = null, starts = ?, acting = ?, acting_mode = ?, \
                 forks = ? \
                 WHERE {SHARD} IF epoch = ? AND nonce = ? AND sealed = false"
            ))
            .await?,
            swap: prepare(format!(
                "UPDATE {ctl}.shard_lease SET epoch = ?, owner = ?, nonce = ?, sealed = ?, starts = ?, fence_mode = ?, \
                 acting = ?, acting_mode = ?, released = ?, forks = ? \
                 WHERE {SHARD} IF epoch = ? AND nonce = ? AND sealed = ?"
            ))
            .await?,
            release: prepare(format!(
                "UPDATE {ctl}.shard_lease SET released = ? WHERE {SHARD} IF epoch = ? AND nonce = ? AND sealed = true"
            ))
            .await?,
            close_fork: prepare(format!(
                "UPDATE {ctl}.shard_lease SET forks = ? \
                 WHERE {SHARD} IF epoch = ? AND nonce = ? AND sealed = true AND forks = ?"
            ))
            .await?,
            core_lease: prepare(format!("SELECT incarnation, node, beat, broken FROM {ctl}.core_lease WHERE {CORE}")).await?,
            core_leases: prepare(format!("SELECT incarnation, node, beat, broken FROM {ctl}.core_lease WHERE region = ?")).await?,
            register_core: prepare(format!(
                "INSERT INTO {ctl}.core_lease (node, beat, broken, region, incarnation) VALUES (?, ?, false, ?, ?) IF NOT EXISTS"
            ))
            .await?,
            renew_core: prepare(format!(
                "UPDATE {ctl}.core_lease SET node = ?, beat = ?, broken = false WHERE {CORE} IF beat = ? AND broken = false"
            ))
            .await?,
            break_core: prepare(format!("UPDATE {ctl}.core_lease SET broken = true WHERE {CORE} IF beat = ?")).await?,
            key_record: KeyStatements::prepare(session, ctl).await?,
            failed_over: prepare(format!("SELECT region FROM {ctl}.failed_over WHERE zone = ?")).await?,
            fail_over: prepare(format!("INSERT INTO {ctl}.failed_over (zone, region) VALUES (?, ?) IF NOT EXISTS")).await?,
            fail_back: prepare(format!("DELETE FROM {ctl}.failed_over WHERE zone = ? AND region = ? IF EXISTS")).await?,
        })
    }
}
