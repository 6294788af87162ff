//! The part of a purge that CQL can do, which is deleting log rows. Only compaction removes data
//! from the servers' files, so the rest is a list of commands for the operator.

use std::time::{Duration, UNIX_EPOCH};

use store::contract::{Purge, PurgeOutcome, SettledLog, Store as _, StoreError};
use wire::limits::SLOTS_PER_CHUNK;
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot};

use super::ScyllaOptions;
use super::handle::{DELETED, Handle, TRIMMED, shard_key};
use super::schema::{PURGE_COMMENT, TABLET_BALANCING, TABLET_REPAIR, keyspaces, row_table_graces};

const ROWS_PER_READ: usize = 256;
/// Added to the timestamp of a trim's tombstone. Release 0.2.0 wrote log rows with the server's
/// time, which may have been ahead. ScyllaDB rejects more than three days,
/// which leaves one for the difference between the clocks.
const TOMBSTONE_LEAD: Duration = Duration::from_secs(2 * 24 * 60 * 60);

impl Handle {
    /// Writes one range tombstone for each chunk that still has rows before the slot.
    pub(super) async fn delete_log_before(
        &self,
        shard: ShardId,
        before: Slot,
    ) -> Result<(), StoreError> {
        let (routing, statements) = self.routing(shard)?;
        let (home, class, n) = shard_key(shard);
        let last = before.0 / SLOTS_PER_CHUNK;
        let trim_point = Position { epoch: Epoch(0), slot: before };
        self.update_mark(shard, TRIMMED, trim_point).await?;
        let first = self.first_undeleted_chunk(shard, last).await?;
        let timestamp = UNIX_EPOCH.elapsed().unwrap_or_default() + TOMBSTONE_LEAD;
        let timestamp_us = self.signed(timestamp.as_secs() * 1_000_000)?;
        // Oldest first, so that the next search finds what an interrupted call has left.
        for chunk in first..=last {
            let values =
                (timestamp_us, home, class, n, self.signed(chunk)?, self.signed(before.0)?);
            self.scylla.write(&routing, self.bind(&statements.deletes.before, &values)?).await?;
        }
        self.update_mark(shard, DELETED, trim_point).await
    }

    async fn first_undeleted_chunk(&self, shard: ShardId, last: u64) -> Result<u64, StoreError> {
        if let Some(deleted) = self.select_mark(shard, DELETED).await? {
            return Ok(deleted.slot.0 / SLOTS_PER_CHUNK);
        }
        // A restored log begins at a high slot.
        let mut first = last;
        while first > 0 && !self.read_chunk(shard, first - 1, Slot(0), 1).await?.is_empty() {
            first -= 1;
        }
        Ok(first)
    }

    pub(super) async fn prepare_compaction(
        &self,
        request: &Purge,
    ) -> Result<PurgeOutcome, StoreError> {
        self.statements(request.zone)?;
        let options = &self.scylla.options;
        let schema = self.scylla.schema();
        let is_scylladb = Box::pin(schema.is_scylladb())
            .await
            .map_err(|error| StoreError::ScanFailed { detail: error.to_string() })?;
        let mut outcome = PurgeOutcome {
            commands: commands(options, request, is_scylladb),
            ..Default::default()
        };
        // Only a failover loses requests, and only those of single-region conversations.
        let mut shards = request.logs.iter().map(|log| log.shard);
        let forking = shards.find(|it| request.has_erasures && it.durability == Durability::Region);
        for &region in options.zone(request.zone).unwrap_or_default() {
            if let Some(like) = forking
                && let Err(error) = Box::pin(self.remove_lost_sends(like, region)).await
            {
                outcome.failed.insert(region, error.to_string());
            }
            for log in &request.logs {
                if let Err(error) = self.delete_void_rows(log, region).await {
                    outcome.failed.insert(region, error.to_string());
                    break;
                }
            }
        }
        Ok(outcome)
    }

