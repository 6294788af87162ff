//! The messages that a client has published and that have no PUBACK yet.
//!
//! They are submitted and acknowledged in the order of arrival (section 4.6). If the client cannot
//! be told about a rate limit, at QoS 0 or in version 3.1.1, the message waits here until the limit
//! allows it.

use std::collections::VecDeque;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use mqtt_protocol_core::mqtt::result_code::{DisconnectReasonCode, PubackReasonCode};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use wire::client::Request;
use wire::client::content::MessageContent;
use wire::client::event::AckPayload;
use wire::client::request::{DEPTH_MAX, RequestBody, is_deeper_than, truncate_middle};
use wire::command::Refusal;
use wire::trace::TraceParent;
use wire::{ClientMsgId, ErrorCode};

use super::packet::encode::Properties;
use super::packet::{Publish, Version};
use super::topics::Topic;
use crate::admission::rates::RETRY_MIN;
use crate::session::requests::TracedRequest;

#[derive(Default)]
pub(crate) struct Publishes {
    pending: VecDeque<Pending>,
    /// The request ID of the first pending message.
    first: u64,
    pub(super) ids: DerivedIds,
}

struct Pending {
    packet_id: Option<u16>,
    /// The request, for as long as it may have to be submitted.
    request: Option<Box<(RequestBody, Option<TraceParent>)>>,
    is_submitted: bool,
    result: Option<Result<AckPayload, Refusal>>,
}

/// Derives the `client_msg_id` of a message that has none, so that a retransmission gets the same ID
/// and a repetition of the same text gets another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DerivedIds {
    nonce: u64,
    /// The highest packet identifier that has been used with this nonce.
    highest: u16,
}

impl Default for DerivedIds {
    fn default() -> Self {
        Self { nonce: rand::random(), highest: 0 }
    }
}

impl DerivedIds {
    fn derive(&mut self, publish: &Publish) -> String {
        let Some(id) = publish.id else { return crate::client::random_id() };
        if id <= self.highest && !publish.is_retry {
            *self = Self::default();
        }
        self.highest = self.highest.max(id);
        let mut context = Context::new(&SHA256);
        for part in [&self.nonce.to_be_bytes()[..], &id.to_be_bytes(), publish.payload.as_slice()] {
            context.update(part);
        }
        BASE64URL_NOPAD.encode(&context.finish().as_ref()[..18])
    }

    /// Returns whether a connection that resumed from `stored` could derive a wrong ID.
    pub(super) fn supersedes(&self, stored: &Self) -> bool {
        self.nonce != stored.nonce || (self.highest > 0 && stored.highest == 0)
    }
}

/// A version 3.1.1 payload that has its own ID. The content is in `payload`, or beside the ID.
#[derive(Deserialize)]
struct Identified<'a> {
    client_msg_id: String,
    #[serde(borrow)]
    payload: Option<&'a RawValue>,
}

/// The rejection of a message that ends the connection.
pub(super) type Fatal = (DisconnectReasonCode, Refusal);

