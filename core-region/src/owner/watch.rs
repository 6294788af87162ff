//! Starts watches, either at the head or after the last change that the edge has. In the second
//! case, past changes are replayed from the projections while live deliveries are buffered.

use std::sync::Arc;

use store::Store;
use tasks::Tasks;
use tokio::sync::{Semaphore, mpsc};
use wire::command::Answer;
use wire::{ConversationId, ConversationKind, RegionId, Restore, Slot, UserId};

use super::decide::ReplyTo;
use super::entry::Entry;
use crate::feed::Feed;
use crate::feed::replay::{self, After};
use consumer::Projected;

/// Replies with the conversation's heads and with the subset of `users` who are members.
pub(super) fn reply_watching(entry: &Entry, to: ReplyTo, users: &[UserId], restore: Restore) {
    let members = entry.conversation.members();
    let is_direct = entry.conversation.id().kind == ConversationKind::Direct;
    let pair = members.keys().filter(|_| is_direct).cloned().collect();
    let users = if entry.conversation.is_closed() { &[] } else { users };
    let confirmed =
        users.iter().filter_map(|user| Some((user.clone(), members.get(user)?.joined_seq)));
    let (members, joined_seqs) = confirmed.unzip();
    to.reply(Ok(Answer::Watching {
        head_ver: entry.committed_ver,
        head_seq: entry.committed_seq,
        members,
        head_epoch: Some(entry.committed_epoch),
        pair,
        // This may include uncommitted changes. A timestamp that is too late is harmless.
        head_ts_ms: Some(entry.conversation.last_ts_ms()),
        joined_seqs,
        receipt_age_ms: entry.receipt_times.age_ms(),
        head_age_ms: u64::try_from(entry.committed_at.elapsed().as_millis()).unwrap_or(0),
        visibility: entry.conversation.history_visibility(),
        restore,
    }));
}

pub(super) struct Watches {
    pub(super) restore: Restore,
    pub(super) region: RegionId,
    pub(super) store: Arc<dyn Store>,
    pub(super) projected: Projected,
    /// One permit per running store read.
    pub(super) read_permits: Arc<Semaphore>,
    pub(super) replays: mpsc::Sender<replay::Done>,
    pub(super) tasks: Tasks,
}

/// An edge's request to follow a conversation.
pub(super) struct Watch<'a> {
    pub(super) conversation: ConversationId,
    /// The last change that the edge has received.
    pub(super) after: Option<After>,
    /// The users whose membership the edge wants to know.
    pub(super) users: &'a [UserId],
}

impl Watches {
    /// Starts a watch. All slots before `committed` are committed.
    pub(super) fn start(
        &self,
        feed: &mut Feed,
        entry: &Entry,
        to: ReplyTo,
        Watch { conversation, after, users }: Watch<'_>,
        committed: Slot,
    ) {
        let head_ver = entry.committed_ver;
        let outbox = to.outbox.clone();
        // Reply before the first delivery, so that the edge knows where the watch starts.
        reply_watching(entry, to, users, self.restore);
        match after {
            None if feed.is_watching(&outbox, &conversation) => {}
            Some(after) if after.ver < head_ver || after.may_be_lost(entry.committed_epoch) => {
                if !after.may_be_lost(entry.committed_epoch)
                    && feed.watch_opening(&outbox, conversation, after.ver, head_ver)
                {
                    return;
                }
                let watch = feed.watch(&outbox, conversation, head_ver, true);
                let Some(generation) = watch else { return };
                // After a fork, the start of the replay is not known until the changes are read.
                let view_after =
                    if after.may_be_lost(entry.committed_epoch) { 0 } else { after.ver };
                let view = entry.outline_after(self.region, view_after);
                let request = replay::Replay {
                    to: outbox,
                    conversation,
                    generation,
                    after,
                    up_to_ver: head_ver,
                    view,
                };
                self.replay(request, committed);
            }
            None | Some(_) => {
                feed.watch(&outbox, conversation, head_ver, false);
            }
        }
    }

    fn replay(&self, request: replay::Replay, committed: Slot) {
        let replay = replay::run(
            self.store.clone(),
            self.read_permits.clone(),
            self.projected.clone(),
            committed,
            request,
        );
        let replays = self.replays.clone();
        self.tasks.spawn("replay", async move {
            // The channel closes only when the term ends.
            let _ = replays.send(replay.await).await;
        });
    }
}
