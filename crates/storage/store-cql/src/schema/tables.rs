//! The tables of a zone.

use std::collections::BTreeMap;

use scylla::DeserializeRow;
use wire::ZoneId;

use super::{Dialect, SchemaIssue, keyspaces};
use crate::ScyllaOptions;
use crate::issue::PURGING;

/// The comment of a table whose `gc_grace_seconds` a purge has lowered.
pub(crate) const PURGE_COMMENT: &str = "purging";

/// `hearth upkeep` sets this comment instead, followed by the time at which its claim ends.
pub(super) const CLAIM_COMMENT: &str = "purging until ";
/// The duration of that claim, in seconds.
pub(super) const CLAIM_SECS: u64 = 240;

/// The state of a table's `gc_grace_seconds`, as its comment shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grace {
    Normal,
    /// An operator has lowered it.
    Manual,
    /// `hearth upkeep` has lowered it, and renews or restores it before this Unix time.
    ClaimedUntil(u64),
}

impl Grace {
    pub(super) fn of_comment(comment: Option<&str>) -> Self {
        let until = comment.and_then(|it| it.strip_prefix(CLAIM_COMMENT)?.parse().ok());
        let otherwise = if comment == Some(PURGE_COMMENT) { Self::Manual } else { Self::Normal };
        until.map_or(otherwise, Self::ClaimedUntil)
    }

    /// Returns whether a claim has ended, or was made with a clock that was ahead.
    #[must_use]
    pub fn is_abandoned(self) -> bool {
        let now = tasks::clock::unix_time().as_secs();
        matches!(self, Self::ClaimedUntil(until) if !(now..now + 2 * CLAIM_SECS).contains(&until))
    }
}

/// Reads query an additional replica after this time. It is fixed because a percentile would rise
/// with the latency of a dead replica.
const SPECULATIVE_RETRY: &str = "15ms";

const DAY_SECS: u64 = 24 * 60 * 60;

/// Makes ScyllaDB follow `gc_grace_seconds`, whether or not the table has been repaired.
const GC_AFTER_GRACE: &str = "tombstone_gc = {'mode': 'timeout'}";

pub(super) struct Table {
    pub(super) conditional: bool,
    pub(super) name: &'static str,
    pub(super) columns: &'static str,
    /// Default TTL of the rows, in days.
    ttl_days: Option<u32>,
}

impl Table {
    fn ttl_secs(&self) -> Option<u64> {
        self.ttl_days.map(|days| u64::from(days) * DAY_SECS)
    }

    pub(super) fn qualified_name(&self, options: &ScyllaOptions, zone: ZoneId) -> String {
        let (ctl, z) = keyspaces(options, zone);
        format!("{}.{}", if self.conditional { ctl } else { z }, self.name)
    }

    pub(super) fn create(&self, options: &ScyllaOptions, dialect: Dialect, zone: ZoneId) -> String {
        let (name, with) =
            (self.qualified_name(options, zone), self.options(options, dialect, zone));
        format!("CREATE TABLE IF NOT EXISTS {name} ({}) WITH {with}", self.columns)
    }

    /// Returns the `WITH` clause that creates the table.
    pub(super) fn options(
        &self,
        options: &ScyllaOptions,
        dialect: Dialect,
        zone: ZoneId,
    ) -> String {
        let mut with = vec![format!("speculative_retry = '{SPECULATIVE_RETRY}'")];
        with.extend(self.ttl_secs().map(|ttl| format!("default_time_to_live = {ttl}")));
        with.extend(self.keeps_removals().then(|| removal_option(options, zone)));
        with.extend(self.needs_gc_mode(dialect).then(|| GC_AFTER_GRACE.to_owned()));
        with.join(" AND ")
    }

    /// Returns whether only a tombstone keeps a replay or a repair from restoring a removed row.
    fn keeps_removals(&self) -> bool {
        self.name == LOG || self.name.starts_with(ROW_TABLES)
    }

