//! Corrects a read that overlapped the projection of some frames (rule H2 in
//! docs/internals/design-rules.md). Such a read may have seen any subset of their rows. The highest
//! stamp wins, as in a store, so the result equals that of a read after the projection.

use std::collections::{HashMap, HashSet};

use wire::change::Event;
use wire::{ClientMsgId, ConversationId, UserId};

use super::{
    ClusteringKey, DedupeRow, HeadRow, HomeRow, LastMessageRow, LoadedConversation, Partition,
    Projection, RowId, StampedRow, project_all,
};
use crate::dedupe::DedupeEntry;
use crate::log::LogFrame;

/// The rows of committed frames. They must include every frame that was not projected when the
/// read started.
#[derive(Debug)]
pub struct Overlay {
    rows: HashMap<RowId, StampedRow>,
    /// Conversations with a change other than a message or a departure. These are rare, and the
    /// rows behind an arrival or a scrub cannot be derived from the frames.
    uncovered: HashSet<ConversationId>,
}

impl Overlay {
    #[must_use]
    pub fn new(frames: &[LogFrame]) -> Self {
        let changes = frames.iter().flat_map(|frame| &frame.changes);
        let others =
            changes.filter(|it| !matches!(it.event, Event::Message(_) | Event::MovedOut(_)));
        Self {
            rows: project_all(frames).into_iter().map(|row| (row.id.clone(), row)).collect(),
            uncovered: others.map(|change| change.conversation).collect(),
        }
    }

    /// Returns whether reads of this conversation can be corrected. Otherwise they must be repeated.
    #[must_use]
    pub fn covers(&self, id: ConversationId) -> bool {
        !self.uncovered.contains(&id)
    }

    /// Corrects the rows of a [covered](Self::covers) conversation.
    #[must_use]
    pub fn conversation(&self, id: ConversationId, read: LoadedConversation) -> LoadedConversation {
        LoadedConversation {
            head: newest(self.single::<HeadRow>(id), read.head, |row| row.at),
            last_message: newest(self.single::<LastMessageRow>(id), read.last_message, |row| {
                row.at
            }),
            placement: newest(self.single::<HomeRow>(id), read.placement, |row| row.at),
            ..read
        }
    }

    /// Corrects a deduplication lookup in a [covered](Self::covers) conversation.
    #[must_use]
    pub fn dedupe(
        &self,
        id: ConversationId,
        sender: &UserId,
        client_msg_id: &ClientMsgId,
        read: Option<DedupeEntry>,
    ) -> Option<DedupeEntry> {
        let key = ClusteringKey::Send(client_msg_id.clone());
        newest(self.row::<DedupeRow>(Partition::Sender(id, sender.clone()), key), read, |it| it.ver)
    }

    fn single<T: Projection>(&self, id: ConversationId) -> Option<T::Read> {
        self.row::<T>(Partition::Conversation(id), ClusteringKey::Only)
    }

    fn row<T: Projection>(&self, partition: Partition, key: ClusteringKey) -> Option<T::Read> {
        self.rows.get(&RowId { partition, kind: T::KIND, key })?.read::<T>()
    }
}

/// Prefers `read` in a tie, because a later scrub may have rewritten it.
fn newest<T, K: Ord>(projected: Option<T>, read: Option<T>, key: fn(&T) -> K) -> Option<T> {
    projected.into_iter().chain(read).max_by_key(key)
}
