//! The timed leases of cores. Each region has one partition, so one query reads all of its leases.
//!
//! A row expires one day after its last renewal, which is far longer than a lease lasts or a write
//! can be in flight. A renewal writes all columns so that they expire together. In a broken lease,
//! the other columns expire before the `broken` flag.

use conversation::shard::{Beat, Cas, CoreLease, Nonce};
use scylla::DeserializeRow;
use scylla::statement::bound::BoundStatement;
use store::contract::{CoreKey, StoreError};
use tasks::Coalescer;
use uuid::Uuid;
use wire::{NodeId, RegionId, ZoneId};

use super::handle::Handle;
use super::lease::retry_read;
use super::routing::{self, Routing};

/// The operations that the claimants of all shards of a lost region repeat. The core leases are in one
/// partition, on which concurrent Paxos rounds abort each other.
#[derive(Default)]
pub(super) struct Revocations {
    pub(super) reads: Coalescer<(ZoneId, RegionId), Result<Vec<CoreLease>, StoreError>>,
    pub(super) writes: Coalescer<(CoreKey, Beat), Result<Cas, StoreError>>,
}

/// The selected columns of a core lease row.
#[derive(DeserializeRow)]
struct CoreColumns {
    incarnation: Uuid,
    node: Option<String>,
    beat: Option<i64>,
    broken: Option<bool>,
}

impl Handle {
    pub(super) async fn serial_cores(
        &self,
        zone: ZoneId,
        region: RegionId,
    ) -> Result<Vec<CoreLease>, StoreError> {
        let routing = self.serial_routing(&self.cores_routing(zone, region)?);
        let statement = &self.statements(zone)?.control.core_leases;
        let statement = self.bind(statement, &(i32::from(region.0),))?;
        let read = || self.scylla.rows(&routing, statement.clone(), usize::MAX);
        let rows: Vec<CoreColumns> = retry_read(|| Box::pin(read())).await?;
        rows.into_iter().filter_map(|columns| self.decode_core_lease(columns).transpose()).collect()
    }

    pub(super) async fn serial_core(&self, core: CoreKey) -> Result<Option<CoreLease>, StoreError> {
        let routing = self.cores_routing(core.zone, core.region)?;
        retry_read(|| Box::pin(self.try_serial_core(&routing, core))).await
    }

    async fn try_serial_core(
        &self,
        routing: &Routing,
        core: CoreKey,
    ) -> Result<Option<CoreLease>, StoreError> {
        let key = (i32::from(core.region.0), Uuid::from_u128(core.incarnation.0));
        let statement = self.bind(&self.statements(core.zone)?.control.core_lease, &key)?;
        let found: Option<CoreColumns> =
            self.scylla.row(&self.serial_routing(routing), statement).await?;
        found.map_or(Ok(None), |columns| self.decode_core_lease(columns))
    }

    fn decode_core_lease(&self, columns: CoreColumns) -> Result<Option<CoreLease>, StoreError> {
        let CoreColumns { incarnation, node: Some(node), beat: Some(beat), broken } = columns
        else {
            return Ok(None);
        };
        let corrupt = || self.corrupt("a core lease row is malformed".to_owned());
        Ok(Some(CoreLease {
            node: node.parse().map_err(|_| corrupt())?,
            incarnation: Nonce(incarnation.as_u128()),
            beat: Beat(u64::try_from(beat).map_err(|_| corrupt())?),
            broken: broken.unwrap_or(false),
        }))
    }

    pub(super) async fn register(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
    ) -> Result<Cas, StoreError> {
        let core = CoreKey { zone, region: node.region, incarnation };
        let first = CoreLease::registered(node.clone(), incarnation);
        let values = (
            node.to_string(),
            self.signed(first.beat.0)?,
            i32::from(core.region.0),
            Uuid::from_u128(incarnation.0),
        );
        let write = self.bind(&self.statements(zone)?.control.register_core, &values)?;
        self.cas_core(core, write, |row| match row {
            None => None,
            Some(row) if *row == first => Some(Cas::Applied),
            Some(_) => Some(Cas::Refused),
        })
        .await
    }

    pub(super) async fn renew(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
        beat: Beat,
    ) -> Result<Cas, StoreError> {
        let core = CoreKey { zone, region: node.region, incarnation };
        let (next, key) = (
            self.signed(beat.next().0)?,
            (i32::from(core.region.0), Uuid::from_u128(incarnation.0)),
        );
        let values = (node.to_string(), next, key.0, key.1, self.signed(beat.0)?);
        let write = self.bind(&self.statements(zone)?.control.renew_core, &values)?;
        self.cas_core(core, write, |row| match row {
            Some(row) if row.renewed(beat).is_some() => None,
            // No other process writes the beats of this incarnation.
            Some(row) if row.beat == beat.next() && !row.broken => Some(Cas::Applied),
            _ => Some(Cas::Refused),
        })
        .await
    }

    pub(super) async fn break_core_lease(
        &self,
        core: CoreKey,
        beat: Beat,
    ) -> Result<Cas, StoreError> {
        let values =
            (i32::from(core.region.0), Uuid::from_u128(core.incarnation.0), self.signed(beat.0)?);
        let write = self.bind(&self.statements(core.zone)?.control.break_core, &values)?;
        self.cas_core(core, write, |row| match row {
            Some(row) if row.beat == beat && row.broken => Some(Cas::Applied),
            Some(row) if row.beat == beat => None,
            _ => Some(Cas::Refused),
        })
        .await
    }

    async fn cas_core(
        &self,
        core: CoreKey,
        write: BoundStatement,
        check_outcome: impl Fn(Option<&CoreLease>) -> Option<Cas> + Send + Sync,
    ) -> Result<Cas, StoreError> {
        let routing = self.cores_routing(core.zone, core.region)?;
        let check_outcome = &check_outcome;
        let read = || async {
            self.try_serial_core(&routing, core).await.map(|row| check_outcome(row.as_ref()))
        };
        self.execute_cas(&routing, write, || Box::pin(read())).await
    }

    fn cores_routing(&self, zone: ZoneId, region: RegionId) -> Result<Routing, StoreError> {
        routing::conditional(&self.scylla.options, &self.scylla.profiles, zone, region)
    }
}
