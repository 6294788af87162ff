//! Reads a CONNECT, authenticates and admits it like any other session, and sends the CONNACK.

use std::sync::Arc;

use conversation::delivery::Settling;
use http::Extensions;
use mqtt_protocol_core::mqtt::packet as property;
use mqtt_protocol_core::mqtt::result_code::ConnectReasonCode as Reason;
use telemetry::requests::{MQTT, Outcome};
use tokio::time::timeout;
use wire::command::Refusal;
use wire::{DeviceId, ErrorCode};

use super::deliveries::{Deliveries, Source};
use super::link::Link;
use super::packet::encode::Properties;
use super::packet::{Connect, Decoder, Packet, Version};
use super::publishes::Publishes;
use super::pump::{self, AUTH_METHOD, CLOSE_TIMEOUT, State};
use super::stored::{Checkpoints, EXPIRY_MAX_S, Entry, Record};
use super::topics::Subscriptions;
use crate::admission::connections::Connection;
use crate::admission::pacing::RequestWeight;
use crate::admission::rates::RETRY_MIN;
use crate::admission::requests::OpensSession;
use crate::admission::{Endpoint, too_many_unauthenticated};
use crate::extract::authenticate::authenticate_token;
use crate::problem::Refused;
use crate::route::unavailable;
use crate::shared::Shared;
use crate::transport::reader::{Attached, OpenSession, Reader, Scope, bind_device};

const KEEP_ALIVE_MAX_S: u16 = 1_200;
/// The Maximum Packet Size that clients are given: the longest body, its topic and its properties.
const PACKET_BYTES: u32 = (wire::limits::BODY_BYTES + wire::limits::META_BYTES) as u32 + 1_024;
/// Maximum number of empty or control frames that may precede CONNECT on a WebSocket.
const WASTED_FRAMES_MAX: usize = 64;

/// A client that has not authenticated yet.
pub(super) struct Client {
    pub(super) connection: Arc<Connection>,
    /// The forwarded address, if the connection came through an HTTP proxy.
    pub(super) extensions: Extensions,
    /// Whether its address has too many unauthenticated connections.
    pub(super) is_rejected: bool,
}

/// The reason code of a CONNACK, and its cause.
struct Rejection(Reason, Refused);

impl Rejection {
    fn invalid(reason: Reason, detail: impl Into<String>) -> Self {
        Self(reason, Refused::bad_request(detail))
    }
}

impl From<Refused> for Rejection {
    fn from(refused: Refused) -> Self {
        let reason = match refused.code {
            ErrorCode::WrongZone | ErrorCode::Draining => Reason::UseAnotherServer,
            ErrorCode::RateLimited | ErrorCode::QuotaExceeded => Reason::QuotaExceeded,
            ErrorCode::Overloaded => Reason::ServerBusy,
            code if matches!(code.http_status(), 401 | 403) => Reason::NotAuthorized,
            _ => Reason::ServerUnavailable,
        };
        Self(reason, refused)
    }
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        Refused::from(refusal).into()
    }
}

