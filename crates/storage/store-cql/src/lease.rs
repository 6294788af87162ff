//! The conditional writes of a shard's lease. They only access the lease keyspace, at SERIAL
//! consistency.
//!
//! A conditional write with an unknown outcome is first resolved by a serial read, which either
//! finds it applied or ensures that it never will be. Only then is the write retried. Only the
//! `[applied]` column of a result is read, because the other columns depend on the server.

mod columns;

use std::collections::BTreeSet;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::shard::{Beat, Cas, CoreLease, FenceMode, Lease, Nonce};
use futures_util::future::BoxFuture;
use scylla::errors::ExecutionError;
use scylla::statement::bound::BoundStatement;
use scylla::statement::prepared::PreparedStatement;
use scylla::value::{CqlValue, Row};
use store::contract::{CoreKey, Leases, StoreError};
use tokio::time::{Instant, sleep};
use uuid::Uuid;
use wire::{Epoch, Era, NodeId, RegionId, ShardId, Slot, ZoneId};

use self::columns::{fence_mode_code, forks_value};
use super::call::{Failure, classify, unavailable};
use super::clocks::SKEW_MAX;
use super::handle::{Handle, shard_key, shard_values};
use super::routing::{self, Routing};

/// A conditional write that is still in doubt after this time fails with an unknown outcome.
/// Contending claims may time out and restart several times.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
/// A write counts as blocked if this many attempts in a row failed while its row was readable.
const BLOCKED_ATTEMPTS_MIN: u32 = 3;
/// Range of the random delay between attempts, which keeps contending claimants from colliding
/// again.
const BACKOFF_MS: std::ops::Range<u64> = 20..250;

#[boxed_async]
impl Leases for Handle {
    async fn lease(&self, shard: ShardId) -> Result<Lease, StoreError> {
        let routing = self.conditional_routing(shard)?;
        retry_read(|| Box::pin(self.try_serial_lease(&routing, shard))).await
    }

    async fn claim(
        &self,
        shard: ShardId,
        observed: Epoch,
        owner: &NodeId,
        nonce: Nonce,
        fence_mode: FenceMode,
    ) -> Result<Cas, StoreError> {
        let statements = self.statements(shard.zone)?;
        let claimed = observed.next();
        let (epoch, owner, uuid) =
            (self.signed(claimed.0)?, owner.to_string(), Uuid::from_u128(nonce.0));
        let (home, class, n) = shard_key(shard);
        let mode = fence_mode_code(fence_mode);
        // The first claim after a restore replaces whichever earlier epoch the row has.
        let observed = if observed > Epoch(0) && observed == Era::of(observed).floor() {
            self.lease(shard).await?.epoch.min(observed)
        } else {
            observed
        };
        let claim = if observed == Epoch(0) {
            self.bind(&statements.control.claim_first, &(epoch, owner, uuid, mode, home, class, n))?
        } else {
            self.bind(
                &statements.control.claim,
                &(epoch, owner, uuid, mode, home, class, n, self.signed(observed.0)?),
            )?
        };
        self.cas_lease(shard, claim, |lease| {
            if lease.epoch == observed {
                None
            } else if lease.epoch == claimed && lease.nonce == nonce {
                Some(Cas::Applied)
            } else {
                // The claim belongs to another node, or it was ours and has since been superseded.
                Some(Cas::Refused)
            }
        })
        .await
    }

