//! The properties of a version 5 PUBLISH that subscribers receive (section 3.3.2.3).
//!
//! They are stored as the message's `meta`, so they have its size limit and are deleted with it. Any
//! sender can write that `meta`, so it is validated again for each delivery.

use mqtt_protocol_core::mqtt::packet::{self, PayloadFormat, Property};
use serde::{Deserialize, Serialize};
use wire::ClientMsgId;
use wire::client::Meta;
use wire::client::mls::Base64;

use super::packet::encode::{Properties, printable};

/// The user properties that the edge adds to only some deliveries, or that are not payload fields.
const RESERVED: [&str; 16] = [
    "type",
    "client_msg_id",
    "device_id",
    "reply_to",
    "thread",
    "mentions",
    "meta",
    "attachments",
    "recovered",
    "deleted",
    "deleted_by",
    "edited_ts_ms",
    "reactions",
    "body_kind",
    "bot",
    "username",
];

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Forwarded {
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_format: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<String>,
    /// Correlation Data that is not the `client_msg_id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<Base64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    user_properties: Vec<(String, String)>,
}

/// The `meta` of a message that has such properties.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MqttMeta {
    pub(super) mqtt: Forwarded,
}

impl Forwarded {
    /// Splits the properties of a PUBLISH into its `client_msg_id` and the rest.
    pub(super) fn split(properties: &[Property]) -> (Option<String>, Self) {
        let mut id = None;
        let mut rest = Self::default();
        for property in properties {
            match property {
                Property::PayloadFormatIndicator(it) => rest.payload_format = Some(it.val()),
                Property::MessageExpiryInterval(it) => rest.expiry_s = Some(it.val()),
                Property::ContentType(it) => rest.content_type = Some(it.val().to_owned()),
                Property::ResponseTopic(it) => rest.response_topic = Some(it.val().to_owned()),
                Property::CorrelationData(it) => match str::from_utf8(it.val()) {
                    Ok(text) if ClientMsgId::new(text).is_ok() => id = Some(text.to_owned()),
                    _ => rest.correlation_data = Some(Base64(it.val().to_vec().into())),
                },
                Property::UserProperty(it) if it.key() == "cmid" => {
                    id.get_or_insert_with(|| it.val().to_owned());
                }
                Property::UserProperty(it) => {
                    rest.user_properties.push((it.key().to_owned(), it.val().to_owned()));
                }
                _ => {}
            }
        }
        (id, rest)
    }

    pub(super) fn user_property(&self, name: &str) -> Option<&str> {
        self.user_properties.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns `None` if there are no properties.
    pub(super) fn into_meta(self) -> Option<Meta> {
        if self == Self::default() {
            return None;
        }
        Meta::new(serde_json::to_string(&MqttMeta { mqtt: self }).ok()?)
    }

    /// Deducts the age of the message from its expiry interval. Returns `None` if it has expired.
    pub(super) fn aged(self, age_ms: u64) -> Option<Self> {
        let Some(expiry_s) = self.expiry_s else { return Some(self) };
        let age_s = u32::try_from(age_ms / 1_000).ok()?;
        // An interval of 0 still reaches the subscribers that are connected.
        (age_s < expiry_s.max(1)).then(|| Self { expiry_s: Some(expiry_s - age_s), ..self })
    }

    /// Adds the properties to a delivery. A user property is renamed if it could pass for one of the
    /// edge's, such as `sender`.
    pub(super) fn add_to(
        self,
        properties: &mut Properties,
        client_msg_id: Option<String>,
        is_field: impl Fn(&str) -> bool,
    ) {
        if let Some(format) = self.payload_format {
            let format = if format == 0 { PayloadFormat::Binary } else { PayloadFormat::String };
            properties.add(packet::PayloadFormatIndicator::new(format));
        }
        if let Some(expiry_s) = self.expiry_s {
            properties.add(packet::MessageExpiryInterval::new(expiry_s));
        }
        if let Some(content_type) = self.content_type {
            properties.add(packet::ContentType::new(printable(&content_type).as_str()));
        }
        let is_topic_name = |topic: &String| !topic.is_empty() && !topic.contains(['#', '+']);
        if let Some(topic) = self.response_topic.filter(is_topic_name) {
            properties.add(packet::ResponseTopic::new(printable(&topic).as_str()));
        }
        let correlation_data = self.correlation_data.map(|Base64(data)| data.to_vec());
        if let Some(data) = correlation_data.or(client_msg_id.map(String::into_bytes)) {
            properties.add(packet::CorrelationData::new(data));
        }
        for (key, value) in self.user_properties {
            let mut key = printable(&key);
            if RESERVED.contains(&key.as_str()) || is_field(&key) {
                key.insert_str(0, "user.");
            }
            properties.add_user(&key, &value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_interval_counts_down_from_the_commit() {
        let remaining = |expiry_s, age_ms| {
            Forwarded { expiry_s, ..Forwarded::default() }.aged(age_ms).map(|it| it.expiry_s)
        };
        assert_eq!(remaining(Some(5), 4_999), Some(Some(1)));
        assert_eq!(remaining(Some(5), 5_000), None);
        assert_eq!(remaining(Some(0), 999), Some(Some(0)));
        assert_eq!(remaining(None, u64::MAX), Some(None));
    }
}
