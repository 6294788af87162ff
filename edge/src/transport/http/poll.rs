//! `GET /v1/poll`: returns the events after a cursor, or waits for the next ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json as JsonResponse;
use axum::extract::State;
use http::HeaderValue;
use http::header::CACHE_CONTROL;
use serde::Deserialize;
use serde_json::value::RawValue;
use tasks::clock::unix_ms;
use tokio::time::{Instant, timeout_at};
use wire::client::event::{self, Event, PresenceState};
use wire::client::http::PollResponse;
use wire::client::request::PresenceChoice;

use super::{Next, Reader, cursor, watch_list};
use crate::extract::UserQuery;
use crate::problem::Refused;
use crate::shared::Shared;

/// The maximum and default wait, both below common proxy timeouts.
const WAIT_MS_MAX: u64 = 30_000;
const WAIT_MS_DEFAULT: u64 = 25_000;
/// Soft limits on the events in one response.
const EVENTS_MAX: usize = 256;
const BYTES_MAX: usize = 1024 * 1024;
/// How long a poll waits for missed events, even if `wait_ms` is shorter.
const CATCH_UP_WAIT: Duration = Duration::from_secs(5);
/// Events that follow each other within this time are returned together.
const BATCH_WINDOW: Duration = Duration::from_millis(20);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PollParams {
    cursor: Option<String>,
    wait_ms: Option<u64>,
    device_id: Option<String>,
    presence: Option<PresenceChoice>,
    watch: Option<String>,
}

/// The last state sent for each user in `watch`, or `None` before the first.
struct WatchedStates(BTreeMap<String, Option<PresenceState>>);

impl WatchedStates {
    /// Records a `presence` event, and returns whether a state has changed during this poll.
    fn record(&mut self, json: &str) -> bool {
        let Ok((_, Event::Presence(presence))) = event::parse(json) else { return false };
        let before = self.0.get_mut(&presence.user_id).and_then(|it| it.replace(presence.state));
        before.is_some_and(|before| before != presence.state)
    }

    fn is_complete(&self) -> bool {
        self.0.values().all(Option::is_some)
    }
}

pub(crate) async fn poll(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, PollParams { cursor, wait_ms, device_id, presence, watch }): UserQuery<
        PollParams,
    >,
) -> Result<([(http::HeaderName, HeaderValue); 1], JsonResponse<PollResponse>), Refused> {
    let wait_ms = wait_ms.unwrap_or(WAIT_MS_DEFAULT);
    if wait_ms > WAIT_MS_MAX {
        return Err(Refused::bad_request(format!("wait_ms must be between 0 and {WAIT_MS_MAX}")));
    }
    let watch = watch_list(watch.as_deref())?;
    let from = cursor.map(|cursor| cursor::decode(&user.actor, &cursor, unix_ms())).transpose()?;
    let mut reader = Reader::begin(shared, user.claims, (device_id, presence), from).await?;
    let states = WatchedStates(watch.iter().map(|user| (user.to_string(), None)).collect());
    reader.watch(watch)?;
    let events = collect_events(&mut reader, states, Duration::from_millis(wait_ms)).await;
    let response = PollResponse { events, cursor: reader.cursor() };
    Ok(([(CACHE_CONTROL, HeaderValue::from_static("no-store"))], JsonResponse(response)))
}

async fn collect_events(
    reader: &mut Reader,
    mut states: WatchedStates,
    wait: Duration,
) -> Vec<Box<RawValue>> {
    let (mut events, mut bytes) = (Vec::new(), 0);
    let (mut presence_events, mut deadline) = (Vec::new(), Instant::now() + wait);
    let catch_up_deadline = Instant::now() + CATCH_UP_WAIT;
    while events.len() < EVENTS_MAX && bytes < BYTES_MAX {
        let next = timeout_at(deadline, std::future::poll_fn(|cx| reader.poll_next(cx))).await;
        match next {
            // Every new session gets a presence snapshot, which does not end the poll.
            Ok(Some(Next::Event { kind, json })) if kind == "presence" => {
                if states.record(&json) {
                    deadline = deadline.min(Instant::now() + BATCH_WINDOW);
                }
                presence_events.extend(RawValue::from_string(json).ok());
            }
            Ok(Some(Next::Event { kind, json })) if kind != "hello" => {
                bytes += json.len();
                events.extend(RawValue::from_string(json).ok());
                deadline = Instant::now() + BATCH_WINDOW;
            }
            // Skip `hello`, which every poll would repeat, and pings.
            Ok(Some(Next::Event { .. } | Next::Ping)) => {}
            // Keep waiting for missed events and for the snapshot, even past `wait_ms`.
            Err(_)
                if (reader.is_behind || !states.is_complete())
                    && events.is_empty()
                    && Instant::now() < catch_up_deadline =>
            {
                deadline = Instant::now() + BATCH_WINDOW;
            }
            Ok(None) | Err(_) => break,
        }
    }
    events.extend(presence_events);
    events
}