    async fn seal(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        start: Slot,
    ) -> Result<Cas, StoreError> {
        let statements = self.statements(shard.zone)?;
        // The row cannot otherwise change between a claim and its seal, so the seal applies to the
        // row read here.
        let Some(sealed) =
            self.lease(shard).await?.sealed_at(shard.durability, epoch, nonce, start)
        else {
            return Ok(Cas::Refused);
        };
        let starts = self.starts_value(&sealed.starts)?;
        let (home, class, n) = shard_key(shard);
        let acting = sealed.acting.map(|acting| i32::from(acting.region.0));
        let acting_mode = sealed.acting.map(|acting| fence_mode_code(acting.fence_mode));
        let forks = forks_value(&sealed);
        let (epoch_value, nonce_value) = (self.signed(epoch.0)?, Uuid::from_u128(nonce.0));
        let values = (starts, acting, acting_mode, forks, home, class, n, epoch_value, nonce_value);
        self.cas_lease(shard, self.bind(&statements.control.seal, &values)?, |lease| {
            match lease.sealed_at(shard.durability, epoch, nonce, start) {
                Some(_) => None,
                None if (lease.epoch, lease.nonce) == (epoch, nonce)
                    && lease.starts == sealed.starts =>
                {
                    Some(Cas::Applied)
                }
                None => Some(Cas::Refused),
            }
        })
        .await
    }

    async fn swap_lease(
        &self,
        shard: ShardId,
        observed: &Lease,
        next: &Lease,
    ) -> Result<Cas, StoreError> {
        let [epoch, _owner, nonce, sealed, ..] = self.lease_values(observed)?;
        let values = [
            &self.lease_values(next)?[..],
            &shard_values(shard).map(Some),
            &[epoch, nonce, sealed],
        ]
        .concat();
        let swap = self.bind(&self.statements(shard.zone)?.control.swap, &values)?;
        self.cas_lease(shard, swap, |lease| {
            let outcome = if lease == next { Cas::Applied } else { Cas::Refused };
            (!lease.is_unchanged_since(observed)).then_some(outcome)
        })
        .await
    }

    async fn release(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        end: Slot,
    ) -> Result<Cas, StoreError> {
        let statements = self.statements(shard.zone)?;
        let (home, class, n) = shard_key(shard);
        let values =
            (self.signed(end.0)?, home, class, n, self.signed(epoch.0)?, Uuid::from_u128(nonce.0));
        self.cas_lease(shard, self.bind(&statements.control.release, &values)?, |lease| {
            let released = lease.released_at(epoch, nonce, end);
            match released {
                Some(released) if released == *lease => Some(Cas::Applied),
                Some(_) => None,
                None => Some(Cas::Refused),
            }
        })
        .await
    }

    async fn close_fork(
        &self,
        shard: ShardId,
        epoch: Epoch,
        nonce: Nonce,
        fork: Epoch,
    ) -> Result<Cas, StoreError> {
        let statements = self.statements(shard.zone)?;
        let before = self.lease(shard).await?;
        let Some(closed) = before.closed(epoch, nonce, fork) else { return Ok(Cas::Refused) };
        let (home, class, n) = shard_key(shard);
        let (epoch_value, nonce_value) = (self.signed(epoch.0)?, Uuid::from_u128(nonce.0));
        let values =
            (forks_value(&closed), home, class, n, epoch_value, nonce_value, forks_value(&before));
        self.cas_lease(shard, self.bind(&statements.control.close_fork, &values)?, |lease| {
            match lease.closed(epoch, nonce, fork) {
                Some(_) => None,
                None if (lease.epoch, lease.nonce) == (epoch, nonce)
                    && lease.forks == closed.forks =>
                {
                    Some(Cas::Applied)
                }
                None => Some(Cas::Refused),
            }
        })
        .await
    }

    async fn core_leases(
        &self,
        zone: ZoneId,
        region: RegionId,
    ) -> Result<Vec<CoreLease>, StoreError> {
        self.scylla
            .revocations
            .reads
            .run((zone, region), Box::pin(self.serial_cores(zone, region)))
            .await
    }

    async fn core_lease(&self, core: CoreKey) -> Result<Option<CoreLease>, StoreError> {
        self.serial_core(core).await
    }

    async fn register_core(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
    ) -> Result<Cas, StoreError> {
        self.register(zone, node, incarnation).await
    }

