//! The versioned keyspaces and tables of each zone, and checks that the cluster meets Hearth's
//! requirements.
//!
//! Each zone has two keyspaces, which are replicated only to the datacenters of the zone's regions.
//! `ctl_N` is only written conditionally, and `z_N` never is. `migrations` lists the versions and
//! applies them.
//!
//! A projection row stores its value in a single blob column. It is therefore one cell, and two
//! conflicting writes can never be mixed.

mod founding;
mod migrations;
mod region_change;
mod repairs;
mod replication;
mod servers;
mod tables;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use scylla::client::session::Session;
use scylla::deserialize::row::DeserializeRow;
use scylla::errors::{DbError, ExecutionError, RequestAttemptError};
use scylla::serialize::row::SerializeRow;
use scylla::statement::{Consistency, Statement};
use scylla::value::{CqlValue, Row};
use wire::ZoneId;
use wire::version::{self, Unreadable};

use self::migrations::{MIGRATIONS, NEWEST};
pub use self::region_change::RegionChange;
pub use self::repairs::RepairCommand;
use self::servers::Dialect;
pub use self::servers::check_setting;
pub use self::tables::Grace;
use self::tables::{ExistingTable, TABLES};
pub(super) use self::tables::{PURGE_COMMENT, row_table_graces};
pub use self::upkeep::{Server, TABLET_BALANCING};
use super::call::rejection_reason;
pub use super::issue::SchemaIssue;
use super::{ScyllaOptions, datacenters};

/// The version of a new schema. Each format has its own hundred versions, so that a migration of
/// one format is never mistaken for the schema of another.
const FIRST: i32 = wire::version::FORMAT.cast_signed() * 100;

/// The driver closes its connections to a server that stalls for
/// [`KEEPALIVE_TIMEOUT`](super::KEEPALIVE_TIMEOUT), as in a long garbage collection. A read is
/// repeated until it has reconnected, so that this does not fail a command or the start of a node.
const READ_ATTEMPTS: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Repairs a keyspace with tablets. By default, ScyllaDB skips the files that it has repaired before.
pub(super) const TABLET_REPAIR: &str = "nodetool cluster repair --incremental-mode full";

const OTHER_FORMAT_FIX: &str = "Use the version of Hearth that wrote the data. To start without \
 it, set another [store] prefix, and give the services new directories, buckets and indexes";

/// A schema migration for one zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub zone: ZoneId,
    /// The schema version after this step.
    pub version: i32,
    /// The statements, in execution order.
    pub statements: Vec<String>,
}

/// An error from reading or changing the schema.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    /// The statement failed. A change may have taken effect, and it is safe to retry.
    #[error("the cluster failed to execute: {statement}")]
    Cluster {
        /// The failed statement.
        statement: String,
        /// The driver's error.
        source: Box<ExecutionError>,
    },
    /// The cluster rejected the statement. Nothing was changed, and a retry fails in the same way.
    #[error("the cluster rejected a statement: {reason}. The statement was: {statement}")]
    Rejected {
        /// The rejected statement.
        statement: String,
        /// The cluster's error message.
        reason: String,
    },
    /// The configured role does not have the required permission. Nothing was changed.
    #[error("[store] user: permission denied: {reason}. Needed for: {statement}")]
    Forbidden {
        /// The rejected statement.
        statement: String,
        /// The cluster's error message.
        reason: String,
    },
    /// The zone holds data that this program must not open. Nothing was changed.
    #[error("zone {} {reason}. {OTHER_FORMAT_FIX}", zone.0)]
    OtherFormat { zone: ZoneId, reason: UnusableSchema },
    /// The zone has the schema of an earlier release. Nothing was changed.
    #[error(
        "zone {} has the schema of an earlier release: stop all nodes of that release, and run \
         `hearth admin schema apply`",
        zone.0
    )]
    Outdated { zone: ZoneId },
    /// The cluster's servers or its existing schema do not fit the configuration.
    #[error(transparent)]
    Datacenters(SchemaIssue),
    /// A schema query returned a result in a format that neither Cassandra nor ScyllaDB uses.
    #[error("unexpected result format for: {statement}")]
    UnexpectedResult {
        /// The query.
        statement: String,
    },
}

/// The reason why this program must not open a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableSchema {
    #[error(transparent)]
    Stamp(Unreadable),
    #[error("holds data of schema version {0}, but this program uses version {NEWEST}")]
    Version(i32),
}

