//! `/v1/mesh/stream`: a snapshot, followed by a patch every second. The client's connection drives
//! the stream, so nothing is queued for a slow client. It receives fewer, larger patches instead.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::response::sse::Event;
use futures_util::{Stream, StreamExt as _, stream};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;

use super::report::EVENTS_MAX;
use super::request::CommandRecord;
use super::service::Console;

const INTERVAL: Duration = Duration::from_secs(1);
/// The lists in `/v1/mesh` that can change, each with the fields that form the key of an entry.
const KEYS: [(&str, &[&str]); 9] = [
    ("regions", &["name"]),
    ("nodes", &["node"]),
    ("links", &["from", "to"]),
    ("shards", &["shard"]),
    ("followers", &["shard", "node"]),
    ("zones", &["name"]),
    ("tenants", &["name"]),
    ("store", &["region"]),
    ("services", &["name", "region"]),
];

type Frame = Result<Event, axum::Error>;

/// The state that has been sent to one client so far.
#[derive(Default)]
struct StreamPosition {
    mesh: Option<Value>,
    event: Option<u64>,
    records: BTreeMap<u64, CommandRecord>,
}

/// Returns the stream for one client. The semaphore permit is held until the stream is dropped.
pub(super) fn frames(
    console: Arc<Console>,
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Frame> {
    let rounds = stream::unfold((StreamPosition::default(), console, permit), |mut reader| async {
        let (sent, console, _) = &mut reader;
        if sent.mesh.is_some() {
            tokio::time::sleep(INTERVAL).await;
        }
        let mut frames = sent.mesh_and_events(console).await;
        frames.extend(sent.records(console));
        Some((stream::iter(frames), reader))
    });
    rounds.flatten()
}

impl StreamPosition {
    async fn mesh_and_events(&mut self, console: &Console) -> Vec<Frame> {
        let node_reports = console.reports().await;
        let (mesh, events) =
            (console.mesh(&node_reports), node_reports.events(self.event, EVENTS_MAX));
        let first = if let Some(before) = &self.mesh {
            self.event = events.last().map(|event| event.id).or(self.event);
            frame("patch", patch(before, &mesh))
        } else {
            self.event = Some(node_reports.last_id());
            frame("snapshot", &mesh)
        };
        self.mesh = Some(mesh);
        [first].into_iter().chain(events.iter().map(|event| frame("event", event))).collect()
    }

    fn records(&mut self, console: &Console) -> Vec<Frame> {
        let before = std::mem::replace(&mut self.records, console.records().clone());
        let changed = self.records.values().filter(|record| before.get(&record.id) != Some(record));
        changed.map(|record| frame("order", record)).collect()
    }
}

fn frame(name: &str, data: impl Serialize) -> Frame {
    Event::default().event(name).json_data(data)
}

/// Returns the changed entries of each list, by key. A removed entry is `null`.
fn patch(before: &Value, now: &Value) -> Value {
    let mut patch = json!({ "at_ms": now["at_ms"] });
    for (list, fields) in KEYS {
        let (before, now) = (by_key(&before[list], fields), by_key(&now[list], fields));
        for key in before.keys().chain(now.keys()).filter(|key| before.get(*key) != now.get(*key)) {
            patch[list][key] = json!(now.get(key));
        }
    }
    patch
}

fn by_key<'a>(list: &'a Value, fields: &[&str]) -> HashMap<String, &'a Value> {
    let keyed = list.as_array().into_iter().flatten().map(|entry| {
        let parts: Vec<_> = fields.iter().filter_map(|field| entry[field].as_str()).collect();
        (parts.join(" "), entry)
    });
    keyed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_contains_only_added_changed_and_removed_entries() {
        let link = |to, up| json!({ "from": "a", "to": to, "up": up });
        let before = json!({ "links": [link("b", true), link("c", true), link("d", true)] });
        let now =
            json!({ "at_ms": 2, "links": [link("b", true), link("c", false), link("e", true)] });
        let links = json!({ "a c": link("c", false), "a d": null, "a e": link("e", true) });
        assert_eq!(patch(&before, &now), json!({ "at_ms": 2, "links": links }));
    }
}
