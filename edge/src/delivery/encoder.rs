//! Sends each session what its user may [see](conversation::visibility) of a change. The change is
//! encoded once for each [`Sight`], and all sessions share the bytes.

use std::cell::{OnceCell, RefCell};
use std::sync::Arc;

use conversation::delivery::{Deliverable, Pushed, Seqs};
use conversation::visibility::{self, Sight, Viewer};
use topology::World;
use wire::change::{Change, Event, HistoryVisibility, UserEvent};
use wire::client::event::{BehindPayload, GroupPayload};
use wire::command::{Actor, Delivery, View};
use wire::{ConversationId, ConversationKind, Epoch, UserId};

use super::effects::{Effects, Membership};
use super::payloads::{self, Names};
use super::retractions::{Context, Held, Recording};
use crate::auth::erased::ErasedUsers;
use crate::client::Session;
use crate::client::history_access::Access;
use crate::outbox::Lane;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::outbox::memory::Memory;
use crate::outbox::sent::ChangeId;
use crate::outbox::{self, Queued};
use crate::route::homes::Homes;

#[derive(Clone)]
pub(crate) struct EventEncoder(Arc<Context>);

impl EventEncoder {
    pub(crate) fn new(
        world: Arc<World>,
        homes: Arc<Homes>,
        memory: Arc<Memory>,
        erased: Arc<ErasedUsers>,
    ) -> Self {
        Self(Arc::new(Context::new(Names { world, homes }, memory, erased)))
    }

    /// Wraps a change for sending. Encoding is deferred until a session needs it.
    pub(crate) fn encode(&self, delivery: Delivery) -> EncodedEvent {
        EncodedEvent {
            held: Held::new(&self.0, &delivery),
            delivery,
            clearance: Clearance::Granted,
            context: self.0.clone(),
            erased: OnceCell::new(),
            whole: OnceCell::new(),
            partial: RefCell::default(),
        }
    }

    /// Wraps a change that the feed has read from history.
    pub(super) fn encode_replayed(&self, delivery: Delivery) -> EncodedEvent {
        EncodedEvent { clearance: Clearance::Unknown, ..self.encode(delivery) }
    }

    /// Removes the content that a change replaces from all events that have not been sent yet.
    pub(crate) fn retract(&self, change: &Change) {
        self.0.retract(change);
    }

    /// Returns whether a conversation has unsent events whose content could be retracted.
    pub(super) fn has_waiting(&self, conversation: ConversationId) -> bool {
        self.0.has_waiting(conversation)
    }

    /// Starts recording the retractions that a page from the home may not reflect.
    pub(crate) fn record(&self, conversation: ConversationId) -> Arc<Recording> {
        Recording::new(&self.0, conversation)
    }

    /// Wraps the changes of a page. Returns `None` if the page is too old and must be read again.
    pub(crate) fn encode_page(
        &self,
        page: Vec<Delivery>,
        recording: &Recording,
        clearance: Clearance,
    ) -> Option<Vec<EncodedEvent>> {
        // Later retractions wait for this lock, so the events receive all of them in order.
        let missed = recording.changes.lock();
        let missed = missed.as_ref()?;
        let events: Vec<_> = page
            .into_iter()
            .map(|delivery| EncodedEvent { clearance, ..self.encode(delivery) })
            .collect();
        for held in events.iter().filter_map(|event| event.held.as_ref()) {
            missed.iter().for_each(|(change, at)| held.apply(change, *at));
        }
        Some(events)
    }

    /// Converts the view of a conversation to its client representation.
    pub(crate) fn group(&self, view: &View) -> GroupPayload {
        payloads::group(&self.0.names, view)
    }
}

/// Whether a recipient may see the text in a change. History has only the current text, which may be
/// newer than a removal that this edge has not received yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clearance {
    /// The text is no newer than the change, or was read on the recipient's behalf.
    Granted,
    Unknown,
    /// The recipient was a member after the read, and could see the messages from this one on.
    Member {
        first_seq: u64,
    },
    /// The recipient left at this time, which is 0 if it is unknown.
    Former {
        left_ms: u64,
    },
}

/// A change with its lazily encoded events.
pub(crate) struct EncodedEvent {
    delivery: Delivery,
    clearance: Clearance,
    context: Arc<Context>,
    /// `None` if the change has no content that could be retracted.
    held: Option<Arc<Held>>,
    /// See [`Viewer::erased`].
    erased: OnceCell<Vec<UserId>>,
    /// The event for [`Sight::Whole`], which is usually the only one.
    whole: OnceCell<Option<Encoded>>,
    partial: RefCell<Vec<(Sight, Encoded)>>,
}

