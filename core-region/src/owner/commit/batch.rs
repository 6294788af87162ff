//! Holds all changes that are decided but not acknowledged: the open frame, the full frames, and
//! the frames being appended to the log. Each frame carries the replies to send when it commits.
//! Replies that no future commit vouches for are held until the term has been confirmed.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use conversation::dates;
use conversation::log::{FRAME_OVERHEAD_BYTES, LogFrame, change_bytes};
use wire::change::Recorded;
use wire::command::{Refusal, View};
use wire::limits::LOG_FRAME_BYTES;
use wire::receipt::Receipt;
use wire::{ConversationKind, Epoch, Slot};

use super::spans::CommitSpans;
use crate::mutants;
use crate::outbox::{Outbox, Outcome};
use crate::votes::Traces;

/// Maximum bytes per frame for changes to user streams.
const NOTE_BYTES_MAX: usize = LOG_FRAME_BYTES / 4;

/// A reply that is held back until its slot is committed.
pub(crate) struct PendingReply {
    pub(crate) to: Arc<Outbox>,
    pub(crate) rid: u64,
    pub(crate) outcome: Outcome,
}

impl PendingReply {
    pub(crate) fn send(self) {
        self.to.reply(self.rid, self.outcome);
    }
}

/// The output to send when a slot is committed.
#[derive(Default)]
pub(crate) struct OnCommit {
    /// The replies, in decision order.
    pub(crate) replies: Vec<PendingReply>,
    /// For changes that need it, the state of the conversation right after the change. Sorted by
    /// the change's index in the frame.
    pub(crate) views: Vec<(usize, Box<View>)>,
    pub(crate) spans: CommitSpans,
}

/// A frame that has not been sent to the log yet.
#[derive(Default)]
struct OpenFrame {
    changes: Vec<Recorded>,
    bytes: usize,
    /// The bytes used by changes to user streams.
    note_bytes: usize,
    on_commit: OnCommit,
}

/// A frame that is being appended to the log.
pub(crate) struct InFlight {
    pub(crate) frame: Arc<LogFrame>,
    pub(crate) on_commit: OnCommit,
    pub(crate) launched: Instant,
}

/// All decided but unacknowledged changes, in slot order: in-flight frames, full frames, then the
/// open frame.
pub(crate) struct Pending {
    epoch: Epoch,
    /// The slot of the first in-flight frame or, if there is none, of the next frame to launch.
    first: Slot,
    in_flight: VecDeque<InFlight>,
    full: VecDeque<OpenFrame>,
    open: OpenFrame,
    /// The total number of changes in all frames.
    changes: usize,
    last_ts_ms: u64,
    /// The answers that wait for the term to be confirmed, in decision order, each with the last
    /// slot that it depends on. The owner task stops deciding while there are too many.
    unconfirmed: VecDeque<(Option<Slot>, PendingReply)>,
    /// The number of answers that have left `unconfirmed` in this term.
    released: u64,
}

impl Pending {
    /// Creates the empty state for the start of a term. `last_ts_ms` is the timestamp of the
    /// previous frame.
    pub(crate) fn new(epoch: Epoch, start: Slot, last_ts_ms: u64) -> Self {
        Self {
            epoch,
            first: start,
            in_flight: VecDeque::new(),
            full: VecDeque::new(),
            open: OpenFrame::default(),
            changes: 0,
            last_ts_ms,
            unconfirmed: VecDeque::new(),
            released: 0,
        }
    }

    /// Returns the slot of the open frame.
    pub(crate) fn slot(&self) -> Slot {
        Slot(self.first.0 + (self.in_flight.len() + self.full.len()) as u64)
    }

    /// Returns the slot of the next frame to launch.
    pub(crate) fn next_launch(&self) -> Slot {
        Slot(self.first.0 + self.in_flight.len() as u64)
    }

    /// Returns the slot before which everything is committed.
    pub(crate) fn committed(&self) -> Slot {
        self.first
    }

    /// Returns the number of decided but unacknowledged changes.
    pub(crate) fn changes(&self) -> usize {
        self.changes
    }

    /// Returns whether a full frame is waiting to be launched, in which case no more commands
    /// should be decided.
    pub(crate) fn is_backed_up(&self) -> bool {
        !self.full.is_empty()
    }

    /// Returns whether the open frame accepts more changes to user streams. These are limited to a
    /// share of each frame, so that a burst of them does not delay messages.
    pub(crate) fn accepts_notes(&self) -> bool {
        !self.is_backed_up() && self.open.note_bytes < NOTE_BYTES_MAX
    }

