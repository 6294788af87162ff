//! What the admin listeners of the mesh know: round trips, counters and events. A listener that
//! does not answer is left out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::http::Plain;
use serde::Deserialize;
use serde_json::Value;

const ANSWER_WAIT: Duration = Duration::from_secs(5);

pub(super) struct AdminClient {
    http: Plain,
    urls: Vec<String>,
}

/// A line of the console's timeline.
#[derive(Deserialize)]
pub(super) struct Event {
    pub(super) at_ms: u64,
    /// Who saw it.
    pub(super) node: String,
    pub(super) kind: String,
    pub(super) region: Option<String>,
    pub(super) shard: Option<String>,
}

/// What the nodes have sent to each other.
#[derive(Clone, Copy)]
pub(super) struct Traffic {
    pub(super) bytes_inside: f64,
    pub(super) bytes_across: f64,
    /// Changes of conversations that the feed has sent to another region.
    pub(super) crossings: f64,
}

impl Traffic {
    /// For each of so many messages since `before`.
    pub(super) fn each(now: Option<Self>, before: Option<Self>, messages: u64) -> Option<Self> {
        let (now, before) = now.zip(before).filter(|_| messages > 0)?;
        let each = |figure: fn(Self) -> f64| (figure(now) - figure(before)) / messages as f64;
        Some(Self {
            bytes_inside: each(|it| it.bytes_inside),
            bytes_across: each(|it| it.bytes_across),
            crossings: each(|it| it.crossings),
        })
    }
}

impl AdminClient {
    pub(super) fn new(urls: Vec<String>) -> Self {
        Self { http: Plain::new(Arc::new(net::OsNet)), urls }
    }

    /// Milliseconds between two regions, or inside one: of the fastest link, as QUIC measures it.
    pub(super) async fn round_trips(&self) -> BTreeMap<(String, String), f64> {
        #[derive(Deserialize)]
        struct Status {
            region: String,
            peers_up: Vec<Peer>,
        }
        #[derive(Deserialize)]
        struct Peer {
            node: String,
            rtt_ms: Option<f64>,
        }
        let mut trips = BTreeMap::new();
        for url in &self.urls {
            let text = self.get(url, "/status").await.unwrap_or_default();
            let Ok(Status { region, peers_up }) = serde_json::from_str(&text) else { continue };
            for Peer { node, rtt_ms } in peers_up {
                let Some(((other, _), ms)) = node.split_once('/').zip(rtt_ms) else { continue };
                for pair in [(region.clone(), other.into()), (other.into(), region.clone())] {
                    trips.entry(pair).and_modify(|known| *known = ms.min(*known)).or_insert(ms);
                }
            }
        }
        trips
    }

    pub(super) async fn traffic(&self) -> Option<Traffic> {
        // Only `hearth up` lists a region's nodes. All its listeners show the counters of one process.
        let status: Value =
            serde_json::from_str(&self.get(self.urls.first()?, "/status").await?).ok()?;
        let processes = if status["nodes"].is_array() { 1 } else { self.urls.len() };
        let mut text = String::new();
        for url in &self.urls[..processes] {
            text += &self.get(url, "/metrics").await?;
        }
        Some(Traffic {
            bytes_inside: sum(&text, "hearth_mesh_sent_bytes_total", "own-region"),
            bytes_across: sum(&text, "hearth_mesh_sent_bytes_total", "other-region"),
            crossings: sum(&text, "hearth_feed_crossings_total", "conversations"),
        })
    }

    /// Of the whole mesh, oldest first.
    pub(super) async fn events_since(&self, unix_ms: u64) -> Option<Vec<Event>> {
        let text = self.get(self.urls.first()?, "/v1/mesh/events").await?;
        let events: Vec<Event> = serde_json::from_str(&text).ok()?;
        Some(events.into_iter().filter(|event| event.at_ms >= unix_ms).collect())
    }

    async fn get(&self, url: &str, path: &str) -> Option<String> {
        let asked = self.http.call(http::Method::GET, url, path, "");
        let (status, body) = tokio::time::timeout(ANSWER_WAIT, asked).await.ok()?.ok()?;
        status.is_success().then(|| String::from_utf8_lossy(&body).into_owned())
    }
}

/// Of the series of a metric that have a label of this value.
fn sum(metrics: &str, name: &str, value: &str) -> f64 {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
    let wanted = series.filter(|(labels, _)| labels.split('"').any(|word| word == value));
    wanted.filter_map(|(_, count)| count.parse::<f64>().ok()).sum()
}
