//! Decodes the packets of both MQTT versions into one set of types.
//!
//! `mqtt-protocol-core` frames and parses them. Its connection state machine is not used, because it
//! stores unacknowledged packets and would double the memory of an idle session.

pub(super) mod encode;
mod framer;

use bytes::Bytes;
use mqtt_protocol_core::mqtt::ArcPayload;
use mqtt_protocol_core::mqtt::connection::{PacketData, RawPacket};
use mqtt_protocol_core::mqtt::packet::{Property, Qos, SubEntry, v3_1_1 as v3, v5_0 as v5};
use mqtt_protocol_core::mqtt::result_code::{DisconnectReasonCode as Reason, MqttError};

use super::topics::Options;
use framer::Framer;

const PUBLISH: u8 = 3;
/// The offset of the flags in the variable header of CONNECT.
const CONNECT_FLAGS: usize = 7;
const USER_NAME_FLAG: u8 = 0x80;
const PASSWORD_FLAG: u8 = 0x40;
const WILL_RETAIN_FLAG: u8 = 0x20;
const WILL_QOS_FLAGS: u8 = 0x18;
const WILL_QOS_2: u8 = 0x10;
const WILL_FLAG: u8 = 0x04;
const RESERVED_FLAG: u8 = 0x01;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Version {
    #[default]
    V3,
    V5,
}

/// A packet from a client.
pub(crate) enum Packet {
    Connect(Box<Connect>),
    /// A CONNECT of another protocol version.
    UnknownVersion,
    Publish(Publish),
    Puback(u16),
    Subscribe {
        id: u16,
        filters: Vec<(String, Options)>,
    },
    Unsubscribe {
        id: u16,
        filters: Vec<String>,
    },
    Ping,
    /// Re-authentication with a new token.
    Auth {
        token: String,
    },
    Disconnect {
        expiry_s: Option<u32>,
    },
}

#[derive(Default)]
pub(crate) struct Connect {
    pub(super) client_id: String,
    pub(super) token: String,
    pub(super) auth_method: Option<String>,
    pub(super) clean_start: bool,
    /// The time for which the session is kept after a disconnect.
    pub(super) expiry_s: u32,
    pub(super) keep_alive_s: u16,
    pub(super) will: Option<Will>,
    pub(super) receive_max: Option<u16>,
    pub(super) packet_bytes_max: Option<u32>,
    /// Whether the client has asked for no reason strings and user properties in acknowledgements.
    pub(super) is_terse: bool,
}

pub(crate) struct Will {
    pub(super) topic: String,
    pub(super) is_qos_2: bool,
    pub(super) is_retained: bool,
}

pub(crate) struct Publish {
    /// `None` at QoS 0.
    pub(super) id: Option<u16>,
    pub(super) topic: String,
    pub(super) payload: ArcPayload,
    /// Whether the payload is incomplete, because the packet exceeds the size limit.
    pub(super) is_truncated: bool,
    pub(super) properties: Vec<Property>,
}

/// Decodes a byte stream.
#[derive(Default)]
pub(crate) struct Decoder {
    framer: Framer,
    /// `None` until CONNECT.
    version: Option<Version>,
}

impl Decoder {
    pub(crate) fn version(&self) -> Version {
        self.version.unwrap_or_default()
    }

    /// Adds input. Call it only after [`Self::next`] has returned `None`.
    pub(crate) fn push(&mut self, input: Bytes) {
        self.framer.push(input);
    }

    /// Returns whether the next input belongs to an oversized packet.
    pub(super) fn is_discarding(&self) -> bool {
        self.framer.is_discarding()
    }

    /// Returns the next packet and its size, or `None` if more input is needed.
    ///
    /// # Errors
    /// The reason for which the connection must be closed.
    pub(crate) fn next(&mut self) -> Result<Option<(Packet, usize)>, Reason> {
        let may_truncate = |first: u8| first >> 4 == PUBLISH && self.version.is_some();
        let Some((raw, is_truncated)) = self.framer.next(may_truncate).map_err(reason)? else {
            return Ok(None);
        };
        let mut packet = match self.version {
            Some(version) => decode(version, &raw),
            None => self.decode_first(&raw),
        };
        if let Ok(Packet::Publish(publish)) = &mut packet {
            publish.is_truncated = is_truncated;
        }
        Ok(Some((packet.map_err(reason)?, raw.data_as_slice().len())))
    }

