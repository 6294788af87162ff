//! Moves a conversation from one shard to another while it is in use (rules M1-M6 of
//! docs/internals/design-rules.md).
//!
//! The owner of the source shard commits [`Event::MovedOut`](wire::change::Event::MovedOut), and
//! sequences nothing more for the conversation once that change is appended. When everything up to
//! that change is readable at the destination, the [`Mover`] offers the conversation to the owner
//! of the destination shard. That owner loads it from the projections, commits
//! [`Event::MovedIn`](wire::change::Event::MovedIn) and starts serving it. Requests to the source
//! shard wait until then, and are redirected afterwards. If the source shard changes owner, the new
//! owner continues the move. The source shard permanently keeps a stub that records the
//! conversation's new home and how often it has moved.
//!
//! | rule | implemented by |
//! |---|---|
//! | M1 nothing is sequenced after `MovedOut` | [`Location::serves`], checked by every decision |
//! | M2 every later owner continues the move; the destination accepts a transfer once | [`Mover`], `Conversation::admit` |
//! | M3 a transfer is accepted only once all its data is readable at the destination | [`Mover::set_readable`], checked again by `Conversation::admit` |
//! | M4 epochs, timestamps and row stamps increase | [`Location::visible_epoch`], `MovedIn::epoch_base`, [`crate::projection::project`] |
//! | M5 single-region: every region has `MovedOut`, then `MovedIn` | [`Mover::set_readable`], [`Mover::transfer_accepted`] |
//! | M6 delivery is by `ver`, and the highest generation wins | [`crate::edge_cursor`], [`supersedes`] |
//!
//! The dedupe entry for a send in an earlier shard is looked up where it was projected. That
//! shard's epoch starts determine whether the row is valid, so a single-region conversation carries
//! them with it ([`Location::is_entry_valid`], R4).

pub mod mover;
pub mod order;
pub mod redirects;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wire::change::{Change, Home, MovedIn, MovedOut, Tenure};
use wire::command::Refusal;
use wire::limits::DEDUPE_MS;
use wire::{Durability, Epoch, Era, ErrorCode, Position, ShardId, Slot};

use crate::dedupe::DedupeEntry;
use crate::restore;
use crate::shard::Starts;

pub use mover::{Mover, Offer};

/// The time for which a conversation stays in a shard before it may move again (M7). It exceeds the
/// round trips of a redirect, so a request that follows the conversation catches up with it.
pub const STAY_MIN: Duration = Duration::from_secs(2);
/// Maximum number of tenures (stays in earlier shards) that a single-region conversation carries.
/// This limits how often it may move within the deduplication window.
pub const TENURES_MAX: usize = 8;
/// Maximum number of a single-region shard's epoch starts that a conversation can carry.
pub const STARTS_MAX: usize = 128;
/// The inputs to a decision other than the conversation's state.
#[derive(Clone, Copy, Debug)]
pub struct DecisionContext<'a> {
    /// The owner's wall-clock time in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The jumps of that clock.
    pub timeline: &'a wire::timeline::Timeline,
    /// The shard that the deciding core owns.
    pub shard: ShardId,
    pub epoch: Epoch,
    /// The starts of all sealed epochs of the shard, including the current term's.
    pub starts: &'a Starts,
    /// The time for which users of the actor's tenant may edit a message, in milliseconds. `None`
    /// means no limit.
    pub edit_window_ms: Option<u64>,
    /// The reactions that the actor's tenant accepts in addition to emoji, each as `:name:`.
    pub custom_reactions: &'a [String],
    /// Whether the shard has yet to salvage changes from a lost region. A request that changes
    /// nothing is then committed too, so that it takes precedence over older stranded changes.
    pub has_forks: bool,
    /// The era of the zone's last restore.
    pub era: Era,
}

