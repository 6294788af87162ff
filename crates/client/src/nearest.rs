//! The nearest edge first: any edge names the others (`GET /v1/config`), and each is measured.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ::http::Method;
use async_trait::async_trait;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use wire::client::http::ConfigResponse;

use crate::http::{Answer, Transport};
use crate::rotation::may_name;
use crate::{Endpoints, Trust};

/// An edge that does not answer within this comes last.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// The order is kept for so long, if the program does not say otherwise: a client that reconnects
/// does not wait for measurements.
const KEPT: Duration = Duration::from_secs(10 * 60);
/// An edge is left for another whose round trip is at most half as long, and shorter by this.
const CLEARLY: Duration = Duration::from_millis(5);
/// Round trips of which the shortest counts.
const TRIPS: usize = 2;
/// Edges that are measured at most.
const EDGES_MAX: usize = 32;

/// The edges of a mesh in the order of their round trips, given the URL of one or a few of them.
///
/// It asks all that it knows which edges there are, and measures each over a connection that is
/// open already. An edge that may not serve the user's tenant says so when the client comes, and
/// names others.
///
/// It measures again now and then. A client whose edge is clearly further away than another one
/// goes there.
pub struct Nearest {
    kept: Duration,
    transport: Transport,
    seeds: Vec<String>,
    found: Mutex<Option<Found>>,
}

struct Found {
    at: Instant,
    edges: Vec<String>,
    /// Of those that answered.
    trips: BTreeMap<String, Duration>,
}

impl Nearest {
    /// Connects when it is asked. `seeds` are URLs of edges, as in [`crate::fixed`].
    #[must_use]
    pub fn new(net: Arc<dyn net::Net>, trust: Trust, seeds: Vec<String>) -> Self {
        Self { kept: KEPT, transport: Transport::new(net, trust), seeds, found: Mutex::default() }
    }

    /// Measures so often, and not every ten minutes.
    #[must_use]
    pub fn measured_every(self, interval: Duration) -> Self {
        Self { kept: interval, ..self }
    }

    /// Measures anew when the edges are asked for next: the device is in another network, say.
    pub fn forget(&self) {
        if let Some(found) = &mut *self.found.lock().unwrap_or_else(PoisonError::into_inner) {
            // What was found still names edges to ask.
            found.at = found.at.checked_sub(self.kept).unwrap_or(found.at);
        }
    }

    fn kept(&self) -> (Vec<String>, bool) {
        let found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let found = found.as_ref();
        let is_fresh = found.is_some_and(|found| found.at.elapsed() < self.kept);
        (found.map(|found| found.edges.clone()).unwrap_or_default(), is_fresh)
    }

    /// What one edge says, and how long it takes to say it.
    async fn ask(&self, url: &str) -> Option<(ConfigResponse, Duration)> {
        let (mut said, mut shortest) = (None, Duration::MAX);
        for _ in 0..=TRIPS {
            let started = Instant::now();
            let answer = self.transport.call(url, Method::GET, "/v1/config", "", None);
            let answer = timeout(ANSWER_WAIT, answer).await.ok()?;
            let Answer::Said { status, body } = answer else { return None };
            let mut config: ConfigResponse =
                serde_json::from_slice(&body).ok().filter(|_| status.is_success())?;
            config.edges.retain(|edge| may_name(url, &edge.url));
            // The first one opens the connection.
            if said.replace(config).is_some() {
                shortest = shortest.min(started.elapsed());
            }
        }
        said.map(|config| (config, shortest))
    }

    /// The first edge, when that is clearly nearer than this one.
    fn nearer_than(&self, current: &str) -> Option<String> {
        let found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let Found { edges, trips, .. } = found.as_ref()?;
        let first = edges.first()?;
        // Of an edge that serves a session and measures none, nothing is known.
        let (near, here) = (trips.get(first)?, trips.get(current)?);
        (*near * 2 <= *here && *near + CLEARLY <= *here).then(|| first.clone())
    }

    async fn measure(&self, known: BTreeSet<String>) -> Vec<(Duration, String, ConfigResponse)> {
        let asked = known.into_iter().take(EDGES_MAX).map(|url| async move {
            let (config, trip) = self.ask(&url).await?;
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
        // The network may be bad, and not they.
        let silent = named.into_iter().chain(self.seeds.iter().cloned());
        let silent: BTreeSet<_> = silent.filter(|url| !edges.contains(url)).collect();
        edges.extend(silent);
        let found = Found { at: Instant::now(), edges: edges.clone(), trips };
        *self.found.lock().unwrap_or_else(PoisonError::into_inner) = Some(found);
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
