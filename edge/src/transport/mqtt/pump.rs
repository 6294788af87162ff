//! The I/O loop of an MQTT session. It is polled by hand, so that an idle session stores only the
//! fields of [`Pump`].

mod ending;
mod subscribing;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use mqtt_protocol_core::mqtt::result_code::DisconnectReasonCode as Reason;
use telemetry::requests::MQTT;
use tokio::time::Sleep;
use wire::client::Request;
use wire::client::event::ErrorPayload;
use wire::client::request::RequestBody;
use wire::command::Refusal;

use super::deliveries::{Deliveries, Frame};
use super::link::Link;
use super::packet::{Decoder, Packet, Version, encode};
use super::publishes::Publishes;
use super::stored::{Checkpoints, Record};
use super::topics::Topic;
use crate::admission::pacing::{INBOUND_WEIGHT, LARGE_FRAME_BYTES};
use crate::client::{RESUMED_ELSEWHERE, Session};
use crate::outbox::Bound;
use crate::outbox::encoded::Encoded;
use crate::problem::internal;
use crate::session::requests::{TracedRequest, handle_request};
use crate::shared::Shared;
use crate::transport::flood::{Flood, throttle};
use ending::End;
use subscribing::Change;

/// The authentication method whose data is a token.
pub(super) const AUTH_METHOD: &str = "hearth-jwt";
/// The timeout for the last checkpoint, and for the last writes to the client.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// After the end of its input, a session gives up if no message finishes for this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The request ID of a re-authentication.
const AUTH_REQUEST: &str = "auth";
/// Maximum number of steps before yielding to other tasks.
const STEPS_PER_POLL: usize = 64;
/// Packets are coalesced into writes of about this size. At twice the size, reading pauses.
const WRITE_BYTES: usize = 16 * 1024;

/// The state of a session that CONNECT has set up.
pub(super) struct State {
    pub(super) deliveries: Deliveries,
    pub(super) publishes: Publishes,
    /// `None` unless the session is persistent.
    pub(super) checkpoints: Option<Box<Checkpoints>>,
    /// See [`Connect::is_terse`](super::packet::Connect::is_terse).
    pub(super) is_terse: bool,
}

struct Pump {
    shared: Arc<Shared>,
    session: Arc<Session>,
    link: Link,
    decoder: Decoder,
    state: State,
    /// Encoded packets that the link has not taken yet.
    out: Vec<u8>,
    /// Events that the outbox queues among the responses: the leaves since the stored cursor.
    early_events: VecDeque<Encoded>,
    /// A change of subscriptions. Reads and deliveries wait for it.
    change: Option<Box<Change>>,
    flood: Flood,
    read_pause: Timer,
    submit_pause: Timer,
    deliver_pause: Timer,
    /// Set when the input has ended. The session then only finishes the messages that it has read.
    input_end: Option<Box<End>>,
    /// Runs for [`RESPONSE_TIMEOUT`] from the end of the input, and from each later result. Before
    /// that, it limits how long a replaced connection is read.
    response_wait: Timer,
    /// Set once another connection has the client ID. This one only stores the messages that have
    /// already arrived.
    is_replaced: bool,
    is_write_closed: bool,
    /// Set by a wasted packet, after which other tasks run first.
    must_yield: bool,
}

#[derive(Clone, Copy)]
enum InputEnd {
    Disconnect,
    Lost,
}

#[derive(Default)]
struct Timer(Option<Pin<Box<Sleep>>>);

impl Timer {
    fn set(&mut self, delay: Option<Duration>) {
        if let Some(delay) = delay {
            self.0 = Some(Box::pin(tokio::time::sleep(delay)));
        }
    }

    fn is_running(&mut self, cx: &mut Context<'_>) -> bool {
        self.0.take_if(|sleep| sleep.as_mut().poll(cx).is_ready());
        self.0.is_some()
    }
}

