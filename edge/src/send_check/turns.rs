//! Bounds the checks that a user and a tenant have in progress at an edge.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use limits::{Capacity, Pool, PoolPermit};
use parking_lot::Mutex;
use telemetry::queue;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use wire::TenantId;

/// The concurrent checks of one user. More could make the application time out, and so fail open.
const CHECKS_PER_USER: usize = 8;
/// A waiting check fails after a period in which none of the user's checks got a verdict.
const PERIOD: Duration = Duration::from_secs(5);
const PERIODS_MAX: usize = 6;
/// The service's share of the channels of a link.
const CHANNELS: usize = 768;
/// The part of them that all tenants whose latest check timed out have together.
const HANGING_CHANNELS: usize = 256;
/// The part that serves only the first [`CHECKS_PER_USER`] checks of each tenant.
const RESERVED_CHANNELS: usize = 128;

/// The checks of one user. Their open requests and sessions bound those that wait.
pub(super) struct Turns {
    running: Semaphore,
    verdicts: AtomicU64,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self { running: Semaphore::new(CHECKS_PER_USER), verdicts: AtomicU64::new(0) }
    }

    /// Waits for a turn, in order of arrival.
    pub(super) async fn take(&self) -> Option<SemaphorePermit<'_>> {
        let mut turn = pin!(self.running.acquire());
        for _ in 0..PERIODS_MAX {
            let verdicts = self.verdicts.load(Ordering::Relaxed);
            if let Ok(turn) = timeout(PERIOD, &mut turn).await {
                return turn.ok();
            }
            if self.verdicts.load(Ordering::Relaxed) == verdicts {
                break;
            }
        }
        None
    }

    pub(super) fn record_verdict(&self) {
        self.verdicts.fetch_add(1, Ordering::Relaxed);
    }
}

/// The checks of all tenants. A tenant may hold half as many as remain free, which is less than a
/// pool's usual share, because several applications can hang at once. Checks end within their timeout, so
/// busy tenants converge to equal shares. The reserve serves other tenants until then.
pub(super) struct Channels {
    all: Pool<TenantId, ()>,
    hanging: Pool<TenantId, ()>,
    hanging_tenants: Mutex<HashSet<TenantId>>,
}

pub(super) struct ChannelPermit {
    _all: PoolPermit<TenantId, ()>,
    _hanging: Option<PoolPermit<TenantId, ()>>,
}

impl Channels {
    pub(super) fn new() -> Self {
        let pool = |total| Pool::reserving(Capacity::new(total));
        Self {
            all: queue::pool("edge_send_checks", pool(CHANNELS)),
            hanging: queue::pool("edge_send_checks", pool(HANGING_CHANNELS)),
            hanging_tenants: Mutex::default(),
        }
    }

    pub(super) fn take(&self, tenant: &TenantId) -> Option<ChannelPermit> {
        let mut hanging = None;
        // One check is exempt, so that a recovery is always noticed.
        if self.hanging_tenants.lock().contains(tenant) && self.all.held_by(tenant, &()) > 0 {
            hanging = Some(self.hanging.try_acquire(tenant.clone(), (), 1).ok()?);
        }
        let free = CHANNELS - self.all.usage().held;
        let unreserved = free.saturating_sub(RESERVED_CHANNELS);
        let share = free.div_ceil(2).min(unreserved.max(CHECKS_PER_USER));
        let all = self.all.try_acquire_within(tenant.clone(), (), 1, share).ok()?;
        Some(ChannelPermit { _all: all, _hanging: hanging })
    }

    pub(super) fn set_hanging(&self, tenant: &TenantId, is_hanging: bool) {
        let mut tenants = self.hanging_tenants.lock();
        if is_hanging {
            tenants.insert(tenant.clone());
        } else {
            tenants.remove(tenant);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_waits_only_while_the_application_responds() {
        for (is_healthy, expected) in [(true, 150), (false, 32)] {
            let turns = Turns::new();
            let check = async |_| {
                let _turn = turns.take().await?;
                tokio::time::sleep(Duration::from_millis(1_400)).await;
                if is_healthy {
                    turns.record_verdict();
                }
                Some(())
            };
            assert_eq!(join_all((0..150).map(&check)).await.iter().flatten().count(), expected);
        }
    }

    #[tokio::test]
    async fn tenants_whose_checks_time_out_share_one_allowance_until_they_recover() {
        let channels = Channels::new();
        let fill = |tenant: &TenantId, is_hanging| {
            channels.set_hanging(tenant, is_hanging);
            std::iter::from_fn(|| channels.take(tenant)).collect::<Vec<_>>()
        };
        let tenants: Vec<_> = (0..20).map(|n| TenantId::new(format!("t{n}")).unwrap()).collect();
        let held: Vec<_> = tenants.iter().map(|tenant| fill(tenant, true)).collect();
        assert!(held.iter().all(|permits| !permits.is_empty()));
        assert!(held.iter().flatten().count() <= HANGING_CHANNELS + tenants.len());
        assert!(fill(&tenants[19], false).len() > 160);
    }

    #[tokio::test]
    async fn four_hanging_tenants_leave_room_for_a_fifth() {
        let channels = Channels::new();
        let held = ["a", "b", "c", "d", "e"].map(|name| {
            let tenant = TenantId::new(name).unwrap();
            std::iter::from_fn(|| channels.take(&tenant)).collect::<Vec<_>>()
        });
        assert_eq!(held.map(|it| it.len()), [256, 171, 107, 53, 27]);
    }

    #[tokio::test]
    async fn twenty_slow_tenants_leave_a_share_at_once_and_an_equal_one_later() {
        let channels = Channels::new();
        let take = |n: usize| channels.take(&TenantId::new(format!("t{n}")).unwrap());
        let mut held: Vec<Vec<_>> =
            (0..21).map(|n| std::iter::from_fn(|| take(n)).collect()).collect();
        assert_eq!(held[20].len(), CHECKS_PER_USER);
        for _ in 0..256 {
            for (n, permits) in held.iter_mut().enumerate() {
                permits.pop();
                permits.extend(std::iter::from_fn(|| take(n)));
            }
        }
        assert!(held.iter().all(|permits| permits.len() >= 28));
    }
}
