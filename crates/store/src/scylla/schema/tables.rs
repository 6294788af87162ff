//! The tables of a zone.

use wire::ZoneId;

use super::SchemaIssue;
use crate::scylla::ScyllaOptions;

pub(super) struct Table {
    pub(super) conditional: bool,
    pub(super) name: &'static str,
    pub(super) columns: &'static str,
    /// Default TTL of the rows, in days.
    ttl_days: Option<u32>,
    pub(super) with: &'static str,
}

impl Table {
    /// Returns the table's TTL in seconds. The world file sets the TTL of the log
    /// ([`ScyllaOptions::log_retention`]).
    pub(super) fn ttl_secs(&self, options: &ScyllaOptions, zone: ZoneId) -> Option<u64> {
        let log = options.log_retention.iter().find(|(id, _)| self.name == LOG && *id == zone);
        log.map(|(_, retention)| retention.as_secs())
            .or(self.ttl_days.map(|days| u64::from(days) * 24 * 60 * 60))
    }

    /// Checks `seconds`, the TTL of the existing table, against the expected TTL.
    pub(super) fn check_ttl(
        &self,
        name: &str,
        seconds: u64,
        options: &ScyllaOptions,
        zone: ZoneId,
    ) -> Option<SchemaIssue> {
        let expected = self.ttl_secs(options, zone).unwrap_or(0);
        (seconds != expected).then(|| SchemaIssue {
            problem: format!("table {name} has default_time_to_live = {seconds}, not {expected}"),
            hint: format!("ALTER TABLE {name} WITH default_time_to_live = {expected}"),
        })
    }
}

const LOG: &str = "shard_log";

const fn table(name: &'static str, columns: &'static str) -> Table {
    Table { conditional: false, name, columns, ttl_days: None, with: "" }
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
    // The write timestamp is the wall-clock time. A row is only ever written with the same content,
    // and compaction drops whole days at once.
    Table {
        ttl_days: Some(14),
        with: "compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'DAYS', \
               'compaction_window_size': 1}",
        ..table(
            LOG,
            "home int, class tinyint, n int, chunk bigint, slot bigint, epoch bigint, frame blob, \
             PRIMARY KEY ((home, class, n, chunk), slot, epoch)",
        )
    },
    // The write timestamp is the row's `as_of_ms`.
    table(
        "fresh_as_of",
        "home int, class tinyint, n int, region int, as_of_ms bigint, \
         PRIMARY KEY ((home, class, n), region)",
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
