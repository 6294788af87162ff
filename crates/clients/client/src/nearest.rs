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
    ttl: Duration,
    transport: Transport,
    seeds: Vec<String>,
    cache: Mutex<Option<Measurements>>,
}

struct Measurements {
    measured_at: Instant,
    edges: Vec<String>,
    /// Round-trip times of the edges that responded.
    rtts: BTreeMap<String, Duration>,
}

impl Nearest {
    /// Creates an edge source that connects on first use. `seeds` are edge URLs, as in
    /// [`crate::fixed`].
    #[must_use]
    pub fn new(net: Arc<dyn net::Net>, trust: Trust, seeds: Vec<String>) -> Self {
        Self {
            ttl: CACHE_TTL,
            transport: Transport::new(net, trust),
            seeds,
            cache: Mutex::default(),
        }
    }

    /// Sets the interval between measurements. The default is ten minutes.
    #[must_use]
    pub fn measured_every(self, interval: Duration) -> Self {
        Self { ttl: interval, ..self }
    }

    /// Expires the cached measurements so that the next lookup measures again, for example after
    /// the device has changed networks.
    pub fn forget(&self) {
        if let Some(cache) = &mut *self.cache.lock() {
            // Keep the discovered edges as candidates for the next measurement.
            cache.measured_at =
                cache.measured_at.checked_sub(self.ttl).unwrap_or(cache.measured_at);
        }
    }

    fn cached_edges(&self) -> (Vec<String>, bool) {
        let cache = self.cache.lock();
        let cache = cache.as_ref();
        let is_fresh = cache.is_some_and(|cache| cache.measured_at.elapsed() < self.ttl);
        (cache.map(|cache| cache.edges.clone()).unwrap_or_default(), is_fresh)
    }

    /// Fetches an edge's configuration and measures its round-trip time.
    async fn probe(&self, url: &str) -> Option<(ConfigResponse, Duration)> {
        let (mut latest, mut shortest) = (None, Duration::MAX);
        for _ in 0..=RTT_SAMPLES {
            let started = Instant::now();
            let response = self.transport.call(url, Method::GET, "/v1/config", "", None);
            let response = timeout(PROBE_TIMEOUT, response).await.ok()?;
            let CallResult::Responded { status, body } = response else { return None };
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
        let cache = self.cache.lock();
        let Measurements { edges, rtts, .. } = cache.as_ref()?;
        let first = edges.first()?;
        // Without a measurement of the current edge there is nothing to compare with.
        let (best_rtt, current_rtt) = (rtts.get(first)?, rtts.get(current)?);
        (*best_rtt * 2 <= *current_rtt && *best_rtt + RTT_GAIN_MIN <= *current_rtt)
            .then(|| first.clone())
    }

    async fn measure(&self, known: BTreeSet<String>) -> Vec<(Duration, String, ConfigResponse)> {
        let probes = known.into_iter().take(EDGES_MAX).map(|url| async move {
            let (config, rtt) = self.probe(&url).await?;
            Some((rtt, url, config))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }
}

#[async_trait]
impl Endpoints for Nearest {
    async fn edges(&self) -> Vec<String> {
        let (cached, is_fresh) = self.cached_edges();
        if is_fresh {
            return cached;
        }
        let first: BTreeSet<String> =
            cached.into_iter().chain(self.seeds.iter().cloned()).collect();
        let mut measured = self.measure(first.clone()).await;
        let advertised = measured.iter().flat_map(|(_, _, config)| &config.edges);
        let advertised: BTreeSet<String> = advertised.map(|edge| edge.url.clone()).collect();
        let more = advertised.difference(&first).cloned().collect();
        measured.extend(self.measure(more).await);
        measured.sort_by_key(|(rtt, ..)| *rtt);
        if measured.is_empty() {
            return self.seeds.clone();
        }
        let rtts = measured.iter().map(|(rtt, url, _)| (url.clone(), *rtt)).collect();
        let mut edges: Vec<_> = measured.into_iter().map(|(_, url, _)| url).collect();
        // Keep edges that did not respond, because the local network may be at fault.
        let unresponsive = advertised.into_iter().chain(self.seeds.iter().cloned());
        let unresponsive: BTreeSet<_> = unresponsive.filter(|url| !edges.contains(url)).collect();
        edges.extend(unresponsive);
        let cache = Measurements { measured_at: Instant::now(), edges: edges.clone(), rtts };
        *self.cache.lock() = Some(cache);
        edges
    }

    async fn better_than(&self, current: &str) -> String {
        loop {
            sleep(self.ttl).await;
            self.edges().await;
            if let Some(nearer) = self.nearer_than(current) {
                return nearer;
            }
        }
    }
}