impl EncodedEvent {
    /// Queues the event for one session, within the bound of `effects`.
    pub(crate) fn send(&self, session: &Arc<Session>, effects: &mut Effects) -> Pushed {
        let Change { conversation, event, .. } = &*self.delivery.change;
        if self.clearance == Clearance::Unknown
            && visibility::former::needs_membership(&self.delivery.change, &session.actor.user)
            && self.left_ms(session).is_none()
        {
            // The session continues with a backfill, which checks the membership.
            return Pushed::Full;
        }
        if let Event::User(UserEvent::Joined(joined)) = event {
            let id = joined.conversation;
            let ver = joined.at_ver;
            effects.memberships.push((session.clone(), Membership::Joined, id, ver));
        } else if let Event::User(UserEvent::Left(left)) = event {
            let id = left.conversation;
            let ver = left.at_ver;
            effects.memberships.push((session.clone(), Membership::Left, id, ver));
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
        let Some(mut frame) = self.frame_for_session(session) else { return Pushed::Queued };
        let known = &session.history_access;
        if let Some(ver) =
            known.left_ver(conversation).or_else(|| known.removal_after(conversation, self.ver()))
        {
            frame.mark_left(ver);
        }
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
            let joined_seq = joined.joined_seq;
            let ver = joined.at_ver.saturating_sub(1);
            known.record(joined.conversation, Access { joined_seq, visibility: None, ver });
        } else if let Event::MembersChanged(changed) = &change.event
            && let Sight::Joined(_) =
                visibility::sight(&Viewer::member(&session.actor.user), change)
            && let Some(view) = view
        {
            let visibility = Some(HistoryVisibility::find(&view.settings).unwrap_or_default());
            let access = Access { joined_seq: changed.head_seq + 1, visibility, ver: change.ver };
            known.record(change.conversation, access);
            if visibility == Some(HistoryVisibility::All) {
                session.outbox.mark_changes(change.conversation, |it| it.mark_rejoined(change.ver));
            }
        } else if let Event::User(UserEvent::Left(left)) = &change.event {
            note_removal(session, left.conversation, left.at_ver);
        } else if change.removes(&session.actor.user) {
            session.outbox.mark_changes(change.conversation, |it| it.mark_left(change.ver));
        } else if let Event::SettingsChanged(changed) = &change.event
            && let Some(visibility) = HistoryVisibility::find(&changed.settings)
        {
            known.set_visibility(&change.conversation, visibility, change.ver);
        }
    }

    /// Returns the time from which edits are hidden from the session's user, if there is one.
    fn left_ms(&self, session: &Session) -> Option<u64> {
        let change = &self.delivery.change;
        let departure_ms = session.history_access.left_ms(&change.conversation, change.ver);
        departure_ms.or_else(|| match self.clearance {
            Clearance::Granted | Clearance::Unknown => None,
            Clearance::Member { first_seq } => {
                (visibility::target_seq(&change.event)? < first_seq).then_some(0)
            }
            Clearance::Former { left_ms } => Some(left_ms),
        })
    }

    fn frame_for_session(&self, session: &Session) -> Option<Encoded> {
        let change = &self.delivery.change;
        if let Some(left_ms) = self.left_ms(session)
            && let Some(limited) = visibility::former::replacement(
                &self.delivery,
                visibility::former::cutoff_ms(left_ms, tasks::clock::unix_ms()),
            )
        {
            return EventEncoder(self.context.clone()).encode(limited).frame_for(&session.actor);
        }
        // Messages from before a join only arrive through a backfill, which the owner filters.
        if change.event.message().is_some() {
            return self.frame_for(&session.actor);
        }
        let first_seq = session.history_access.first_seq(&change.conversation, change.ver);
        self.frame(&session.actor, first_seq)
    }

    /// Returns the event for a user whose hidden history the owner has already filtered, or `None`
    /// if the change is invisible to them.
    pub(crate) fn frame_for(&self, actor: &Actor) -> Option<Encoded> {
        self.frame(actor, 1)
    }

    fn frame(&self, actor: &Actor, first_seq: u64) -> Option<Encoded> {
        let Delivery { change, view, .. } = &self.delivery;
        let erased =
            self.erased.get_or_init(|| self.context.erased.named_in(&actor.tenant, change));
        let viewer = Viewer { first_seq, erased, ..Viewer::member(&actor.user) };
        let sight = visibility::sight(&viewer, change);
        let encode = || {
            let replacement = visibility::replacement(&viewer, change);
            let shown = replacement.as_ref().unwrap_or(change);
            let frame = self.context.payloads(shown, view.as_deref()).encode(sight, viewer.user)?;
            Some(match &self.held {
                Some(held) => held.attach(frame, sight, &actor.tenant),
                None => frame,
            })
        };
        if sight == Sight::Whole {
            return self.whole.get_or_init(encode).clone();
        }
        let mut partial = self.partial.borrow_mut();
        if let Some((_, frame)) = partial.iter().find(|(known, _)| *known == sight) {
            return Some(frame.clone());
        }
        let frame = encode()?;
        if !matches!(sight, Sight::OwnRole(_)) {
            partial.push((sight, frame.clone()));
        }
        Some(frame)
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

/// Keeps later text out of the events that precede a removal which the session has yet to reach.
pub(super) fn note_removal(session: &Session, conversation: ConversationId, ver: u64) {
    session.history_access.record_removal(conversation, ver);
    session.outbox.mark_changes(conversation, |it| it.mark_left(ver));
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