    /// Deletes the rows that earlier terms have left beyond the end of the log in a region.
    async fn delete_void_rows(&self, log: &SettledLog, region: RegionId) -> Result<(), StoreError> {
        let (routing, statements) = self.routing(log.shard)?;
        let (home, class, n) = shard_key(log.shard);
        let (replica, mut from) = (self.local().at(region), log.end.slot);
        loop {
            let rows = replica.read_log(log.shard, from, ROWS_PER_READ).await?;
            for row in &rows {
                from = row.at.slot;
                if log.is_void(row.at) {
                    let (slot, epoch) = (self.signed(from.0)?, self.signed(row.at.epoch.0)?);
                    let key = (home, class, n, self.signed(from.0 / SLOTS_PER_CHUNK)?, slot, epoch);
                    self.scylla.write(&routing, self.bind(&statements.deletes.row, &key)?).await?;
                }
            }
            if rows.len() < ROWS_PER_READ {
                return Ok(());
            }
        }
    }
}

fn commands(options: &ScyllaOptions, request: &Purge, is_scylladb: bool) -> Vec<String> {
    let (_, z) = keyspaces(options, request.zone);
    let tables = row_table_graces(options, request.zone);
    let alter = |table: &str, seconds: &str, comment: &str| {
        let settings = format!("gc_grace_seconds = {seconds} AND comment = '{comment}'");
        format!("cqlsh -e \"ALTER TABLE {z}.{table} WITH {settings}\"")
    };
    let balancing =
        |is_enabled: bool| format!("curl -fsS -X POST '{TABLET_BALANCING}?enabled={is_enabled}'");
    // Later tombstones keep their grace period, because the repair may have missed them.
    let age = format!("$(( $(date +%s) - {} ))", request.now_ms / 1000);
    let mut lines = if is_scylladb {
        // ScyllaDB drops a tombstone without checking the files that are not repaired, so all that
        // it drops must precede the repair. Its cutoff advances from the `ALTER TABLE` on.
        vec![
            "# Once: wait for longer than it will take to compact all servers. If they need more \
             than an hour, restore the settings at that time, and repeat with a longer wait."
                .to_owned(),
            "sleep 3900".to_owned(),
            "# Once: spread the deletions to all replicas.".to_owned(),
            format!("{TABLET_REPAIR} {z}"),
            "# Once: keep uncompacted tablets from moving to a compacted server.".to_owned(),
            balancing(false),
        ]
    } else {
        vec![
            "# On every server of the zone: spread the deletions to all replicas.".to_owned(),
            format!("nodetool repair -full {z}"),
        ]
    };
    lines.push(
        "# Once: let compaction drop the tombstones, whose keys contain user ids.".to_owned(),
    );
    lines.extend(tables.iter().map(|(table, _)| alter(table, &age, PURGE_COMMENT)));
    // ScyllaDB otherwise keeps a tombstone while its partition is in a memtable or the commit log.
    // The option needs a value.
    let options = if is_scylladb { "--consider-only-existing-data true " } else { "" };
    lines.extend([
        "# On every server: rewrite the files.".to_owned(),
        format!("nodetool flush {z}"),
    ]);
    // Cassandra keeps the rows of ranges that a server has given to a new one.
    lines.extend((!is_scylladb).then(|| format!("nodetool cleanup {z}")));
    lines.extend([
        format!("nodetool compact {options}{z}"),
        "# Once, even after a failure: restore the settings.".to_owned(),
    ]);
    lines.extend(tables.iter().map(|(table, seconds)| alter(table, &seconds.to_string(), "")));
    lines.extend(is_scylladb.then(|| balancing(true)));
    lines.push(
        "# Drain and restart one server at a time, which discards its commit log.".to_owned(),
    );
    lines
}

#[cfg(test)]
mod tests {
    use wire::ZoneId;

    use super::*;

    #[test]
    fn scylladb_repairs_all_files_and_ignores_memtables_when_it_drops_tombstones() {
        let options = ScyllaOptions::new(vec![], RegionId(1), vec![], vec![]);
        let mut lines = commands(&options, &Purge::new(ZoneId(1), vec![], true, 0), true);
        lines.retain(|line| line.starts_with("nodetool") || line.starts_with("sleep"));
        let repair = "nodetool cluster repair --incremental-mode full z_1";
        let compact = "nodetool compact --consider-only-existing-data true z_1";
        assert_eq!(lines, ["sleep 3900", repair, "nodetool flush z_1", compact]);
    }
}
