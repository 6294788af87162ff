//! Receipts of a shard in one term: when they go into the log, and when those who watch are told.
//! The rules stand in [`conversation::receipts`].

use std::time::Duration;

use conversation::receipts::{Announcer, News, Said, Uncommitted};
use tokio::time::Instant;
use wire::command::Actor;
use wire::receipt::Receipt;
use wire::signal::Signal;
use wire::{ConversationId, ShardId};

use super::entry::Entry;
use crate::feed::Feed;

/// How long receipts gather before they are committed. An idle shard so has one commit a second for
/// all that is read there, and a busy one few receipts a frame.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// See [`Announcer`].
const TELL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Receipts {
    uncommitted: Uncommitted,
    announcer: Announcer,
    /// While some gather.
    commit_at: Option<Instant>,
    /// While the announcer is in use.
    tell_at: Option<Instant>,
    /// Nobody is told: there is more important work.
    pub(super) are_shed: bool,
}

impl Receipts {
    /// Takes a receipt that came from an edge. Other signals are passed on before they come here.
    pub(super) fn receive(
        &mut self,
        feed: &Feed,
        shard: ShardId,
        entry: &mut Entry,
        (actor, signal): (&Actor, &Signal),
    ) {
        let Signal::Receipt { read, seq, private } = *signal else { return };
        if entry.conversation.served_from(shard).is_err() {
            return;
        }
        let said = Said { read, seq, private };
        let news = entry.conversation.receive_receipt(actor, said, entry.committed_seq);
        let Some(News { receipts, signalled, audience }) = news else { return };
        for receipt in receipts {
            if !self.uncommitted.add(receipt) {
                metrics::counter!("hearth_receipts_dropped_total").increment(1);
            }
        }
        let now = Instant::now();
        self.commit_at.get_or_insert(now + COMMIT_INTERVAL);
        if let Some(signalled) = signalled.filter(|_| !self.are_shed) {
            if let Some(told) = self.announcer.announce(signalled, audience) {
                feed.signal(told);
            }
            self.tell_at.get_or_insert(now + TELL_INTERVAL);
        }
    }

    /// Does what is due by now. `at_once`: all that has gathered is to be committed.
    pub(super) fn tick(&mut self, feed: &Feed, at_once: bool) {
        let now = Instant::now();
        if self.commit_at.is_some_and(|at| at_once || at <= now) {
            self.hurry();
        }
        if self.tell_at.is_some_and(|at| at <= now) {
            self.announcer.next_interval().into_iter().for_each(|signalled| feed.signal(signalled));
            self.tell_at = self.announcer.is_in_use().then(|| now + TELL_INTERVAL);
        }
    }

    /// When [`Receipts::tick`] has something to do; none: not before the next receipt.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        [self.commit_at, self.tell_at].into_iter().flatten().min()
    }

    /// Lets all that has gathered go with the next frames, and returns how many of them it takes.
    pub(super) fn hurry(&mut self) -> usize {
        self.commit_at = None;
        self.uncommitted.release()
    }

    /// Whether some wait for a frame, whatever else it holds.
    pub(super) fn is_leaving(&self) -> bool {
        self.uncommitted.is_leaving()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.uncommitted.is_empty()
    }

    /// Those that go with the next frame.
    pub(super) fn take(&mut self, moved_out: &[ConversationId]) -> Vec<Receipt> {
        self.uncommitted.take(moved_out)
    }
}
