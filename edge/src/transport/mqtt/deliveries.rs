//! Publishes a session's events to its subscriptions, and tracks their acknowledgement.
//!
//! A persistent session has two cursors: its reader's advances when an event is sent, and the stored
//! one when the event and all earlier ones are acknowledged.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use conversation::delivery::cursor::{ChangeAt, Tracker};
use mqtt_protocol_core::mqtt::packet::ContentType;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tasks::clock::unix_ms;
use wire::client::event::ReceiptKind;
use wire::command::Actor;
use wire::{ConversationId, Era};

use super::forwarded::{Forwarded, MqttMeta};
use super::packet::Version;
use super::packet::encode::Properties;
use super::topics::{Options, Subscriptions, Topic};
use crate::outbox::encoded::Encoded;
use crate::transport::reader::{Advance, OpenSession, Payload, Position, Reader};

/// Maximum number of unacknowledged deliveries, unless the client asks for fewer.
const WINDOW: u16 = 64;
/// Maximum number of events that wait for an earlier one to be acknowledged.
const UNSETTLED_MAX: usize = 256;
/// The Receive Maximum that libmosquitto sends by default. Most other clients send none.
const MOSQUITTO_RECEIVE_MAX: u16 = 20;
/// In the first byte of a PUBLISH (section 3.3.1.1).
const DUP_FLAG: u8 = 0x08;

pub(super) enum Source {
    /// A session that ends with its connection.
    Live(OpenSession),
    Persistent(Box<Cursors>),
}

pub(super) struct Cursors {
    reader: Reader,
    acknowledged: Tracker,
    era: Era,
    /// Whether an earlier connection may have delivered the next event. Ends with the catch-up.
    may_repeat: bool,
}

impl Source {
    pub(super) fn persistent(reader: Reader, may_repeat: bool) -> Self {
        let (acknowledged, era) = (reader.tracker.clone(), reader.era);
        Self::Persistent(Box::new(Cursors { reader, acknowledged, era, may_repeat }))
    }

    fn may_repeat(&self) -> bool {
        matches!(self, Self::Persistent(cursors) if cursors.may_repeat)
    }
}

pub(super) struct Deliveries {
    source: Source,
    pub(super) subscriptions: Subscriptions,
    unsettled: VecDeque<Unsettled>,
    /// The free slots of the window of unacknowledged deliveries.
    quota: u16,
    last_packet_id: u16,
    is_mosquitto: bool,
    /// The client's Maximum Packet Size.
    pub(super) packet_bytes_max: u32,
}

/// An event that the stored cursor has not passed yet.
struct Unsettled {
    /// `None` once it is acknowledged, or if it needs no acknowledgement.
    packet_id: Option<u16>,
    step: Option<Step>,
    is_published: bool,
    /// The message for which the acknowledgement counts as a delivery receipt.
    receipt: Option<(ConversationId, u64)>,
}

/// The effect of an event on the cursor.
enum Step {
    Change(ConversationId, ChangeAt),
    CaughtUp(Era),
}

/// A frame from the outbox.
#[derive(Deserialize)]
pub(super) struct Frame<'a> {
    #[serde(borrow, rename = "type")]
    pub(super) kind: Cow<'a, str>,
    conversation_id: Option<ConversationId>,
    #[serde(borrow)]
    pub(super) re: Option<Cow<'a, str>>,
    #[serde(borrow)]
    pub(super) payload: &'a RawValue,
}

/// The fields of an event's payload.
struct Fields<'a>(BTreeMap<&'a str, &'a RawValue>);

impl Fields<'_> {
    /// Returns the value of a string, or else the field's JSON.
    fn text(&self, name: &str) -> Option<String> {
        let json = self.0.get(name)?.get();
        Some(serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()))
    }

    fn parse<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str::<Option<T>>(self.0.get(name)?.get()).ok()?
    }

    fn position(&self) -> Payload {
        let [ver, epoch, ts_ms] = ["ver", "epoch", "ts_ms"].map(|name| self.parse(name));
        Payload { ver, epoch, ts_ms, code: self.parse("code"), listing: self.parse("listing") }
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.text(name).is_some_and(|text| text == value)
    }
}

