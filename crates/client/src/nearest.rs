//! Latency-based edge selection. Discovers edges through `GET /v1/config` and measures the
//! round-trip time to each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ::http::Method;
use async_trait::async_trait;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use wire::client::http::ConfigResponse;

use crate::http::{CallResult, Transport};
use crate::rotation::may_redirect;
use crate::{Endpoints, Trust};

/// An edge that does not respond within this time is sorted last.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Default lifetime of the cached order. The cache lets a client reconnect without waiting for
/// measurements.
const CACHE_TTL: Duration = Duration::from_secs(10 * 60);
/// The client switches to another edge only if its round-trip time is at most half the current one
/// and at least this much shorter.
const RTT_GAIN_MIN: Duration = Duration::from_millis(5);
/// Number of round trips measured per edge. The shortest is used.
const RTT_SAMPLES: usize = 2;
/// Maximum number of edges to measure.
const EDGES_MAX: usize = 32;

/// Discovers the edges of a mesh from one or more seed URLs and sorts them by round-trip time.
///
/// Every known edge is queried for the list of edges, and each is measured over an already
/// established connection. An edge that may not serve the user's tenant rejects the client when it
/// connects and suggests alternatives.
///
/// Measurements are repeated periodically. The client switches edges when another one is clearly
/// closer.
pub struct Nearest {
    kept: Duration,
    transport: Transport,
    seeds: Vec<String>,
    found: Mutex<Option<Measurements>>,
}

struct Measurements {
    at: Instant,
    edges: Vec<String>,
    /// Round-trip times of the edges that responded.
    trips: BTreeMap<String, Duration>,
}

impl Nearest {
    /// Creates an edge source that connects on first use. `seeds` are edge URLs, as in
    /// [`crate::fixed`].
    #[must_use]
    pub fn new(net: Arc<dyn net::Net>, trust: Trust, seeds: Vec<String>) -> Self {
        Self {
            kept: CACHE_TTL,
            transport: Transport::new(net, trust),
            seeds,
            found: Mutex::default(),
        }
    }

    /// Sets the interval between measurements. The default is ten minutes.
    #[must_use]
    pub fn measured_every(self, interval: Duration) -> Self {
        Self { kept: interval, ..self }
    }

    /// Expires the cached measurements so that the next lookup measures again, for example after
    /// the device has changed networks.
    pub fn forget(&self) {
        if let Some(found) = &mut *self.found.lock() {
            // Keep the discovered edges as candidates for the next measurement.
            found.at = found.at.checked_sub(self.kept).unwrap_or(found.at);
        }
    }

    fn kept(&self) -> (Vec<String>, bool) {
        let found = self.found.lock();
        let found = found.as_ref();
        let is_fresh = found.is_some_and(|found| found.at.elapsed() < self.kept);
        (found.map(|found| found.edges.clone()).unwrap_or_default(), is_fresh)
    }

    /// Fetches an edge's configuration and measures its round-trip time.
    async fn probe(&self, url: &str) -> Option<(ConfigResponse, Duration)> {
        let (mut latest, mut shortest) = (None, Duration::MAX);
        for _ in 0..=RTT_SAMPLES {
            let started = Instant::now();
            let answer = self.transport.call(url, Method::GET, "/v1/config", "", None);
            let answer = timeout(PROBE_TIMEOUT, answer).await.ok()?;
            let CallResult::Responded { status, body } = answer else { return None };
            let mut config: ConfigResponse =
                serde_json::from_slice(&body).ok().filter(|_| status.is_success())?;
            config.edges.retain(|edge| may_redirect(url, &edge.url));
            // Do not count the first request, which includes connection setup.
            if latest.replace(config).is_some() {
                shortest = shortest.min(started.elapsed());
            }
        }
        latest.map(|config| (config, shortest))
    }

    /// Returns the nearest edge if it is clearly closer than `current`.
    fn nearer_than(&self, current: &str) -> Option<String> {
        let found = self.found.lock();
        let Measurements { edges, trips, .. } = found.as_ref()?;
        let first = edges.first()?;
        // Without a measurement of the current edge there is nothing to compare with.
        let (near, here) = (trips.get(first)?, trips.get(current)?);
        (*near * 2 <= *here && *near + RTT_GAIN_MIN <= *here).then(|| first.clone())
    }

    async fn measure(&self, known: BTreeSet<String>) -> Vec<(Duration, String, ConfigResponse)> {
        let asked = known.into_iter().take(EDGES_MAX).map(|url| async move {
            let (config, trip) = self.probe(&url).await?;
            Some((trip, url, config))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

#[async_trait]
impl Endpoints for Nearest {
    async fn edges(&self) -> Vec<String> {
        let (kept, is_fresh) = self.kept();
        if is_fresh {
            return kept;
        }
        let first: BTreeSet<String> = kept.into_iter().chain(self.seeds.iter().cloned()).collect();
        let mut measured = self.measure(first.clone()).await;
        let named = measured.iter().flat_map(|(_, _, config)| &config.edges);
        let named: BTreeSet<String> = named.map(|edge| edge.url.clone()).collect();
        let more = named.difference(&first).cloned().collect();
        measured.extend(self.measure(more).await);
        measured.sort_by_key(|(trip, ..)| *trip);
        if measured.is_empty() {
            return self.seeds.clone();
        }
        let trips = measured.iter().map(|(trip, url, _)| (url.clone(), *trip)).collect();
        let mut edges: Vec<_> = measured.into_iter().map(|(_, url, _)| url).collect();
        // Keep edges that did not respond, because the local network may be at fault.
        let silent = named.into_iter().chain(self.seeds.iter().cloned());
        let silent: BTreeSet<_> = silent.filter(|url| !edges.contains(url)).collect();
        edges.extend(silent);
        let found = Measurements { at: Instant::now(), edges: edges.clone(), trips };
        *self.found.lock() = Some(found);
        edges
    }

    async fn better_than(&self, current: &str) -> String {
        loop {
            sleep(self.kept).await;
            self.edges().await;
            if let Some(nearer) = self.nearer_than(current) {
                return nearer;
            }
        }
    }
}
