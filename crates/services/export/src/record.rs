//! The export format, specified in `docs/reference/export.schema.json`. Each change of a chat is
//! one record, so `ver` has no gaps. The payloads are the same as those that clients receive.

use serde::{Deserialize, Serialize};
use topology::World;
use wire::change::{Change, Event, Role};
use wire::client::event::{
    AddedPayload, DeletedPayload, EditedPayload, MessagePayload, ReactionPayload, UpdatedPayload,
};
use wire::{ConversationId, ConversationKind, TenantId, UserId};

/// One change, serialized for a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// An id that is the same every time the change is exported.
    pub(crate) id: String,
    pub(crate) tenant: TenantId,
    pub(crate) conversation: ConversationId,
    /// The record as a single line of JSON.
    pub(crate) json: String,
}

#[derive(Serialize)]
struct Envelope<'a> {
    id: &'a str,
    tenant: &'a TenantId,
    conversation_id: ConversationId,
    kind: ConversationKind,
    ver: u64,
    epoch: u64,
    ts_ms: u64,
    #[serde(flatten)]
    payload: Payload,
}

#[derive(Serialize)]
#[serde(tag = "type", content = "payload")]
enum Payload {
    #[serde(rename = "conversation.created")]
    Created(UpdatedPayload),
    #[serde(rename = "conversation.updated")]
    Updated(UpdatedPayload),
    #[serde(rename = "message.new")]
    Message(MessagePayload),
    #[serde(rename = "message.edited")]
    Edited(EditedPayload),
    #[serde(rename = "message.deleted")]
    Deleted(DeletedPayload),
    #[serde(rename = "reaction")]
    Reaction(ReactionPayload),
}

impl Record {
    /// Returns the record as one line of JSON, without a line break.
    #[must_use]
    pub fn json(&self) -> &str {
        &self.json
    }

    #[must_use]
    pub fn new(world: &World, tenant: TenantId, change: &Change) -> Self {
        let Change { conversation, ver, epoch, ts_ms, .. } = *change;
        let id = format!("{conversation}:{ver}:{}", epoch.0);
        let envelope = Envelope {
            id: &id,
            tenant: &tenant,
            conversation_id: conversation,
            kind: conversation.kind,
            ver,
            epoch: epoch.0,
            ts_ms,
            payload: payload(world, change),
        };
        let json = serde_json::to_string(&envelope).expect("all keys are strings");
        // `meta` is JSON supplied by the sender and may contain line breaks, though never inside a
        // string.
        let json = json.replace(['\n', '\r'], " ");
        Self { id, tenant, conversation, json }
    }
}

fn payload(world: &World, change: &Change) -> Payload {
    let bare = UpdatedPayload { ver: change.ver, epoch: change.epoch.0, ..Default::default() };
    let by = |user: &UserId| UpdatedPayload { by: Some(user.to_string()), ..bare.clone() };
    match &change.event {
        Event::Created(created) => Payload::Created(UpdatedPayload {
            name: created.name.as_ref().map(ToString::to_string),
            added: added(&created.members),
            home_region: Some(world.region_name(change.conversation.shard.home)),
            ..by(&created.by)
        }),
        Event::Message(message) => Payload::Message(MessagePayload::new(change, message)),
        Event::Revised(revised) => match &revised.message.revision {
            Some(revision) if revision.deleted => {
                Payload::Deleted(DeletedPayload::new(change, revised, revision))
            }
            Some(_) | None => Payload::Edited(EditedPayload::new(change, revised)),
        },
        Event::Reacted(reacted) => Payload::Reaction(ReactionPayload::new(change, reacted)),
        Event::MembersChanged(changed) => Payload::Updated(UpdatedPayload {
            added: added(&changed.added),
            removed: changed.removed.iter().map(ToString::to_string).collect(),
            roles: changed.roles.iter().map(|(user, role)| (user.to_string(), *role)).collect(),
            ..by(&changed.by)
        }),
        Event::SettingsChanged(changed) => {
            let payload = changed.author().map_or_else(|| bare.clone(), by);
            Payload::Updated(payload.with_settings(&changed.settings))
        }
        Event::Pinned(pinned) => {
            Payload::Updated(UpdatedPayload { pins: Some(pinned.pins.clone()), ..by(&pinned.by) })
        }
        Event::Expired(expired) => {
            let (first_seq, pins) = (Some(expired.first_seq), expired.pins.clone());
            Payload::Updated(UpdatedPayload { first_seq, pins, ..bare })
        }
        Event::MovedIn(moved) => {
            let home_region = Some(world.region_name(moved.here.shard.home));
            Payload::Updated(UpdatedPayload { home_region, ..bare })
        }
        // Invite links are secret and blocks are private, so only their `ver` is exported.
        Event::InvitesChanged(_)
        | Event::Followed(_)
        | Event::Blocked(_)
        | Event::MovedOut(_)
        | Event::Scrubbed(_)
        | Event::Closed(_)
        | Event::Mls(_)
        | Event::User(_)
        | Event::Table(_)
        | Event::Unknown(_) => Payload::Updated(bare),
    }
}

fn added(members: &[(UserId, Role)]) -> Vec<AddedPayload> {
    let added =
        |(user, role): &(UserId, Role)| AddedPayload { user_id: user.to_string(), role: *role };
    members.iter().map(added).collect()
}