impl Deliveries {
    pub(super) fn new(
        source: Source,
        subscriptions: Subscriptions,
        (receive_max, packet_bytes_max): (Option<u16>, Option<u32>),
    ) -> Self {
        Self {
            source,
            subscriptions,
            unsettled: VecDeque::new(),
            quota: receive_max.map_or(WINDOW, |max| max.min(WINDOW)),
            // A late PUBACK from the previous connection should match no new delivery.
            last_packet_id: rand::random(),
            is_mosquitto: receive_max == Some(MOSQUITTO_RECEIVE_MAX),
            packet_bytes_max: packet_bytes_max.unwrap_or(u32::MAX),
        }
    }

    /// Returns whether the client looks like `mosquitto_pub`, which does not identify itself.
    pub(super) fn is_mosquitto_pub(&self) -> bool {
        self.is_mosquitto && self.subscriptions == Subscriptions::default()
    }

    pub(super) fn open(&self) -> &OpenSession {
        match &self.source {
            Source::Live(open) => open,
            Source::Persistent(cursors) => &cursors.reader.open,
        }
    }

    /// Returns the position up to which the client of a persistent session has everything.
    pub(super) fn position(&self) -> Option<Position> {
        let Source::Persistent(cursors) = &self.source else { return None };
        Some((cursors.acknowledged.cursor(), cursors.era))
    }

    /// Returns whether the client may have received an event after [`Self::position`].
    pub(super) fn is_client_ahead(&self) -> bool {
        self.source.may_repeat() || self.unsettled.iter().any(|it| it.is_published)
    }

    pub(super) fn has_room(&self) -> bool {
        self.quota > 0 && self.unsettled.len() < UNSETTLED_MAX
    }

    /// Returns the PUBLISH for an event, unless the client does not get it.
    pub(super) fn deliver(&mut self, version: Version, frame: &Encoded) -> Option<Vec<u8>> {
        let json = frame.json();
        let frame: Frame<'_> = serde_json::from_slice(&json).ok()?;
        let fields = Fields(serde_json::from_str(frame.payload.get()).ok()?);
        let step = match &mut self.source {
            Source::Live(_) => None,
            Source::Persistent(cursors) => {
                let reader = &mut cursors.reader;
                match reader.advance(&frame.kind, frame.conversation_id, fields.position())? {
                    Advance::Event(change) => change.map(|(id, at)| Step::Change(id, at)),
                    Advance::CaughtUp => {
                        cursors.may_repeat &= !reader.is_complete();
                        reader.is_complete().then_some(Step::CaughtUp(reader.era))
                    }
                }
            }
        };
        let mut event = Unsettled { packet_id: None, step, is_published: false, receipt: None };
        let packet = self.publish(version, &json, &frame, &fields, &mut event);
        if event.packet_id.is_some() || event.step.is_some() {
            self.unsettled.push_back(event);
        }
        packet
    }

    /// Returns the PUBLISH of an `error` frame on `u`, if the client has subscribed to that. It has
    /// QoS 0, so that it never waits for the window.
    pub(super) fn report(&self, version: Version, error: &Encoded) -> Option<Vec<u8>> {
        self.subscriptions.get(Topic::User)?;
        let (_, properties) = describe("error", &Fields(BTreeMap::new()), None);
        let packet = version.publish("u", None, &error.json(), properties);
        (packet.len() <= self.packet_bytes_max as usize).then_some(packet)
    }

    fn publish(
        &mut self,
        version: Version,
        json: &[u8],
        frame: &Frame<'_>,
        fields: &Fields<'_>,
        event: &mut Unsettled,
    ) -> Option<Vec<u8>> {
        let (topic, options) = self.route(frame, fields)?;
        let forwarded = match fields.parse("meta") {
            Some(MqttMeta { mqtt }) => {
                let age_ms = fields.parse("ts_ms").map(|ts_ms| unix_ms().saturating_sub(ts_ms));
                Some(mqtt.aged(age_ms.unwrap_or(0))?)
            }
            None => None,
        };
        let packet_id = options.is_acknowledged.then(|| self.next_packet_id());
        let mut packet = match version {
            Version::V3 => version.publish(&topic, packet_id, json, Properties::default()),
            Version::V5 => {
                let (body, properties) = describe(&frame.kind, fields, forwarded);
                let payload = body.as_ref().map_or(json, String::as_bytes);
                version.publish(&topic, packet_id, payload, properties)
            }
        };
        // The standard has the server discard a packet that is too large (section 3.1.2.11.4).
        if packet.len() > self.packet_bytes_max as usize {
            return None;
        }
        if packet_id.is_some() && self.source.may_repeat() {
            packet[0] |= DUP_FLAG;
        }
        (event.packet_id, event.is_published) = (packet_id, true);
        self.quota -= u16::from(packet_id.is_some());
        if frame.kind == "message.new" {
            let seq = fields.parse("seq");
            event.receipt = frame.conversation_id.zip(seq).filter(|_| packet_id.is_some());
        }
        Some(packet)
    }

