//! Adds and removes the replicas of one datacenter, and records the progress of a region change.
//! The record lets any operator resume the change, and keeps nodes from relying on a datacenter
//! that is not filled.

use scylla::DeserializeRow;
use wire::ZoneId;

use super::replication::{Copies, alter_keyspace, parse_copies};
use super::{Dialect, Schema, SchemaError, SchemaIssue, keyspaces};
use crate::datacenters;

const TABLE: &str = "region_change";

/// The progress of the region change in one zone.
#[derive(Clone, Debug, PartialEq, Eq, DeserializeRow)]
pub struct RegionChange {
    pub region: i32,
    pub datacenter: String,
    pub is_addition: bool,
    /// Index of the first step that is not complete.
    pub step: i32,
    /// Whether the datacenter has all data and its region's nodes may run.
    pub in_service: bool,
    /// When the step began, in Unix milliseconds by the database's clock.
    pub since_ms: i64,
}

fn refused(problem: String, hint: &str) -> SchemaError {
    SchemaError::Datacenters(SchemaIssue { problem, hint: hint.to_owned() })
}

impl Schema<'_> {
    /// Returns the zone's unfinished region change.
    ///
    /// # Errors
    /// Fails if the cluster does not respond.
    pub async fn region_change(&self, zone: ZoneId) -> Result<Option<RegionChange>, SchemaError> {
        let (ctl, _) = keyspaces(self.options, zone);
        if !self.table_names(&ctl).await?.iter().any(|name| name == TABLE) {
            return Ok(None);
        }
        let query = format!(
            "SELECT region, datacenter, is_addition, step, in_service, since_ms \
             FROM {ctl}.{TABLE} WHERE zone = {}",
            zone.0
        );
        Ok(self.read::<RegionChange>(&query).await?.pop())
    }

    /// Replaces the record `old` with `new`, whose `since_ms` is set to the current time. The table
    /// is created on first use.
    ///
    /// # Errors
    /// Fails if another process has changed the record, or if the outcome is unknown.
    pub async fn swap_region_change(
        &self,
        zone: ZoneId,
        old: Option<&RegionChange>,
        new: Option<&RegionChange>,
    ) -> Result<(), SchemaError> {
        let table = format!("{}.{TABLE}", keyspaces(self.options, zone).0);
        if old.is_none() {
            let create = format!(
                "CREATE TABLE IF NOT EXISTS {table} (zone int PRIMARY KEY, region int, \
                 datacenter text, is_addition boolean, step int, in_service boolean, since_ms bigint)"
            );
            Box::pin(self.change(self.dialect().await?, &create)).await?;
        }
        let write = match new {
            Some(RegionChange { region, datacenter, is_addition, step, in_service, .. }) => {
                format!(
                    "UPDATE {table} SET region = {region}, datacenter = '{datacenter}', \
                 is_addition = {is_addition}, step = {step}, in_service = {in_service}, \
                 since_ms = toUnixTimestamp(now())"
                )
            }
            None => format!("DELETE FROM {table}"),
        };
        let condition = match old {
            Some(old) => format!("step = {} AND since_ms = {}", old.step, old.since_ms),
            None => "step = null".to_owned(),
        };
        if self.write_if(&format!("{write} WHERE zone = {} IF {condition}", zone.0), ()).await? {
            return Ok(());
        }
        let problem = format!("another command is changing the regions of zone {}", zone.0);
        Err(refused(problem, "run one at a time"))
    }

    /// Checks that a change can start: the datacenter has `replicas` replicas of the zone, all
    /// others have the configured number, and the cluster allows the numbers in between.
    ///
    /// # Errors
    /// Fails if that is not so, or if the cluster does not respond.
    pub async fn expect_replicas(
        &self,
        zone: ZoneId,
        datacenter: &str,
        replicas: usize,
    ) -> Result<(), SchemaError> {
        let actual = datacenters::from_cluster(&self.session.get_cluster_state());
        let small =
            datacenters::check_sizes(self.options, &actual, self.options.replication_factor).pop();
        if let Some(issue) = datacenters::check_names(self.options, &actual).or(small) {
            return Err(SchemaError::Datacenters(issue));
        }
        if self.options.replication_factor > 2
            && self.dialect().await? != Dialect::Cassandra
            && self.any_server_has("rf_rack_valid_keyspaces", "true").await?
        {
            let problem = "rf_rack_valid_keyspaces forbids changing one replica at a time";
            return Err(refused(problem.to_owned(), "turn it off during the change"));
        }
        self.check_distance(zone, &self.layout(zone, datacenter, replicas), 0).await
    }

    /// Returns the statements that [`Schema::set_replicas`] executes.
    ///
    /// # Errors
    /// Fails if the cluster does not respond.
    pub async fn replica_statements(
        &self,
        zone: ZoneId,
        datacenter: &str,
        replicas: usize,
    ) -> Result<[String; 2], SchemaError> {
        let layout = self.layout(zone, datacenter, replicas);
        let (ctl, z) = keyspaces(self.options, zone);
        let (ctl_racks, z_racks) = (self.racks(&ctl).await?, self.racks(&z).await?);
        Ok([alter_keyspace(&ctl, &layout, &ctl_racks), alter_keyspace(&z, &layout, &z_racks)])
    }

    /// Sets the number of the zone's replicas in a datacenter, and waits until all servers know it.
    /// Idempotent.
    ///
    /// # Errors
    /// Fails without a change if a server is down or more than one replica would change. After
    /// other errors, the change may be partly applied.
    pub async fn set_replicas(
        &self,
        zone: ZoneId,
        datacenter: &str,
        replicas: usize,
    ) -> Result<(), SchemaError> {
        // Schema agreement ignores unreachable servers, which would keep using the old quorums.
        let require_servers = || {
            let mut all = datacenters::from_cluster(&self.session.get_cluster_state());
            all.retain(|name, it| it.up < it.total && (replicas > 0 || name != datacenter));
            all.keys().next().map_or(Ok(()), |name| {
                Err(refused(
                    format!("a server of datacenter {name} is down"),
                    "start or replace it",
                ))
            })
        };
        require_servers()?;
        self.check_distance(zone, &self.layout(zone, datacenter, replicas), 1).await?;
        let dialect = self.dialect().await?;
        for statement in Box::pin(self.replica_statements(zone, datacenter, replicas)).await? {
            Box::pin(self.change(dialect, &statement)).await?;
        }
        require_servers()
    }

    /// Lists the datacenter even without replicas, because ScyllaDB does not drop an omitted one.
    fn layout(&self, zone: ZoneId, datacenter: &str, replicas: usize) -> Copies {
        let mut layout = self.configured_copies(zone);
        layout.insert(datacenter.to_owned(), replicas);
        layout
    }

    async fn check_distance(
        &self,
        zone: ZoneId,
        target: &Copies,
        max: usize,
    ) -> Result<(), SchemaError> {
        for keyspace in <[String; 2]>::from(keyspaces(self.options, zone)) {
            let actual = parse_copies(self.replication(&keyspace).await?.unwrap_or_default());
            if distance(&actual, target) > max {
                return Err(refused(
                    format!("keyspace {keyspace} has the replicas {actual:?}, not {target:?}"),
                    "check [store] and the world file, and do not alter the keyspace by hand",
                ));
            }
        }
        Ok(())
    }

    pub(super) async fn table_names(&self, keyspace: &str) -> Result<Vec<String>, SchemaError> {
        let query = format!(
            "SELECT table_name FROM system_schema.tables WHERE keyspace_name = '{keyspace}'"
        );
        Ok(self.read::<(String,)>(&query).await?.into_iter().map(|(name,)| name).collect())
    }
}

/// Returns the number of replicas that only one of the layouts has.
fn distance(a: &Copies, b: &Copies) -> usize {
    let surplus = |a: &Copies, b: &Copies| -> usize {
        a.iter().map(|(name, n)| n.saturating_sub(b.get(name).copied().unwrap_or(0))).sum()
    };
    surplus(a, b) + surplus(b, a)
}