/// Serves a connection until it is rejected, or its session runs in a task of its own.
pub(super) async fn accept(shared: Arc<Shared>, mut link: Link, client: Client) {
    let (connection, mut decoder) = (client.connection.clone(), Decoder::default());
    let first = tokio::select! {
        first = timeout(shared.env.limits.http_head_timeout, read_first(&mut link, &mut decoder)) => first,
        () = connection.evicted() => return,
    };
    let Ok(Some(first)) = first else { return };
    connection.wait_for_priority().await;
    let (timer, version) = (MQTT.start("connect"), decoder.version());
    let bytes_max = if let Packet::Connect(it) = &first { it.packet_bytes_max } else { None };
    let opened = match first {
        Packet::Connect(connect) => tokio::select! {
            opened = timeout(shared.env.limits.home_deadline, open(&shared, version, &connect, client)) => {
                opened.unwrap_or_else(|_| Err(unavailable().into()))
            }
            () = connection.evicted() => return,
        },
        _ => Err(Rejection::invalid(Reason::UnsupportedProtocolVersion, "unsupported version")),
    };
    match opened {
        Ok((state, connack)) => {
            timer.finish(Outcome::Ok);
            let session = pump::run(link, decoder, state, connack);
            shared.env.tasks.spawn_unboxed("mqtt session", session);
        }
        Err(Rejection(reason, refused)) => {
            timer.finish(refused.code.into());
            let mut properties = Properties::error(Some(refused.code), &refused.detail);
            if let Some(reference) = link.reference(&refused.alternatives) {
                properties.add(property::ServerReference::new(reference));
            }
            let build = |properties| version.connack(reason, false, properties);
            let connack = properties.fit(bytes_max.unwrap_or(u32::MAX), build);
            let closed = async {
                // MQTT has no retry delay, and many clients reconnect at once.
                if matches!(reason, Reason::NotAuthorized | Reason::QuotaExceeded) {
                    tokio::time::sleep(RETRY_MIN).await;
                }
                link.close(connack).await
            };
            tokio::select! {
                _ = timeout(CLOSE_TIMEOUT, closed) => {}
                () = connection.evicted() => {}
            }
        }
    }
}

/// Returns `None` if the stream ends or does not start with a CONNECT.
async fn read_first(link: &mut Link, decoder: &mut Decoder) -> Option<Packet> {
    let mut wasted = 0;
    while wasted < WASTED_FRAMES_MAX {
        if let Some((packet, _)) = decoder.next().ok()? {
            return Some(packet);
        }
        let (input, frames) = std::future::poll_fn(|cx| link.poll_read(cx)).await?;
        decoder.push(input);
        wasted += frames;
    }
    None
}

/// Returns the state of the new session and its CONNACK.
async fn open(
    shared: &Arc<Shared>,
    version: Version,
    connect: &Connect,
    Client { connection, mut extensions, is_rejected }: Client,
) -> Result<(State, Vec<u8>), Rejection> {
    if is_rejected {
        return Err(too_many_unauthenticated().into());
    }
    check(version, connect)?;
    extensions.insert(connection);
    extensions.insert(OpensSession::Upgraded);
    extensions.insert(RequestWeight::MQTT_SESSION);
    let headers = http::HeaderMap::new();
    let claims =
        authenticate_token(shared, Endpoint::Api, &connect.token, &headers, &extensions).await?;
    let client_id = Some(connect.client_id.clone()).filter(|id| !id.is_empty());
    let claims = bind_device(claims, client_id)
        .map_err(|refused| Rejection(Reason::ClientIdentifierNotValid, refused))?;
    let (open, attached) = OpenSession::begin(shared.clone(), claims).await?;
    let keep_alive_s = Some(connect.keep_alive_s).filter(|it| (1..=KEEP_ALIVE_MAX_S).contains(it));
    // The client's interval applies only once it has its CONNACK.
    open.session.mqtt.set_keep_alive(KEEP_ALIVE_MAX_S);
    let (state, is_resumed) = start(open, attached, connect).await?;
    let session = &state.deliveries.open().session;
    session.mark_alive(shared.env.now_ms());
    keep_alive_s.into_iter().for_each(|seconds| session.mqtt.set_keep_alive(seconds));
    metrics::counter!("hearth_sessions_started_total").increment(1);
    metrics::counter!("hearth_reconnects_total").increment(is_resumed.into());

    let mut properties = capabilities(shared);
    if keep_alive_s.is_none() {
        properties.add(property::ServerKeepAlive::new(KEEP_ALIVE_MAX_S));
    }
    if connect.expiry_s > EXPIRY_MAX_S {
        properties.add(property::SessionExpiryInterval::new(EXPIRY_MAX_S));
    }
    if connect.client_id.is_empty() {
        let assigned = session.actor.device.as_ref().map_or("", DeviceId::as_str);
        properties.add(property::AssignedClientIdentifier::new(assigned));
    }
    if connect.auth_method.is_some() {
        properties.add(property::AuthenticationMethod::new(AUTH_METHOD));
    }
    Ok((state, version.connack(Reason::Success, is_resumed, properties)))
}

