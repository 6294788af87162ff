//! The record with a zone's wrapped encryption keys.

use conversation::shard::Cas;
use store::contract::StoreError;
use wire::{Durability, ShardId, ZoneId};

use super::handle::Handle;
use super::lease::retry_read;
use super::routing::{self, Routing};
use super::statements::KeyStatements;

impl Handle {
    pub(super) async fn read_key_record(
        &self,
        zone: ZoneId,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        if self.is_local {
            let any =
                ShardId { zone, home: self.target_region, durability: Durability::Region, n: 0 };
            return self.select_key_record(&self.routing(any)?.0).await;
        }
        let serial = self.serial_routing(&self.key_routing(zone)?);
        retry_read(|| Box::pin(self.select_key_record(&serial))).await
    }

    pub(super) async fn write_key_record(
        &self,
        zone: ZoneId,
        observed: Option<Vec<u8>>,
        record: Vec<u8>,
    ) -> Result<Cas, StoreError> {
        let (routing, statements) = (self.key_routing(zone)?, self.key_statements(zone)?);
        let write = match &observed {
            None => self.bind(&statements.create, &(&record, i32::from(zone.0)))?,
            Some(old) => self.bind(&statements.replace, &(&record, i32::from(zone.0), old))?,
        };
        let serial = self.serial_routing(&routing);
        let outcome = || async {
            Ok(match self.select_key_record(&serial).await? {
                Some(found) if found == record => Some(Cas::Applied),
                found => (found != observed).then_some(Cas::Refused),
            })
        };
        self.execute_cas(&routing, write, || Box::pin(outcome())).await
    }

    async fn select_key_record(&self, routing: &Routing) -> Result<Option<Vec<u8>>, StoreError> {
        let read =
            self.bind(&self.key_statements(routing.zone)?.read, &(i32::from(routing.zone.0),))?;
        let found: Option<(Vec<u8>,)> = self.scylla.row(routing, read).await?;
        Ok(found.map(|(record,)| record))
    }

    fn key_routing(&self, zone: ZoneId) -> Result<Routing, StoreError> {
        let options = &self.scylla.options;
        routing::conditional(options, &self.scylla.profiles, zone, options.region)
    }

    fn key_statements(&self, zone: ZoneId) -> Result<&KeyStatements, StoreError> {
        Ok(&self.statements(zone)?.control.key_record)
    }
}
