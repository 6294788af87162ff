//! Bounds the number of in-flight and waiting requests, separately for each
//! [`Lane`](super::routing::Lane).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use store::contract::StoreError;
use telemetry::queue;
use tokio::sync::{Semaphore, SemaphorePermit, TryAcquireError};
use wire::ZoneId;

use super::call::unavailable;
use super::routing::{Routing, Traffic};
use super::window::{Window, WindowPermit};

/// A lane that crosses regions allows this many times more requests in flight, because they spend
/// most of their time on the network. The factor is fixed: one that grew with the measured latency
/// would send more requests to servers that are slow because they are overloaded.
const CROSS_REGION_FACTOR: usize = 4;
/// The smallest window for the shard leases of a zone. The other lanes have a fixed size.
const LEASES_IN_FLIGHT_MIN: usize = 8;

pub(super) struct Admission {
    /// The lane within the region, and the one across regions.
    commits: [Permits; 2],
    rows: [Permits; 2],
    /// All leases of a zone need a quorum of the same datacenters, whatever the shard's home.
    leases: HashMap<ZoneId, Permits>,
    /// See [`Scylla::requests`](super::Scylla::requests).
    pub(super) requests: AtomicU64,
}

struct Permits {
    running: Window,
    /// One permit per request that is in flight or waiting.
    admitted: Arc<Semaphore>,
}

/// A request's permit. Dropping it releases the permit.
pub(super) struct AdmissionPermit<'a> {
    _admitted: SemaphorePermit<'a>,
    running: WindowPermit<'a>,
}

impl AdmissionPermit<'_> {
    /// Releases the permit, and reports the outcome to the lane's [`Window`].
    pub(super) fn finish(self, is_success: bool) {
        self.running.finish(is_success);
    }
}

impl Admission {
    pub(super) fn new(
        zones: impl IntoIterator<Item = ZoneId>,
        in_flight_max: usize,
        queued_max: usize,
    ) -> Self {
        let permits = |factor: usize, running_min: Option<usize>| {
            let running = in_flight_max.saturating_mul(factor).clamp(1, Semaphore::MAX_PERMITS / 2);
            let waiting = queued_max.min(Semaphore::MAX_PERMITS / 2);
            Permits {
                running: Window::new(running_min.unwrap_or(running), running),
                admitted: queue::semaphore("store_requests", running + waiting),
            }
        };
        let fixed = || [permits(1, None), permits(CROSS_REGION_FACTOR, None)];
        let leases = |zone| (zone, permits(CROSS_REGION_FACTOR, Some(LEASES_IN_FLIGHT_MIN)));
        Self {
            commits: fixed(),
            rows: fixed(),
            leases: zones.into_iter().map(leases).collect(),
            requests: AtomicU64::new(0),
        }
    }

    pub(super) fn close(&self) {
        for permits in self.commits.iter().chain(&self.rows).chain(self.leases.values()) {
            permits.admitted.close();
            permits.running.close();
        }
    }

    /// Returns the number of requests that could be sent now without waiting.
    pub(super) fn available(&self, routing: &Routing) -> usize {
        self.permits(routing).running.available()
    }

    /// Waits for a permit to send a request.
    pub(super) async fn acquire(
        &self,
        routing: &Routing,
    ) -> Result<AdmissionPermit<'_>, StoreError> {
        let permits = self.permits(routing);
        let admitted = match permits.admitted.try_acquire() {
            Ok(admitted) => admitted,
            Err(TryAcquireError::Closed) => return Err(StoreError::Closed),
            Err(TryAcquireError::NoPermits) => {
                queue::dropped("store_requests");
                return Err(unavailable(routing, 0));
            }
        };
        let running = permits.running.acquire().await.map_err(|_| StoreError::Closed)?;
        self.requests.fetch_add(1, Ordering::Relaxed);
        Ok(AdmissionPermit { _admitted: admitted, running })
    }

    fn permits(&self, routing: &Routing) -> &Permits {
        let index = usize::from(routing.lane.crosses_regions);
        match routing.lane.traffic {
            Traffic::Commit => &self.commits[index],
            Traffic::Rows => &self.rows[index],
            Traffic::Leases => self.leases.get(&routing.zone).expect("routing checks the zone"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use scylla::client::execution_profile::ExecutionProfile;

    use super::super::routing::Lane;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_zone_without_a_quorum_fills_only_its_own_window_and_queue() {
        let zones = [ZoneId(1), ZoneId(2)];
        let admission = Admission::new(zones, 4, 0);
        let [sick, healthy] = zones.map(|zone| Routing {
            profile: ExecutionProfile::builder().build().into_handle(),
            zone,
            needed: 2,
            region: None,
            lane: Lane { traffic: Traffic::Leases, crosses_regions: true },
            speculation: None,
        });
        for routing in [&sick, &healthy].repeat(8) {
            admission.acquire(routing).await.unwrap().finish(true);
        }
        for _ in 0..32 {
            let permit = admission.acquire(&sick).await.unwrap();
            tokio::time::sleep(Duration::from_secs(2)).await;
            permit.finish(false);
        }
        let mut requests: Vec<_> = (0..16).map(|_| Box::pin(admission.acquire(&sick))).collect();
        let running: Vec<_> = requests.iter_mut().filter_map(|it| it.now_or_never()).collect();
        assert_eq!(running.len(), LEASES_IN_FLIGHT_MIN);
        assert!(admission.acquire(&sick).await.is_err());

        assert_eq!(admission.available(&healthy), 16);
        assert!(admission.acquire(&healthy).now_or_never().unwrap().is_ok());
    }
}
