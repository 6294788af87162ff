//! Rows that let an inbox line be read from a single partition, without reading any message.

use serde::{Deserialize, Serialize};
use wire::change::{Change, Event};
use wire::command::LastMessage;
use wire::limits::PREVIEW_CHARS;
use wire::message::Message;
use wire::{ConversationId, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The members that an inbox line names, so that it need not read the member rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SummaryRow {
    pub conversation: ConversationId,
    /// The users of a direct conversation. Empty for other kinds.
    pub pair: Vec<UserId>,
}

impl WholeRow for SummaryRow {
    const KIND: Kind = Kind::Summary;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

/// The preview of the message that was most recently sent, edited or deleted. Every revision and
/// expiry overwrites the row, so it never holds outdated text. Readers must check that it is the
/// last message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewRow {
    pub conversation: ConversationId,
    pub message: LastMessage,
    /// The change that wrote this row.
    pub ver: u64,
}

/// Returns whether an event writes the [`PreviewRow`].
#[must_use]
pub fn replaces_preview(event: &Event) -> bool {
    matches!(event, Event::Message(_) | Event::Revised(_) | Event::Expired(_))
}

impl PreviewRow {
    /// Returns the row that a change writes. An expiry, or a message that some members must not
    /// see, leaves a preview that matches no message.
    pub(super) fn after(change: &Change) -> Self {
        let message = if let Event::Revised(revised) = &change.event
            && revised.message.withheld_from.is_none()
        {
            preview_of(&revised.message, revised.sent_ts_ms)
        } else if let Some(message) = change.event.message().filter(|it| it.withheld_from.is_none())
        {
            preview_of(message, change.ts_ms)
        } else {
            LastMessage::erased(0, 0)
        };
        Self { conversation: change.conversation, message, ver: change.ver }
    }
}

impl WholeRow for PreviewRow {
    const KIND: Kind = Kind::Preview;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

/// Returns the inbox preview of a message that was sent at `ts_ms`.
#[must_use]
pub fn preview_of(message: &Message, ts_ms: u64) -> LastMessage {
    let text = message.draft.body.text().filter(|_| !message.is_deleted()).unwrap_or_default();
    let mut rest = text.chars();
    rest.nth(PREVIEW_CHARS - 1);
    LastMessage {
        seq: message.seq,
        sender: message.blocked_as().clone(),
        preview: text[..text.len() - rest.as_str().len()].into(),
        ts_ms,
        deleted: message.is_deleted(),
        attachment_count: u32::try_from(message.draft.attachments.len()).unwrap_or(u32::MAX),
    }
}

/// The highest seq that has ever mentioned a user. Its stamp is that seq, as for a receipt. A user
/// who has read this far has no unread mentions.
///
/// The row of [`UserId::everyone`] is in the conversation's partition even in a channel, so that
/// reading it costs no further request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMentionRow {
    pub conversation: ConversationId,
    pub user: UserId,
    pub seq: u64,
}

impl WholeRow for LastMentionRow {
    const KIND: Kind = Kind::LastMention;

    fn partition(&self) -> Partition {
        if self.user.is_everyone() {
            return Partition::Conversation(self.conversation);
        }
        Partition::of_member(self.conversation, &self.user)
    }

    fn key(&self) -> ClusteringKey {
        if self.user.is_everyone() {
            return ClusteringKey::User(UserId::everyone());
        }
        ClusteringKey::of_member(self.conversation, &self.user)
    }
}