    async fn renew_core(
        &self,
        zone: ZoneId,
        node: &NodeId,
        incarnation: Nonce,
        beat: Beat,
    ) -> Result<Cas, StoreError> {
        self.renew(zone, node, incarnation, beat).await
    }

    async fn break_core(&self, core: CoreKey, beat: Beat) -> Result<Cas, StoreError> {
        self.scylla
            .revocations
            .writes
            .run((core, beat), Box::pin(self.break_core_lease(core, beat)))
            .await
    }

    async fn key_record(&self, zone: ZoneId) -> Result<Option<Vec<u8>>, StoreError> {
        self.read_key_record(zone).await
    }

    async fn swap_key_record(
        &self,
        zone: ZoneId,
        observed: Option<Vec<u8>>,
        record: Vec<u8>,
    ) -> Result<Cas, StoreError> {
        self.write_key_record(zone, observed, record).await
    }

    async fn failed_over(&self, zone: ZoneId) -> Result<BTreeSet<RegionId>, StoreError> {
        self.serial_failed_over(zone).await
    }

    async fn set_failed_over(
        &self,
        zone: ZoneId,
        region: RegionId,
        failed_over: bool,
    ) -> Result<Cas, StoreError> {
        self.write_failed_over(zone, region, failed_over).await
    }
}

impl Handle {
    /// Deletes a lease and inserts another. Both writes are conditional, like all in this table.
    pub(super) async fn replace_lease(
        &self,
        shard: ShardId,
        lease: &Lease,
        statements: &[PreparedStatement; 2],
    ) -> Result<(), StoreError> {
        let ([delete, insert], (home, class, n)) = (statements, shard_key(shard));
        let values: Vec<_> =
            shard_values(shard).map(Some).into_iter().chain(self.lease_values(lease)?).collect();
        let (delete, insert) = (self.bind(delete, &(home, class, n))?, self.bind(insert, &values)?);
        let routing = self.conditional_routing(shard)?;
        self.execute_cas(&routing, delete, || Box::pin(async { Ok(None) })).await?;
        match self.execute_cas(&routing, insert, || Box::pin(async { Ok(None) })).await? {
            Cas::Applied => Ok(()),
            Cas::Refused => Err(StoreError::Unknown),
        }
    }

    async fn try_serial_lease(
        &self,
        routing: &Routing,
        shard: ShardId,
    ) -> Result<Lease, StoreError> {
        let routing = self.serial_routing(routing);
        let statements = self.statements(shard.zone)?;
        let found = self
            .scylla
            .row(&routing, self.bind(&statements.control.lease, &shard_key(shard))?)
            .await?;
        found.map_or(Ok(Lease::default()), |columns| self.decode_lease(shard, columns))
    }

    /// Returns the routing for a serial read of the same replicas.
    pub(super) fn serial_routing(&self, routing: &Routing) -> Routing {
        Routing { profile: self.scylla.profiles.serial.clone(), ..routing.clone() }
    }

    async fn cas_lease(
        &self,
        shard: ShardId,
        write: BoundStatement,
        check_outcome: impl Fn(&Lease) -> Option<Cas> + Send + Sync,
    ) -> Result<Cas, StoreError> {
        let routing = self.conditional_routing(shard)?;
        let check_outcome = &check_outcome;
        let read = || async {
            self.try_serial_lease(&routing, shard).await.map(|lease| check_outcome(&lease))
        };
        self.execute_cas(&routing, write, || Box::pin(read())).await
    }