    /// Returns whether the table needs [`GC_AFTER_GRACE`]. In ScyllaDB's default mode, a repair
    /// drops removals before the log has expired, and expired rows stay until there is one.
    fn needs_gc_mode(&self, dialect: Dialect) -> bool {
        matches!(dialect, Dialect::Scylla { .. })
            && (self.keeps_removals() || self.conditional && self.ttl_days.is_some())
    }

    /// Compares the options of the existing table with the expected ones.
    pub(super) fn check(
        &self,
        name: &str,
        actual: &ExistingTable,
        options: &ScyllaOptions,
        dialect: Dialect,
        zone: ZoneId,
    ) -> Vec<SchemaIssue> {
        let mut issues = Vec::new();
        let mut report = |problem: String, option: String| {
            issues.push(SchemaIssue {
                problem: format!("table {name} {problem}"),
                hint: format!("ALTER TABLE {name} WITH {option}"),
            });
        };
        let retry = actual.speculative_retry.as_deref().unwrap_or_default();
        // Servers format a fixed time differently: 15ms, 15.0ms, 15.00ms.
        if !retry.to_lowercase().ends_with("ms") {
            report(
                format!("has speculative_retry = '{retry}'"),
                format!("speculative_retry = '{SPECULATIVE_RETRY}'"),
            );
        }
        let ttl = actual.default_time_to_live.and_then(|ttl| u64::try_from(ttl).ok()).unwrap_or(0);
        let expected = self.ttl_secs().unwrap_or(0);
        if ttl != expected {
            report(
                format!("has default_time_to_live = {ttl}, not {expected}"),
                format!("default_time_to_live = {expected}"),
            );
        }
        if self.needs_gc_mode(dialect) && actual.has_gc_mode("immediate") {
            report("drops removals immediately".to_owned(), GC_AFTER_GRACE.to_owned());
        }
        if self.needs_gc_mode(dialect) && self.keeps_removals() && actual.has_gc_mode("repair") {
            report("drops removals after a repair".to_owned(), GC_AFTER_GRACE.to_owned());
        }
        let grace = actual.gc_grace_seconds.and_then(|it| u64::try_from(it).ok()).unwrap_or(0);
        let state = Grace::of_comment(actual.comment.as_deref());
        if self.keeps_removals() && (state == Grace::Manual || state.is_abandoned()) {
            report(
                format!("has gc_grace_seconds = {grace} {PURGING}"),
                format!("{} AND comment = ''", removal_option(options, zone)),
            );
        } else if self.keeps_removals()
            && state == Grace::Normal
            && grace <= log_secs(options, zone)
        {
            report(
                format!("has gc_grace_seconds = {grace}, which does not exceed `log_days`"),
                removal_option(options, zone),
            );
        }
        issues
    }
}

/// A row of `system_schema.tables`.
#[derive(Default, DeserializeRow)]
pub(super) struct ExistingTable {
    pub(super) table_name: String,
    speculative_retry: Option<String>,
    default_time_to_live: Option<i32>,
    gc_grace_seconds: Option<i32>,
    comment: Option<String>,
    extensions: Option<BTreeMap<String, Vec<u8>>>,
}

impl ExistingTable {
    fn has_gc_mode(&self, mode: &str) -> bool {
        // The extension is a serialized map of strings, in which only the mode is a word.
        let extension = self.extensions.as_ref().and_then(|it| it.get("tombstone_gc"));
        extension.is_some_and(|value| String::from_utf8_lossy(value).contains(mode))
    }
}

fn log_secs(options: &ScyllaOptions, zone: ZoneId) -> u64 {
    let configured = options.log_retention.iter().find(|(id, _)| *id == zone);
    configured.map_or(14 * DAY_SECS, |(_, retention)| retention.as_secs())
}

/// Returns how long a removal is kept. It outlives every frame that could write its row again, and
/// leaves at least the servers' default of 10 days for a repair.
fn removal_secs(options: &ScyllaOptions, zone: ZoneId) -> u64 {
    (log_secs(options, zone) + DAY_SECS).max(10 * DAY_SECS)
}

fn removal_option(options: &ScyllaOptions, zone: ZoneId) -> String {
    format!("gc_grace_seconds = {}", removal_secs(options, zone))
}