/// Rejects the features that the edge does not offer.
fn check(version: Version, connect: &Connect) -> Result<(), Rejection> {
    let reject = |reason, detail: &str| Err(Rejection::invalid(reason, detail));
    if connect.auth_method.as_ref().is_some_and(|method| method != AUTH_METHOD) {
        return reject(Reason::BadAuthenticationMethod, "the method must be hearth-jwt");
    }
    if version == Version::V3 && connect.client_id.is_empty() && !connect.clean_start {
        return reject(Reason::ClientIdentifierNotValid, "a persistent session needs a client ID");
    }
    match &connect.will {
        Some(will) if will.topic.starts_with("c/") => {
            reject(Reason::TopicNameInvalid, "a will cannot post to a conversation")
        }
        Some(will) if version == Version::V5 && will.is_qos_2 => {
            reject(Reason::QosNotSupported, "the maximum QoS is 1")
        }
        Some(will) if version == Version::V5 && will.is_retained => {
            reject(Reason::RetainNotSupported, "retained messages are not supported")
        }
        Some(_) | None => Ok(()),
    }
}

fn capabilities(shared: &Shared) -> Properties {
    let mut properties = Properties::default();
    let receive_max = u16::try_from(shared.env.limits.requests_per_session).unwrap_or(u16::MAX);
    properties.add(property::ReceiveMaximum::new(receive_max));
    properties.add(property::MaximumPacketSize::new(PACKET_BYTES));
    properties.add(property::MaximumQos::new(1));
    properties.add(property::RetainAvailable::new(0));
    properties.add(property::SharedSubscriptionAvailable::new(0));
    properties.add(property::SubscriptionIdentifierAvailable::new(0));
    properties
}

/// Takes over the client ID, and resumes, replaces or deletes its stored session. Returns whether
/// a session was resumed.
async fn start(
    open: OpenSession,
    attached: Attached,
    connect: &Connect,
) -> Result<(State, bool), Rejection> {
    let (window, is_terse) = ((connect.receive_max, connect.packet_bytes_max), connect.is_terse);
    let live = |open: OpenSession| {
        open.session.outbox.settle(Settling::stop_waiting);
        let deliveries = Deliveries::new(Source::Live(open), Subscriptions::default(), window);
        State { deliveries, publishes: Publishes::default(), checkpoints: None, is_terse }
    };
    // No other connection can have a generated client ID.
    if !open.session.has_device_id && connect.expiry_s == 0 {
        return Ok((live(open), false));
    }
    let (mut entry, record) =
        Entry::claim(&open.shared, &open.session, !connect.clean_start).await?;
    let record = record.filter(|_| !connect.clean_start);
    if record.is_none() && connect.expiry_s == 0 {
        if entry.exists() {
            entry.store(None).await?;
        }
        return Ok((live(open), false));
    }
    if !entry.exists() {
        entry.make_room().await?;
    }
    let is_resumed = record.is_some();
    // A session that is still open has lost its edge, and with it the last deliveries.
    let may_repeat = record.as_ref().is_some_and(|it| it.is_open || it.is_client_ahead);
    let (subscriptions, from) = match record {
        Some(Record { subscriptions, position, .. }) => (subscriptions, Some(position)),
        None => Default::default(),
    };
    let includes = |id: &_| subscriptions.of_conversation(*id).is_some();
    let scope = Scope {
        includes: &includes,
        changed_max: usize::MAX,
        list: false,
        is_sync_unlimited: true,
        waits_for_homes: true,
        is_cursor_stored: true,
    };
    let source = Source::persistent(Reader::start(open, attached, from, scope).await?, may_repeat);
    let deliveries = Deliveries::new(source, subscriptions, window);
    let mut checkpoints = Box::new(Checkpoints::new(entry, connect.expiry_s));
    let record = pump::record(&deliveries, &checkpoints, true);
    checkpoints.begin(record).await?;
    let publishes = Publishes::default();
    Ok((State { deliveries, publishes, checkpoints: Some(checkpoints), is_terse }, is_resumed))
}
