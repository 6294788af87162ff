//! Builds the responses to a `sync` frame.

use std::collections::BTreeSet;
use std::time::Instant;

use conversation::delivery::ChangePosition;
use wire::ConversationId;
use wire::client::event::{SyncDonePayload, SyncResetPayload};

use crate::outbox::Queued;
use crate::outbox::frame::{self, Echo};

/// A `sync` in progress.
pub(super) struct Sync {
    pub(super) re: Option<String>,
    pub(super) done: SyncDonePayload,
    /// The number of conversations that are not finished.
    pub(super) remaining: usize,
    pub(super) weight: u32,
    /// The conversations that the frame names, if the response lists the others.
    pub(super) first_named: Option<BTreeSet<ConversationId>>,
    started: Instant,
}

impl Sync {
    pub(super) fn new(
        re: Option<String>,
        conversations: usize,
        first_named: Option<BTreeSet<ConversationId>>,
    ) -> Self {
        let weight = super::weight(conversations);
        Self {
            re,
            done: SyncDonePayload::default(),
            remaining: conversations,
            weight,
            first_named,
            started: Instant::now(),
        }
    }

    /// Records that the client is caught up in a conversation.
    pub(super) fn caught_up(&mut self, conversation: ConversationId, head_seq: u64, ver: u64) {
        self.done.heads.insert(conversation, head_seq);
        self.done.vers.insert(conversation, ver);
        self.remaining -= 1;
    }

    pub(super) fn into_frame(self) -> Queued {
        metrics::histogram!("hearth_edge_sync_seconds").record(self.started.elapsed());
        let echo = Echo { re: self.re, ..Echo::default() };
        let frame = frame::response("sync.done", echo, self.done);
        Queued { conversation: None, seq: 0, frame }
    }
}

/// Builds a `sync.reset` frame with the position to continue from. Without a `reason`, the
/// client is too far behind, or behind the retention floor `first_seq`.
pub(crate) fn reset(
    conversation: ConversationId,
    ChangePosition { ver, seq: head_seq }: ChangePosition,
    first_seq: u64,
    reason: Option<&str>,
) -> Queued {
    let (reason, first_seq) = (reason.map(str::to_owned), (first_seq > 1).then_some(first_seq));
    let payload = SyncResetPayload { head_seq, ver, reason, first_seq };
    let frame = frame::notice("sync.reset", Some(conversation.to_string()), payload);
    Queued { conversation: None, seq: 0, frame }
}