/// Returns the tables of projection rows, each with its normal `gc_grace_seconds`.
pub(crate) fn row_table_graces(options: &ScyllaOptions, zone: ZoneId) -> Vec<(&'static str, u64)> {
    let tables = TABLES.iter().filter(|table| table.name.starts_with(ROW_TABLES));
    tables.map(|table| (table.name, removal_secs(options, zone))).collect()
}

const LOG: &str = "shard_log";
pub(super) const FOUNDING: &str = "founding";
const ROW_TABLES: &str = "row_by_";

const fn table(name: &'static str, columns: &'static str) -> Table {
    Table { conditional: false, name, columns, ttl_days: None }
}

pub(super) const TABLES: &[Table] = &[
    Table {
        conditional: true,
        ..table(
            "shard_lease",
            "home int, class tinyint, n int, epoch bigint, owner text, nonce uuid, sealed boolean, \
             starts frozen<map<bigint, bigint>>, fence_mode tinyint, acting int, acting_mode tinyint, released bigint, \
             forks blob, PRIMARY KEY ((home, class, n))",
        )
    },
    Table {
        conditional: true,
        ttl_days: Some(1),
        ..table(
            "core_lease",
            "region int, incarnation uuid, node text, beat bigint, broken boolean, PRIMARY KEY (region, incarnation)",
        )
    },
    // A copy of the mesh's founding record.
    Table { conditional: true, ..table(FOUNDING, "zone int PRIMARY KEY, record text") },
    // The wrapped encryption keys.
    Table { conditional: true, ..table("key_record", "zone int PRIMARY KEY, record blob") },
    // A row means that the region is failed over.
    Table {
        conditional: true,
        ..table("failed_over", "zone int, region int, PRIMARY KEY (zone, region)")
    },
    // The write timestamp is the epoch.
    table(
        "shard_fence",
        "home int, class tinyint, grp int, n int, epoch bigint, PRIMARY KEY ((home, class, grp), n)",
    ),
    // The write timestamp is 0, because a row is only ever written with the same content.
    // The rows must have no TTL: until they are projected, they are the only copy of their changes.
    table(
        LOG,
        "home int, class tinyint, n int, chunk bigint, slot bigint, epoch bigint, frame blob, \
         PRIMARY KEY ((home, class, n, chunk), slot, epoch)",
    ),
    // The write timestamp is the row's `as_of_ms`.
    table(
        "fresh_as_of",
        "home int, class tinyint, grp int, n int, region int, as_of_ms bigint, \
         PRIMARY KEY ((home, class, grp), n, region)",
    ),
    // In the remaining tables, the write timestamp is the log position.
    table(
        "shard_mark",
        "home int, class tinyint, n int, kind tinyint, id text, epoch bigint, slot bigint, \
         PRIMARY KEY ((home, class, n), kind, id)",
    ),
    // Projection rows, with one table per partition layout. Each row is one cell with its own write
    // timestamp, identified by kind and key.
    table(
        "row_by_conversation",
        "conv blob, kind tinyint, key blob, value blob, PRIMARY KEY (conv, kind, key)",
    ),
    // A page of history spans one or two partitions.
    table(
        "row_by_bucket",
        "conv blob, bucket int, kind tinyint, key blob, value blob, \
         PRIMARY KEY ((conv, bucket), kind, key)",
    ),
    Table {
        ttl_days: Some(30),
        ..table(
            "row_by_sender",
            "conv blob, sender text, part tinyint, kind tinyint, key blob, value blob, \
             PRIMARY KEY ((conv, sender, part), kind, key)",
        )
    },
];

#[cfg(test)]
mod tests {
    use wire::RegionId;

    use super::*;

    #[test]
    fn a_table_that_drops_removals_before_the_log_expires_is_reported() {
        let options = ScyllaOptions::new(vec![], RegionId(1), vec![], vec![]);
        let table = TABLES.iter().find(|table| table.name == "row_by_bucket").unwrap();
        let check = |days: i32| {
            let actual = ExistingTable {
                speculative_retry: Some("15ms".into()),
                gc_grace_seconds: Some(days * 86_400),
                ..ExistingTable::default()
            };
            table.check("rows", &actual, &options, Dialect::Cassandra, ZoneId(1))
        };
        assert_eq!(check(14)[0].hint, "ALTER TABLE rows WITH gc_grace_seconds = 1296000");
        assert!(!check(14)[0].is_caused_by_purge());
        assert_eq!(check(15), []);
    }

