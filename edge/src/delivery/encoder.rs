//! Encodes changes as client events. Each variant of a change is encoded once, and all sessions
//! share the bytes.

use std::cell::OnceCell;
use std::sync::Arc;

use conversation::delivery::{Deliverable, Pushed, Seqs};
use conversation::{channel, visibility};
use serde::Serialize;
use topology::World;
use wire::change::{
    Audience, Blocked, Change, Configured, Event, HistoryVisibility, ProfileChanged, Role,
    UserEvent,
};
use wire::client::Envelope;
use wire::client::event::{
    BehindPayload, DeletedPayload, EditedPayload, GroupPayload, JoinedPayload, LeftPayload,
    MemberPayload, MessagePayload, ReactionPayload, SettingsPayload, UpdatedPayload,
};
use wire::client::mls::{Encryption, MlsEvent};
use wire::client::person::{BlockedPayload, ConversationSettingsPayload, MePayload};
use wire::command::{Actor, Delivery, View};
use wire::{ConversationId, ConversationKind, Epoch, UserId};

use super::effects::Effects;
use crate::auth::erased::ErasedUsers;
use crate::client::Session;
use crate::client::history_access::Access;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::outbox::lanes::Lane;
use crate::outbox::memory::Memory;
use crate::outbox::sent::ChangeId;
use crate::outbox::{self, Queued};
use crate::route::homes::Homes;

#[derive(Clone)]
pub(crate) struct EventEncoder {
    names: Names,
    memory: Arc<Memory>,
    erased: Arc<ErasedUsers>,
}

/// Resolves the names of zones and regions, and the current homes of conversations.
#[derive(Clone)]
struct Names {
    world: Arc<World>,
    homes: Arc<Homes>,
}

impl EventEncoder {
    pub(crate) fn new(
        world: Arc<World>,
        homes: Arc<Homes>,
        memory: Arc<Memory>,
        erased: Arc<ErasedUsers>,
    ) -> Self {
        Self { names: Names { world, homes }, memory, erased }
    }

    /// Wraps a change for sending. Encoding is deferred until a session needs it.
    pub(crate) fn encode(&self, delivery: Delivery) -> EncodedEvent {
        let Self { names, memory, erased } = self.clone();
        EncodedEvent {
            delivery,
            names,
            memory,
            erased,
            frames: Default::default(),
            redacted: OnceCell::new(),
        }
    }

    /// Converts the view of a conversation to its client representation.
    pub(crate) fn group(&self, view: &View) -> GroupPayload {
        group(&self.names, view)
    }
}

fn group(Names { world, homes }: &Names, view: &View) -> GroupPayload {
    let shard = homes.shard_of(&view.conversation);
    GroupPayload {
        conversation_id: view.conversation,
        kind: view.conversation.kind,
        name: view.name.as_ref().map(ToString::to_string),
        zone: world
            .zone(shard.zone)
            .map_or_else(|| format!("z{}", shard.zone.0), |zone| zone.name.clone()),
        home_region: world.region_name(world.serving_home(&shard)),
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
        members_next: view.members_next.as_ref().map(ToString::to_string),
        settings: SettingsPayload::new(&view.settings, &view.pins),
        encryption: Encryption::of(&view.conversation),
    }
}

/// The effect of a change on a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Viewpoint {
    /// The user sees the change like any other member.
    Member,
    /// The change added the user with this role.
    Added(Role),
    /// The change removed the user.
    Removed,
}

/// A change with its lazily encoded variants, one for each [`Viewpoint`].
pub(crate) struct EncodedEvent {
    delivery: Delivery,
    names: Names,
    memory: Arc<Memory>,
    erased: Arc<ErasedUsers>,
    frames: [OnceCell<Option<Encoded>>; 5],
    /// The frame that replaces all others if an erasure has yet to rewrite the change.
    redacted: OnceCell<Option<Encoded>>,
}