    /// Returns the size in bytes of the next frame to launch, or 0 if there is none.
    pub(crate) fn next_bytes(&self) -> usize {
        self.full.front().map_or(self.open.bytes, |full| full.bytes)
    }

    /// Returns whether all decided changes are acknowledged.
    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.full.is_empty() && self.open.changes.is_empty()
    }

    /// Reserves space for changes that must share a frame, and returns the slot of that frame.
    pub(crate) fn reserve(&mut self, changes: &[Recorded]) -> Slot {
        let bytes: usize = changes.iter().map(change_bytes).sum();
        if !self.open.changes.is_empty()
            && FRAME_OVERHEAD_BYTES + self.open.bytes + bytes > LOG_FRAME_BYTES
        {
            self.full.push_back(std::mem::take(&mut self.open));
        }
        self.open.bytes += bytes;
        if changes.first().is_some_and(|first| first.conversation.kind == ConversationKind::User) {
            self.open.note_bytes += bytes;
        }
        self.slot()
    }

    /// Adds a change to the open frame. `view` is the state of the conversation right after the
    /// change.
    pub(crate) fn push(&mut self, change: Recorded, view: Option<Box<View>>) {
        if let Some(view) = view {
            self.open.on_commit.views.push((self.open.changes.len(), view));
        }
        self.open.changes.push(change);
        self.changes += 1;
    }

    /// Returns the spans of the open frame, and the indexes of its last `count` changes.
    pub(crate) fn open_spans(&mut self, count: usize) -> (&mut CommitSpans, Range<usize>) {
        let end = self.open.changes.len();
        (&mut self.open.on_commit.spans, end.saturating_sub(count)..end)
    }

    /// Returns the traces of the frame that was launched last.
    pub(crate) fn launched_traces(&self) -> Traces {
        self.in_flight.back().map(|it| it.on_commit.spans.traces()).unwrap_or_default()
    }

    /// Records in the spans of an in-flight frame that its append has completed.
    pub(crate) fn trace_appended(&mut self, slot: Slot) {
        if let Some(in_flight) = self.in_flight.iter_mut().find(|it| it.frame.slot == slot) {
            in_flight.on_commit.spans.enter("store.fence");
        }
    }

    /// Sends a reply once the slot `after` is committed **and** a check that started after this
    /// call has confirmed the term, so that the reply is linearizable.
    pub(crate) fn reply_confirmed(&mut self, after: Option<Slot>, reply: PendingReply) {
        // A frame that has not been launched yet is committed by such a check.
        if after.is_some_and(|after| after >= self.next_launch())
            || mutants::is_active("answer-unfenced")
        {
            self.reply_after(after, reply);
        } else {
            self.unconfirmed.push_back((after, reply));
        }
    }

    /// Returns the number of answers that wait for the term to be confirmed.
    pub(crate) fn unconfirmed(&self) -> usize {
        self.unconfirmed.len()
    }

    /// Returns the number of answers that have needed a confirmation since the start of the term.
    pub(crate) fn answers(&self) -> u64 {
        self.released + self.unconfirmed.len() as u64
    }

    /// Releases the first `confirmed` answers of the term. Each still waits for its slot.
    pub(crate) fn confirm(&mut self, confirmed: u64) {
        while self.released < confirmed
            && let Some((after, reply)) = self.unconfirmed.pop_front()
        {
            self.released += 1;
            self.reply_after(after, reply);
        }
    }

    /// Sends a reply once the slot `after` is committed. Sends it immediately if that slot is
    /// already committed or `after` is `None`.
    pub(crate) fn reply_after(&mut self, after: Option<Slot>, reply: PendingReply) {
        let Some(offset) = after.and_then(|after| after.0.checked_sub(self.first.0)) else {
            return reply.send();
        };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let on_commit = if let Some(in_flight) = self.in_flight.get_mut(offset) {
            &mut in_flight.on_commit
        } else if let Some(full) = self.full.get_mut(offset - self.in_flight.len()) {
            &mut full.on_commit
        } else {
            &mut self.open.on_commit
        };
        on_commit.replies.push(reply);
    }

    /// Fails all pending replies with `refusal`. The decided changes stay pending, so a retry finds
    /// them whether or not they have been committed.
    pub(crate) fn fail_pending_replies(&mut self, refusal: &Refusal) {
        let in_flight = self.in_flight.iter_mut().map(|in_flight| &mut in_flight.on_commit);
        let full = self.full.iter_mut().map(|full| &mut full.on_commit);
        for on_commit in in_flight.chain(full).chain([&mut self.open.on_commit]) {
            for PendingReply { to, rid, .. } in on_commit.replies.drain(..) {
                to.reply(rid, Err(refusal.clone()));
            }
        }
        self.released = self.answers();
        for (_, PendingReply { to, rid, .. }) in self.unconfirmed.drain(..) {
            to.reply(rid, Err(refusal.clone()));
        }
    }

    /// Closes and returns the next frame, if any, which the caller must append immediately.
    /// `receipts` selects the receipts to include with the frame's changes. If it returns any, a
    /// frame is produced even without changes.
    pub(crate) fn launch(
        &mut self,
        now_ms: u64,
        receipts: impl FnOnce(&[Recorded]) -> Vec<Receipt>,
    ) -> Option<Arc<LogFrame>> {
        let mut open = self.full.pop_front().unwrap_or_else(|| std::mem::take(&mut self.open));
        let receipts = receipts(&open.changes);
        if open.changes.is_empty() && receipts.is_empty() {
            self.open = open;
            return None;
        }
        self.last_ts_ms = dates::after(self.last_ts_ms, now_ms);
        let slot = self.next_launch();
        let frame = Arc::new(LogFrame {
            epoch: self.epoch,
            slot,
            ts_ms: self.last_ts_ms,
            changes: open.changes,
            receipts,
        });
        open.on_commit.spans.enter("store.append");
        self.in_flight.push_back(InFlight {
            frame: frame.clone(),
            on_commit: open.on_commit,
            launched: Instant::now(),
        });
        Some(frame)
    }

    /// Removes the first in-flight frame after it has been committed.
    pub(crate) fn commit(&mut self) -> Option<InFlight> {
        let committed = self.in_flight.pop_front()?;
        self.first = self.first.next();
        self.changes -= committed.frame.changes.len();
        Some(committed)
    }
}