/// A conversation's shard, and the state that it carries from earlier shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Location {
    /// The shard that the conversation is in or is moving to.
    pub placement: Home,
    /// Whether the conversation has arrived in that shard. Until then no shard sequences changes
    /// for it.
    pub arrived: bool,
    /// The client-visible epoch at which the conversation left its previous shard.
    pub epoch_base: Epoch,
    /// See [`MovedOut::tenures`].
    pub tenures: Vec<Tenure>,
}

impl Location {
    /// Returns the location of a conversation that has never moved.
    #[must_use]
    pub fn initial(shard: ShardId) -> Self {
        Self {
            placement: Home { generation: 0, shard },
            arrived: true,
            epoch_base: Epoch(0),
            tenures: Vec::new(),
        }
    }

    /// Returns the location after a `MovedOut` change.
    #[must_use]
    pub fn after_move_out(change: &Change, out: &MovedOut) -> Self {
        Self {
            placement: out.to,
            arrived: false,
            epoch_base: change.epoch,
            tenures: out.tenures.clone(),
        }
    }

    /// Returns the location after a `MovedIn` change.
    #[must_use]
    pub fn after_move_in(moved: &MovedIn) -> Self {
        Self {
            placement: moved.here,
            arrived: true,
            epoch_base: moved.epoch_base,
            tenures: moved.tenures.clone(),
        }
    }

    /// Returns whether the owner of `shard` sequences changes for the conversation.
    #[must_use]
    pub fn serves(&self, shard: ShardId) -> bool {
        self.arrived && self.placement.shard == shard
    }

    /// Converts an epoch of the conversation's shard to the client-visible epoch. Every epoch after
    /// a move is higher than all epochs before it.
    #[must_use]
    pub fn visible_epoch(&self, epoch: Epoch) -> Epoch {
        restore::visible_epoch(self.epoch_base, epoch)
    }

