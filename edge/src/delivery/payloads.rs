//! Converts a change to the client event for one [`Sight`].

use std::sync::Arc;

use conversation::visibility::Sight;
use serde::Serialize;
use topology::World;
use wire::change::{
    Blocked, Change, Configured, Event, ProfileChanged, Role, ThreadChanged, UserEvent,
};
use wire::client::Envelope;
use wire::client::Meta;
use wire::client::event::{
    DeletedPayload, EditedPayload, GroupPayload, JoinedPayload, LeftPayload, MemberPayload,
    MessagePayload, ReactionPayload, ReceiptKind, ReceiptPayload, SettingsPayload, UpdatedPayload,
};
use wire::client::mls::{Encryption, MlsEvent};
use wire::client::person::{BlockedPayload, ConversationSettingsPayload, MePayload};
use wire::client::thread::ThreadPayload;
use wire::command::View;
use wire::{ConversationId, UserId};

use crate::outbox::encoded::Encoded;
use crate::outbox::memory::Memory;
use crate::route::homes::Homes;

/// Resolves the names of zones and regions, and the current homes of conversations.
pub(super) struct Names {
    pub(super) world: Arc<World>,
    pub(super) homes: Arc<Homes>,
}

/// The inputs from which the events of one change are built.
pub(super) struct Payloads<'a> {
    pub(super) names: &'a Names,
    pub(super) memory: &'a Arc<Memory>,
    /// The change, or its [replacement](conversation::visibility::replacement).
    pub(super) change: &'a Change,
    pub(super) view: Option<&'a View>,
}

impl Payloads<'_> {
    /// Returns `None` if there is no event. Only [`Sight::OwnRole`] needs the user.
    pub(super) fn encode(&self, sight: Sight, user: Option<&UserId>) -> Option<Encoded> {
        let change = self.change;
        Some(match sight {
            Sight::Nothing => return None,
            Sight::Placeholder => self.updated(self.position()),
            Sight::Whole | Sight::Redacted { .. } | Sight::Deleted | Sight::Folded => {
                self.whole()?
            }
            Sight::Count => {
                if let Event::Reacted(reacted) = &change.event {
                    self.event("reaction", ReactionPayload::new(change, reacted).anonymous())
                } else {
                    let member_count = UpdatedPayload::new(change).member_count;
                    self.updated(UpdatedPayload { member_count, ..self.position() })
                }
            }
            Sight::Joined(role) => {
                let payload = joined_payload(self.names, change, self.view()?, role);
                self.event("conversation.joined", payload)
            }
            Sight::Left => self.event("conversation.left", left_payload(change)),
            Sight::OwnRole(role) => {
                let Event::MembersChanged(changed) = &change.event else { return None };
                let by = Some(changed.by.to_string());
                let roles = [(user?.to_string(), role)].into();
                self.updated(UpdatedPayload { by, roles, ..UpdatedPayload::new(change) })
            }
        })
    }

    fn whole(&self) -> Option<Encoded> {
        let change = self.change;
        Some(match &change.event {
            Event::Message(message) => {
                self.event("message.new", MessagePayload::new(change, message))
            }
            Event::Revised(revised) => match &revised.message.revision {
                Some(revision) if revision.deleted => {
                    let payload = DeletedPayload::new(change, revised, revision);
                    self.event("message.deleted", payload)
                }
                Some(_) | None => self.event("message.edited", EditedPayload::new(change, revised)),
            },
            Event::Reacted(reacted) => {
                self.event("reaction", ReactionPayload::new(change, reacted))
            }
            Event::SettingsChanged(_)
            | Event::Pinned(_)
            | Event::MembersChanged(_)
            | Event::Scrubbed(_)
            | Event::Expired(_) => self.updated(UpdatedPayload::new(change)),
            Event::Mls(changed) => match MlsEvent::new(change.ver, change.epoch, changed) {
                Some(event) => self.event(event.kind(), event),
                None => self.updated(self.position()),
            },
            Event::User(UserEvent::ProfileChanged(changed)) => {
                let ProfileChanged { by, profile, settings, .. } = changed;
                self.user_event("user.updated", None, MePayload::new(by, profile, settings))
            }
            Event::Blocked(Blocked { user, active, .. }) => {
                let payload = BlockedPayload { user_id: user.to_string(), blocked: *active };
                self.user_event("user.blocked", None, payload)
            }
            Event::User(UserEvent::Configured(Configured { conversation, settings, .. })) => {
                let payload = ConversationSettingsPayload::from(*settings);
                self.user_event("conversation.settings", Some(conversation), payload)
            }
            Event::User(UserEvent::ThreadChanged(changed)) => self.thread_changed(changed),
            Event::MovedIn(_) => self.updated(moved_payload(self.names, change, self.view()?)),
            // Nobody sees these whole.
            Event::Created(_)
            | Event::InvitesChanged(_)
            | Event::Followed(_)
            | Event::MovedOut(_)
            | Event::Closed(_)
            | Event::User(_)
            | Event::Table(_)
            | Event::Unknown(_) => self.updated(self.position()),
        })
    }

    fn thread_changed(&self, changed: &ThreadChanged) -> Encoded {
        let state = &changed.state;
        let conversation = Some(&state.conversation);
        if !changed.is_receipt {
            return self.user_event("thread.updated", conversation, ThreadPayload::from(state));
        }
        let receipt = ReceiptPayload {
            user_id: changed.user.to_string(),
            kind: ReceiptKind::Read,
            seq: state.read_seq,
            thread: Some(state.root),
        };
        self.user_event("receipt", conversation, receipt)
    }

    fn view(&self) -> Option<&View> {
        if self.view.is_none() {
            tracing::error!(
                conversation = %self.change.conversation,
                ver = self.change.ver,
                "dropping a membership event because the owner sent no view"
            );
        }
        self.view
    }

    fn position(&self) -> UpdatedPayload {
        let Change { ver, epoch, .. } = *self.change;
        UpdatedPayload { ver, epoch: epoch.0, ..UpdatedPayload::default() }
    }

    fn updated(&self, payload: UpdatedPayload) -> Encoded {
        self.event("conversation.updated", payload)
    }

    /// Encodes an entry of a user's own stream, whose conversation ID is hidden from clients.
    fn user_event<P: Serialize>(
        &self,
        kind: &'static str,
        conversation: Option<&ConversationId>,
        payload: P,
    ) -> Encoded {
        let conversation_id = conversation.map(ToString::to_string);
        let envelope = Envelope::for_change(self.change, kind, payload);
        Encoded::event(&Envelope { conversation_id, ..envelope }, self.memory)
    }

    fn event<P: Serialize>(&self, kind: &'static str, payload: P) -> Encoded {
        let envelope = Envelope::for_change(self.change, kind, payload);
        Encoded::event(&envelope, self.memory)
    }
}