    /// Executes a conditional write until its outcome is known. `check_outcome` reads the row
    /// serially and returns the outcome, or `None` if the write was not applied and must be
    /// retried.
    pub(super) async fn execute_cas<'a>(
        &self,
        routing: &Routing,
        mut write: BoundStatement,
        check_outcome: impl Fn() -> BoxFuture<'a, Result<Option<Cas>, StoreError>> + Send,
    ) -> Result<Cas, StoreError> {
        write.set_execution_profile_handle(Some(routing.profile.clone()));
        write.set_is_idempotent(false);
        let mut first_sent = None;
        let mut outcome_unknown = false;
        let mut unchanged_reads = 0;
        loop {
            let permit = self
                .scylla
                .admission
                .acquire(routing)
                .await
                .map_err(|error| in_doubt(outcome_unknown, error))?;
            let started = *first_sent.get_or_insert_with(Instant::now);
            let response = self.scylla.session.execute_bound_unpaged(&write).await;
            permit.finish(response.is_ok());
            if let Err(error) = &response {
                self.scylla.rejections.check(error)?;
            }
            let error = match applied(response) {
                Ok(true) => return Ok(Cas::Applied),
                Ok(false) if !outcome_unknown => return Ok(Cas::Refused),
                Ok(false) => StoreError::Unknown,
                Err(Failure::NotApplied { answering }) if !outcome_unknown => {
                    unavailable(routing, answering)
                }
                Err(_) => {
                    outcome_unknown = true;
                    StoreError::Unknown
                }
            };
            if !outcome_unknown {
                return Err(error);
            }
            let checked = check_outcome().await;
            if let Ok(Some(cas)) = checked {
                return Ok(cas);
            }
            unchanged_reads = if checked.is_ok() { unchanged_reads + 1 } else { 0 };
            if started.elapsed() >= RESOLVE_TIMEOUT {
                if unchanged_reads >= BLOCKED_ATTEMPTS_MIN {
                    *self.scylla.blocked_at.lock() = Some(Instant::now());
                }
                return Err(error);
            }
            // A server's clock can block writes to a row that is still readable.
            let may_be_blocked = checked.is_ok() && started.elapsed() >= SKEW_MAX;
            let coordinator = if may_be_blocked {
                Box::pin(self.scylla.latest_coordinator()).await
            } else {
                None
            };
            write.set_load_balancing_policy(coordinator);
            back_off().await;
        }
    }

    fn conditional_routing(&self, shard: ShardId) -> Result<Routing, StoreError> {
        let region = store::restore::region_of(shard, self.scylla.options.region);
        routing::conditional(&self.scylla.options, &self.scylla.profiles, shard.zone, region)
            .map(Routing::for_leases)
    }
}

fn in_doubt(outcome_unknown: bool, error: StoreError) -> StoreError {
    if outcome_unknown { StoreError::Unknown } else { error }
}

/// Extracts `[applied]`, the first column of the only row. The other columns depend on the server
/// and the outcome.
fn applied(
    result: Result<scylla::response::query_result::QueryResult, ExecutionError>,
) -> Result<bool, Failure> {
    let result = result.map_err(|error| {
        tracing::debug!(%error, "conditional write attempt failed");
        classify(&error)
    })?;
    let outcome_unknown = Failure::InDoubt { answering: 0 };
    let rows = result.into_rows_result().map_err(|_| outcome_unknown)?;
    let row: Row = rows.first_row().map_err(|_| outcome_unknown)?;
    match row.columns.first() {
        Some(Some(CqlValue::Boolean(applied))) => Ok(*applied),
        _ => Err(outcome_unknown),
    }
}

/// Retries a serial read, which can also time out when it contends with a conditional write.
pub(super) async fn retry_read<'a, T>(
    read: impl Fn() -> BoxFuture<'a, Result<T, StoreError>> + Send,
) -> Result<T, StoreError> {
    let started = Instant::now();
    loop {
        match read().await {
            Err(StoreError::Unavailable { .. } | StoreError::ScanFailed { .. })
                if started.elapsed() < RESOLVE_TIMEOUT =>
            {
                back_off().await
            }
            result => return result,
        }
    }
}

async fn back_off() {
    sleep(Duration::from_millis(rand::random_range(BACKOFF_MS))).await;
}