    fn decode_first(&mut self, raw: &RawPacket) -> Result<Packet, MqttError> {
        let data = raw.data_as_slice();
        if (raw.packet_type(), raw.flags()) != (1, 0) {
            return Err(MqttError::ProtocolError);
        }
        let version = match data.strip_prefix(b"\0\x04MQTT") {
            Some([4, ..]) => Version::V3,
            Some([5, ..]) => Version::V5,
            Some([_, ..]) => return Ok(Packet::UnknownVersion),
            None if data.starts_with(b"\0\x06MQIsdp") => return Ok(Packet::UnknownVersion),
            Some([]) | None => return Err(MqttError::MalformedPacket),
        };
        self.version = Some(version);
        self.framer.raise_limit();
        let flags = *data.get(CONNECT_FLAGS).ok_or(MqttError::MalformedPacket)?;
        let has_stray_will_flags =
            flags & WILL_FLAG == 0 && flags & (WILL_QOS_FLAGS | WILL_RETAIN_FLAG) != 0;
        if flags & RESERVED_FLAG != 0
            || flags & WILL_QOS_FLAGS == WILL_QOS_FLAGS
            || has_stray_will_flags
        {
            return Err(MqttError::MalformedPacket);
        }
        let will = |topic: &str| Will {
            topic: topic.to_owned(),
            is_qos_2: flags & WILL_QOS_2 != 0,
            is_retained: flags & WILL_RETAIN_FLAG != 0,
        };
        Ok(Packet::Connect(Box::new(match version {
            Version::V3 => {
                let packet = raw.parse_exact(v3::Connect::parse)?;
                Connect {
                    client_id: packet.client_id().to_owned(),
                    token: text(packet.password().unwrap_or_default()),
                    clean_start: packet.clean_session(),
                    expiry_s: if packet.clean_session() { 0 } else { u32::MAX },
                    keep_alive_s: packet.keep_alive(),
                    will: packet.will_topic().map(will),
                    ..Connect::default()
                }
            }
            Version::V5 => decode_connect_v5(raw, flags, will)?,
        })))
    }
}

fn decode_connect_v5(
    raw: &RawPacket,
    flags: u8,
    will: impl Fn(&str) -> Will,
) -> Result<Connect, MqttError> {
    // Version 5 allows a password without a user name, but the library rejects that. Both fields
    // have the same encoding, so such a password is parsed as the user name.
    let has_only_password = flags & (USER_NAME_FLAG | PASSWORD_FLAG) == PASSWORD_FLAG;
    let mut raw = raw.clone();
    if has_only_password && let PacketData::Normal(data) = &mut raw.data {
        data[CONNECT_FLAGS] ^= USER_NAME_FLAG | PASSWORD_FLAG;
    }
    let packet = raw.parse_exact(v5::Connect::parse)?;
    let password =
        if has_only_password { packet.user_name().map(str::as_bytes) } else { packet.password() };
    let mut connect = Connect {
        client_id: packet.client_id().to_owned(),
        token: text(password.unwrap_or_default()),
        clean_start: packet.clean_start(),
        keep_alive_s: packet.keep_alive(),
        will: packet.will_topic().map(will),
        ..Connect::default()
    };
    for property in packet.props() {
        match property {
            Property::SessionExpiryInterval(it) => connect.expiry_s = it.val(),
            Property::ReceiveMaximum(it) => connect.receive_max = Some(it.val()),
            Property::MaximumPacketSize(it) => connect.packet_bytes_max = Some(it.val()),
            Property::RequestProblemInformation(it) => connect.is_terse = it.val() == 0,
            Property::AuthenticationMethod(it) => connect.auth_method = Some(it.val().to_owned()),
            Property::AuthenticationData(it) => connect.token = text(it.val()),
            _ => {}
        }
    }
    Ok(connect)
}