/// See [`Scylla::schema`](super::Scylla::schema).
pub struct Schema<'a> {
    pub(super) session: &'a Session,
    pub(super) options: &'a ScyllaOptions,
}

/// Returns the names of a zone's conditional and unconditional keyspaces, in that order.
pub(super) fn keyspaces(options: &ScyllaOptions, zone: ZoneId) -> (String, String) {
    // The servers convert unquoted names to lower case.
    let prefix = options.prefix.to_lowercase();
    (format!("{prefix}ctl_{}", zone.0), format!("{prefix}z_{}", zone.0))
}

/// Returns all steps that create a zone's schema from scratch. Performs no I/O.
#[must_use]
fn steps(options: &ScyllaOptions, dialect: Dialect, zone: ZoneId) -> Vec<Step> {
    let (ctl, z) = keyspaces(options, zone);
    let mut first = vec![
        keyspace(options, dialect, zone, &ctl, true),
        keyspace(options, dialect, zone, &z, false),
    ];
    first.push(format!("CREATE TABLE IF NOT EXISTS {z}.schema_version (version int PRIMARY KEY)"));
    first.extend(TABLES.iter().map(|table| table.create(options, dialect, zone)));
    let first = Step { zone, version: FIRST, statements: first };
    [first].into_iter().chain(migrations::steps(MIGRATIONS, options, dialect, zone)).collect()
}

fn keyspace(
    options: &ScyllaOptions,
    dialect: Dialect,
    zone: ZoneId,
    name: &str,
    conditional: bool,
) -> String {
    let mut replication = String::from("'class': 'NetworkTopologyStrategy'");
    for datacenter in zone_datacenters(options, zone) {
        _ = write!(replication, ", '{datacenter}': {}", options.replication_factor);
    }
    let tablets = match (dialect, conditional) {
        (Dialect::Cassandra, _) => "",
        (Dialect::Scylla { tablets_enforced: false }, true) => " AND tablets = {'enabled': false}",
        (Dialect::Scylla { .. }, _) => " AND tablets = {'enabled': true}",
    };
    format!("CREATE KEYSPACE IF NOT EXISTS {name} WITH replication = {{{replication}}}{tablets}")
}

fn zone_datacenters(options: &ScyllaOptions, zone: ZoneId) -> BTreeSet<&str> {
    let regions = options.zone(zone).unwrap_or_default();
    regions.iter().filter_map(|&region| options.datacenter(region)).collect()
}

