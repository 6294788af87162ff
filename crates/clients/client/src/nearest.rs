//! Discovers edges through `GET /v1/config`, and measures the round-trip time to each while a
//! session runs. The policy is specified in `docs/reference/edge-selection.md`, and the TypeScript
//! SDK implements it too.

mod ranking;

use std::sync::Arc;
use std::time::Duration;

use ::http::Method;
use async_trait::async_trait;
use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};
use wire::client::http::ConfigResponse;

pub(crate) use self::ranking::RECHECK_INTERVAL;
use self::ranking::{MEASURE_INTERVAL, Ranking};
use crate::http::{CallResult, Transport};
use crate::rotation::may_redirect;
use crate::{Endpoints, Options, Tokens};

/// An edge that does not respond within this time counts as down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of requests per probe. The fastest counts, since the first also opens the connection.
const RTT_SAMPLES: usize = 3;

/// Extends the application's edges with the discovered ones, and orders them by distance.
pub(crate) struct Nearest {
    seeds: Arc<dyn Endpoints>,
    tokens: Arc<dyn Tokens>,
    transport: Transport,
    ranking: Mutex<Ranking>,
}

impl Nearest {
    pub(crate) fn new(options: &Options, random: f64) -> Self {
        Self {
            seeds: options.endpoints.clone(),
            tokens: options.tokens.clone(),
            transport: Transport::new(options.net.clone(), options.trust.clone()),
            ranking: Mutex::new(Ranking::new(random)),
        }
    }

    pub(crate) fn ranking(&self) -> MutexGuard<'_, Ranking> {
        self.ranking.lock()
    }

    /// Probes the edges that need it, and then the new ones that they list.
    async fn measure(&self) {
        let seeds = self.seeds.edges().await;
        let due = self.ranking().begin_measurement(&seeds, Instant::now());
        self.probe_all(&due).await;
        let mut discovered = self.ranking().unmeasured();
        discovered.retain(|url| !due.contains(url));
        self.probe_all(&discovered).await;
    }

    async fn probe_all(&self, urls: &[String]) {
        let probes = urls.iter().map(|url| async move {
            let rtt = self.probe(url).await;
            self.ranking().record(url, rtt);
        });
        join_all(probes).await;
    }

    async fn probe(&self, url: &str) -> Option<Duration> {
        if self.ranking().current == url {
            _ = timeout(PROBE_TIMEOUT, self.authenticate(url)).await;
        }
        let mut shortest = Duration::MAX;
        for _ in 0..RTT_SAMPLES {
            let started = Instant::now();
            let response = self.transport.call(url, Method::GET, "/v1/config", "", None);
            let response = timeout(PROBE_TIMEOUT, response).await.ok()?;
            shortest = shortest.min(started.elapsed());
            let CallResult::Responded { status, body } = response else { return None };
            let config: ConfigResponse =
                serde_json::from_slice(&body).ok().filter(|_| status.is_success())?;
            for edge in config.edges.iter().filter(|edge| may_redirect(url, &edge.url)) {
                self.ranking().add(&edge.url);
            }
        }
        Some(shortest)
    }

    /// Presents the token on the pooled connection. An edge limits the unauthenticated connections
    /// of an address, so probes could otherwise lock out the other clients behind it.
    async fn authenticate(&self, url: &str) {
        if let Ok(token) = self.tokens.token().await {
            self.transport.call(url, Method::GET, "/v1/limits", &token, None).await;
        }
    }
}

#[async_trait]
impl Endpoints for Nearest {
    async fn edges(&self) -> Vec<String> {
        let seeds = self.seeds.edges().await;
        self.ranking().order(seeds)
    }

    async fn better_than(&self, current: &str) -> String {
        // A failover needs the other edges, so the first measurement does not wait.
        if !self.ranking().has_measured() {
            self.measure().await;
        }
        let mut delay = self.ranking().hold;
        loop {
            let jitter = self.ranking().jitter;
            sleep(delay.mul_f64(jitter)).await;
            // A move does not wait for edges that hang.
            if self.ranking().best().is_none() {
                self.measure().await;
            }
            // Both sides are measured again, because the results may be old or disturbed.
            let nearer = self.ranking().nearer();
            self.probe_all(&nearer).await;
            if self.ranking().best().is_some() {
                self.probe_all(&[current.to_owned()]).await;
            }
            if let Some(best) = self.ranking().best() {
                return best;
            }
            let is_waiting = self.ranking().awaits_recovery();
            delay = (delay * 2).min(if is_waiting { RECHECK_INTERVAL } else { MEASURE_INTERVAL });
        }
    }
}