#[cfg(test)]
mod tests {
    use wire::change::{Change, Event, Message};
    use wire::command::{Answer, Draft};
    use wire::{ClientMsgId, ConversationId, Durability, RegionId, ShardId, UserId, ZoneId};

    use super::*;

    fn change(ver: u64, body: usize) -> Recorded {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let message = Message {
            seq: ver,
            sender: UserId::new("ann").unwrap(),
            device: None,
            draft: Draft::text(ClientMsgId::new("m").unwrap(), "x".repeat(body)),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: None,
            unknown: Default::default(),
        };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        let event = Event::Message(message);
        Change { conversation, ver, epoch: Epoch(1), ts_ms: 1, event }.into()
    }

    fn launch(pending: &mut Pending, now_ms: u64) -> Option<Arc<LogFrame>> {
        pending.launch(now_ms, |_| Vec::new())
    }

    fn put(pending: &mut Pending, change: Recorded) -> Slot {
        let slot = pending.reserve(std::slice::from_ref(&change));
        pending.push(change, None);
        slot
    }

    #[test]
    fn a_full_frame_is_closed_and_the_next_slot_is_opened() {
        let mut pending = Pending::new(Epoch(1), Slot(7), 0);
        let slots: Vec<Slot> = (1..=9).map(|ver| put(&mut pending, change(ver, 16_000))).collect();
        assert_eq!(slots[..3], [Slot(7), Slot(7), Slot(7)]);
        assert_eq!(slots[8], pending.slot());
        assert!(pending.is_backed_up());
        let mut last = None;
        while let Some(frame) = launch(&mut pending, 5) {
            assert!(frame.to_bytes().len() <= LOG_FRAME_BYTES);
            last = Some(frame.slot);
        }
        assert_eq!(last, Some(slots[8]));
    }

    #[test]
    fn user_stream_changes_are_limited_to_a_share_of_a_frame() {
        let mut pending = Pending::new(Epoch(1), Slot(0), 0);
        let mut notes = 0;
        while pending.accepts_notes() {
            let mut note = (*change(1, 100)).clone();
            note.conversation.kind = ConversationKind::User;
            put(&mut pending, note.into());
            notes += 1;
        }
        let bytes = pending.next_bytes();
        assert!(notes > 50 && bytes > LOG_FRAME_BYTES / 5 && bytes < LOG_FRAME_BYTES / 3);
        put(&mut pending, change(1, 100));
        assert_eq!(
            launch(&mut pending, 1).unwrap().changes.len(),
            notes + 1,
            "a message still fits in the same frame"
        );
        assert!(pending.accepts_notes());
    }