    /// Returns the topic of an event and the subscription that matches it.
    fn route(&self, frame: &Frame<'_>, fields: &Fields<'_>) -> Option<(String, Options)> {
        let Actor { user, device, .. } = &self.open().session.actor;
        let of_user = || Some(("u".to_owned(), self.subscriptions.get(Topic::User)?));
        let of_conversation = || {
            let id = frame.conversation_id?;
            Some((format!("c/{id}"), self.subscriptions.of_conversation(id)?))
        };
        let is_local = || {
            let is_device = device.as_ref().is_some_and(|it| fields.is("device_id", it.as_str()));
            is_device && fields.is("sender", user.as_str())
        };
        match &*frame.kind {
            "hello" | "goaway" | "behind" | "sync.done" | "error" | "typing" | "presence" => None,
            // Every acknowledged message would echo as a receipt.
            "receipt" if fields.is("user_id", user.as_str()) && fields.is("kind", "delivered") => {
                None
            }
            "conversation.joined" | "conversation.left" => of_user().or_else(of_conversation),
            "conversation.settings" | "thread.updated" => of_user(),
            _ if frame.conversation_id.is_none() => of_user(),
            _ => of_conversation().filter(|(_, options)| !(options.no_local && is_local())),
        }
    }

    fn next_packet_id(&mut self) -> u16 {
        loop {
            self.last_packet_id = self.last_packet_id.wrapping_add(1).max(1);
            if self.unsettled.iter().all(|it| it.packet_id != Some(self.last_packet_id)) {
                return self.last_packet_id;
            }
        }
    }

    /// Handles a PUBACK. Returns whether it belongs to a delivery.
    pub(super) fn acknowledge(&mut self, packet_id: u16) -> bool {
        let event = self.unsettled.iter_mut().find(|it| it.packet_id == Some(packet_id));
        let Some(event) = event else { return false };
        event.packet_id = None;
        self.quota += 1;
        true
    }

    /// Advances the stored cursor past the acknowledged events, and sends their receipts. Returns
    /// whether the new position needs a checkpoint.
    pub(super) fn settle(&mut self) -> bool {
        let mut is_dirty = false;
        while self.unsettled.front().is_some_and(|first| first.packet_id.is_none())
            && let Some(Unsettled { step, is_published, receipt, .. }) = self.unsettled.pop_front()
        {
            if let Some((id, seq)) = receipt {
                let OpenSession { shared, session, .. } = self.open();
                shared.dispatcher.send_receipt(session, id, ReceiptKind::Delivered, seq);
            }
            let (Source::Persistent(cursors), Some(step)) = (&mut self.source, step) else {
                continue;
            };
            match step {
                Step::Change(id, change) => {
                    cursors.acknowledged.send(&id, change);
                    is_dirty |= is_published;
                }
                Step::CaughtUp(era) => {
                    cursors.acknowledged.caught_up();
                    cursors.era = era;
                }
            }
        }
        if self.unsettled.is_empty() {
            // An idle session holds no memory.
            self.unsettled = VecDeque::new();
        }
        is_dirty
    }
}

/// Returns the payload and properties of an event in version 5. An event without a text has no
/// payload of its own, and is sent as its JSON envelope.
fn describe(
    kind: &str,
    fields: &Fields<'_>,
    forwarded: Option<Forwarded>,
) -> (Option<String>, Properties) {
    let body = fields.text("body").filter(|_| !fields.0.contains_key("ciphertext"));
    let mut properties = Properties::default();
    properties.add_user("type", kind);
    for name in fields.0.keys().copied() {
        let is_position = matches!(name, "seq" | "ver" | "epoch" | "sender");
        let is_mapped = name == "body" || (name == "meta" && forwarded.is_some());
        if (is_position || (body.is_some() && !is_mapped))
            && let Some(value) = fields.text(name)
        {
            properties.add_user(name, &value);
        }
    }
    // An envelope has its own content type, and contains the `meta`.
    let forwarded = forwarded.filter(|_| body.is_some()).unwrap_or_default();
    let is_field = |name: &str| fields.0.contains_key(name);
    forwarded.add_to(&mut properties, fields.text("client_msg_id"), is_field);
    if body.is_none() {
        properties.add(ContentType::new("application/json"));
    }
    (body, properties)
}
