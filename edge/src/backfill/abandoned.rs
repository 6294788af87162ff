//! Reads what [`Origin::judge`] needs to check a client's position after a failover or a restore.

use std::sync::atomic::Ordering;

use conversation::delivery::cursor::{CLOCK_SKEW_MS, ChangeAt, ReceivedUpTo};
use conversation::delivery::origin::{Found, Origin, Verdict};
use wire::change::Change;
use wire::client::request::SyncAfter;
use wire::command::{Answer, Query, Refusal};
use wire::limits::SYNC_CHANGES;
use wire::{ConversationId, Durability, Epoch, Era};

use super::Backfills;
use super::search::{changes, search};
use crate::client::Session;
use crate::problem::internal;

/// A position beyond every head, to which the backfill responds with `sync.reset`.
pub(crate) const ABANDONED: SyncAfter = SyncAfter::Ver(u64::MAX);

impl Backfills {
    /// Returns the origin of a position with this `epoch`, or else the one that the session's ticket
    /// or the client's era implies. Returns `None` if there is nothing to check.
    pub(super) fn origin(
        &self,
        session: &Session,
        id: ConversationId,
        epoch: Option<Epoch>,
    ) -> Option<Origin> {
        let eras = session.eras.lock();
        let if_restored = |era: Era| (era < eras.greeted.unwrap_or_default()).then_some(era);
        if let Some(known) = epoch {
            return Some(Origin { era: if_restored(Era::of(known)), epoch, ..Origin::default() });
        }
        // A later position is one that the client has read in this session.
        if eras.checked.contains(&id) {
            return None;
        }
        let Some((era, issued_ms)) = eras.resumed else {
            // The reader of a cursor checks its era itself.
            if session.has_cursor.load(Ordering::Relaxed) {
                return None;
            }
            let previous = eras.greeted?.0.checked_sub(1).map(Era);
            let era = Some(if_restored(eras.stated.or(previous)?)?);
            return Some(Origin { era, may_be_older: eras.stated.is_none(), ..Origin::default() });
        };
        let may_fork = id.shard.durability == Durability::Region
            && self.env.world.zone(id.shard.zone).is_some_and(|zone| zone.regions.len() > 1);
        let current_ms = may_fork.then(|| issued_ms.saturating_sub(CLOCK_SKEW_MS));
        let origin = Origin { era: if_restored(era), epoch, current_ms, may_be_older: false };
        (origin != Origin::default()).then_some(origin)
    }

    /// Returns whether a position is valid according to the head that this edge already knows. This
    /// spares most reconnecting clients a query per conversation.
    pub(super) fn is_evidently_valid(
        &self,
        id: ConversationId,
        after: SyncAfter,
        origin: Origin,
    ) -> bool {
        let head = self.route.interest(&id, |interest| interest.reported_head_from(&id, after));
        head.is_some_and(|head| origin.is_valid_up_to(head))
    }

    /// Returns the position to continue from: `after` if it is valid, an earlier one if that is in
    /// doubt, or [`ABANDONED`].
    pub(crate) async fn correct(
        &self,
        session: &Session,
        id: ConversationId,
        after: SyncAfter,
        origin: Origin,
    ) -> Result<SyncAfter, Refusal> {
        let (SyncAfter::Seq(number) | SyncAfter::Ver(number)) = after;
        let Some(previous) = number.checked_sub(1) else { return Ok(after) };
        let query = match after {
            SyncAfter::Seq(_) => Query::message_after(previous),
            SyncAfter::Ver(_) => Query::Changes { after_ver: previous, limit: 1 },
        };
        let (change, head) = match self.route.query(id, Some(session.actor.clone()), query).await? {
            Answer::History { mut messages, head_seq, .. } => {
                messages.retain(|it| it.event.message().is_some_and(|it| it.seq == number));
                (messages.pop(), head_seq)
            }
            Answer::Changes { mut changes, head_ver } => {
                (changes.pop().map(|it| it.change), head_ver)
            }
            _ => return Err(internal()),
        };
        let found = match &change {
            Some(it) => Found::Change(ChangeAt { ver: it.ver, epoch: it.epoch, ts_ms: it.ts_ms }),
            None if number > head => Found::BeyondHead,
            None => Found::Hidden,
        };
        let restore = self.env.restore_of(&session.actor.tenant).unwrap_or_default();
        let doubtful = match origin.judge(found, restore) {
            Verdict::Valid => return Ok(after),
            Verdict::Abandoned => return Ok(ABANDONED),
            Verdict::ValidUntil(ts_ms) => {
                let change = change.expect("only a change has a time");
                self.count_doubtful(&change, ts_ms).await?
            }
        };
        Ok(match after {
            SyncAfter::Seq(_) | SyncAfter::Ver(_) if doubtful > SYNC_CHANGES => ABANDONED,
            SyncAfter::Seq(seq) => SyncAfter::Seq(seq.saturating_sub(doubtful)),
            SyncAfter::Ver(ver) => SyncAfter::Ver(ver.saturating_sub(doubtful)),
        })
    }

    /// Counts the changes up to `last` whose epoch first appears after `ts_ms`. Any such epoch may
    /// have begun with a fork.
    async fn count_doubtful(&self, last: &Change, ts_ms: u64) -> Result<u64, Refusal> {
        let (route, id) = (&self.route, last.conversation);
        let ver = search(route, id, last.ver, ReceivedUpTo::Until { ts_ms }, u64::MAX).await?;
        // For a conversation that is newer than `ts_ms`, this reads its creation.
        let known = changes(route, id, ver.saturating_sub(1), 1).await?.pop();
        let epoch = known.map(|known| known.change.epoch).unwrap_or_default();
        if epoch == last.epoch {
            return Ok(0);
        }
        Ok(last.ver - search(route, id, last.ver, ReceivedUpTo::Term(epoch), SYNC_CHANGES).await?)
    }
}