impl Schema<'_> {
    /// Returns the steps that [`Schema::apply`] would execute.
    ///
    /// # Errors
    /// Fails if the current schema cannot be read, or if the cluster cannot hold the configured
    /// replicas.
    pub async fn plan(&self) -> Result<Vec<Step>, SchemaError> {
        let actual = datacenters::from_cluster(&self.session.get_cluster_state());
        let small =
            datacenters::check_sizes(self.options, &actual, self.options.replication_factor);
        if let Some(issue) =
            datacenters::check_names(self.options, &actual).or(small.into_iter().next())
        {
            return Err(SchemaError::Datacenters(issue));
        }
        let dialect = self.dialect().await?;
        if let Some(issue) = self.check_keyspace_rules(dialect).await? {
            return Err(SchemaError::Datacenters(issue));
        }
        let mut plan = Vec::new();
        for (zone, _) in &self.options.zones {
            let versions = self.versions(*zone).await?;
            if let Err(reason) = check_versions(&versions) {
                return Err(SchemaError::OtherFormat { zone: *zone, reason });
            }
            plan.extend(pending(steps(self.options, dialect, *zone), &versions));
        }
        Ok(plan)
    }

    /// Checks the keyspaces, tables and server settings, and returns the issues found. Changes
    /// nothing. A zone outside this region is skipped while it is unavailable.
    ///
    /// # Errors
    /// Fails if the schema or the settings cannot be read.
    pub async fn check(&self) -> Result<Vec<SchemaIssue>, SchemaError> {
        let actual = datacenters::from_cluster(&self.session.get_cluster_state());
        // Any other issue would only be a consequence of this one.
        if let Some(issues) = datacenters::check_names(self.options, &actual) {
            return Ok(vec![issues]);
        }
        // The fixes for other issues would modify the keyspaces of another format.
        let mut zones = Vec::new();
        for (zone, regions) in &self.options.zones {
            let versions = match self.versions(*zone).await {
                // A node must be able to start while a zone that it does not serve is lost.
                Err(SchemaError::Cluster { .. }) if !regions.contains(&self.options.region) => {
                    continue;
                }
                versions => versions?,
            };
            zones.push(zone);
            if let Err(reason) = check_versions(&versions) {
                let problem = format!("zone {} {reason}", zone.0);
                return Ok(vec![SchemaIssue { problem, hint: OTHER_FORMAT_FIX.into() }]);
            }
        }
        // Cores must still start when a datacenter has permanently lost a server.
        let mut issues = datacenters::check_sizes(
            self.options,
            &actual,
            self.options.replication_factor / 2 + 1,
        );
        let dialect = self.dialect().await?;
        for zone in zones {
            let (ctl, z) = keyspaces(self.options, *zone);
            for keyspace in [&ctl, &z] {
                issues.extend(self.check_replication(dialect, *zone, keyspace).await?);
            }
            issues.extend(self.check_tables(dialect, *zone).await?);
        }
        issues.extend(self.check_servers(dialect).await?);
        Ok(issues)
    }

    /// Fails if the zone has the schema of another release.
    pub(super) async fn check_format(&self, zone: ZoneId) -> Result<(), SchemaError> {
        let is_outdated = |versions: &BTreeSet<i32>| versions.last().is_some_and(|it| *it < NEWEST);
        // One replica suffices, so that a store can be opened without a quorum.
        let versions = self.read_versions(zone, Consistency::One).await?;
        check_versions(&versions).map_err(|reason| SchemaError::OtherFormat { zone, reason })?;
        // That replica may have missed the migration.
        if is_outdated(&versions) && is_outdated(&self.versions(zone).await?) {
            return Err(SchemaError::Outdated { zone });
        }
        Ok(())
    }

    async fn check_tables(
        &self,
        dialect: Dialect,
        zone: ZoneId,
    ) -> Result<Vec<SchemaIssue>, SchemaError> {
        let (ctl, z) = keyspaces(self.options, zone);
        let mut existing = BTreeMap::new();
        for keyspace in [&ctl, &z] {
            let query = format!(
                "SELECT table_name, speculative_retry, default_time_to_live, gc_grace_seconds, \
                 comment, extensions FROM system_schema.tables WHERE keyspace_name = '{keyspace}'"
            );
            for table in self.read::<ExistingTable>(&query).await? {
                existing.insert(format!("{keyspace}.{}", table.table_name), table);
            }
        }
        let mut issues = Vec::new();
        for table in TABLES {
            let name = table.qualified_name(self.options, zone);
            match existing.get(&name) {
                None => issues.push(missing(format!("table {name} does not exist"))),
                Some(actual) => {
                    issues.extend(table.check(&name, actual, self.options, dialect, zone));
                }
            }
        }
        let versions = self.versions(zone).await?;

        if versions.last() < Some(&NEWEST) {
            let problem = format!("zone {} is not at version {NEWEST} of the schema", zone.0);
            issues.push(missing(problem));
        }
        Ok(issues)
    }

    async fn versions(&self, zone: ZoneId) -> Result<BTreeSet<i32>, SchemaError> {
        self.read_versions(zone, Consistency::Quorum).await
    }

    async fn read_versions(
        &self,
        zone: ZoneId,
        consistency: Consistency,
    ) -> Result<BTreeSet<i32>, SchemaError> {
        let (_, z) = keyspaces(self.options, zone);
        let query = format!(
            "SELECT table_name FROM system_schema.tables WHERE keyspace_name = '{z}' AND table_name = 'schema_version'"
        );
        if self.read::<(String,)>(&query).await?.is_empty() {
            return Ok(BTreeSet::new());
        }
        let query = format!("SELECT version FROM {z}.schema_version");
        let mut statement = Statement::new(query.as_str());
        statement.set_consistency(consistency);
        let versions: Vec<(i32,)> = self.read_with(statement, &query).await?;
        Ok(versions.into_iter().map(|(version,)| version).collect())
    }

    pub(super) async fn execute(&self, statement: &str) -> Result<(), SchemaError> {
        let result = self.session.query_unpaged(statement, ()).await;
        result.map(drop).map_err(|source| schema_error(statement, source))
    }

    /// Executes a conditional write, and returns whether it was applied. It is never repeated, because
    /// it would then conflict with itself.
    async fn write_if(&self, write: &str, values: impl SerializeRow) -> Result<bool, SchemaError> {
        let response = self.session.query_unpaged(write, values).await;
        let response = response.map_err(|source| schema_error(write, source))?;
        let row = response.into_rows_result().ok().and_then(|rows| rows.first_row::<Row>().ok());
        let row = row.ok_or_else(|| SchemaError::UnexpectedResult { statement: write.into() })?;
        Ok(row.columns.first() == Some(&Some(CqlValue::Boolean(true))))
    }

    pub(super) async fn read<R>(&self, query: &str) -> Result<Vec<R>, SchemaError>
    where
        R: for<'frame> DeserializeRow<'frame, 'frame>,
    {
        self.read_with(Statement::new(query), query).await
    }

    async fn read_with<R>(&self, statement: Statement, query: &str) -> Result<Vec<R>, SchemaError>
    where
        R: for<'frame> DeserializeRow<'frame, 'frame>,
    {
        let mut attempt = 1;
        let response = loop {
            match self.session.query_unpaged(statement.clone(), ()).await {
                Err(error) if is_disconnected(&error) && attempt < READ_ATTEMPTS => attempt += 1,
                response => break response.map_err(|source| schema_error(query, source))?,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        let bad_format = || SchemaError::UnexpectedResult { statement: query.to_owned() };
        let rows = response.into_rows_result().map_err(|_| bad_format())?;
        let rows = rows.rows::<R>().map_err(|_| bad_format())?;
        rows.collect::<Result<_, _>>().map_err(|_| bad_format())
    }
}

/// Returns the steps that follow the recorded versions.
fn pending(mut steps: Vec<Step>, versions: &BTreeSet<i32>) -> Vec<Step> {
    steps.retain(|step| versions.last() < Some(&step.version));
    steps
}

/// Checks the rows of `schema_version`.
fn check_versions(rows: &BTreeSet<i32>) -> Result<(), UnusableSchema> {
    if let Some(stamp) = rows.range(..0).next() {
        version::check(stamp.unsigned_abs()).map_err(UnusableSchema::Stamp)?;
    }
    match rows.range(0..).find(|version| !(FIRST..=NEWEST).contains(*version)) {
        Some(&version) => Err(UnusableSchema::Version(version)),
        None => Ok(()),
    }
}

fn missing(problem: String) -> SchemaIssue {
    SchemaIssue { problem, hint: "apply the schema".into() }
}

fn is_disconnected(error: &ExecutionError) -> bool {
    matches!(
        error,
        ExecutionError::ConnectionPoolError(_)
            | ExecutionError::LastAttemptError(RequestAttemptError::BrokenConnectionError(_))
    )
}

fn schema_error(statement: &str, source: ExecutionError) -> SchemaError {
    let statement = statement.to_owned();
    let Some(reason) = rejection_reason(&source) else {
        return SchemaError::Cluster { statement, source: source.into() };
    };
    match source {
        ExecutionError::LastAttemptError(RequestAttemptError::DbError(
            DbError::Unauthorized,
            _,
        )) => SchemaError::Forbidden { statement, reason },
        _ => SchemaError::Rejected { statement, reason },
    }
}

#[cfg(test)]
mod tests {
    use wire::RegionId;

    use super::*;

    const SCYLLA: Dialect = Dialect::Scylla { tablets_enforced: false };

    fn options() -> ScyllaOptions {
        let datacenters = (1..=3).map(|n| (RegionId(n), format!("dc{n}"))).collect();
        let zones = vec![(ZoneId(1), vec![RegionId(1), RegionId(3)])];
        ScyllaOptions::new(vec![], RegionId(1), datacenters, zones)
    }

    #[test]
    fn a_zone_is_replicated_only_to_its_own_datacenters() {
        for dialect in [Dialect::Cassandra, SCYLLA] {
            let steps = steps(&options(), dialect, ZoneId(1));
            let keyspaces: Vec<_> =
                steps[0].statements.iter().filter(|it| it.contains("KEYSPACE")).collect();
            assert_eq!(keyspaces.len(), 2);
            for keyspace in keyspaces {
                assert!(
                    keyspace.contains("'dc1': 3, 'dc3': 3}") && !keyspace.contains("dc2"),
                    "{keyspace}"
                );
                assert_eq!(keyspace.contains("tablets"), dialect == SCYLLA, "{keyspace}");
            }
        }
    }

    /// Existing keyspaces never run these statements again, so a change needs a migration.
    #[test]
    fn the_first_schema_version_matches_the_golden_file() {
        let first = steps(&options(), Dialect::Cassandra, ZoneId(1)).remove(0);
        let actual: String = first.statements.iter().map(|it| format!("{it};\n")).collect();
        assert_eq!(actual, include_str!("schema/first.cql"));
    }

    #[test]
    fn a_zone_of_a_later_release_is_rejected_with_its_name() {
        let stamp = version::STAMP.cast_signed();
        for rows in [vec![], vec![FIRST], vec![-stamp, FIRST], vec![-stamp, FIRST, NEWEST]] {
            assert_eq!(check_versions(&rows.into_iter().collect()), Ok(()));
        }
        let later = BTreeSet::from([-7_002_000, -stamp, FIRST, NEWEST, NEWEST + 1]);
        let reason = check_versions(&later).unwrap_err();
        let refused = SchemaError::OtherFormat { zone: ZoneId(4), reason }.to_string();
        assert!(refused.starts_with("zone 4 needs Hearth 7.2.0 or later"), "{refused}");
    }

    #[test]
    fn the_migrations_record_the_current_stamp() {
        let steps = steps(&options(), SCYLLA, ZoneId(1));
        let insert =
            format!("INSERT INTO z_1.schema_version (version) VALUES (-{})", version::STAMP);
        assert!(steps.iter().any(|step| step.statements.contains(&insert)), "append a migration");
    }

    #[test]
    fn no_version_of_an_older_format_is_accepted() {
        for oldest in 1..FIRST {
            let rows = (oldest..FIRST).collect();
            assert_eq!(check_versions(&rows), Err(UnusableSchema::Version(oldest)));
        }
        assert_eq!(NEWEST / 100, FIRST / 100, "the next format starts at the next hundred");
    }

    #[test]
    fn only_the_migrations_after_the_recorded_version_are_pending() {
        let all: [migrations::Migration; 2] =
            [|_, _, _| vec!["a".into()], |_, _, _| vec!["b".into()]];
        let pending_after = |version| -> Vec<String> {
            let steps = migrations::steps(&all, &options(), SCYLLA, ZoneId(1));
            let steps = pending(steps, &(FIRST..=version).collect());
            steps.into_iter().flat_map(|step| step.statements).collect()
        };
        assert_eq!(pending_after(FIRST), ["a", "b"]);
        assert_eq!(pending_after(FIRST + 1), ["b"]);
        assert!(pending_after(FIRST + 2).is_empty());
    }

    #[test]
    fn every_statement_is_idempotent_and_every_table_has_a_fixed_speculative_retry() {
        for step in steps(&options(), Dialect::Cassandra, ZoneId(1)) {
            for statement in step.statements {
                let is_insert = statement.starts_with("INSERT ");
                assert!(is_insert || statement.contains(" IF NOT EXISTS "), "{statement}");
                let is_exempt = ["KEYSPACE", "schema_version"];
                let is_exempt = is_exempt.iter().any(|word| statement.contains(word));
                assert_eq!(statement.contains("speculative_retry"), !is_exempt, "{statement}");
            }
        }
    }

    #[test]
    fn conditional_tables_use_tablets_only_where_the_cluster_enforces_them() {
        let keyspace = |dialect| steps(&options(), dialect, ZoneId(1))[0].statements[0].clone();
        assert!(keyspace(SCYLLA).ends_with("tablets = {'enabled': false}"));
        let enforced = Dialect::Scylla { tablets_enforced: true };
        assert!(keyspace(enforced).ends_with("tablets = {'enabled': true}"));
    }

    #[test]
    fn the_log_keeps_its_tombstones_as_long_as_the_projections() {
        for dialect in [SCYLLA, Dialect::Cassandra] {
            for statement in steps(&options(), dialect, ZoneId(1)).remove(0).statements {
                let has_deletions =
                    [".shard_log", ".row_by_"].iter().any(|it| statement.contains(it));
                let has_grace = statement.contains("gc_grace_seconds = 1296000");
                assert_eq!(has_grace, has_deletions, "{statement}");
            }
        }
    }

    #[test]
    fn a_rejected_statement_is_reported_with_the_reason() {
        for error in [DbError::ConfigError, DbError::Invalid, DbError::SyntaxError] {
            let error = RequestAttemptError::DbError(error, "three racks are needed".into());
            let error = schema_error("CREATE KEYSPACE k", ExecutionError::LastAttemptError(error));
            assert!(matches!(error, SchemaError::Rejected { .. }), "{error}");
            assert!(error.to_string().contains("three racks are needed"), "{error}");
        }
    }
}
