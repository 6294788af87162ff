//! `GET /v1/events`: server-sent events (HTML, section 9.2). `Last-Event-ID` is the cursor.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse as _, Response};
use futures_util::stream;
use http::header::CACHE_CONTROL;
use http::{HeaderMap, HeaderName, HeaderValue};
use rand::Rng as _;
use serde::Deserialize;
use tasks::clock::unix_ms;
use wire::client::request::PresenceChoice;

use super::signals::Signals;
use super::{Next, Reader, cursor, watch_list};
use crate::extract::UserQuery;
use crate::problem::Refused;
use crate::shared::Shared;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Disables response buffering in nginx and compatible proxies.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// The range of the random reconnect delay, which keeps clients from reconnecting together.
const RETRY_MS: std::ops::Range<u64> = 500..2_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EventsParams {
    device_id: Option<String>,
    presence: Option<PresenceChoice>,
    watch: Option<String>,
    #[serde(default)]
    list: bool,
}

pub(crate) async fn events(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, EventsParams { device_id, presence, watch, list }): UserQuery<EventsParams>,
    headers: HeaderMap,
) -> Result<Response, Refused> {
    let watch = watch_list(watch.as_deref())?;
    let last = headers.get(LAST_EVENT_ID).filter(|last| !last.is_empty());
    let from =
        last.map(|last| cursor::decode(&user.actor, last.to_str().unwrap_or("?"), unix_ms()));
    let (from, signals) = from.transpose()?.map(|(from, state)| (from, state.signals)).unzip();
    let mut reader = Reader::begin(shared, user.claims, (device_id, presence), from, list).await?;
    reader.watch(watch)?;
    let signals = Signals::begin(&mut reader, signals, false);
    metrics::counter!("hearth_sessions_started_total").increment(1);
    metrics::counter!("hearth_reconnects_total").increment(u64::from(last.is_some()));
    let mut retry = Some(Duration::from_millis(rand::rng().random_range(RETRY_MS)));
    let events = stream::unfold((reader, signals), move |(mut reader, mut signals)| {
        let retry = retry.take();
        async move {
            let event = loop {
                let next = std::future::poll_fn(|cx| signals.poll_next(&mut reader, cx)).await?;
                if let Some(event) = encode(next, &reader, &signals) {
                    break event;
                }
            };
            let event = retry.into_iter().fold(event, Event::retry);
            Some((Ok::<_, Infallible>(event), (reader, signals)))
        }
    });
    let mut response = Sse::new(events).into_response();
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    headers.insert(BUFFERING, HeaderValue::from_static("no"));
    Ok(response)
}

fn encode(next: Next, reader: &Reader, signals: &Signals) -> Option<Event> {
    match next {
        Next::Ping => Some(Event::default().comment("still here")),
        Next::CaughtUp => None,
        Next::Event { kind, json } => {
            // A carriage return can only be whitespace in a message's `meta`, and would end the SSE
            // line.
            let json = if json.contains('\r') { json.replace('\r', " ") } else { json };
            let signals = signals.cursor.clone();
            let id = reader.cursor(cursor::PollState { signals, ..Default::default() });
            Some(Event::default().id(id).event(kind).data(json))
        }
    }
}