/// Runs a session until it ends. `out` is its CONNACK.
pub(super) fn run(
    link: Link,
    decoder: Decoder,
    state: State,
    out: Vec<u8>,
) -> impl Future<Output = ()> + Send {
    let open = state.deliveries.open();
    let mut pump = Pump {
        shared: open.shared.clone(),
        session: open.session.clone(),
        link,
        decoder,
        state,
        out,
        early_events: VecDeque::new(),
        change: None,
        flood: Flood::default(),
        read_pause: Timer::default(),
        submit_pause: Timer::default(),
        deliver_pause: Timer::default(),
        input_end: None,
        response_wait: Timer::default(),
        is_replaced: false,
        is_write_closed: false,
        must_yield: false,
    };
    async move {
        let end = std::future::poll_fn(|cx| pump.poll(cx)).await;
        Box::pin(pump.close(end)).await;
    }
}

/// Returns the state of a persistent session for storing.
pub(super) fn record(deliveries: &Deliveries, checkpoints: &Checkpoints, is_open: bool) -> Record {
    let expires_ms = checkpoints.expires_ms(is_open);
    let position = deliveries.position().expect("only persistent sessions are stored");
    let subscriptions = deliveries.subscriptions.clone();
    let is_client_ahead = deliveries.is_client_ahead();
    Record { is_open, expires_ms, subscriptions, position, is_client_ahead }
}

impl Pump {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        self.session.outbox.register(cx);
        for _ in 0..STEPS_PER_POLL {
            match self.step(cx) {
                Err(end) => return Poll::Ready(end),
                Ok(false) => return Poll::Pending,
                Ok(true) if std::mem::take(&mut self.must_yield) => break,
                Ok(true) => {}
            }
        }
        if let Err(end) = self.poll_checkpoints(cx) {
            return Poll::Ready(end);
        }
        self.write(cx);
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Does a little of each kind of work. Returns whether there was any.
    fn step(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        // A rate limit responds at once, so its response is seen before the next message is submitted.
        self.take_responses()?;
        if let Some(close) = self.session.outbox.closing() {
            return Err(End::Closed(close));
        }
        if !self.is_replaced && self.session.mqtt.is_replaced() {
            self.hand_over();
            return Ok(true);
        }
        let publishes = &self.state.publishes;
        let may_wait = self.response_wait.is_running(cx);
        let is_finished = |end: &mut Box<End>| match **end {
            // A response may call for a retry, which the client will not make at QoS 0.
            End::Input(_) | End::Closed(_) => publishes.len() == 0 || !may_wait,
            // Without their PUBACKs, the client would send the earlier messages again.
            End::Rejected(..) | End::Unsaved(_) => publishes.len() == 0,
        };
        if let Some(end) = self.input_end.take_if(is_finished) {
            return Err(*end);
        }
        let has_read = self.read(cx).unwrap_or_else(|end| {
            self.input_end = Some(Box::new(end));
            self.response_wait.set(Some(RESPONSE_TIMEOUT));
            true
        });
        let has_worked = has_read | self.submit(cx) | self.deliver(cx);
        if self.state.deliveries.settle() {
            self.request_checkpoint(false);
        }
        if has_worked && self.out.len() < WRITE_BYTES {
            return Ok(true);
        }
        let is_saved = self.poll_checkpoints(cx)?;
        Ok(has_worked | self.poll_change(cx, is_saved) | self.write(cx))
    }

    fn take_responses(&mut self) -> Result<(), End> {
        while let Some(response) = self.session.outbox.take_response() {
            if !self.on_response(&response)? {
                self.early_events.push_back(response);
            }
        }
        let bytes_max =
            if self.state.is_terse { 0 } else { self.state.deliveries.packet_bytes_max };
        let version = self.decoder.version();
        // A PUBACK of version 3.1.1 has no reason code, so without `u` it would report a success.
        let closes_on_error = version == Version::V3
            && self.state.deliveries.subscriptions.get(Topic::User).is_none();
        if closes_on_error && self.state.publishes.stop_at_rejection() {
            self.input_end
                .get_or_insert_with(|| Box::new(End::Rejected(Reason::UnspecifiedError, None)));
        }
        while let Some(finished) = self.state.publishes.pop_finished() {
            self.response_wait.set(self.input_end.is_some().then_some(RESPONSE_TIMEOUT));
            if let Some(error) = finished.unreported_error(version) {
                metrics::counter!("hearth_mqtt_discarded_total").increment(1);
                if closes_on_error {
                    continue;
                }
                self.out.extend(self.state.deliveries.report(version, &error).unwrap_or_default());
            }
            self.out.extend(finished.puback(version, bytes_max).unwrap_or_default());
        }
        Ok(())
    }

