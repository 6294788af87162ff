//! Temporary keyspaces for running the [conformance suite](store::conformance) on any cluster.

use std::sync::Arc;

use boxed_async::boxed_async;
use scylla::policies::load_balancing::DefaultPolicy;
use scylla::statement::{Consistency, Statement};
use scylla::value::{CqlValue, Row};
use store::conformance::{self, REGIONS, Subject};
use store::contract::Store;
use wire::RegionId;

use super::schema::{SchemaError, keyspaces};
use super::{ConnectError, OpenError, Scylla, ScyllaOptions};

/// An error from creating the keyspaces. Some of them may exist afterwards.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    #[error(transparent)]
    Schema(#[from] SchemaError),
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// Connections for the suite's three regions, with a random keyspace prefix.
pub struct Scratch {
    connections: Vec<Scylla>,
    stores: Vec<Arc<dyn Store>>,
}

impl Scratch {
    /// Connects with the servers, credentials and replication factor of `deployment`. The suite's
    /// regions use its first three datacenters, starting with its own, or share them if it has
    /// fewer.
    ///
    /// # Errors
    /// See [`Scylla::connect`].
    pub async fn connect(deployment: &ScyllaOptions) -> Result<Self, ConnectError> {
        let mut available = deployment.datacenters.clone();
        available.sort_by_key(|(region, _)| (*region != deployment.region, *region));
        let names = available.into_iter().map(|(_, name)| name).cycle();
        let options = ScyllaOptions {
            datacenters: REGIONS.into_iter().zip(names).collect(),
            zones: conformance::zones(),
            standby: None,
            retired: Vec::new(),
            log_retention: Vec::new(),
            prefix: format!("hearth_test_{:08x}_", rand::random::<u32>()).into(),
            ..deployment.clone()
        };
        let mut connections = Vec::new();
        for region in REGIONS {
            connections.push(Scylla::connect(ScyllaOptions { region, ..options.clone() }).await?);
        }
        Ok(Self { connections, stores: Vec::new() })
    }

    /// Returns the names of the temporary keyspaces.
    #[must_use]
    pub fn keyspaces(&self) -> Vec<String> {
        self.connections[0].keyspaces()
    }

    /// Creates the keyspaces and tables. Call this once before running the suite.
    ///
    /// # Errors
    /// Fails if the cluster rejects a statement or does not respond.
    pub async fn create(&mut self) -> Result<(), CreateError> {
        self.connections[0].schema().apply().await?;
        for connection in &self.connections {
            self.stores.push(connection.store().await?);
        }
        Ok(())
    }

    /// Drops the keyspaces that exist.
    ///
    /// # Errors
    /// Fails if the cluster rejects a statement or does not respond.
    pub async fn remove(self) -> Result<(), SchemaError> {
        let schema = self.connections[0].schema();
        for keyspace in self.keyspaces() {
            schema.execute(&format!("DROP KEYSPACE IF EXISTS {keyspace}")).await?;
        }
        Ok(())
    }
}

#[boxed_async]
impl Subject for Scratch {
    fn store(&self, region: RegionId) -> Arc<dyn Store> {
        Arc::clone(&self.stores[usize::from(region.0) - 1])
    }

    fn shares_storage(&self, one: RegionId, other: RegionId) -> bool {
        let options = &self.connections[0].options;
        options.datacenter(one) == options.datacenter(other)
    }

    async fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool {
        self.connections[usize::from(region.0) - 1].tables_contain(needle).await
    }
}

impl Scylla {
    /// Returns whether any value that the local datacenter stores in this connection's keyspaces
    /// contains `needle`. This reads every table completely, so it is only suitable for tests.
    ///
    /// # Panics
    /// Panics if the schema cannot be read.
    pub async fn tables_contain(&self, needle: &[u8]) -> bool {
        let datacenter = self.options.datacenter(self.options.region).unwrap_or_default();
        let local = DefaultPolicy::builder()
            .prefer_datacenter(datacenter.to_owned())
            .permit_dc_failover(false)
            .build();
        let contains = |bytes: &[u8]| bytes.windows(needle.len()).any(|window| window == needle);
        for keyspace in self.keyspaces() {
            let query = format!(
                "SELECT table_name FROM system_schema.tables WHERE keyspace_name = '{keyspace}'"
            );
            let tables = self.schema().read::<(String,)>(&query).await;
            for (table,) in tables.expect("the schema is readable") {
                let mut statement = Statement::new(format!("SELECT * FROM {keyspace}.{table}"));
                statement.set_consistency(Consistency::LocalOne);
                statement.set_load_balancing_policy(Some(Arc::clone(&local)));
                // A datacenter that has no replica of the keyspace rejects the read.
                let Ok(result) = self.session.query_unpaged(statement, ()).await else { continue };
                let result = result.into_rows_result().expect("a query returns rows");
                let rows = result.rows::<Row>().expect("any row is a Row").flatten();
                if rows.flat_map(|row| row.columns).flatten().any(|value| match value {
                    CqlValue::Blob(bytes) => contains(&bytes),
                    CqlValue::Text(text) => contains(text.as_bytes()),
                    _ => false,
                }) {
                    return true;
                }
            }
        }
        false
    }

    fn keyspaces(&self) -> Vec<String> {
        let zones = self.options.zones.iter();
        zones.flat_map(|(zone, _)| <[String; 2]>::from(keyspaces(&self.options, *zone))).collect()
    }
}
