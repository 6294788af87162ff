//! Bounds the number of in-flight and waiting requests, separately for each [`Lane`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use store::contract::StoreError;
use telemetry::queue;
use tokio::sync::{Semaphore, SemaphorePermit, TryAcquireError};

use super::call::unavailable;
use super::routing::{Lane, Routing};

/// A lane that crosses regions allows this many times more requests in flight, because they spend
/// most of their time on the network. The factor is fixed: one that grew with the measured latency
/// would send more requests to servers that are slow because they are overloaded.
const CROSS_REGION_FACTOR: usize = 4;

pub(super) struct Admission {
    /// Indexed by the fields of [`Lane`].
    lanes: [[Permits; 2]; 2],
    /// See [`Scylla::requests`](super::Scylla::requests).
    pub(super) requests: AtomicU64,
}

struct Permits {
    running: Semaphore,
    /// One permit per request that is in flight or waiting.
    admitted: Arc<Semaphore>,
}

/// A request's permit. Dropping it releases the permit.
pub(super) struct AdmissionPermit<'a> {
    _admitted: SemaphorePermit<'a>,
    _running: SemaphorePermit<'a>,
}

impl Admission {
    pub(super) fn new(in_flight_max: usize, queued_max: usize) -> Self {
        let permits = |factor: usize| {
            let running = in_flight_max.saturating_mul(factor).clamp(1, Semaphore::MAX_PERMITS / 2);
            let waiting = queued_max.min(Semaphore::MAX_PERMITS / 2);
            Permits {
                running: Semaphore::new(running),
                admitted: queue::semaphore("store_requests", running + waiting),
            }
        };
        let lanes = std::array::from_fn(|_| [1, CROSS_REGION_FACTOR].map(permits));
        Self { lanes, requests: AtomicU64::new(0) }
    }

    pub(super) fn close(&self) {
        for permits in self.lanes.as_flattened() {
            permits.admitted.close();
            permits.running.close();
        }
    }

    /// Returns the number of requests that could be sent now without waiting.
    pub(super) fn available(&self, lane: Lane) -> usize {
        self.permits(lane).running.available_permits()
    }

    /// Waits for a permit to send a request.
    pub(super) async fn acquire(
        &self,
        routing: &Routing,
    ) -> Result<AdmissionPermit<'_>, StoreError> {
        let permits = self.permits(routing.lane);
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
        Ok(AdmissionPermit { _admitted: admitted, _running: running })
    }

    fn permits(&self, lane: Lane) -> &Permits {
        &self.lanes[lane.traffic as usize][usize::from(lane.crosses_regions)]
    }
}
