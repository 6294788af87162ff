//! Keeps a wrong wall clock from destroying data.
//!
//! A zone's store records the time while the mesh runs, but only in small steps. A clock that is far
//! from that record has jumped, or the mesh was stopped for long. A job that deletes data by age
//! then waits until the clock returns, or until an operator confirms it.

use std::sync::Arc;
use std::time::Duration;

use service::{Call, Reply};
use store::{Mark, Store, StoreError};
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::command::Refusal;
use wire::{Epoch, ErrorCode, Position, Slot, TenantId};

use crate::Shared;
use crate::backup_owner::status_shard;
use crate::zone_scan::unreadable;

/// The slot of this mark is in Unix seconds. Each confirmation raises its epoch, because a mark never
/// falls.
const MARK: &str = "last-time";
/// Longer than a night's downtime, and shorter than a mistake of one day.
const JUMP_S_MAX: u64 = 16 * 3_600;
const STEP_S: u64 = 3_600;
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// A reading of this machine's clock, together with the zone's record.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    now_ms: u64,
    recorded: Option<Position>,
}

/// The clock is too far from the time at which the mesh last ran.
#[derive(Debug, thiserror::Error)]
#[error(
    "the clock shows {}, but this mesh last ran at {}. Nothing is deleted by its age until you \
     correct the clock or run `hearth admin clock confirm`",
    format_time(*.now_s),
    format_time(*.recorded_s)
)]
pub struct Jump {
    now_s: u64,
    recorded_s: u64,
}

impl Reading {
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn take(store: &dyn Store, zone: &Zone) -> Result<Self, StoreError> {
        let recorded = store.mark(status_shard(zone), &Mark::Consumer(MARK.into())).await?;
        Ok(Self { now_ms: unix_ms(), recorded })
    }

    /// Returns the time in Unix milliseconds, if data may be deleted by it.
    ///
    /// # Errors
    /// Fails after a jump in either direction.
    pub fn confirmed_ms(self) -> Result<u64, Jump> {
        let now_s = self.now_ms / 1_000;
        match self.recorded.map(|at| at.slot.0) {
            Some(recorded_s) if now_s.abs_diff(recorded_s) > JUMP_S_MAX => {
                Err(Jump { now_s, recorded_s })
            }
            Some(_) | None => Ok(self.now_ms),
        }
    }

    /// Like [`Self::confirmed_ms`], but time stands still during a jump.
    #[must_use]
    pub fn last_confirmed_ms(self) -> u64 {
        self.confirmed_ms().unwrap_or_else(|jump| jump.recorded_s * 1_000)
    }

    fn epoch(self) -> Epoch {
        self.recorded.unwrap_or_default().epoch
    }

    async fn record(self, store: &dyn Store, zone: &Zone, epoch: Epoch) -> Result<(), StoreError> {
        let at = Position { epoch, slot: Slot(self.now_ms / 1_000) };
        store.write_mark(status_shard(zone), &Mark::Consumer(MARK.into()), at).await
    }
}

/// Keeps a zone's record current, and logs each jump. Never returns.
pub async fn follow(store: Arc<dyn Store>, zone: Zone) {
    let mut has_jumped = false;
    loop {
        if let Ok(reading) = Reading::take(&*store, &zone).await {
            let now_ms = reading.confirmed_ms();
            match &now_ms {
                Ok(ms) if reading.recorded.is_none_or(|at| ms / 1_000 >= at.slot.0 + STEP_S) => {
                    // The next poll repeats a failed write.
                    _ = reading.record(&*store, &zone, reading.epoch()).await;
                }
                Err(jump) if !has_jumped => tracing::error!(zone = zone.name, "{jump}"),
                Ok(_) | Err(_) => {}
            }
            has_jumped = now_ms.is_err();
            metrics::gauge!("hearth_clock_unconfirmed", "zone" => zone.name.clone())
                .set(u8::from(has_jumped));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the time by which a job may delete a tenant's data, in Unix milliseconds.
pub(crate) async fn confirmed_ms(shared: &Shared, tenant: &TenantId) -> Result<u64, Refusal> {
    let zone = shared.zone_of(tenant)?;
    let reading = Reading::take(&*shared.context.store, zone).await.map_err(unreadable)?;
    let blocked = |jump: Jump| Refusal::new(ErrorCode::HomeUnavailable, jump.to_string());
    reading.confirmed_ms().map_err(blocked)
}

/// Serves `hearth admin clock confirm`. Replies with the time that was confirmed.
pub(crate) async fn confirm(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let store = &*shared.context.store;
    let zone = shared.zone_of(&call.head.tenant)?;
    let reading = Reading::take(store, zone).await.map_err(unreadable)?;
    reading.record(store, zone, Epoch(reading.epoch().0 + 1)).await.map_err(unreadable)?;
    Ok(Reply::json(200, &format_time(reading.now_ms / 1_000)))
}

fn format_time(unix_s: u64) -> String {
    jiff::Timestamp::from_second(unix_s.cast_signed()).unwrap_or_default().to_string()
}
