//! Lets a session start before the homes of its conversations have responded. The rules are in
//! [`conversation::delivery::watched`].

use std::sync::Arc;

use conversation::delivery::StartAt;
use tokio::time::Instant;
use wire::ConversationId;
use wire::command::StoredPosition;

use super::dispatcher::Dispatcher;
use super::effects::Effects;
use super::recipient::AttachGuard;
use super::{Interest, apply_decisions};
use crate::client::Session;
use crate::client::history_access::Access;
use crate::route::feed::Feed as _;

impl Dispatcher {
    /// Makes a session receive the changes from now on, however late the owner responds. With a
    /// `guard` it is attached first, so that the first watch already starts at the floor.
    pub(crate) fn set_floor(
        self: &Arc<Self>,
        session: &Arc<Session>,
        position: StoredPosition,
        guard: Option<AttachGuard>,
    ) {
        let StoredPosition { conversation, at_ver, .. } = position;
        let mut effects = self.effects();
        self.route.interest(&conversation, |interest| {
            if guard.is_some() {
                interest.attach(
                    session,
                    conversation,
                    StartAt::Now { at_ver },
                    guard,
                    &mut effects,
                );
            }
            interest.set_floor(session, position);
        });
        self.apply(effects);
    }
}

impl Interest {
    fn set_floor(&mut self, session: &Session, position: StoredPosition) {
        let StoredPosition { conversation, at_ver, joined_seq, head, .. } = position;
        let Some(entry) = self.conversations.get_mut(&conversation) else { return };
        // The owner does not report the access of a user who has left by then.
        let access = Access { joined_seq, visibility: None, ver: at_ver.saturating_sub(1) };
        session.history_access.record(conversation, access);
        if entry.watched.set_floor(session.id(), joined_seq, head) {
            entry.seeded_at = Some(Instant::now());
            self.mark_dirty(conversation);
        }
    }

    /// Handles the report of a user's stream that the change `ver` has removed them.
    pub(super) fn record_leave(
        &mut self,
        session: &Session,
        (conversation, ver): (ConversationId, u64),
        effects: &mut Effects,
    ) {
        let Some(entry) = self.conversations.get_mut(&conversation) else { return };
        let decisions = entry.watched.record_leave(session.id(), ver);
        if !decisions.is_empty() {
            // The feed is already past the end of this membership.
            session.history_access.mark_uncertain(conversation);
            apply_decisions(conversation, self.streams, decisions, effects);
            self.note_if_idle(&conversation);
        }
    }
}
