//! Reads what the user's own stream has recorded since some time. A new session is attached only to
//! the current memberships, so this is how it learns of the earlier ones.

use std::collections::BTreeMap;

use conversation::delivery::cursor::ReceivedUpTo;
use wire::change::{Event, UserEvent};
use wire::command::{Answer, Delivery, Query, Refusal};
use wire::limits::{HISTORY_PAGE_MAX, SYNC_CHANGES};
use wire::{ConversationId, UserId};

use super::Backfills;
use super::search::{changes, search};
use crate::client::Session;
use crate::problem::internal;

#[derive(Default)]
pub(crate) struct Recent {
    /// The joins and leaves of each conversation, oldest first.
    pub(crate) notes: BTreeMap<ConversationId, Vec<Note>>,
    /// The last change of each of the user's settings.
    pub(crate) settings: BTreeMap<Subject, Delivery>,
}

#[derive(Clone, Copy)]
pub(crate) struct Note {
    pub(crate) is_join: bool,
    /// The first message of the membership that a join begins.
    pub(crate) joined_seq: Option<u64>,
    /// The version of the conversation.
    pub(crate) ver: u64,
    /// When the user's stream recorded it.
    pub(crate) ts_ms: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Profile,
    Block(UserId),
    Conversation(ConversationId),
    Thread(ConversationId, u64),
    ThreadReceipt(ConversationId, u64),
}

impl Recent {
    pub(crate) async fn read(
        backfills: &Backfills,
        session: &Session,
        (stream, head_ver): (ConversationId, u64),
        since_ms: u64,
    ) -> Result<Self, Refusal> {
        let received = ReceivedUpTo::Until { ts_ms: since_ms };
        let mut ver = search(&backfills.route, stream, head_ver, received, SYNC_CHANGES).await?;
        let mut recent = Self::default();
        // The search has given up, for example among the checkpoints of a busy MQTT session.
        if head_ver - ver > SYNC_CHANGES
            && let Some(first) = changes(&backfills.route, stream, ver, 1).await?.pop()
        {
            let query = Query::Leaves { after_ms: since_ms, until_ms: first.change.ts_ms };
            let answer = backfills.route.query(stream, Some(session.actor.clone()), query).await?;
            let Answer::Leaves(earlier) = answer else { return Err(internal()) };
            for (id, ver, ts_ms) in earlier {
                recent
                    .notes
                    .insert(id, vec![Note { is_join: false, joined_seq: None, ver, ts_ms }]);
            }
        }
        while ver < head_ver {
            let page = changes(&backfills.route, stream, ver, HISTORY_PAGE_MAX).await?;
            ver = page.last().map_or(head_ver, |last| last.change.ver);
            page.into_iter().filter(|it| it.change.ver <= head_ver).for_each(|it| recent.add(it));
        }
        Ok(recent)
    }

    fn add(&mut self, delivery: Delivery) {
        let (event, ts_ms) = (&delivery.change.event, delivery.change.ts_ms);
        if let Event::Blocked(blocked) = event {
            self.settings.insert(Subject::Block(blocked.user.clone()), delivery);
            return;
        }
        let Event::User(event) = event else { return };
        let mut note = |id, joined_seq: Option<u64>, ver| {
            let is_join = joined_seq.is_some();
            self.notes.entry(id).or_default().push(Note { is_join, joined_seq, ver, ts_ms });
        };
        let subject = match event {
            UserEvent::Joined(joined) => {
                return note(joined.conversation, Some(joined.joined_seq), joined.at_ver);
            }
            UserEvent::Left(left) => return note(left.conversation, None, left.at_ver),
            UserEvent::Active(_) | UserEvent::Consented(_) | UserEvent::Mentioned(_) => return,
            UserEvent::ThreadChanged(it) if it.is_receipt => {
                Subject::ThreadReceipt(it.state.conversation, it.state.root)
            }
            UserEvent::ThreadChanged(it) => Subject::Thread(it.state.conversation, it.state.root),
            UserEvent::ProfileChanged(_) => Subject::Profile,
            UserEvent::Configured(configured) => Subject::Conversation(configured.conversation),
        };
        self.settings.insert(subject, delivery);
    }

    /// Returns the version after which a client at `ver` continues: the same if the user was a member
    /// then, or else the one before their next join. Returns `None` if there is no later note.
    pub(crate) fn start_after(&self, id: &ConversationId, ver: u64) -> Option<u64> {
        let next = self.notes.get(id)?.iter().find(|note| note.ver > ver)?;
        Some(if next.is_join { next.ver - 1 } else { ver })
    }
}
