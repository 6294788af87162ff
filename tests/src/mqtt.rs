//! A raw MQTT client of both versions. It shares no code with the edge's codec.

use std::collections::{BTreeMap, VecDeque};

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::HANG_TIMEOUT;

pub const CONNACK: u8 = 2;
pub const PUBLISH: u8 = 3;
pub const PUBACK: u8 = 4;
pub const SUBACK: u8 = 9;
pub const UNSUBACK: u8 = 11;
pub const PINGRESP: u8 = 13;
pub const DISCONNECT: u8 = 14;
pub const AUTH: u8 = 15;
/// The protocol levels of 3.1.1 and 5.
pub const VERSIONS: [u8; 2] = [4, 5];

/// The contents of a CONNECT.
#[derive(Clone, Debug, Default)]
pub struct Connect {
    pub version: u8,
    pub client_id: String,
    pub token: String,
    /// Resumes a stored session, and keeps it for an hour in version 5.
    pub is_persistent: bool,
    pub keep_alive_s: u16,
    pub will_topic: Option<String>,
    /// Further encoded properties.
    pub properties: Vec<u8>,
}

impl Connect {
    #[must_use]
    pub fn new(version: u8, client_id: &str, token: &str) -> Self {
        Self { version, client_id: client_id.into(), token: token.into(), ..Self::default() }
    }

    #[must_use]
    pub fn persistent(self) -> Self {
        Self { is_persistent: true, ..self }
    }

    /// Version 5 omits the user name, which version 3.1.1 requires beside a password.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let is_v5 = self.version == 5;
        let flags = if is_v5 { 0x40 } else { 0xc0 }
            | if self.is_persistent { 0 } else { 0x02 }
            | if self.will_topic.is_some() { 0x04 } else { 0 };
        let mut body = [&string("MQTT")[..], &[self.version, flags]].concat();
        body.extend(self.keep_alive_s.to_be_bytes());
        let expiry: &[u8] = if self.is_persistent { &[0x11, 0, 0, 0x0e, 0x10] } else { &[] };
        body.extend(properties(self.version, &[expiry, &self.properties].concat()));
        body.extend(string(&self.client_id));
        if let Some(topic) = &self.will_topic {
            body.extend([properties(self.version, &[]), string(topic), string("gone")].concat());
        }
        if !is_v5 {
            body.extend(string("ignored"));
        }
        body.extend(string(&self.token));
        packet(0x10, &body)
    }
}

