//! Converts a change to a webhook event, which has the same envelope that a member's session would
//! receive.

use conversation::visibility::{Sight, Viewer, sight};
use serde::{Deserialize, Serialize};
use wire::change::{Change, Event};
use wire::client::Envelope;
use wire::client::event::{
    DeletedPayload, EditedPayload, MessagePayload, ReactionPayload, UpdatedPayload,
};

use crate::names;

/// An event type that a subscription can receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "WebhookEvent"))]
pub(super) enum EventType {
    #[serde(rename = "message.new")]
    New,
    #[serde(rename = "message.edited")]
    Edited,
    #[serde(rename = "message.deleted")]
    Deleted,
    #[serde(rename = "reaction")]
    Reaction,
    #[serde(rename = "conversation.updated")]
    Updated,
    #[serde(rename = "user.erased")]
    UserErased,
    #[serde(rename = "user.offline_digest")]
    OfflineDigest,
}

impl EventType {
    /// Returns the event type of a change, or `None` if the change is never sent to subscribers.
    pub(super) fn from_change(change: &Change) -> Option<Self> {
        if matches!(sight(&Viewer::default(), change), Sight::Nothing | Sight::Placeholder) {
            return None;
        }
        match &change.event {
            // A subscriber has no keys.
            Event::Message(_) | Event::Revised(_) if change.conversation.is_encrypted() => None,
            Event::Message(_) => Some(Self::New),
            Event::Revised(revised) if revised.message.is_deleted() => Some(Self::Deleted),
            Event::Revised(_) => Some(Self::Edited),
            Event::Reacted(_) => Some(Self::Reaction),
            Event::MembersChanged(_)
            | Event::SettingsChanged(_)
            | Event::Pinned(_)
            | Event::Expired(_) => Some(Self::Updated),
            Event::Created(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Blocked(_)
            | Event::Scrubbed(_)
            | Event::Closed(_)
            | Event::Mls(_)
            | Event::User(_)
            | Event::Table(_)
            | Event::Unknown(_) => None,
        }
    }
}

/// Returns the `webhook-id`, which is the same for every attempt. It includes the epoch, because a
/// `ver` may refer to a different change after the loss of a region.
pub(super) fn id(subscription: &str, change: &Change) -> String {
    let Change { conversation, epoch, ver, .. } = change;
    format!("evt_{}", names::hash(&format!("{subscription}.{conversation}.{}.{ver}", epoch.0)))
}

/// Returns the request body for a change that has an [`EventType`].
pub(super) fn body(viewer: &Viewer<'_>, change: &Change, external_id: Option<&str>) -> String {
    if let Event::Message(message) = &change.event {
        envelope(change, external_id, "message.new", MessagePayload::new(change, message))
    } else if let Event::Revised(revised) = &change.event {
        match revised.message.revision.as_ref().filter(|revision| revision.deleted) {
            Some(it) => envelope(
                change,
                external_id,
                "message.deleted",
                DeletedPayload::new(change, revised, it),
            ),
            None => {
                envelope(change, external_id, "message.edited", EditedPayload::new(change, revised))
            }
        }
    } else if let Event::Reacted(reacted) = &change.event {
        let payload = ReactionPayload::new(change, reacted);
        let is_named = sight(viewer, change) == Sight::Whole;
        envelope(
            change,
            external_id,
            "reaction",
            if is_named { payload } else { payload.anonymous() },
        )
    } else {
        envelope(change, external_id, "conversation.updated", UpdatedPayload::new(change))
    }
}

#[derive(Serialize)]
struct Body<'a, P> {
    #[serde(flatten)]
    envelope: Envelope<P>,
    #[serde(skip_serializing_if = "Option::is_none")]
    external_id: Option<&'a str>,
}

fn envelope(
    change: &Change,
    external_id: Option<&str>,
    kind: &str,
    payload: impl Serialize,
) -> String {
    let body = Body { envelope: Envelope::for_change(change, kind, payload), external_id };
    serde_json::to_string(&body).expect("plain data in memory always serializes")
}