impl EncodedEvent {
    fn viewpoint(&self, user: &UserId) -> Viewpoint {
        match &self.delivery.change.event {
            // The member lists are sorted.
            Event::Created(created) => match role_in(&created.members, user) {
                Some(role) => Viewpoint::Added(role),
                None => Viewpoint::Member,
            },
            Event::MembersChanged(changed) => {
                if let Some(role) = role_in(&changed.added, user) {
                    Viewpoint::Added(role)
                } else if changed.removed.binary_search(user).is_ok() {
                    Viewpoint::Removed
                } else {
                    Viewpoint::Member
                }
            }
            Event::Closed(_) => Viewpoint::Removed,
            Event::Message(_)
            | Event::Revised(_)
            | Event::Reacted(_)
            | Event::SettingsChanged(_)
            | Event::Pinned(_)
            | Event::InvitesChanged(_)
            | Event::MovedOut(_)
            | Event::MovedIn(_)
            | Event::Blocked(_)
            | Event::Scrubbed(_)
            | Event::Expired(_)
            | Event::Mls(_)
            | Event::User(_)
            | Event::Table(_)
            | Event::Unknown(_) => Viewpoint::Member,
        }
    }

    /// Queues the event for one session, within the bound of `effects`.
    pub(crate) fn send(&self, session: &Arc<Session>, effects: &mut Effects) -> Pushed {
        let Change { conversation, event, .. } = &*self.delivery.change;
        if let Event::User(UserEvent::Joined(joined)) = event {
            effects.joins.push((session.clone(), joined.conversation, joined.at_ver));
        }
        if conversation.kind == ConversationKind::User
            && matches!(
                event,
                Event::Blocked(_)
                    | Event::User(
                        UserEvent::ProfileChanged(_)
                            | UserEvent::Configured(_)
                            | UserEvent::Consented(_)
                            | UserEvent::Joined(_)
                            | UserEvent::Left(_)
                    )
            )
        {
            effects.settings.push(session.clone());
        }
        if conversation.kind == ConversationKind::User && matches!(event, Event::Closed(_)) {
            effects.erased.push(session.clone());
        }
        if let Some(stored) = event.stored() {
            session.on_stored(stored);
        }
        self.track_history_access(session);
        let Some(frame) = self.frame_for_session(session) else { return Pushed::Queued };
        let seq = event.message().map_or(0, |message| message.seq);
        let queued = Queued { conversation: Some(*conversation), seq, frame };
        // Events of the user's own stream may be dropped for a slow client, which reloads that
        // state when it restarts.
        let is_own_stream = conversation.kind == ConversationKind::User;
        let lane = if is_own_stream { Lane::Receipts } else { Lane::Messages };
        let id = ChangeId { ver: self.ver(), epoch: self.epoch() };
        match session.outbox.push_change(lane, queued, id, effects.bound) {
            outbox::Pushed::Full => Pushed::Full,
            outbox::Pushed::Queued | outbox::Pushed::Shed | outbox::Pushed::Closed => {
                Pushed::Queued
            }
        }
    }

    /// Records what this change reveals about the history that the session's user can see. This
    /// is also needed for a change that is skipped because the client claims to have it.
    pub(crate) fn track_history_access(&self, session: &Session) {
        let (Delivery { change, view, .. }, known) = (&self.delivery, &session.history_access);
        if let Event::User(UserEvent::Joined(joined)) = &change.event {
            let (joined_seq, ver) = (joined.joined_seq, joined.at_ver.saturating_sub(1));
            known.record(joined.conversation, Access { joined_seq, visibility: None, ver });
        } else if let Event::MembersChanged(changed) = &change.event
            && role_in(&changed.added, &session.actor.user).is_some()
            && let Some(view) = view
        {
            let visibility = Some(HistoryVisibility::find(&view.settings).unwrap_or_default());
            let access = Access { joined_seq: changed.head_seq + 1, visibility, ver: change.ver };
            known.record(change.conversation, access);
        } else if let Event::SettingsChanged(changed) = &change.event
            && let Some(visibility) = HistoryVisibility::find(&changed.settings)
        {
            known.set_visibility(&change.conversation, visibility, change.ver);
        }
    }

    /// Like [`Self::frame_for`], and hides amendments to messages that the user cannot see. The
    /// messages themselves only arrive through a backfill, for which the owner filters them.
    fn frame_for_session(&self, session: &Session) -> Option<Encoded> {
        let change = &self.delivery.change;
        if matches!(
            change.event,
            Event::Revised(_) | Event::Reacted(_) | Event::Pinned(_) | Event::Expired(_)
        ) {
            let first_seq = session.history_access.first_seq(&change.conversation, change.ver);
            if let Some(replacement) = visibility::replacement(change, first_seq) {
                return Some(self.encode_replacement(&replacement, &session.actor.user));
            }
        }
        let Actor { tenant, user, .. } = &session.actor;
        if visibility::withheld::replacement(change, user).is_some() {
            return self.frame_for(user);
        }
        let redact = || self.encode_without_view(&self.erased.replacement(tenant, change)?);
        self.redacted.get_or_init(redact).clone().or_else(|| self.frame_for(user))
    }