    /// Handles a frame if it is the response to a request, and returns whether it is.
    fn on_response(&mut self, frame: &Encoded) -> Result<bool, End> {
        let json = frame.json();
        let Ok(Frame { kind, re: Some(re), payload, .. }) = serde_json::from_slice(&json) else {
            return Ok(false);
        };
        let refusal = || match serde_json::from_str(payload.get()) {
            Ok(ErrorPayload { code, message, retry_after_ms }) => {
                Refusal { code, message, retry_after_ms }
            }
            Err(_) => internal(),
        };
        match (&*re, &*kind) {
            (AUTH_REQUEST, "error") => {
                return Err(End::Rejected(Reason::NotAuthorized, Some(refusal())));
            }
            (AUTH_REQUEST, _) => self.out.extend(encode::auth(AUTH_METHOD)),
            (_, kind) => {
                let ack = (kind == "message.ack").then(|| serde_json::from_str(payload.get()).ok());
                let delay = self.state.publishes.complete(&re, ack.flatten().ok_or_else(refusal));
                if delay.is_some() {
                    // The queue keeps later messages behind this one, so the session need not.
                    self.session.mark_drained();
                }
                if self.is_queue_full() || self.input_end.is_some() {
                    // The client's pings are not being read.
                    self.session.mark_alive(self.shared.env.now_ms());
                }
                self.submit_pause.set(delay);
            }
        }
        Ok(true)
    }

    fn is_queue_full(&self) -> bool {
        self.state.publishes.len() > self.shared.env.limits.requests_per_session
    }

