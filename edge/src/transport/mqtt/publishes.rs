//! The messages that a client has published and that have no PUBACK yet.
//!
//! They are submitted and acknowledged in the order of arrival (section 4.6). Common clients never
//! retry after a negative PUBACK, and always after a disconnect. A message that may succeed later
//! therefore waits here. One that cannot gets a PUBACK only if the client also learns of the error.
//!
//! Each message names its predecessor in the conversation, if that has no result yet. The home rejects
//! it unless it has accepted the predecessor, so no message overtakes one that has failed.

use std::collections::VecDeque;
use std::time::Duration;

use mqtt_protocol_core::mqtt::result_code::PubackReasonCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use wire::client::Request;
use wire::client::content::MessageContent;
use wire::client::event::AckPayload;
use wire::client::json::truncate_middle;
use wire::client::request::{DEPTH_MAX, RequestBody, is_deeper_than};
use wire::command::{Draft, Refusal};
use wire::trace::TraceParent;
use wire::{ClientMsgId, ConversationId, ErrorCode};

use super::forwarded::Forwarded;
use super::packet::encode::Properties;
use super::packet::{Publish, Version};
use super::topics::Topic;
use crate::admission::rates::RETRY_MIN;
use crate::client::random_id;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame::{self, Echo};
use crate::session::requests::TracedRequest;

#[derive(Default)]
pub(crate) struct Publishes {
    pending: VecDeque<Pending>,
    /// The request ID of the first pending message.
    first: u64,
    /// The messages below this request ID were pending when an attempt failed. More failures are
    /// likely, so each of them holds back the others of its conversation.
    serial_until: u64,
    /// From this request ID on, unsubmitted QoS 1 messages are left for the client to send again.
    discard_from: Option<u64>,
}

struct Pending {
    origin: Origin,
    /// `None` if the message is invalid.
    request: Option<Box<(Draft, Option<TraceParent>)>>,
    /// Whether a response is awaited.
    is_submitted: bool,
    /// Whether the last attempt named a predecessor.
    has_predecessor: bool,
    result: Option<Result<AckPayload, Refusal>>,
}

/// The fields by which the client identifies a message.
struct Origin {
    packet_id: Option<u16>,
    conversation: Option<ConversationId>,
    client_msg_id: Option<ClientMsgId>,
}

/// A message that has been stored or permanently rejected.
pub(super) struct Finished {
    origin: Origin,
    result: Result<AckPayload, Refusal>,
}

/// A version 3.1.1 payload that has its own ID. The content is in `payload`, or beside the ID.
#[derive(Deserialize)]
struct Identified<'a> {
    client_msg_id: String,
    #[serde(borrow)]
    payload: Option<&'a RawValue>,
}

impl Publishes {
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Discards unsubmitted QoS 1 messages from now on. The client has resumed its session on another
    /// connection, where it must send them again (section 4.4).
    pub(super) fn expect_retransmission(&mut self) {
        self.discard_from = Some(0);
    }

    /// Discards the unsubmitted QoS 1 messages behind the first rejected one, because the connection
    /// is about to close. Returns whether there is a rejected one.
    pub(super) fn stop_at_rejection(&mut self) -> bool {
        let rejected = self.pending.iter().position(|it| matches!(it.result, Some(Err(_))));
        let Some(index) = rejected else { return false };
        let number = self.first + index as u64;
        self.discard_from = Some(self.discard_from.map_or(number, |from| from.min(number)));
        true
    }

    fn is_discarded(&self, number: u64, pending: &Pending) -> bool {
        self.discard_from.is_some_and(|from| number >= from)
            && pending.is_unsubmitted()
            && pending.origin.packet_id.is_some()
    }

    /// Queues a message. Returns whether it is valid.
    pub(crate) fn push(&mut self, version: Version, publish: &Publish) -> bool {
        let conversation = Topic::conversation(&publish.topic);
        let mut origin = Origin { packet_id: publish.id, conversation, client_msg_id: None };
        let (request, result) = match parse(version, publish, &mut origin) {
            Ok(request) => (Some(Box::new(request)), None),
            Err(refusal) => (None, Some(Err(refusal))),
        };
        let is_valid = request.is_some();
        self.pending.push_back(Pending {
            origin,
            request,
            is_submitted: false,
            has_predecessor: false,
            result,
        });
        is_valid
    }