    fn encode_replacement(&self, change: &Change, user: &UserId) -> Encoded {
        let withheld = visibility::withheld::replacement(change, user);
        let change = withheld.as_ref().unwrap_or(change);
        let hidden = || self.event("conversation.updated", UpdatedPayload::new(change));
        self.encode_without_view(change).unwrap_or_else(hidden)
    }

    /// Returns the frame for a user, or `None` if the change is invisible to them.
    pub(crate) fn frame_for(&self, user: &UserId) -> Option<Encoded> {
        let Change { conversation, event, .. } = &*self.delivery.change;
        if event.is_hidden() {
            let payload = UpdatedPayload::new(&self.delivery.change);
            return Some(self.event("conversation.updated", payload));
        }
        if let Some(replacement) = visibility::withheld::replacement(&self.delivery.change, user) {
            return Some(self.encode_replacement(&replacement, user));
        }
        let viewpoint = match event.audience(conversation.kind) {
            Audience::Nobody | Audience::Sessions => return None,
            Audience::Members => Viewpoint::Member,
            Audience::EachMember => self.viewpoint(user),
        };
        if conversation.kind == ConversationKind::Channel && viewpoint == Viewpoint::Member {
            return self.channel_frame_for(user);
        }
        self.frame(viewpoint)
    }

    /// In a channel, a user sees all changes about themselves but few about others; see
    /// [`channel`].
    fn channel_frame_for(&self, user: &UserId) -> Option<Encoded> {
        let Delivery { change, view, .. } = &self.delivery;
        if let Event::MembersChanged(changed) = &change.event {
            if let Some((role, view)) = role_in(&changed.roles, user).zip(view.as_ref()) {
                let (by, roles) = (Some(changed.by.to_string()), [(user.to_string(), role)].into());
                let payload =
                    UpdatedPayload { by, roles, ..updated_payload(&self.names, change, view) };
                return Some(self.event("conversation.updated", payload));
            }
            if !channel::announces_members(changed) {
                return None;
            }
        }
        if let Event::Reacted(reacted) = &change.event
            && reacted.by != *user
            && reacted.reactor() != Some(user)
            && !channel::announces_reaction(reacted)
        {
            return None;
        }
        self.frame(Viewpoint::Member)
    }

    fn frame(&self, viewpoint: Viewpoint) -> Option<Encoded> {
        let variant = match viewpoint {
            Viewpoint::Member => 0,
            Viewpoint::Removed => 1,
            Viewpoint::Added(role) => 2 + role as usize,
        };
        self.frames[variant].get_or_init(|| self.encode(viewpoint)).clone()
    }

    /// Returns `None` if the event needs a view and the owner did not send one.
    fn encode(&self, viewpoint: Viewpoint) -> Option<Encoded> {
        let Delivery { change, view, .. } = &self.delivery;
        if let Some(encoded) = self.encode_without_view(change) {
            return Some(encoded);
        }
        let Some(view) = view else {
            tracing::error!(
                conversation = %change.conversation,
                ver = change.ver,
                "dropping a membership event because the owner sent no view"
            );
            return None;
        };
        Some(match viewpoint {
            Viewpoint::Added(role) => {
                let payload = joined_payload(&self.names, change, view, role);
                self.event("conversation.joined", payload)
            }
            Viewpoint::Removed => {
                let payload = left_payload(change);
                self.event("conversation.left", payload)
            }
            Viewpoint::Member => {
                let payload = updated_payload(&self.names, change, view);
                self.event("conversation.updated", payload)
            }
        })
    }

