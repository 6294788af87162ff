//! Reads counters and events from the mesh's admin listeners.

use std::sync::Arc;
use std::time::Duration;

use client::http::Plain;
use serde::Deserialize;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct AdminClient {
    http: Plain,
    urls: Vec<String>,
}

/// An event from the console's timeline.
#[derive(Deserialize)]
pub(super) struct Event {
    pub(super) at_ms: u64,
    /// The node that observed the event.
    pub(super) node: String,
    pub(super) kind: String,
    pub(super) region: Option<String>,
    pub(super) shard: Option<String>,
}

/// Counters of the traffic between nodes.
#[derive(Clone, Copy)]
pub(super) struct Traffic {
    pub(super) local_bytes: f64,
    pub(super) cross_region_bytes: f64,
    /// Number of conversation changes that the feed has sent to another region.
    pub(super) crossings: f64,
}

impl Traffic {
    /// Returns the traffic per message between the readings `before` and `now`.
    pub(super) fn per_message(
        now: Option<Self>,
        before: Option<Self>,
        messages: u64,
    ) -> Option<Self> {
        let (now, before) = now.zip(before).filter(|_| messages > 0)?;
        let per_message =
            |counter: fn(Self) -> f64| (counter(now) - counter(before)) / messages as f64;
        Some(Self {
            local_bytes: per_message(|it| it.local_bytes),
            cross_region_bytes: per_message(|it| it.cross_region_bytes),
            crossings: per_message(|it| it.crossings),
        })
    }
}

impl AdminClient {
    pub(super) fn new(urls: Vec<String>) -> Self {
        Self { http: Plain::new(Arc::new(net::OsNet)), urls }
    }

    /// Returns whether any listener responds.
    pub(super) async fn is_reachable(&self) -> bool {
        let statuses = self.urls.iter().map(|url| self.get(url, "/status"));
        futures_util::future::join_all(statuses).await.iter().any(Option::is_some)
    }

    pub(super) async fn traffic(&self) -> Option<Traffic> {
        if self.urls.is_empty() {
            return None;
        }
        let mut text = String::new();
        for url in &self.urls {
            text += &self.get(url, "/metrics").await?;
        }
        Some(Traffic {
            local_bytes: sum(&text, "hearth_mesh_sent_bytes_total", "own-region"),
            cross_region_bytes: sum(&text, "hearth_mesh_sent_bytes_total", "other-region"),
            crossings: sum(&text, "hearth_feed_cross_region_changes_total", "conversations"),
        })
    }

    /// Returns the events of the whole mesh since `unix_ms`, oldest first.
    pub(super) async fn events_since(&self, unix_ms: u64) -> Option<Vec<Event>> {
        let text = self.get(self.urls.first()?, "/v1/mesh/events").await?;
        let events: Vec<Event> = serde_json::from_str(&text).ok()?;
        Some(events.into_iter().filter(|event| event.at_ms >= unix_ms).collect())
    }

    async fn get(&self, url: &str, path: &str) -> Option<String> {
        let response = self.http.call(http::Method::GET, url, path, "");
        let (status, body) = tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()?;
        status.is_success().then(|| String::from_utf8_lossy(&body).into_owned())
    }
}

/// Sums the series of metric `name` that have a label equal to `value`.
fn sum(metrics: &str, name: &str, value: &str) -> f64 {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
    let wanted = series.filter(|(labels, _)| labels.split('"').any(|word| word == value));
    wanted.filter_map(|(_, count)| count.parse::<f64>().ok()).sum()
}
