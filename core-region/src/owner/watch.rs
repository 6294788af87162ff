//! Starts watches: at the head, or from the last change that the edge has, by a replay from the
//! projections behind which live deliveries wait.

use std::sync::Arc;

use store::Store;
use tasks::Tasks;
use tokio::sync::{Semaphore, mpsc};
use wire::command::Answer;
use wire::{ConversationId, ConversationKind, RegionId, Slot, UserId};

use super::decide::ReplyTo;
use super::entry::Entry;
use crate::feed::Feed;
use crate::feed::replay::{self, After};
use consumer::Projected;

/// Says where the conversation stands, and which of these users are members.
pub(super) fn answer(entry: &Entry, to: ReplyTo, users: &[UserId]) {
    let members = entry.conversation.members();
    let is_direct = entry.conversation.id().kind == ConversationKind::Direct;
    let pair = members.keys().filter(|_| is_direct).cloned().collect();
    let members = users.iter().filter(|user| members.contains_key(*user)).cloned().collect();
    to.reply(Ok(Answer::Watching {
        head_ver: entry.committed_ver,
        head_seq: entry.committed_seq,
        members,
        head_epoch: Some(entry.committed_epoch),
        pair,
        // Of what is not committed yet, too: later than the truth does no harm.
        head_ts_ms: Some(entry.conversation.last_ts_ms()),
    }));
}

pub(super) struct Watches {
    pub(super) region: RegionId,
    pub(super) store: Arc<dyn Store>,
    pub(super) projected: Projected,
    /// One permit a read of the store.
    pub(super) reading: Arc<Semaphore>,
    pub(super) replays: mpsc::Sender<replay::Done>,
    pub(super) tasks: Tasks,
}

impl Watches {
    /// Everything before `committed` is committed. `users`: whom the edge asks after.
    pub(super) fn start(
        &self,
        feed: &mut Feed,
        entry: &Entry,
        to: ReplyTo,
        (conversation, after): (ConversationId, Option<After>),
        users: &[UserId],
        committed: Slot,
    ) {
        let (head_ver, outbox) = (entry.committed_ver, to.outbox.clone());
        // Before the first delivery, so that the edge knows where it starts.
        answer(entry, to, users);
        match after {
            None if feed.is_watching(&outbox, &conversation) => {}
            Some(after) if after.ver < head_ver || after.may_be_lost(entry.committed_epoch) => {
                let watch = feed.watch(&outbox, conversation, head_ver, true);
                let Some(generation) = watch else { return };
                // How far back it goes is not known before it is read.
                let shown_after =
                    if after.may_be_lost(entry.committed_epoch) { 0 } else { after.ver };
                let view = entry.outline_after(self.region, shown_after);
                let past = replay::Replay {
                    to: outbox,
                    conversation,
                    generation,
                    after,
                    up_to_ver: head_ver,
                    view,
                };
                self.replay(past, committed);
            }
            None | Some(_) => {
                feed.watch(&outbox, conversation, head_ver, false);
            }
        }
    }

    fn replay(&self, past: replay::Replay, committed: Slot) {
        let replay = replay::run(
            self.store.clone(),
            self.reading.clone(),
            self.projected.clone(),
            committed,
            past,
        );
        let replays = self.replays.clone();
        self.tasks.spawn("replay", async move {
            // Closed only with the term.
            let _ = replays.send(replay.await).await;
        });
    }
}