    #[test]
    fn a_reply_is_sent_only_when_its_slot_is_committed() {
        let outbox = Arc::new(Outbox::new("r1/edge/1".parse().unwrap(), 9, 9));
        let reply = |rid| PendingReply { to: outbox.clone(), rid, outcome: Ok(Answer::Noted) };
        let mut pending = Pending::new(Epoch(1), Slot(0), 0);
        let first = put(&mut pending, change(1, 10));
        pending.reply_after(Some(first), reply(1));
        launch(&mut pending, 1);
        let second = put(&mut pending, change(2, 10));
        pending.reply_after(Some(second), reply(2));
        pending.reply_after(Some(first), reply(3));
        pending.reply_after(None, reply(4));
        assert_eq!(outbox.queued(), 1);
        let committed = pending.commit().unwrap();
        assert_eq!(
            committed.on_commit.replies.iter().map(|reply| reply.rid).collect::<Vec<_>>(),
            [1, 3]
        );
        pending.reply_after(Some(first), reply(5));
        assert_eq!(outbox.queued(), 2, "a reply for a committed slot is sent immediately");
        assert_eq!((pending.committed(), pending.changes()), (Slot(1), 1));
    }

    #[test]
    fn an_answer_waits_for_both_a_confirmation_and_its_slot() {
        let outbox = Arc::new(Outbox::new("r1/edge/1".parse().unwrap(), 9, 9));
        let reply = |rid| PendingReply { to: outbox.clone(), rid, outcome: Ok(Answer::Noted) };
        let mut pending = Pending::new(Epoch(1), Slot(0), 0);
        let slot = put(&mut pending, change(1, 10));
        pending.reply_confirmed(Some(slot), reply(1));
        assert_eq!(pending.answers(), 0, "the commit of an open frame confirms the term");
        launch(&mut pending, 1);
        pending.reply_confirmed(Some(slot), reply(2));
        pending.reply_confirmed(None, reply(3));
        pending.reply_confirmed(Some(slot), reply(4));
        assert_eq!((pending.answers(), outbox.queued()), (3, 0));
        pending.confirm(2);
        assert_eq!(outbox.queued(), 1, "only the answer that depends on no slot");
        let replies = pending.commit().unwrap().on_commit.replies;
        assert_eq!(replies.iter().map(|reply| reply.rid).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(pending.unconfirmed(), 1, "the commit's check may predate the last answer");
        pending.confirm(3);
        assert_eq!((pending.unconfirmed(), outbox.queued()), (0, 2));
    }

    #[test]
    fn failing_pending_replies_keeps_the_decided_changes() {
        let outbox = Arc::new(Outbox::new("r1/edge/1".parse().unwrap(), 9, 9));
        let reply = |rid| PendingReply { to: outbox.clone(), rid, outcome: Ok(Answer::Noted) };
        let mut pending = Pending::new(Epoch(1), Slot(0), 0);
        let first = put(&mut pending, change(1, 10));
        pending.reply_after(Some(first), reply(1));
        launch(&mut pending, 1);
        let second = put(&mut pending, change(2, 10));
        pending.reply_after(Some(second), reply(2));
        pending.fail_pending_replies(&Refusal::new(wire::ErrorCode::HomeUnavailable, "full"));
        assert_eq!(outbox.queued(), 2);
        assert!(
            pending.commit().unwrap().on_commit.replies.is_empty(),
            "no request gets two replies"
        );
        assert_eq!((pending.committed(), pending.changes()), (Slot(1), 1));
    }

    #[test]
    fn frame_timestamps_never_decrease() {
        let mut pending = Pending::new(Epoch(1), Slot(0), 45);
        put(&mut pending, change(1, 10));
        assert_eq!(launch(&mut pending, 40).unwrap().ts_ms, 45);
        put(&mut pending, change(2, 10));
        assert_eq!(launch(&mut pending, 50).unwrap().ts_ms, 50);
        put(&mut pending, change(3, 10));
        assert_eq!(launch(&mut pending, 40).unwrap().ts_ms, 50);
    }

    #[test]
    fn receipts_join_the_next_frame_or_form_a_frame_of_their_own() {
        let mut pending = Pending::new(Epoch(1), Slot(3), 0);
        let (conversation, user) = (change(1, 1).conversation, UserId::new("ann").unwrap());
        let receipt = Receipt {
            conversation,
            user,
            read: true,
            device: None,
            seq: 1,
            private: false,
            away: false,
            epoch: Epoch(1),
        };
        put(&mut pending, change(1, 10));
        let both = pending.launch(1, |_| vec![receipt.clone()]).unwrap();
        assert_eq!((both.changes.len(), both.receipts.len()), (1, 1));
        assert!(launch(&mut pending, 1).is_none());
        let alone = pending.launch(1, |_| vec![receipt]).unwrap();
        assert_eq!((alone.slot, alone.changes.len(), pending.next_launch()), (Slot(4), 0, Slot(5)));
        assert!(pending.commit().is_some() && pending.commit().is_some());
        assert!(pending.is_empty());
    }
}