pub(super) fn group(Names { world, homes }: &Names, view: &View) -> GroupPayload {
    let shard = homes.shard_of(&view.conversation);
    GroupPayload {
        conversation_id: view.conversation,
        kind: view.conversation.kind,
        name: view.name.as_ref().map(ToString::to_string),
        named_ms: view.name.is_some().then_some(view.named_ms),
        zone: world
            .zone(shard.zone)
            .map_or_else(|| format!("z{}", shard.zone.0), |zone| zone.name.clone()),
        home_region: world.region_name(world.serving_home(&shard)),
        home_pinned: !view.follows_members,
        acting_region: world.region_name(view.acting_region),
        durability: world.durability_of(&shard),
        epoch: view.epoch.0,
        head_seq: view.head_seq,
        first_seq: view.first_seq.max(1),
        members: view
            .members
            .iter()
            .map(|member| MemberPayload {
                user_id: member.user_id.to_string(),
                role: member.role,
                joined_seq: member.joined_seq,
            })
            .collect(),
        member_count: view.member_count,
        deactivated_count: None,
        members_next: view.members_next.as_ref().map(ToString::to_string),
        meta: Meta::of_group(&view.settings),
        settings: SettingsPayload::new(&view.settings, &view.pins),
        encryption: Encryption::of(&view.conversation),
    }
}

fn joined_payload(names: &Names, change: &Change, view: &View, role: Role) -> JoinedPayload {
    let mut group = group(names, view);
    let joined_seq = match &change.event {
        Event::MembersChanged(changed) => changed.head_seq + 1,
        _ => 1,
    };
    let first_seq = group.settings.history_visibility.first_seq(joined_seq);
    group.settings.pins.retain(|seq| *seq >= first_seq);
    JoinedPayload {
        conversation_id: group.conversation_id,
        kind: group.kind,
        name: group.name,
        zone: group.zone,
        home_region: group.home_region,
        acting_region: group.acting_region,
        durability: group.durability,
        epoch: change.epoch.0,
        ver: change.ver,
        head_seq: group.head_seq,
        member_count: members_after(change, view),
        role,
        joined_seq,
        meta: group.meta,
        settings: group.settings,
        encryption: group.encryption,
    }
}

fn left_payload(change: &Change) -> LeftPayload {
    let by = match &change.event {
        Event::MembersChanged(changed) => changed.by.to_string(),
        _ => UserId::ERASED.to_owned(),
    };
    LeftPayload { ver: change.ver, epoch: change.epoch.0, by }
}

fn moved_payload(Names { world, homes }: &Names, change: &Change, view: &View) -> UpdatedPayload {
    let shard = homes.shard_of(&change.conversation);
    UpdatedPayload {
        home_region: Some(world.region_name(world.serving_home(&shard))),
        acting_region: Some(world.region_name(view.acting_region)),
        ..UpdatedPayload::new(change)
    }
}

/// Returns the member count after a change. The view may be newer than the change.
fn members_after(change: &Change, view: &View) -> u32 {
    match &change.event {
        Event::Created(created) => u32::try_from(created.members.len()).unwrap_or(u32::MAX),
        Event::MembersChanged(changed) => changed.member_count,
        _ => view.member_count,
    }
}