/// Encodes a string or binary data.
#[must_use]
pub fn string(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

/// Encodes a packet from its first byte and its body.
#[must_use]
pub fn packet(first_byte: u8, body: &[u8]) -> Vec<u8> {
    [&[first_byte][..], &with_length(body)].concat()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    let (mut encoded, mut len) = (Vec::new(), bytes.len());
    while len >= 0x80 {
        encoded.push((len & 0x7f) as u8 | 0x80);
        len >>= 7;
    }
    [&encoded[..], &[len as u8], bytes].concat()
}

fn properties(version: u8, encoded: &[u8]) -> Vec<u8> {
    if version == 5 { with_length(encoded) } else { Vec::new() }
}

/// Encodes a PUBLISH. `flags` holds DUP, QoS and RETAIN.
#[must_use]
pub fn publish(
    (version, flags, id): (u8, u8, u16),
    topic: &str,
    encoded_properties: &[u8],
    payload: &[u8],
) -> Vec<u8> {
    let id = if flags & 0x06 == 0 { Vec::new() } else { id.to_be_bytes().to_vec() };
    let body = [string(topic), id, properties(version, encoded_properties), payload.to_vec()];
    packet(0x30 | flags, &body.concat())
}

/// Encodes a SUBSCRIBE with one options byte for each filter.
#[must_use]
pub fn subscribe(version: u8, filters: &[(&str, u8)]) -> Vec<u8> {
    let mut body = [vec![0xff, 0xff], properties(version, &[])].concat();
    for (filter, options) in filters {
        body.extend([string(filter), vec![*options]].concat());
    }
    packet(0x82, &body)
}

/// A packet from the edge.
#[derive(Clone, Debug, Default)]
pub struct Packet {
    pub kind: u8,
    pub id: Option<u16>,
    /// The reason or return code of CONNACK, PUBACK, DISCONNECT and AUTH.
    pub reason: u8,
    pub is_resumed: bool,
    pub is_dup: bool,
    pub topic: String,
    /// User properties by name, and the others by their identifier in hex, such as `0x1c`.
    pub properties: BTreeMap<String, String>,
    pub payload: Vec<u8>,
}

impl Packet {
    fn decode(version: u8, first_byte: u8, mut body: &[u8]) -> Self {
        let (kind, body) = (first_byte >> 4, &mut body);
        let mut packet = Self { kind, ..Self::default() };
        packet.is_resumed = kind == CONNACK && number(body, 1) == 1;
        if kind == PUBLISH {
            packet.topic = text(body);
            packet.is_dup = first_byte & 0x08 != 0;
        }
        if matches!(kind, PUBACK | SUBACK | UNSUBACK) || (kind == PUBLISH && first_byte & 6 != 0) {
            packet.id = Some(number(body, 2) as u16);
        }
        if matches!(kind, CONNACK | PUBACK | DISCONNECT | AUTH) && !body.is_empty() {
            packet.reason = number(body, 1) as u8;
        }
        if version == 5 && !body.is_empty() {
            let mut len = 0;
            for shift in (0..).step_by(7) {
                let byte = number(body, 1);
                len |= (byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
            }
            let rest = &mut body.split_off(..len).unwrap();
            while !rest.is_empty() {
                let id = number(rest, 1);
                let name = if id == 0x26 { text(rest) } else { format!("{id:#04x}") };
                let value = match id {
                    0x01 | 0x24 | 0x25 | 0x28..=0x2a => number(rest, 1).to_string(),
                    0x13 | 0x21 => number(rest, 2).to_string(),
                    0x02 | 0x11 | 0x27 => number(rest, 4).to_string(),
                    _ => text(rest),
                };
                packet.properties.insert(name, value);
            }
        }
        Self { payload: body.to_vec(), ..packet }
    }

    /// Returns the type, `seq` and body of a delivery in either version.
    #[must_use]
    pub fn event(&self) -> (String, u64, String) {
        let payload = String::from_utf8(self.payload.clone()).unwrap();
        if let Some(kind) = self.properties.get("type") {
            let seq = self.properties.get("seq").map_or(0, |seq| seq.parse().unwrap());
            return (kind.clone(), seq, payload);
        }
        let envelope: Value = serde_json::from_str(&payload).unwrap();
        let field = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let seq = envelope["payload"]["seq"].as_u64().unwrap_or(0);
        (field(&envelope["type"]), seq, field(&envelope["payload"]["body"]))
    }
}

fn number(bytes: &mut &[u8], len: usize) -> usize {
    bytes.split_off(..len).unwrap().iter().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

fn text(bytes: &mut &[u8]) -> String {
    let len = number(bytes, 2);
    String::from_utf8(bytes.split_off(..len).unwrap().to_vec()).unwrap()
}

/// A connection over TCP.
pub struct Mqtt {
    stream: BufReader<net::Stream>,
    pub version: u8,
    last_id: u16,
    /// Packets that arrived while another kind was awaited.
    skipped: VecDeque<Packet>,
}

impl Mqtt {
    /// Connects without sending anything.
    pub async fn dial(address: &str, version: u8) -> Self {
        let stream = net::Net::connect(&net::OsNet, address.parse().unwrap()).await.unwrap();
        Self { stream: BufReader::new(stream), version, last_id: 0, skipped: VecDeque::new() }
    }

    /// Returns the connection and its CONNACK.
    pub async fn open(address: &str, connect: &Connect) -> (Self, Packet) {
        let mut client = Self::dial(address, connect.version).await;
        client.write(&connect.encode()).await;
        let connack = client.next_of(CONNACK).await;
        (client, connack)
    }

    /// Like [`Self::open`], and retries until the connection is accepted.
    pub async fn session(address: &str, connect: &Connect) -> (Self, Packet) {
        crate::eventually("an MQTT session", || async {
            let (client, connack) = Self::open(address, connect).await;
            assert!([0, 3, 0x88, 0x89].contains(&connack.reason), "{connack:?}");
            (connack.reason == 0).then_some((client, connack))
        })
        .await
    }

    /// Ignores a closed connection, which the next read reports.
    pub async fn write(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes).await;
    }

    async fn read(&mut self) -> Option<Packet> {
        let read = async {
            let (first_byte, mut len) = (self.stream.read_u8().await.ok()?, 0);
            for shift in (0..).step_by(7) {
                let byte = self.stream.read_u8().await.ok()?;
                len |= usize::from(byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
            }
            let mut body = vec![0; len];
            self.stream.read_exact(&mut body).await.ok()?;
            Some(Packet::decode(self.version, first_byte, &body))
        };
        tokio::time::timeout(HANG_TIMEOUT, read).await.expect("the edge sends a packet")
    }

    /// Returns the next packet of a kind, and keeps the others for later.
    pub async fn next_of(&mut self, kind: u8) -> Packet {
        loop {
            if let Some(index) = self.skipped.iter().position(|packet| packet.kind == kind) {
                return self.skipped.remove(index).unwrap();
            }
            let packet = self.read().await;
            let last = self.skipped.back();
            self.skipped.push_back(packet.unwrap_or_else(|| panic!("closed after {last:?}")));
        }
    }

    /// Reads until the edge closes the connection, and returns the unread packets.
    pub async fn until_closed(&mut self) -> Vec<Packet> {
        while let Some(packet) = self.read().await {
            self.skipped.push_back(packet);
        }
        self.skipped.drain(..).collect()
    }

    /// Like [`Self::until_closed`], and returns the reason code of DISCONNECT.
    pub async fn disconnect_reason(&mut self) -> Option<u8> {
        let last = self.until_closed().await.pop();
        last.filter(|last| last.kind == DISCONNECT).map(|last| last.reason)
    }

    /// Returns the reason codes of SUBACK.
    pub async fn subscribe(&mut self, filters: &[(&str, u8)]) -> Vec<u8> {
        self.write(&subscribe(self.version, filters)).await;
        self.next_of(SUBACK).await.payload
    }

    /// Publishes at QoS 1 without waiting, and returns the packet identifier.
    pub async fn publish(&mut self, topic: &str, properties: &[u8], payload: &[u8]) -> u16 {
        self.last_id = self.last_id.wrapping_add(1).max(1);
        self.write(&publish((self.version, 0x02, self.last_id), topic, properties, payload)).await;
        self.last_id
    }

    /// Publishes at QoS 1 and returns the PUBACK.
    pub async fn send(&mut self, topic: &str, properties: &[u8], payload: &[u8]) -> Packet {
        self.publish(topic, properties, payload).await;
        self.next_of(PUBACK).await
    }

    pub async fn acknowledge(&mut self, delivery: &Packet) {
        if let Some(id) = delivery.id {
            self.write(&packet(0x40, &id.to_be_bytes())).await;
        }
    }

    /// Returns the next delivery of an event type without acknowledging it. Acknowledges the others.
    pub async fn next_event(&mut self, kind: &str) -> Packet {
        loop {
            let delivery = self.next_of(PUBLISH).await;
            if delivery.event().0 == kind {
                return delivery;
            }
            self.acknowledge(&delivery).await;
        }
    }

    /// Receives and acknowledges the next message, and returns its `seq` and body.
    pub async fn receive(&mut self) -> (u64, String) {
        let delivery = self.next_event("message.new").await;
        self.acknowledge(&delivery).await;
        let (_, seq, body) = delivery.event();
        (seq, body)
    }

    /// Waits until the edge has read everything sent so far. Returns the number of unread packets.
    pub async fn ping(&mut self) -> usize {
        self.write(&[0xc0, 0]).await;
        self.next_of(PINGRESP).await;
        self.skipped.len()
    }

    pub async fn disconnect(mut self) {
        self.write(&[0xe0, 0]).await;
        self.until_closed().await;
    }
}