    /// Returns whether this location, as read from the projections, may be reported to clients.
    ///
    /// With single-region durability, losing a region can undo a move that has not completed. The
    /// location is therefore reported only after arrival, when every region has the move. Until
    /// then the caller must read it again.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.arrived || self.placement.shard.durability == Durability::MultiRegion
    }

    /// Returns whether a dedupe row belongs to a valid frame (R4), according to the epoch starts of
    /// the shard that sequenced it. `starts` belongs to the current shard.
    #[must_use]
    pub fn is_entry_valid(&self, entry: &DedupeEntry, starts: &Starts) -> bool {
        if entry.epoch > self.epoch_base {
            return starts.owns(entry.at);
        }
        // There is no tenure if the shard never forks, or if the tenure is too old to be retained.
        self.tenure_of(entry.epoch).is_none_or(|(_, tenure)| was_valid_in(tenure, entry.at))
    }

    /// Returns the tenure that contains a client-visible epoch, and its index.
    fn tenure_of(&self, epoch: Epoch) -> Option<(usize, &Tenure)> {
        self.tenures
            .iter()
            .enumerate()
            .find(|(_, tenure)| tenure.after < epoch && epoch <= tenure.until)
    }

    /// Returns the shard whose epoch starts determine whether the conversation's rows are valid:
    /// the current shard or, during a move, the source shard. Everything sequenced in earlier
    /// shards is final.
    #[must_use]
    pub fn validating_shard(&self) -> ShardId {
        let source = self.tenures.last().filter(|_| !self.arrived).map(|tenure| tenure.shard);
        source.unwrap_or(self.placement.shard)
    }

    /// Returns whether a row with this [`stamp`] is valid (R4), for single-region durability.
    /// `starts` belongs to the shard returned by [`validating_shard`](Self::validating_shard).
    /// Returns `None` if the row's tenure is too old to be retained.
    #[must_use]
    pub(crate) fn is_row_valid(&self, stamp: Position, starts: &Starts) -> Option<bool> {
        let relative_to = |base: Epoch| Position {
            epoch: restore::shard_epoch(base, stamp.epoch),
            slot: stamp.slot,
        };
        if self.arrived && (stamp.epoch > self.epoch_base || self.tenures.is_empty()) {
            return Some(starts.is_current_or_newer(relative_to(self.epoch_base)));
        }
        let (index, tenure) = self.tenure_of(stamp.epoch)?;
        let is_source_shard = !self.arrived && index + 1 == self.tenures.len();
        let at = relative_to(tenure.after);
        Some(if is_source_shard {
            starts.is_current_or_newer(at)
        } else {
            was_valid_in(tenure, at)
        })
    }

    /// Returns whether a row with this [`stamp`] is known to come from the lost side of a fork.
    /// `starts` belongs to the shard returned by [`validating_shard`](Self::validating_shard).
    #[must_use]
    pub fn is_abandoned(&self, stamp: Position, starts: &Starts) -> bool {
        self.placement.shard.durability == Durability::Region
            && self.is_row_valid(stamp, starts) == Some(false)
    }

    /// Builds the `MovedOut` event for a move to shard `to`. `epoch` is the client-visible epoch of
    /// the conversation's last change.
    pub(crate) fn move_out(
        &self,
        context: DecisionContext<'_>,
        epoch: Epoch,
        to: ShardId,
        head_seq: u64,
    ) -> Result<MovedOut, Refusal> {
        let from = self.placement.shard;
        if (to.zone, to.durability) != (from.zone, from.durability) {
            let message = format!(
                "to: {to} differs from {from} in zone or durability; choose a shard with \
                 the same zone and durability"
            );
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        let epoch_max = restore::epoch_to_move_max(context.era);
        if epoch > epoch_max {
            let message = format!(
                "the conversation cannot be moved because its epoch exceeds {}",
                epoch_max.0
            );
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        let mut tenures = Vec::new();
        if from.durability == Durability::Region {
            tenures.extend(self.tenures.iter().cloned());
            let starts: Vec<(Epoch, Slot)> = context.starts.iter().collect();
            if starts.len() > STARTS_MAX {
                let message = format!(
                    "conversations cannot be moved out of {from} because it has had more \
                     than {STARTS_MAX} terms"
                );
                return Err(Refusal::new(ErrorCode::BadRequest, message));
            }
            tenures.push(Tenure {
                shard: from,
                after: self.epoch_base,
                until: epoch,
                ended_ts_ms: context.now_ms,
                starts,
            });
            let oldest = if tenures.len() > TENURES_MAX { Some(tenures.remove(0)) } else { None };
            if let Some(oldest) = oldest
                .filter(|tenure| context.now_ms.saturating_sub(tenure.ended_ts_ms) <= DEDUPE_MS)
            {
                let mut refusal = Refusal::new(
                    ErrorCode::RateLimited,
                    "the conversation has been moved too often recently",
                );
                let wait_ms = (oldest.ended_ts_ms + DEDUPE_MS + 1).saturating_sub(context.now_ms);
                refusal.retry_after_ms = Some(wait_ms);
                return Err(refusal);
            }
        }
        Ok(MovedOut {
            to: Home { generation: self.placement.generation + 1, shard: to },
            head_seq,
            tenures,
            followed_ms: None,
        })
    }
}

/// Returns whether position `at` in the tenure's shard was valid when the tenure ended.
fn was_valid_in(tenure: &Tenure, at: Position) -> bool {
    Starts::from_iter(tenure.starts.iter().copied()).owns(at)
}

/// Returns whether a newly reported home replaces the known one (M6). Responses from different
/// shards may arrive in any order.
#[must_use]
pub fn supersedes(reported: Home, known: Option<Home>) -> bool {
    known.is_none_or(|known| reported.generation > known.generation)
}

/// Returns the stamp for the rows of a change whose frame is at `at`.
///
/// The stamp uses the client-visible epoch instead of the frame's own, because a conversation's
/// rows are written from the logs of every shard it has been in, and only that epoch orders them
/// all. For a conversation that has never moved, the stamp equals `at`.
#[must_use]
pub fn stamp(change: &Change, at: Position) -> Position {
    Position { epoch: change.epoch, slot: at.slot }
}

#[cfg(test)]
mod tests;