impl Publishes {
    pub(super) fn resume(ids: DerivedIds) -> Self {
        Self { ids, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Queues a message. Returns whether it is valid.
    pub(crate) fn push(&mut self, version: Version, publish: &Publish) -> bool {
        let (request, result) = match self.parse(version, publish) {
            Ok(body) => {
                let parent = publish.traceparent.as_deref().and_then(TraceParent::parse);
                (Some(Box::new((body, parent))), None)
            }
            Err(refusal) => (None, Some(Err(refusal))),
        };
        let is_valid = request.is_some();
        let packet_id = publish.id;
        self.pending.push_back(Pending { packet_id, request, is_submitted: !is_valid, result });
        is_valid
    }

    fn parse(&mut self, version: Version, publish: &Publish) -> Result<RequestBody, Refusal> {
        let bad_request = |message: String| Refusal::new(ErrorCode::BadRequest, message);
        let conversation = Topic::conversation(&publish.topic).ok_or_else(|| {
            Refusal::new(ErrorCode::NotFound, "the topic must be c/<conversation_id>")
        })?;
        let text = std::str::from_utf8(publish.payload.as_slice())
            .map_err(|_| Refusal::new(ErrorCode::BadFrame, "the payload is not UTF-8"))?;
        let may_be_json =
            version == Version::V3 && text.starts_with('{') && !is_deeper_than(text, DEPTH_MAX);
        let identified = may_be_json.then(|| serde_json::from_str(text).ok()).flatten();
        let (id, content) = match identified {
            Some(Identified { client_msg_id, payload }) => {
                let content = serde_json::from_str(payload.map_or(text, RawValue::get));
                let invalid = |error: serde_json::Error| truncate_middle(&error.to_string());
                (client_msg_id, content.map_err(|error| bad_request(invalid(error)))?)
            }
            None => {
                let id = publish.client_msg_id.clone().unwrap_or_else(|| self.ids.derive(publish));
                (id, MessageContent::text(text))
            }
        };
        let id = ClientMsgId::new(id).map_err(|error| bad_request(error.to_string()))?;
        let draft =
            content.into_draft(id).map_err(|(code, message)| Refusal::new(code, message))?;
        Ok(RequestBody::Send { conversation, draft })
    }

    pub(super) fn has_unsubmitted(&self) -> bool {
        self.pending.iter().any(|pending| !pending.is_submitted)
    }

    /// Returns the next request to submit.
    pub(super) fn next_request(&mut self, version: Version) -> Option<TracedRequest> {
        let (number, pending) =
            (self.first..).zip(&mut self.pending).find(|(_, pending)| !pending.is_submitted)?;
        pending.is_submitted = true;
        let may_wait = version == Version::V3 || pending.packet_id.is_none();
        let (body, parent) =
            *if may_wait { pending.request.clone() } else { pending.request.take() }?;
        Some(TracedRequest { request: Request { id: Some(number.to_string()), body }, parent })
    }

    /// Records the response to a request. Returns a delay if it must be submitted again.
    pub(super) fn complete(
        &mut self,
        re: &str,
        result: Result<AckPayload, Refusal>,
    ) -> Option<Duration> {
        let index = re.parse::<u64>().ok()?.checked_sub(self.first)?;
        let pending = self.pending.get_mut(usize::try_from(index).ok()?)?;
        if let Err(Refusal { code: ErrorCode::RateLimited, retry_after_ms, .. }) = result
            && pending.request.is_some()
        {
            pending.is_submitted = false;
            return Some(retry_after_ms.map_or(RETRY_MIN, Duration::from_millis));
        }
        pending.result = Some(result);
        None
    }

    /// Appends the acknowledgements that are due. One that would exceed `bytes_max` has no properties.
    pub(super) fn acknowledge(
        &mut self,
        version: Version,
        bytes_max: u32,
        out: &mut Vec<u8>,
    ) -> Result<(), Fatal> {
        while let Some(result) = self.pending.front_mut().and_then(|first| first.result.take()) {
            let packet_id = self.pending.pop_front().and_then(|first| first.packet_id);
            self.first += 1;
            let (reason, properties) = match result {
                Ok(ack) => (PubackReasonCode::Success, ack_properties(&ack)),
                Err(refusal) => reject(version, refusal)?,
            };
            if let Some(id) = packet_id {
                out.extend(properties.fit(bytes_max, |it| version.puback(id, reason, it)));
            }
        }
        if self.pending.is_empty() {
            // An idle session holds no memory.
            self.pending = VecDeque::new();
        }
        Ok(())
    }
}

fn ack_properties(ack: &AckPayload) -> Properties {
    let mut properties = Properties::default();
    properties.add_user("seq", &ack.seq.to_string());
    ack.ver.into_iter().for_each(|ver| properties.add_user("ver", &ver.to_string()));
    properties.add_user("epoch", &ack.epoch.to_string());
    properties.add_user("durability", &ack.durability.to_string());
    properties.add_user("duplicate", &ack.duplicate.to_string());
    properties
}

/// Returns the negative PUBACK for an error, unless the error ends the connection.
fn reject(version: Version, refusal: Refusal) -> Result<(PubackReasonCode, Properties), Fatal> {
    let reason = match refusal.code {
        // The outcome may be unknown. After a reconnect, the client sends the message again.
        ErrorCode::HomeUnavailable
        | ErrorCode::Overloaded
        | ErrorCode::Draining
        | ErrorCode::Internal => return Err((DisconnectReasonCode::ServerBusy, refusal)),
        // The standard does not allow this reason code in PUBACK.
        ErrorCode::TooLarge => return Err((DisconnectReasonCode::PacketTooLarge, refusal)),
        _ if version == Version::V3 => return Err((DisconnectReasonCode::ProtocolError, refusal)),
        ErrorCode::NotFound => PubackReasonCode::TopicNameInvalid,
        ErrorCode::RateLimited | ErrorCode::QuotaExceeded => PubackReasonCode::QuotaExceeded,
        ErrorCode::BadFrame => PubackReasonCode::PayloadFormatInvalid,
        code if code.http_status() == 403 => PubackReasonCode::NotAuthorized,
        _ => PubackReasonCode::ImplementationSpecificError,
    };
    let mut properties = Properties::error(Some(refusal.code), &refusal.message);
    if let Some(wait_ms) = refusal.retry_after_ms {
        properties.add_user("retry_after_ms", &wait_ms.to_string());
    }
    Ok((reason, properties))
}
