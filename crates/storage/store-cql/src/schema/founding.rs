//! The copies of the mesh's founding record, one in each zone's conditional keyspace. The record is
//! opaque here.

use scylla::statement::{Consistency, Statement};
use wire::ZoneId;

use super::tables::FOUNDING;
use super::{Schema, SchemaError, keyspaces};

impl Schema<'_> {
    /// Returns, in order, the zones under this prefix that have a table for the record. They include
    /// zones that are not in the options, so that a changed zone ID does not hide the record.
    ///
    /// # Errors
    /// Fails if the cluster does not respond.
    pub async fn founding_zones(&self) -> Result<Vec<ZoneId>, SchemaError> {
        let query = "SELECT keyspace_name FROM system_schema.keyspaces";
        let mut zones = Vec::new();
        for (keyspace,) in self.read::<(String,)>(query).await? {
            let number = keyspace.rsplit('_').next().and_then(|number| number.parse().ok());
            if let Some(zone) = number.map(ZoneId)
                && keyspaces(self.options, zone).0 == keyspace
                && self.table_names(&keyspace).await?.iter().any(|name| name == FOUNDING)
            {
                zones.push(zone);
            }
        }
        zones.sort_unstable();
        Ok(zones)
    }

    /// Reads a zone's copy. Without a quorum it reads one replica, whose copy may be outdated, so
    /// that a node can start during an outage.
    ///
    /// # Errors
    /// Fails if no replica responds.
    pub async fn founding(&self, zone: ZoneId) -> Result<Option<String>, SchemaError> {
        let (ctl, _) = keyspaces(self.options, zone);
        let query = format!("SELECT record FROM {ctl}.{FOUNDING} WHERE zone = {}", zone.0);
        let mut rows = self.read::<(String,)>(&query).await;
        if let Err(SchemaError::Cluster { .. }) = rows {
            let mut statement = Statement::new(query.as_str());
            statement.set_consistency(Consistency::One);
            rows = self.read_with(statement, &query).await;
        }
        Ok(rows?.pop().map(|(record,)| record))
    }

    /// Writes a zone's copy if it still equals `observed`, and returns whether it did.
    ///
    /// # Errors
    /// Fails if the zone has no quorum, or if the outcome is unknown.
    pub async fn swap_founding(
        &self,
        zone: ZoneId,
        observed: Option<&str>,
        record: &str,
    ) -> Result<bool, SchemaError> {
        let (ctl, _) = keyspaces(self.options, zone);
        let write = format!("UPDATE {ctl}.{FOUNDING} SET record = ? WHERE zone = ? IF record = ?");
        self.write_if(&write, (record, i32::from(zone.0), observed)).await
    }
}