    /// Encodes the events that are the same for every user and need no view: messages and their
    /// amendments, settings, and entries of a user's own stream.
    fn encode_without_view(&self, change: &Change) -> Option<Encoded> {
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
            | Event::InvitesChanged(_)
            | Event::Scrubbed(_)
            | Event::Expired(_)
            | Event::MovedOut(_) => self.event("conversation.updated", UpdatedPayload::new(change)),
            Event::Closed(_) => self.event("conversation.left", left_payload(change)),
            Event::Mls(changed) => match MlsEvent::new(change.ver, change.epoch, changed) {
                Some(event) => self.event(event.kind(), event),
                None => self.event("conversation.updated", UpdatedPayload::new(change)),
            },
            Event::User(UserEvent::ProfileChanged(changed)) => {
                let ProfileChanged { by, profile, settings, .. } = changed;
                self.user_event("user.updated", None, MePayload::new(by, profile, settings))
            }
            Event::Blocked(_) if change.conversation.kind != ConversationKind::User => {
                self.event("conversation.updated", UpdatedPayload::new(change))
            }
            Event::Blocked(Blocked { user, active, .. }) => {
                let payload = BlockedPayload { user_id: user.to_string(), blocked: *active };
                self.user_event("user.blocked", None, payload)
            }
            Event::User(UserEvent::Configured(Configured { conversation, settings, .. })) => {
                let payload = ConversationSettingsPayload::from(*settings);
                self.user_event("conversation.settings", Some(conversation), payload)
            }
            Event::Created(_)
            | Event::MembersChanged(_)
            | Event::MovedIn(_)
            | Event::User(
                UserEvent::Joined(_)
                | UserEvent::Left(_)
                | UserEvent::Active(_)
                | UserEvent::Consented(_),
            )
            | Event::Table(_)
            | Event::Unknown(_) => return None,
        })
    }

    /// Encodes an entry of a user's own stream, whose conversation ID is hidden from clients.
    fn user_event<P: Serialize>(
        &self,
        kind: &'static str,
        conversation: Option<&ConversationId>,
        payload: P,
    ) -> Encoded {
        let conversation_id = conversation.map(ToString::to_string);
        let envelope = Envelope::for_change(&self.delivery.change, kind, payload);
        Encoded::event(&Envelope { conversation_id, ..envelope }, &self.memory)
    }

    fn event<P: Serialize>(&self, kind: &'static str, payload: P) -> Encoded {
        let envelope = Envelope::for_change(&self.delivery.change, kind, payload);
        Encoded::event(&envelope, &self.memory)
    }
}

/// Looks up a user's role in a sorted list.
fn role_in(list: &[(UserId, Role)], user: &UserId) -> Option<Role> {
    let index = list.binary_search_by(|(listed, _)| listed.cmp(user)).ok()?;
    Some(list[index].1)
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

/// Builds a delta. It goes to every member, so its size must not grow with the member count.
fn updated_payload(names: &Names, change: &Change, view: &View) -> UpdatedPayload {
    let mut payload = UpdatedPayload::new(change);
    if let Event::MovedIn(_) = change.event {
        let shard = names.homes.shard_of(&change.conversation);
        payload.home_region = Some(names.world.region_name(names.world.serving_home(&shard)));
        payload.acting_region = Some(names.world.region_name(view.acting_region));
    }
    payload
}

/// Returns the member count after a change. The view may be newer than the change.
fn members_after(change: &Change, view: &View) -> u32 {
    match &change.event {
        Event::Created(created) => u32::try_from(created.members.len()).unwrap_or(u32::MAX),
        Event::MembersChanged(changed) => changed.member_count,
        _ => view.member_count,
    }
}

impl Deliverable for EncodedEvent {
    fn ver(&self) -> u64 {
        self.delivery.change.ver
    }

    fn epoch(&self) -> Epoch {
        self.delivery.change.epoch
    }

    fn seqs(&self) -> Option<Seqs> {
        self.delivery.change.seqs()
    }

    fn adds(&self, user: &UserId) -> bool {
        self.delivery.change.adds(user)
    }

    fn removes(&self, user: &UserId) -> bool {
        self.delivery.change.removes(user)
    }

    fn replaces_text_of(&self, earlier: &Self) -> bool {
        self.delivery.change.replaces_text_of(&earlier.delivery.change)
    }
}

/// Sends a `behind` notice for the messages after `have_seq` up to `to_seq`.
pub(crate) fn notify_behind(
    session: &Session,
    conversation: ConversationId,
    have_seq: u64,
    to_seq: u64,
) {
    if to_seq > have_seq {
        let payload = BehindPayload { from_seq: have_seq + 1, to_seq };
        let frame = frame::notice("behind", Some(conversation.to_string()), payload);
        session.outbox.push_always(Queued { conversation: Some(conversation), seq: 0, frame });
        telemetry::queue::dropped("edge_outbox_bytes");
        metrics::counter!("hearth_edge_sessions_lagged_total").increment(1);
    }
}
