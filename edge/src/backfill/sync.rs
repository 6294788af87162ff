//! A `sync` frame that is being answered.

use conversation::delivery::Place;
use wire::ConversationId;
use wire::client::event::{SyncDonePayload, SyncResetPayload};

use crate::outbox::Queued;
use crate::outbox::frame::{self, Echo};

/// See the module.
pub(super) struct Sync {
    pub(super) re: Option<String>,
    done: SyncDonePayload,
    /// Conversations without an answer.
    pub(super) left: usize,
    pub(super) weight: u32,
}

impl Sync {
    /// About so many conversations.
    pub(super) fn new(re: Option<String>, conversations: usize) -> Self {
        let weight = super::weight(conversations);
        Self { re, done: SyncDonePayload::default(), left: conversations, weight }
    }

    /// The client has everything of a conversation up to here.
    pub(super) fn brought(&mut self, conversation: ConversationId, head_seq: u64, ver: u64) {
        self.done.heads.insert(conversation, head_seq);
        self.done.vers.insert(conversation, ver);
        self.left -= 1;
    }

    pub(super) fn done(self) -> Queued {
        let echo = Echo { re: self.re, ..Echo::default() };
        let frame = frame::answer("sync.done", echo, self.done);
        Queued { conversation: None, seq: 0, frame }
    }
}

/// Tells the client where it goes on, because too much is missing.
pub(super) fn reset(conversation: ConversationId, Place { ver, seq: head_seq }: Place) -> Queued {
    let payload = SyncResetPayload { head_seq, ver };
    let frame = frame::notice("sync.reset", Some(conversation.to_string()), payload);
    Queued { conversation: None, seq: 0, frame }
}
