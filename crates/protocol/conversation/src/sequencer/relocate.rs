//! Commands that move a conversation out of one shard and into another (M1-M4), or pin it
//! where it is.

use wire::change::{Change, Event, Home, MovedIn, MovedOut, Setting, SettingsChanged};
use wire::command::Refusal;
use wire::{ConversationKind, ErrorCode, ShardId, UserId};

use super::{Conversation, Decision, Outcome, not_found};
use crate::moving::{DecisionContext, Offer};

impl Conversation {
    /// Checks that the owner of `shard` serves the conversation.
    ///
    /// # Errors
    /// Returns the home that the conversation is in or is moving to.
    pub fn check_served_by(&self, shard: ShardId) -> Result<(), Home> {
        if self.location.serves(shard) { Ok(()) } else { Err(self.location.placement) }
    }

    /// Decides a move. Called only in the shard that serves the conversation.
    pub(super) fn decide_move(
        &self,
        context: DecisionContext<'_>,
        to: ShardId,
    ) -> Result<Decision, Refusal> {
        if to == context.shard {
            return self.decide_home_pin(context, true);
        }
        self.check_movable()?;
        let out =
            self.location.move_out(context, self.visible_epoch(context), to, self.head_seq)?;
        Ok(self.commit(context, Event::MovedOut(out)))
    }

    /// Pins the conversation in its current home, or unpins it.
    pub(super) fn decide_home_pin(
        &self,
        context: DecisionContext<'_>,
        is_pinned: bool,
    ) -> Result<Decision, Refusal> {
        self.check_movable()?;
        let home = self.location.placement;
        if self.follows_members() != is_pinned {
            return Ok(Decision::AlreadyApplied(Outcome::Moving(home)));
        }
        let settings = vec![Setting::HomePin { home, is_pinned }];
        // An operator is no user, and this ID belongs to nobody who could be erased.
        let changed = SettingsChanged { by: UserId::app(), settings, recovered_from: None };
        Ok(self.commit(context, Event::SettingsChanged(changed)))
    }

    fn check_movable(&self) -> Result<(), Refusal> {
        if self.facts.is_none() {
            return Err(not_found());
        }
        if self.id.kind == ConversationKind::User {
            return Err(Refusal::new(ErrorCode::BadRequest, "a user stream cannot be moved"));
        }
        Ok(())
    }

    /// Returns whether the home is not pinned. Until an operator changes that, a home is pinned if
    /// the creator or an operator's move chose it. The creator of a direct conversation never does.
    #[must_use]
    pub fn follows_members(&self) -> bool {
        if let Some(is_pinned) = self.settings.pin_of(self.location.placement) {
            return !is_pinned;
        }
        if self.location.placement.generation > 0 {
            return self.followed_ms.is_some();
        }
        let is_direct = self.id.kind == ConversationKind::Direct;
        self.facts.as_ref().is_some_and(|facts| facts.follows_members || is_direct)
    }

    /// Returns the time of the last move in Unix milliseconds, if it was automatic.
    #[must_use]
    pub fn followed_ms(&self) -> Option<u64> {
        self.followed_ms
    }

    /// Returns the change that starts an automatic move, or `None` if the conversation cannot move.
    /// The caller checks [`Conversation::follows_members`].
    #[must_use]
    pub fn follow(&self, context: DecisionContext<'_>, to: ShardId) -> Option<Change> {
        if self.is_closed || context.has_forks || !self.location.serves(context.shard) {
            return None;
        }
        let epoch = self.visible_epoch(context);
        let out = self.location.move_out(context, epoch, to, self.head_seq).ok()?;
        let out = MovedOut { followed_ms: Some(context.now_ms), ..out };
        Some(self.new_change(context, 0, Event::MovedOut(out)))
    }

    /// Decides a transfer offer. The in-memory state is conclusive only if it shows that the
    /// transfer was already accepted.
    pub(super) fn decide_accept_transfer(&self, n: u64) -> Decision {
        if self.has_accepted_transfer(n) {
            Decision::AlreadyApplied(Outcome::TransferAccepted)
        } else {
            Decision::NeedsReload
        }
    }

    /// Accepts the transfer of a conversation that was just loaded with [`Conversation::load`]. The
    /// load must have started after the offer arrived, or have been corrected by an
    /// [`Overlay`](crate::projection::Overlay).
    #[must_use]
    pub fn admit(&self, context: DecisionContext<'_>, offer: Offer) -> Decision {
        if self.has_accepted_transfer(offer.generation) {
            return Decision::AlreadyApplied(Outcome::TransferAccepted);
        }
        let expected = Home { generation: offer.generation, shard: context.shard };
        if self.location.placement != expected || self.head_ver != offer.ver {
            // The offer arrived too early, or came from a log that was truncated by a fork. A valid
            // offer will be resent.
            return Decision::Reject(Refusal::new(
                ErrorCode::HomeUnavailable,
                "the conversation's last change is not readable here yet",
            ));
        }
        let moved = MovedIn {
            here: expected,
            from: offer.from,
            epoch_base: self.location.epoch_base,
            tenures: self.location.tenures.clone(),
            followed_ms: self.followed_ms,
        };
        let mut change = self.new_change(context, 0, Event::MovedIn(moved));
        // Keep the timestamp later than every timestamp assigned by the previous owner.
        change.ts_ms = crate::dates::after(self.last_ts_ms, context.now_ms.saturating_sub(1)) + 1;
        Decision::Commit(vec![change])
    }

    /// Returns whether move `n` has been accepted. A higher generation implies that the
    /// conversation arrived here before it moved again.
    fn has_accepted_transfer(&self, n: u64) -> bool {
        let Home { generation: current, .. } = self.location.placement;
        current > n || (current == n && self.location.arrived)
    }
}
