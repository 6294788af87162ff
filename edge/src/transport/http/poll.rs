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
use wire::codec;
use wire::command::Actor;

use super::cursor::{self, Digest, PollState};
use super::signals::Signals;
use super::{Next, Reader, watch_list};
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
    #[serde(default)]
    list: bool,
}

/// The presence of the users in `watch`.
struct WatchedStates {
    actor: Actor,
    /// The last state sent for each user, or `None` before the first.
    states: BTreeMap<String, Option<PresenceState>>,
    /// The digest of the states that the client had after its previous poll.
    previous: Option<Digest>,
}

impl WatchedStates {
    /// Records a `presence` event, and returns whether a state has changed during this poll or
    /// since the previous one.
    fn record(&mut self, json: &str) -> bool {
        let Ok((_, Event::Presence(presence))) = event::parse(json) else { return false };
        let Some(state) = self.states.get_mut(&presence.user_id) else { return false };
        match state.replace(presence.state) {
            Some(before) => before != presence.state,
            None => self.previous.is_some() && self.is_complete() && self.digest() != self.previous,
        }
    }

    fn is_complete(&self) -> bool {
        self.states.values().all(Option::is_some)
    }

    /// Returns the digest of the states that the client has after this poll.
    fn digest(&self) -> Option<Digest> {
        let has_sent_none = self.states.values().all(Option::is_none);
        if self.states.is_empty() || (has_sent_none && self.previous.is_some()) {
            return self.previous;
        }
        let mut fields = Vec::new();
        codec::write(&self.states, &mut fields);
        Some(cursor::digest(&self.actor, &fields))
    }
}

pub(crate) async fn poll(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, PollParams { cursor, wait_ms, device_id, presence, watch, list }): UserQuery<
        PollParams,
    >,
) -> Result<([(http::HeaderName, HeaderValue); 1], JsonResponse<PollResponse>), Refused> {
    let wait_ms = wait_ms.unwrap_or(WAIT_MS_DEFAULT);
    if wait_ms > WAIT_MS_MAX {
        return Err(Refused::bad_request(format!("wait_ms must be between 0 and {WAIT_MS_MAX}")));
    }
    let watch = watch_list(watch.as_deref())?;
    let from = cursor.map(|cursor| cursor::decode(&user.actor, &cursor, unix_ms())).transpose()?;
    let (from, previous) = from.unzip();
    let PollState { signals, mut parked, presence: previous, device_ms } =
        previous.unwrap_or_default();
    let signals = from.is_some().then_some(signals);
    let mut claims = user.claims;
    if let Some(device_ms) = device_ms {
        // A cursor can be forged, so it may only make the credential older. A token that was issued
        // after the removal signs the device in again.
        claims.issued.device_ms = claims.issued.device_ms.min(device_ms.max(claims.issued.user_ms));
    }
    let device_ms = Some(claims.issued.device_ms);
    let mut reader = Reader::begin(shared, claims, (device_id, presence), from, list).await?;
    let states = watch.iter().map(|user| (user.to_string(), None)).collect();
    let mut states = WatchedStates { actor: user.actor, states, previous };
    reader.watch(watch)?;
    parked = parked.filter(|id| reader.open.shared.sessions.is_parked(&states.actor, *id));
    let had_parked = parked.is_some();
    let mut signals = Signals::begin(&mut reader, signals, had_parked);
    let wait = Duration::from_millis(wait_ms);
    let events =
        collect_events(&mut reader, &mut signals, &mut states, &mut parked, wait, list).await;
    // Until a poll has caught up, the earlier parked session keeps collecting.
    let has_receipts = had_parked || !signals.is_recovering();
    if parked.is_none() && has_receipts && !reader.is_behind && !reader.is_removal_reported {
        reader.open.is_parked = true;
        parked = Some(reader.open.shared.sessions.park(&reader.open.session));
    }
    let cursor = reader.cursor(PollState {
        signals: signals.cursor,
        parked,
        presence: states.digest(),
        device_ms,
    });
    let response = PollResponse { events, cursor };
    Ok(([(CACHE_CONTROL, HeaderValue::from_static("no-store"))], JsonResponse(response)))
}

async fn collect_events(
    reader: &mut Reader,
    signals: &mut Signals,
    states: &mut WatchedStates,
    parked: &mut Option<u64>,
    wait: Duration,
    with_hello: bool,
) -> Vec<Box<RawValue>> {
    let (mut events, mut missed, mut bytes) = (Vec::<String>::new(), Vec::new(), 0);
    let (mut presence_events, mut deadline) = (Vec::new(), Instant::now() + wait);
    let catch_up_deadline = Instant::now() + CATCH_UP_WAIT;
    let needs_receipts = parked.is_none();
    // The cursor cannot point between two recovered signals, so they are returned together.
    while (events.len() < EVENTS_MAX && bytes < BYTES_MAX) || signals.has_recovered() {
        // A session receives no signals while it catches up, so the parked one is needed until then.
        if let Some(id) = parked.take_if(|_| !reader.is_behind) {
            missed = missed_events(reader, signals, id);
            // While both sessions were attached, they received identical frames.
            events.retain(|json| !missed.contains(json));
            events.extend_from_slice(&missed);
            if !missed.is_empty() {
                deadline = Instant::now() + BATCH_WINDOW;
            }
        }
        let next =
            timeout_at(deadline, std::future::poll_fn(|cx| signals.poll_next(reader, cx))).await;
        match next {
            // Every new session gets a presence snapshot, which ends the poll only if it differs.
            Ok(Some(Next::Event { kind, json })) if kind == "presence" => {
                if states.record(&json) {
                    deadline = deadline.min(Instant::now() + BATCH_WINDOW);
                }
                presence_events.push(json);
            }
            Ok(Some(Next::Event { kind, json }))
                if (with_hello || kind != "hello") && !missed.contains(&json) =>
            {
                bytes += json.len();
                events.push(json);
                deadline = Instant::now() + BATCH_WINDOW;
            }
            // Skip `hello`, which every poll would repeat, duplicates and pings.
            Ok(Some(Next::Event { .. } | Next::Ping | Next::CaughtUp)) => {}
            // Keep waiting for missed events and for the snapshot, even past `wait_ms`.
            Err(_)
                if (reader.is_behind || !states.is_complete())
                    && events.is_empty()
                    && Instant::now() < catch_up_deadline =>
            {
                deadline = Instant::now() + BATCH_WINDOW;
            }
            // The recovery has its own timeout. Profiles alone do not delay other events.
            Err(_)
                if !reader.is_behind
                    && signals.is_recovering()
                    && (needs_receipts || events.is_empty()) =>
            {
                deadline = Instant::now() + BATCH_WINDOW;
            }
            Ok(None) | Err(_) => break,
        }
    }
    if !reader.is_removal_reported {
        events.extend(presence_events);
    }
    events.into_iter().filter_map(|json| RawValue::from_string(json).ok()).collect()
}

/// Returns the events that a parked session has collected since the previous poll.
fn missed_events(reader: &mut Reader, signals: &mut Signals, parked: u64) -> Vec<String> {
    let frames = reader.open.shared.sessions.unpark(&reader.open.session, parked);
    let json = |frame| match reader.process_frame(frame).filter(|next| signals.admit(next))? {
        Next::Event { json, .. } => Some(json),
        Next::Ping | Next::CaughtUp => None,
    };
    frames.iter().filter_map(json).collect()
}
