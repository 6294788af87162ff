//! Tracks the unfinished moves out of a shard: which transfers to offer to which owner, and which
//! clients must wait.
//!
//! Like any consumer, the mover follows the shard's committed frames from a cursor. The cursor
//! stays before the first unfinished move, so a later owner of the shard resumes where this one
//! stopped (M2).
//!
//! The driver calls [`Mover::on_frame`] with each committed frame in slot order, as long as
//! [`Mover::has_room`] is true. It reports how far the shard is readable elsewhere with
//! [`Mover::set_readable`], and resends each of the [`Mover::offers`] for as long as it is listed. It
//! calls [`Mover::on_arrived`] and [`Mover::transfer_accepted`] according to the destination's
//! responses, and periodically stores [`Mover::cursor`].

use std::collections::VecDeque;

use wire::change::Event;
use wire::{ConversationId, Position, ShardId, Slot};

use crate::log::LogFrame;

/// Maximum number of unfinished moves per shard. At the limit, further frames wait until a move
/// finishes.
pub const MOVES_OPEN_MAX: usize = 256;

/// An offer to transfer a conversation to the owner of another shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Offer {
    pub conversation: ConversationId,
    /// The conversation's generation after the move.
    pub generation: u64,
    /// The `ver` of the conversation's last change in the source shard.
    pub ver: u64,
    pub from: ShardId,
    /// The destination shard.
    pub to: ShardId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct PendingMove {
    offer: Offer,
    at: Slot,
    /// The cursor position before the frame that started the move.
    before: Position,
    /// Whether the destination is serving the conversation.
    has_arrived: bool,
}

/// The unfinished moves out of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mover {
    shard: ShardId,
    next: Position,
    /// Unfinished moves, ordered by `before`.
    pending: VecDeque<PendingMove>,
    readable_until: Slot,
}

impl Mover {
    /// Creates a mover that starts at the cursor stored by the shard's previous driver.
    #[must_use]
    pub fn new(shard: ShardId, cursor: Option<Position>) -> Self {
        Self {
            shard,
            next: cursor.unwrap_or_default(),
            pending: VecDeque::new(),
            readable_until: Slot(0),
        }
    }

    #[must_use]
    pub fn next_slot(&self) -> Slot {
        self.next.slot
    }

    #[must_use]
    pub fn has_room(&self) -> bool {
        self.pending.len() < MOVES_OPEN_MAX
    }

    /// Processes the **committed** frame at [`Mover::next_slot`], and ignores frames at other
    /// slots. An uncommitted frame could be voided, which would leave the conversation in two
    /// shards.
    pub fn on_frame(&mut self, frame: &LogFrame) {
        if frame.slot != self.next.slot {
            return;
        }
        self.on_rebuilt_frame(frame);
        self.skip_to(Position { slot: frame.slot.next(), ..frame.at() });
    }

    /// Processes a frame at or after [`Mover::next_slot`] that was rebuilt from the projections
    /// because the log was trimmed ([`crate::rebuild`]).
    ///
    /// Rebuilt frames may come in any order. Call [`Mover::skip_to`] after the last one. They may
    /// include a move that finished long ago; it is offered again, and the destination responds
    /// that it has already accepted it.
    pub fn on_rebuilt_frame(&mut self, frame: &LogFrame) {
        for change in &frame.changes {
            let Event::MovedOut(out) = &change.event else { continue };
            let (conversation, ver) = (change.conversation, change.ver);
            let offer = Offer {
                conversation,
                generation: out.to.generation,
                ver,
                from: self.shard,
                to: out.to.shard,
            };
            self.pending.push_back(PendingMove {
                offer,
                at: frame.slot,
                before: self.next,
                has_arrived: false,
            });
        }
    }

    /// Marks everything before `next` as processed.
    pub fn skip_to(&mut self, next: Position) {
        self.next = next;
    }

    /// Records that the log and projections before `slot` are readable by every possible owner of a
    /// shard with this zone and durability (M3, M5). For multi-region durability, this means that
    /// they are projected. For single-region durability, they must be projected in every region.
    pub fn set_readable(&mut self, slot: Slot) {
        self.readable_until = self.readable_until.max(slot);
    }

    /// Returns the offers that are ready to be sent.
    pub fn offers(&self) -> impl Iterator<Item = Offer> + '_ {
        self.pending
            .iter()
            .filter(|pending| pending.at < self.readable_until)
            .map(|pending| pending.offer)
    }

    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Records that the destination has accepted a transfer. Losing a region could still undo that,
    /// so the offer is still repeated.
    pub fn on_arrived(&mut self, conversation: ConversationId, generation: u64) {
        let is_match = |pending: &&mut PendingMove| {
            (pending.offer.conversation, pending.offer.generation) == (conversation, generation)
        };
        self.pending.iter_mut().filter(is_match).for_each(|pending| pending.has_arrived = true);
    }

    /// Finishes a move: the destination has accepted the transfer, and every region that may serve
    /// the destination shard has replicated it.
    pub fn transfer_accepted(&mut self, conversation: ConversationId, generation: u64) {
        self.pending.retain(|pending| {
            (pending.offer.conversation, pending.offer.generation) != (conversation, generation)
        });
    }

    /// Returns whether clients may be redirected to a conversation's new shard, which requires that
    /// it has arrived there.
    ///
    /// The `MovedOut` change must lie before slot `before`. If this owner started the move, pass
    /// the slot after that change. Otherwise pass the first slot of the term.
    #[must_use]
    pub fn may_redirect(&self, conversation: &ConversationId, before: Slot) -> bool {
        self.next.slot >= before
            && self
                .pending
                .iter()
                .all(|pending| pending.has_arrived || pending.offer.conversation != *conversation)
    }

    /// Returns the cursor to store. Every move before it is finished.
    #[must_use]
    pub fn cursor(&self) -> Position {
        self.pending.front().map_or(self.next, |pending| pending.before)
    }
}