    /// Returns the next request to submit.
    pub(super) fn next_request(&mut self) -> Option<TracedRequest> {
        let numbered = || (self.first..).zip(&self.pending);
        // A later message may be waiting for the retry of this one, so it must not hold that back.
        let is_held = |number: u64, conversation: Option<ConversationId>| {
            let mut serial =
                numbered().take_while(|(other, _)| *other < number.min(self.serial_until));
            serial.any(|(_, it)| it.is_submitted && it.origin.conversation == conversation)
        };
        let index = numbered().position(|(number, it)| {
            it.is_unsubmitted()
                && !self.is_discarded(number, it)
                && !is_held(number, it.origin.conversation)
        })?;
        let conversation = self.pending[index].origin.conversation?;
        let mut earlier = self.pending.range(..index);
        let predecessor = earlier
            .rfind(|it| it.result.is_none() && it.origin.conversation == Some(conversation))
            .and_then(|it| it.origin.client_msg_id.clone());
        let pending = &mut self.pending[index];
        pending.is_submitted = true;
        pending.has_predecessor = predecessor.is_some();
        let (draft, parent) = pending.request.as_deref()?.clone();
        let id = Some((self.first + index as u64).to_string());
        let request = Request { id, body: RequestBody::Send { conversation, draft } };
        Some(TracedRequest { request, parent, predecessor })
    }

    /// Records the response to a request. Returns a delay if submissions must pause.
    pub(super) fn complete(
        &mut self,
        re: &str,
        result: Result<AckPayload, Refusal>,
    ) -> Option<Duration> {
        let index = re.parse::<u64>().ok()?.checked_sub(self.first)?;
        let pending = self.pending.get_mut(usize::try_from(index).ok()?)?;
        pending.is_submitted = false;
        if pending.has_predecessor
            && result.as_ref().is_err_and(|it| it.code == ErrorCode::Conflict)
        {
            self.serial_until = self.first + self.pending.len() as u64;
            return None;
        }
        // After an internal error the outcome is unknown, so no PUBACK would be true.
        if let Err(Refusal { code, retry_after_ms, .. }) = result
            && (code.is_retryable() || code == ErrorCode::Internal)
        {
            // A rate limit responds before the next message is submitted.
            if code != ErrorCode::RateLimited {
                self.serial_until = self.first + self.pending.len() as u64;
            }
            return Some(retry_after_ms.map_or(RETRY_MIN, Duration::from_millis));
        }
        pending.result = Some(result);
        None
    }

    /// Removes the first message if it has its result.
    pub(super) fn pop_finished(&mut self) -> Option<Finished> {
        while self.is_discarded(self.first, self.pending.front()?) {
            self.pending.pop_front();
            self.first += 1;
        }
        let result = self.pending.front_mut()?.result.take()?;
        let origin = self.pending.pop_front()?.origin;
        self.first += 1;
        if self.pending.is_empty() {
            // An idle session holds no memory.
            self.pending = VecDeque::new();
        }
        Some(Finished { origin, result })
    }
}

impl Pending {
    fn is_unsubmitted(&self) -> bool {
        !self.is_submitted && self.result.is_none()
    }
}

impl Finished {
    /// Returns the `error` frame for a rejection that no PUBACK can report.
    pub(super) fn unreported_error(&self, version: Version) -> Option<Encoded> {
        let Origin { packet_id, conversation, client_msg_id } = &self.origin;
        let has_reason_code = version == Version::V5 && packet_id.is_some();
        let refusal = self.result.as_ref().err().filter(|_| !has_reason_code)?;
        let echo = Echo {
            re: packet_id.map(|id| id.to_string()),
            conversation_id: conversation.map(|id| id.to_string()),
            client_msg_id: client_msg_id.as_ref().map(ToString::to_string),
        };
        Some(frame::error(echo, refusal.clone()))
    }

    /// Returns `None` at QoS 0. A PUBACK that would exceed `bytes_max` has no properties.
    pub(super) fn puback(&self, version: Version, bytes_max: u32) -> Option<Vec<u8>> {
        let id = self.origin.packet_id?;
        let (reason, properties) = match &self.result {
            Ok(ack) => (PubackReasonCode::Success, ack_properties(ack)),
            Err(it) => (reason_code(it.code), Properties::error(Some(it.code), &it.message)),
        };
        Some(properties.fit(bytes_max, |it| version.puback(id, reason, it)))
    }
}

