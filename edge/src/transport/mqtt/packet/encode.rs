//! Encodes the packets that the edge sends. Version 3.1.1 gets the closest equivalent of each reason
//! code, and no properties.

use mqtt_protocol_core::mqtt::packet::{self, Property, Qos, v3_1_1 as v3, v5_0 as v5};
use mqtt_protocol_core::mqtt::result_code::{
    AuthReasonCode, ConnectReasonCode, ConnectReturnCode, DisconnectReasonCode, MqttError,
    PubackReasonCode, SubackReasonCode, SubackReturnCode, UnsubackReasonCode,
};
use wire::ids::is_unprintable;

use super::Version;

pub(crate) const PINGRESP: [u8; 2] = [0xd0, 0];

const VALID: &str = "the edge builds only valid packets";

/// The properties of a version 5 packet.
#[derive(Default)]
pub(crate) struct Properties(Vec<Property>);

impl Properties {
    /// Adds a property, unless its value is too long for a packet.
    pub(crate) fn add(&mut self, property: Result<impl Into<Property>, MqttError>) {
        self.0.extend(property.ok().map(Into::into));
    }

    pub(crate) fn add_user(&mut self, key: &str, value: &str) {
        self.add(packet::UserProperty::new(key, printable(value).as_str()));
    }

    /// Builds a packet with these properties, or without them if it would exceed `bytes_max`.
    pub(crate) fn fit(self, bytes_max: u32, build: impl Fn(Self) -> Vec<u8>) -> Vec<u8> {
        let packet = build(self);
        if packet.len() <= bytes_max as usize { packet } else { build(Self::default()) }
    }

    /// Returns the properties that explain an error.
    pub(crate) fn error(code: Option<wire::ErrorCode>, reason: &str) -> Self {
        let mut properties = Self::default();
        properties.add(packet::ReasonString::new(printable(reason).as_str()));
        code.into_iter().for_each(|code| properties.add_user("code", code.as_str()));
        properties
    }
}

/// Replaces the characters for which clients may reject a packet as malformed (section 1.5.4).
/// Paho also rejects a byte order mark.
pub(crate) fn printable(text: &str) -> String {
    let is_disallowed =
        |c: char| c.is_control() || c == '\u{feff}' || (c >= '\u{fdd0}' && is_unprintable(c));
    text.replace(is_disallowed, " ")
}

impl Version {
    pub(crate) fn connack(
        self,
        reason: ConnectReasonCode,
        is_resumed: bool,
        Properties(properties): Properties,
    ) -> Vec<u8> {
        use {ConnectReasonCode as V5, ConnectReturnCode as V3};
        if self == Self::V5 {
            let packet = v5::Connack::builder().reason_code(reason).session_present(is_resumed);
            return packet.props(properties).build().expect(VALID).to_continuous_buffer();
        }
        let code = match reason {
            V5::Success => V3::Accepted,
            V5::UnsupportedProtocolVersion => V3::UnacceptableProtocolVersion,
            V5::ClientIdentifierNotValid => V3::IdentifierRejected,
            V5::NotAuthorized | V5::TopicNameInvalid => V3::NotAuthorized,
            _ => V3::ServerUnavailable,
        };
        let packet = v3::Connack::builder().return_code(code).session_present(is_resumed);
        packet.build().expect(VALID).to_continuous_buffer()
    }

    /// `id` is `None` at QoS 0.
    pub(crate) fn publish(
        self,
        topic: &str,
        id: Option<u16>,
        payload: &[u8],
        Properties(properties): Properties,
    ) -> Vec<u8> {
        let qos = if id.is_some() { Qos::AtLeastOnce } else { Qos::AtMostOnce };
        if self == Self::V3 {
            let packet = v3::Publish::builder().topic_name(topic).expect(VALID).qos(qos);
            let packet = packet.packet_id(id).payload(payload);
            return packet.build().expect(VALID).to_continuous_buffer();
        }
        let packet = v5::Publish::builder().topic_name(topic).expect(VALID).qos(qos);
        let packet = packet.packet_id(id).payload(payload).props(properties);
        packet.build().expect(VALID).to_continuous_buffer()
    }

    pub(crate) fn puback(
        self,
        id: u16,
        reason: PubackReasonCode,
        Properties(properties): Properties,
    ) -> Vec<u8> {
        if self == Self::V3 {
            return v3::Puback::builder()
                .packet_id(id)
                .build()
                .expect(VALID)
                .to_continuous_buffer();
        }
        let packet = v5::Puback::builder().packet_id(id).reason_code(reason).props(properties);
        packet.build().expect(VALID).to_continuous_buffer()
    }

    pub(crate) fn suback(self, id: u16, reasons: Vec<SubackReasonCode>) -> Vec<u8> {
        if self == Self::V5 {
            let packet = v5::Suback::builder().packet_id(id).reason_codes(reasons);
            return packet.build().expect(VALID).to_continuous_buffer();
        }
        let code = |reason| SubackReturnCode::try_from(reason as u8);
        let codes = reasons.into_iter().map(|it| code(it).unwrap_or(SubackReturnCode::Failure));
        let packet = v3::Suback::builder().packet_id(id).return_codes(codes.collect());
        packet.build().expect(VALID).to_continuous_buffer()
    }

    pub(crate) fn unsuback(self, id: u16, reasons: Vec<UnsubackReasonCode>) -> Vec<u8> {
        if self == Self::V3 {
            let packet = v3::Unsuback::builder().packet_id(id);
            return packet.build().expect(VALID).to_continuous_buffer();
        }
        let packet = v5::Unsuback::builder().packet_id(id).reason_codes(reasons);
        packet.build().expect(VALID).to_continuous_buffer()
    }

    /// Returns nothing for version 3.1.1, whose servers just close the connection.
    pub(crate) fn disconnect(
        self,
        reason: DisconnectReasonCode,
        Properties(properties): Properties,
    ) -> Vec<u8> {
        if self == Self::V3 {
            return Vec::new();
        }
        let packet = v5::Disconnect::builder().reason_code(reason).props(properties);
        packet.build().expect(VALID).to_continuous_buffer()
    }
}

/// Confirms a re-authentication.
pub(crate) fn auth(method: &str) -> Vec<u8> {
    let mut properties = Properties::default();
    properties.add(packet::AuthenticationMethod::new(method));
    let packet = v5::Auth::builder().reason_code(AuthReasonCode::Success).props(properties.0);
    packet.build().expect(VALID).to_continuous_buffer()
}
