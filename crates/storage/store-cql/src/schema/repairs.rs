//! The commands for a full repair, which CQL cannot start, and the evidence that one has run.

use std::collections::BTreeMap;
use std::fmt;

use futures_util::TryStreamExt as _;
use scylla::DeserializeRow;
use scylla::value::CqlTimestamp;
use wire::ZoneId;

use super::replication::parse_copies;
use super::{Dialect, Schema, SchemaError, SchemaIssue, TABLET_REPAIR, keyspaces};

/// The options of a repair that includes all rows, all replicas and unfinished conditional writes.
const FULL_REPAIR: [(&str, &str); 8] = [
    ("incremental", "false"),
    ("dataCenters", ""),
    ("hosts", ""),
    ("forceRepair", "false"),
    ("pullRepair", "false"),
    ("previewKind", "NONE"),
    ("paxosOnly", "false"),
    ("repairPaxos", "true"),
];

/// A command that repairs a keyspace. It is displayed with a comment on where to run it.
pub struct RepairCommand {
    pub line: String,
    /// Otherwise one server runs it for all.
    pub is_for_every_server: bool,
}

impl fmt::Display for RepairCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_for_every_server {
            write!(f, "{} # on every server of the zone, one at a time", self.line)
        } else {
            write!(f, "{} # on one server, once no tablet is being rebuilt", self.line)
        }
    }
}

/// A row of Cassandra's repair history.
#[derive(DeserializeRow)]
struct Repair {
    keyspace_name: Option<String>,
    columnfamily_names: Option<Vec<String>>,
    options: Option<BTreeMap<String, String>>,
    started_at: Option<CqlTimestamp>,
    successful_ranges: Option<Vec<String>>,
}

impl Repair {
    fn is_full_since(&self, since_ms: i64) -> bool {
        let option = |name: &str| self.options.as_ref()?.get(name).map(String::as_str);
        self.started_at.is_some_and(|at| at.0 >= since_ms)
            && FULL_REPAIR.iter().all(|&(name, value)| option(name) == Some(value))
    }

    fn includes(&self, keyspace: &str, table: &str) -> bool {
        self.keyspace_name.as_deref() == Some(keyspace)
            && self.columnfamily_names.iter().flatten().any(|name| name == table)
    }
}

impl Schema<'_> {
    /// Returns the commands that repair a zone.
    ///
    /// # Errors
    /// Fails if the cluster does not respond.
    pub async fn repair_commands(&self, zone: ZoneId) -> Result<[RepairCommand; 2], SchemaError> {
        Ok(commands(self.dialect().await?, keyspaces(self.options, zone)))
    }

    /// Returns whether full repairs that started after `since_ms` have covered every table of the
    /// zone. Returns `None` on ScyllaDB, which keeps no such history.
    ///
    /// # Errors
    /// Fails if the history cannot be read.
    pub async fn is_repaired(
        &self,
        zone: ZoneId,
        since_ms: i64,
    ) -> Result<Option<bool>, SchemaError> {
        if self.dialect().await? != Dialect::Cassandra {
            return Ok(None);
        }
        let repairs = Box::pin(self.full_repairs(since_ms)).await.map_err(|error| {
            SchemaError::Datacenters(SchemaIssue {
                problem: format!("cannot read the repair history ({error})"),
                hint: "the [store] user needs SELECT on the keyspace system_distributed".into(),
            })
        })?;
        for keyspace in <[String; 2]>::from(keyspaces(self.options, zone)) {
            let copies = parse_copies(self.replication(&keyspace).await?.unwrap_or_default());
            // Cassandra does not repair a single replica.
            if copies.values().sum::<usize>() == 1 {
                continue;
            }
            for table in self.table_names(&keyspace).await? {
                let relevant = repairs.iter().filter(|repair| repair.includes(&keyspace, &table));
                let ranges = relevant.flat_map(|repair| repair.successful_ranges.iter().flatten());
                if !covers_ring(ranges.map(String::as_str)) {
                    return Ok(Some(false));
                }
            }
        }
        Ok(Some(true))
    }

    async fn full_repairs(
        &self,
        since_ms: i64,
    ) -> Result<Vec<Repair>, Box<dyn std::error::Error + Send + Sync>> {
        let query = "SELECT keyspace_name, columnfamily_names, options, started_at, \
                     successful_ranges FROM system_distributed.parent_repair_history";
        let rows = self.session.query_iter(query, ()).await?.rows_stream::<Repair>()?;
        let full = rows.try_filter(|repair| std::future::ready(repair.is_full_since(since_ms)));
        Ok(full.try_collect().await?)
    }
}

fn commands(dialect: Dialect, (ctl, z): (String, String)) -> [RepairCommand; 2] {
    let everywhere = |flags: &str, keyspace: &str| RepairCommand {
        line: format!("nodetool repair {flags} {keyspace}"),
        is_for_every_server: true,
    };
    // `nodetool repair` skips keyspaces that use tablets.
    let tablets = |keyspace: &str| RepairCommand {
        line: format!("{TABLET_REPAIR} {keyspace}"),
        is_for_every_server: false,
    };
    match dialect {
        Dialect::Cassandra => [everywhere("--full -pr", &ctl), everywhere("--full -pr", &z)],
        Dialect::Scylla { tablets_enforced: false } => [everywhere("-pr", &ctl), tablets(&z)],
        Dialect::Scylla { tablets_enforced: true } => [tablets(&ctl), tablets(&z)],
    }
}

/// Returns whether ranges of the form `(start,end]`, which may wrap around, contain every token.
fn covers_ring<'a>(ranges: impl Iterator<Item = &'a str>) -> bool {
    let parse = |range: &str| -> Option<(i64, i64)> {
        let (start, end) = range.strip_prefix('(')?.strip_suffix(']')?.split_once(',')?;
        Some((start.parse().ok()?, end.parse().ok()?))
    };
    let mut spans = Vec::new();
    for (start, end) in ranges.filter_map(parse) {
        if start < end {
            spans.push((start, end));
        } else {
            spans.extend([(start, i64::MAX), (i64::MIN, end)]);
        }
    }
    spans.sort_unstable();
    let extend =
        |covered: i64, (start, end): (i64, i64)| (start <= covered).then_some(covered.max(end));
    spans.into_iter().try_fold(i64::MIN, extend) == Some(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_that_skipped_a_server_does_not_cover_the_ring() {
        let ranges = ["(-5,0]", "(0,7]", "(7,-5]"];
        assert!(covers_ring(ranges.into_iter()) && covers_ring(["(3,3]"].into_iter()));
        for skipped in ranges {
            assert!(!covers_ring(ranges.into_iter().filter(|range| *range != skipped)));
        }
        assert!(!covers_ring(std::iter::empty()));
    }

    #[test]
    fn keyspaces_with_tablets_get_a_cluster_repair() {
        for tablets_enforced in [false, true] {
            let [ctl, z] = commands(Dialect::Scylla { tablets_enforced }, ("c".into(), "z".into()))
                .map(|it| it.to_string());
            assert_eq!(ctl.starts_with(&format!("{TABLET_REPAIR} c ")), tablets_enforced);
            assert!(z.starts_with("nodetool cluster repair --incremental-mode full z "));
        }
    }
}