    /// Reads and handles one packet, unless backpressure applies. An error ends the input.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        if self.is_replaced && self.input_end.is_none() && !self.response_wait.is_running(cx) {
            return Err(End::Closed(RESUMED_ELSEWHERE));
        }
        if self.input_end.is_some()
            || self.change.is_some()
            || self.read_pause.is_running(cx)
            || self.is_queue_full()
            || self.out.len() >= 2 * WRITE_BYTES
        {
            return Ok(false);
        }
        let next = self.decoder.next().map_err(|reason| End::Rejected(reason, None))?;
        if let Some((packet, bytes)) = next {
            self.session.mark_alive(self.shared.env.now_ms());
            self.read_pause = Timer(throttle(&self.shared, &self.session, bytes, INBOUND_WEIGHT));
            let is_useful = self.handle(packet)?;
            self.count_wasted(usize::from(!is_useful) * (1 + bytes / LARGE_FRAME_BYTES));
            return Ok(true);
        }
        match self.link.poll_read(cx) {
            Poll::Ready(Some((input, wasted))) => {
                if self.decoder.is_discarding() {
                    self.session.mark_alive(self.shared.env.now_ms());
                    let bytes = input.len().max(LARGE_FRAME_BYTES);
                    self.read_pause = Timer(throttle(&self.shared, &self.session, bytes, 1));
                }
                self.decoder.push(input);
                self.count_wasted(wasted);
            }
            Poll::Ready(None) => return Err(End::Input(InputEnd::Lost)),
            Poll::Pending if self.is_replaced => return Err(End::Closed(RESUMED_ELSEWHERE)),
            Poll::Pending => {
                self.flood.mark_drained();
                self.session.mark_drained();
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the packet achieved anything.
    fn handle(&mut self, packet: Packet) -> Result<bool, End> {
        if self.is_replaced && !matches!(packet, Packet::Publish(_) | Packet::Disconnect { .. }) {
            return Ok(false);
        }
        match packet {
            Packet::Publish(publish) => {
                return Ok(self.state.publishes.push(self.decoder.version(), &publish));
            }
            Packet::Puback(id) => return Ok(self.state.deliveries.acknowledge(id)),
            Packet::Subscribe { id, filters } => self.subscribe(id, filters),
            Packet::Unsubscribe { id, filters } => self.unsubscribe(id, &filters),
            Packet::Ping => {
                self.out.extend(encode::PINGRESP);
                return Ok(false);
            }
            Packet::Auth { token } => {
                let (id, body) = (Some(AUTH_REQUEST.to_owned()), RequestBody::RenewToken { token });
                let request = TracedRequest {
                    request: Request { id, body },
                    parent: None,
                    predecessor: None,
                };
                handle_request(&self.shared.sessions, &self.session, request, false, &MQTT);
                return Ok(false);
            }
            Packet::Disconnect { expiry_s } => {
                if let (Some(checkpoints), Some(expiry_s)) = (&mut self.state.checkpoints, expiry_s)
                {
                    checkpoints.set_expiry(expiry_s);
                }
                return Err(End::Input(InputEnd::Disconnect));
            }
            Packet::Connect(_) | Packet::UnknownVersion => {
                return Err(End::Rejected(Reason::ProtocolError, None));
            }
        }
        Ok(true)
    }

    /// Submits one message.
    fn submit(&mut self, cx: &mut Context<'_>) -> bool {
        if self.submit_pause.is_running(cx) {
            return false;
        }
        let Some(request) = self.state.publishes.next_request() else {
            return false;
        };
        // The edge paces these requests itself, so one over the rate limit is no sign of a flood.
        handle_request(&self.shared.sessions, &self.session, request, false, &MQTT);
        true
    }

    /// Publishes one event.
    fn deliver(&mut self, cx: &mut Context<'_>) -> bool {
        if self.input_end.is_some()
            || self.is_replaced
            || self.is_write_closed
            || self.change.is_some()
            || self.deliver_pause.is_running(cx)
            || !self.state.deliveries.has_room()
            || self.out.len() >= WRITE_BYTES
        {
            return false;
        }
        let mut event = self.early_events.pop_front();
        if event.is_none() {
            self.early_events = VecDeque::new();
            event = self.session.outbox.take_event(Bound::new(&self.shared.env.limits));
        }
        let Some(event) = event else { return false };
        if let Some(packet) = self.state.deliveries.deliver(self.decoder.version(), &event) {
            self.deliver_pause = Timer(throttle(&self.shared, &self.session, packet.len(), 1));
            self.out.extend(packet);
        }
        true
    }

    /// Returns whether the link has taken the buffered packets.
    fn write(&mut self, cx: &mut Context<'_>) -> bool {
        let had_packets = !self.out.is_empty();
        if !self.is_write_closed {
            let written = self.link.poll_write(cx, &mut self.out);
            if self.link.take_progress() || written.is_ready() {
                self.session.clear_stall();
            }
            match written {
                Poll::Pending => self.session.mark_stalled(self.shared.env.now_ms()),
                // The input may still hold acknowledgements and messages.
                Poll::Ready(result) => self.is_write_closed = result.is_err(),
            }
        }
        if self.is_write_closed {
            self.out = Vec::new();
        }
        had_packets && self.out.is_empty()
    }

    fn count_wasted(&mut self, frames: usize) {
        if frames > 0 {
            self.must_yield = true;
            let now_ms = self.shared.env.now_ms();
            self.read_pause.set(self.flood.charge(&self.shared, &self.session, frames, now_ms));
        }
    }

    fn request_checkpoint(&mut self, is_urgent: bool) {
        if let Some(checkpoints) = &mut self.state.checkpoints {
            checkpoints.request(is_urgent);
        }
    }

    /// Returns whether the stored session is up to date.
    fn poll_checkpoints(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        let State { deliveries, checkpoints: Some(checkpoints), .. } = &mut self.state else {
            return Ok(true);
        };
        match checkpoints.poll(cx, |it| record(deliveries, it, true)) {
            Poll::Ready(result) => result.map(|()| true).map_err(End::Unsaved),
            Poll::Pending => Ok(false),
        }
    }
}
