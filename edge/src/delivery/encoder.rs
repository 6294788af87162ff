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

use super::effects::Effects;
use super::payloads::{self, Names};
use super::retractions::{Context, Held, Recording};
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
            is_from_history: false,
            context: self.0.clone(),
            erased: OnceCell::new(),
            whole: OnceCell::new(),
            partial: RefCell::default(),
        }
    }

    /// Removes the content that a change replaces from all events that have not been sent yet.
    pub(crate) fn retract(&self, change: &Change) {
        self.0.retract(change);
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
    ) -> Option<Vec<EncodedEvent>> {
        // Later retractions wait for this lock, so the events receive all of them in order.
        let missed = recording.changes.lock();
        let missed = missed.as_ref()?;
        let events: Vec<_> = page
            .into_iter()
            .map(|delivery| EncodedEvent { is_from_history: true, ..self.encode(delivery) })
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

/// A change with its lazily encoded events.
pub(crate) struct EncodedEvent {
    delivery: Delivery,
    /// Whether the text may be newer than the change.
    is_from_history: bool,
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
        let Some(mut frame) = self.frame_for_session(session) else { return Pushed::Queued };
        if let Some(ver) =
            session.history_access.left_ver(conversation).or_else(|| self.later_removal(session))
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
            let (joined_seq, ver) = (joined.joined_seq, joined.at_ver.saturating_sub(1));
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
            // A session that lags in the conversation learns of its removal here first.
            known.record_removal(left.conversation, left.at_ver);
            session.outbox.mark_changes(left.conversation, |it| it.mark_left(left.at_ver));
        } else if change.removes(&session.actor.user) {
            session.outbox.mark_changes(change.conversation, |it| it.mark_left(change.ver));
        } else if let Event::SettingsChanged(changed) = &change.event
            && let Some(visibility) = HistoryVisibility::find(&changed.settings)
        {
            known.set_visibility(&change.conversation, visibility, change.ver);
        }
    }

    /// Returns the removal that has overtaken this event, if it comes from a backfill.
    fn later_removal(&self, session: &Session) -> Option<u64> {
        if !self.is_from_history {
            return None;
        }
        session.history_access.removal_after(&self.delivery.change.conversation, self.ver())
    }

    fn frame_for_session(&self, session: &Session) -> Option<Encoded> {
        let change = &self.delivery.change;
        let left_ms = session.history_access.left_ms(&change.conversation, change.ver);
        // The user's stream does not have the time of a removal, so any edit may be later.
        if let Some(left_ms) = left_ms.or_else(|| self.later_removal(session).map(|_| 0))
            && let Some(limited) = visibility::former::replacement(&self.delivery, left_ms)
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