/// Decodes a packet that follows CONNECT. The numbers are the packet type and its fixed flags.
fn decode(version: Version, raw: &RawPacket) -> Result<Packet, MqttError> {
    use Version::{V3, V5};
    let packet = match (raw.packet_type(), raw.flags(), version) {
        (3, ..) => Packet::Publish(decode_publish(version, raw)?),
        (4, 0, V3) => Packet::Puback(raw.parse_exact(v3::Puback::parse)?.packet_id()),
        (4, 0, V5) => Packet::Puback(raw.parse_exact(v5::Puback::parse)?.packet_id()),
        (8, 2, V3) => {
            let packet = raw.parse_exact(v3::Subscribe::parse)?;
            subscribe(packet.packet_id(), packet.entries())
        }
        (8, 2, V5) => {
            let packet = raw.parse_exact(v5::Subscribe::parse)?;
            if packet.props().iter().any(|it| matches!(it, Property::SubscriptionIdentifier(_))) {
                return Err(MqttError::SubscriptionIdentifiersNotSupported);
            }
            subscribe(packet.packet_id(), packet.entries())
        }
        (10, 2, V3) => {
            let packet = raw.parse_exact(v3::Unsubscribe::parse)?;
            let filters = packet.entries().iter().map(|it| it.as_str().to_owned()).collect();
            Packet::Unsubscribe { id: packet.packet_id(), filters }
        }
        (10, 2, V5) => {
            let packet = raw.parse_exact(v5::Unsubscribe::parse)?;
            let filters = packet.entries().iter().map(|it| it.as_str().to_owned()).collect();
            Packet::Unsubscribe { id: packet.packet_id(), filters }
        }
        (12, 0, _) if raw.data.is_empty() => Packet::Ping,
        (14, 0, _) if raw.data.is_empty() => Packet::Disconnect { expiry_s: None },
        (14, 0, V5) => {
            let packet = raw.parse_exact(v5::Disconnect::parse)?;
            let expiry_s = packet.props.iter().flatten().find_map(|property| match property {
                Property::SessionExpiryInterval(it) => Some(it.val()),
                _ => None,
            });
            Packet::Disconnect { expiry_s }
        }
        (15, 0, V5) => {
            let packet = raw.parse_exact(v5::Auth::parse)?;
            let token = packet.props.iter().flatten().find_map(|property| match property {
                Property::AuthenticationData(it) => Some(text(it.val())),
                _ => None,
            });
            Packet::Auth { token: token.ok_or(MqttError::ProtocolError)? }
        }
        // A second CONNECT, a packet of QoS 2, or one that only servers send.
        (1 | 2 | 5 | 6 | 7 | 9 | 11 | 13, ..) => return Err(MqttError::ProtocolError),
        _ => return Err(MqttError::MalformedPacket),
    };
    match packet {
        Packet::Subscribe { id: 0, .. }
        | Packet::Unsubscribe { id: 0, .. }
        | Packet::Publish(Publish { id: Some(0), .. }) => Err(MqttError::MalformedPacket),
        packet => Ok(packet),
    }
}

fn decode_publish(version: Version, raw: &RawPacket) -> Result<Publish, MqttError> {
    let PacketData::Publish(data) = &raw.data else { return Err(MqttError::MalformedPacket) };
    let new = |qos, id, is_retry: bool, topic: &str, payload: &ArcPayload| {
        if qos == Qos::ExactlyOnce {
            return Err(MqttError::QosNotSupported);
        }
        // Sections 3.3.1.1 and 1.5.4.
        if (is_retry && qos == Qos::AtMostOnce) || topic.contains('\0') {
            return Err(MqttError::MalformedPacket);
        }
        // Sections 3.3.2.1 and 4.7.3.
        if topic.is_empty() || topic.contains(['#', '+']) {
            return Err(MqttError::ProtocolError);
        }
        let (topic, payload) = (topic.to_owned(), payload.clone());
        Ok(Publish { id, topic, payload, is_truncated: false, properties: Vec::new() })
    };
    if version == Version::V3 {
        let (it, _) = v3::Publish::parse(raw.flags(), data.clone())?;
        return new(it.qos(), it.packet_id(), it.dup(), it.topic_name(), it.payload());
    }
    let (it, _) = v5::Publish::parse(raw.flags(), data.clone())?;
    if it.props().iter().any(|it| matches!(it, Property::TopicAlias(_))) {
        return Err(MqttError::TopicAliasInvalid);
    }
    let mut publish = new(it.qos(), it.packet_id(), it.dup(), it.topic_name(), it.payload())?;
    if it.retain() {
        return Err(MqttError::RetainNotSupported);
    }
    publish.properties = it.props().to_vec();
    Ok(publish)
}

fn subscribe(id: u16, entries: &[SubEntry]) -> Packet {
    let filter = |entry: &SubEntry| {
        let is_acknowledged = entry.sub_opts().qos() != Qos::AtMostOnce;
        let options = Options { is_acknowledged, no_local: entry.sub_opts().nl() };
        (entry.topic_filter().to_owned(), options)
    };
    Packet::Subscribe { id, filters: entries.iter().map(filter).collect() }
}

/// Converts a token or an ID. Invalid UTF-8 fails its later validation.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn reason(error: MqttError) -> Reason {
    let code = u8::try_from(error as u16).ok();
    code.and_then(|code| Reason::try_from(code).ok()).unwrap_or(Reason::MalformedPacket)
}