    #[test]
    fn a_lowered_grace_period_is_reported_unless_a_running_purge_claims_it() {
        let options = ScyllaOptions::new(vec![], RegionId(1), vec![], vec![]);
        let table = TABLES.iter().find(|table| table.name == "row_by_bucket").unwrap();
        let now = tasks::clock::unix_time().as_secs();
        let claims = [now + CLAIM_SECS, now - 1, now + DAY_SECS];
        let [running, ended, future] = claims.map(|until| format!("{CLAIM_COMMENT}{until}"));
        for (comment, count) in [(running, 0), (ended, 1), (future, 1), (PURGE_COMMENT.into(), 1)] {
            let actual = ExistingTable {
                speculative_retry: Some("15ms".into()),
                comment: Some(comment),
                ..ExistingTable::default()
            };
            let issues = table.check("rows", &actual, &options, Dialect::Cassandra, ZoneId(1));
            assert_eq!(issues.len(), count, "{:?}", actual.comment);
            assert!(issues.iter().all(SchemaIssue::is_caused_by_purge));
        }
    }

    #[test]
    fn a_dedupe_table_that_drops_removals_early_is_reported() {
        let options = ScyllaOptions::new(vec![], RegionId(1), vec![], vec![]);
        let table = TABLES.iter().find(|table| table.name == "row_by_sender").unwrap();
        let actual = ExistingTable {
            speculative_retry: Some("15ms".into()),
            default_time_to_live: Some(30 * 86_400),
            gc_grace_seconds: Some(10_800),
            extensions: Some([("tombstone_gc".to_owned(), b"immediate".to_vec())].into()),
            ..ExistingTable::default()
        };
        let grace = "gc_grace_seconds = 1296000";
        for (dialect, expected) in [
            (Dialect::Cassandra, vec![grace]),
            (Dialect::Scylla { tablets_enforced: false }, vec![GC_AFTER_GRACE, grace]),
        ] {
            let issues = table.check("rows", &actual, &options, dialect, ZoneId(1));
            assert_eq!(issues.len(), expected.len());
            for (issue, option) in issues.iter().zip(expected) {
                assert_eq!(issue.hint, format!("ALTER TABLE rows WITH {option}"));
                assert!(table.options(&options, dialect, ZoneId(1)).contains(option));
            }
        }
    }

    #[test]
    fn scylladb_keeps_the_removals_of_every_row_table_despite_repairs() {
        let options = ScyllaOptions::new(vec![], RegionId(1), vec![], vec![]);
        let scylla = Dialect::Scylla { tablets_enforced: false };
        let actual = ExistingTable {
            extensions: Some([("tombstone_gc".to_owned(), b"repair".to_vec())].into()),
            ..ExistingTable::default()
        };
        for table in TABLES.iter().filter(|table| table.keeps_removals()) {
            assert!(table.create(&options, scylla, ZoneId(1)).contains(GC_AFTER_GRACE));
            let issues = table.check("rows", &actual, &options, scylla, ZoneId(1));
            assert!(issues.iter().any(|it| it.hint.ends_with(GC_AFTER_GRACE)), "{}", table.name);
        }
    }

    #[test]
    fn a_log_whose_rows_expire_is_reported() {
        let options = ScyllaOptions::new(vec![], RegionId(1), vec![], vec![]);
        let log = TABLES.iter().find(|table| table.name == LOG).unwrap();
        assert!(!log.create(&options, Dialect::Cassandra, ZoneId(1)).contains("time_to_live"));
        let actual = ExistingTable { default_time_to_live: Some(60), ..ExistingTable::default() };
        let issues = log.check("log", &actual, &options, Dialect::Cassandra, ZoneId(1));
        assert!(issues.iter().any(|it| it.hint == "ALTER TABLE log WITH default_time_to_live = 0"));
    }
}