/// Converts a PUBLISH to a draft, and records its `client_msg_id` in `origin`.
fn parse(
    version: Version,
    publish: &Publish,
    origin: &mut Origin,
) -> Result<(Draft, Option<TraceParent>), Refusal> {
    let bad_request = |message: String| Refusal::new(ErrorCode::BadRequest, message);
    if origin.conversation.is_none() {
        return Err(Refusal::new(ErrorCode::NotFound, "the topic must be c/<conversation_id>"));
    }
    if publish.is_truncated {
        return Err(Refusal::new(ErrorCode::TooLarge, "the packet is too large"));
    }
    let text = std::str::from_utf8(publish.payload.as_slice())
        .map_err(|_| Refusal::new(ErrorCode::BadFrame, "the payload is not UTF-8"))?;
    let text = text.trim_start_matches(config::text::BOM);
    let (id, forwarded) = Forwarded::split(&publish.properties);
    let parent = forwarded.user_property("traceparent").and_then(TraceParent::parse);
    let may_be_json =
        version == Version::V3 && text.starts_with('{') && !is_deeper_than(text, DEPTH_MAX);
    let (id, content) = match may_be_json.then(|| serde_json::from_str(text).ok()).flatten() {
        Some(Identified { client_msg_id, payload }) => {
            let json = payload.map_or(text, RawValue::get);
            (client_msg_id, serde_json::from_str::<MessageContent>(json))
        }
        // Clients reuse packet identifiers, so even a PUBLISH with the DUP flag may be new.
        None => {
            let content =
                MessageContent { meta: forwarded.into_meta(), ..MessageContent::text(text) };
            (id.unwrap_or_else(random_id), Ok(content))
        }
    };
    let id = ClientMsgId::new(id).map_err(|error| bad_request(error.to_string()))?;
    origin.client_msg_id = Some(id.clone());
    let content = content.map_err(|error| bad_request(truncate_middle(&error.to_string())))?;
    let draft = content.into_draft(id).map_err(|(code, message)| Refusal::new(code, message))?;
    Ok((draft, parent))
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

/// `too_large` has no code of its own. Packet Too Large is allowed only in DISCONNECT, after which
/// some clients drop their remaining messages without an error.
fn reason_code(code: ErrorCode) -> PubackReasonCode {
    match code {
        ErrorCode::NotFound => PubackReasonCode::TopicNameInvalid,
        ErrorCode::QuotaExceeded => PubackReasonCode::QuotaExceeded,
        ErrorCode::BadFrame => PubackReasonCode::PayloadFormatInvalid,
        code if code.http_status() == 403 => PubackReasonCode::NotAuthorized,
        _ => PubackReasonCode::ImplementationSpecificError,
    }
}

#[cfg(test)]
mod tests {
    use mqtt_protocol_core::mqtt::IntoPayload as _;

    use super::*;

    fn push(publishes: &mut Publishes) {
        let conversation = ConversationId::from_bytes(&[&[0x10][..], &[0; 22]].concat()).unwrap();
        let publish = Publish {
            id: Some(1),
            topic: format!("c/{conversation}"),
            payload: "text".into_payload(),
            is_truncated: false,
            properties: Vec::new(),
        };
        assert!(publishes.push(Version::V5, &publish));
    }

    #[test]
    fn a_retry_does_not_wait_for_a_later_message() {
        let mut publishes = Publishes::default();
        (0..3).for_each(|_| push(&mut publishes));
        let first = publishes.next_request().unwrap().request;
        publishes.next_request().unwrap();
        publishes.complete("0", Err(Refusal::new(ErrorCode::CheckUnavailable, "")));
        assert_eq!(publishes.next_request().unwrap().request, first);
        assert!(publishes.next_request().is_none());
    }

    #[test]
    fn a_message_whose_predecessor_was_rejected_is_submitted_again_without_it() {
        let mut publishes = Publishes::default();
        (0..2).for_each(|_| push(&mut publishes));
        assert_eq!(publishes.next_request().unwrap().predecessor, None);
        let first = publishes.pending[0].origin.client_msg_id.clone();
        assert_eq!(publishes.next_request().unwrap().predecessor, first);
        publishes.complete("0", Err(Refusal::new(ErrorCode::BadRequest, "")));
        publishes.complete("1", Err(Refusal::new(ErrorCode::Conflict, "")));
        assert_eq!(publishes.next_request().unwrap().predecessor, None);
    }

    #[test]
    fn a_message_that_may_succeed_later_is_retried_unchanged_and_first() {
        use ErrorCode::{Draining, HomeUnavailable, Internal, Overloaded, RateLimited};
        for code in [Draining, HomeUnavailable, Internal, Overloaded, RateLimited] {
            let mut publishes = Publishes::default();
            push(&mut publishes);
            let first = publishes.next_request().unwrap().request;
            push(&mut publishes);
            assert_eq!(publishes.complete("0", Err(Refusal::new(code, ""))), Some(RETRY_MIN));
            assert!(publishes.pop_finished().is_none());
            assert_eq!(publishes.next_request().unwrap().request, first);
            if code != RateLimited {
                assert!(publishes.next_request().is_none(), "the retry may fail too");
            }
            let rejected = || Err(Refusal::new(ErrorCode::Blocked, ""));
            assert_eq!(publishes.complete("0", rejected()), None);
            assert_ne!(publishes.next_request().unwrap().request.body, first.body);
            assert_eq!(publishes.complete("1", rejected()), None);
            for _ in 0..2 {
                push(&mut publishes);
                assert!(publishes.next_request().is_some(), "pipelining resumes");
            }
        }
    }
}
