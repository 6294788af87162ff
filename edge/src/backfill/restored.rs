//! Checks the positions of a client that was last connected before a restore from a backup. Such a
//! position may exist in the new history too, but name a different change.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use wire::client::request::SyncAfter;
use wire::command::{Answer, Query, Refusal};
use wire::{ConversationId, Era};

use super::Backfills;
use crate::client::Session;
use crate::client::backfill_queue::BackfillRequest;

/// A position beyond every head, to which the backfill responds with `sync.reset`.
pub(crate) const ABANDONED: SyncAfter = SyncAfter::Ver(u64::MAX);
const CONCURRENT_CHECKS_MAX: usize = 8;

impl Backfills {
    /// Queues a `sync`, after replacing the positions that are in an abandoned history.
    pub(crate) fn sync(
        self: &Arc<Self>,
        session: &Arc<Session>,
        re: Option<String>,
        after: BTreeMap<ConversationId, SyncAfter>,
    ) {
        let resumed = session.eras.lock().resumed;
        let Some(era) = resumed else {
            return self.request(session, BackfillRequest::Sync { re, after });
        };
        let (backfills, session) = (self.clone(), session.clone());
        self.env.tasks.spawn_until_stop("restored sync", async move {
            let checks =
                stream::iter(after).map(|position| backfills.check(&session, era, position));
            let after = checks.buffer_unordered(CONCURRENT_CHECKS_MAX).collect().await;
            backfills.request(&session, BackfillRequest::Sync { re, after });
        });
    }

    async fn check(
        &self,
        session: &Session,
        era: Era,
        (id, after): (ConversationId, SyncAfter),
    ) -> (ConversationId, SyncAfter) {
        let is_checked = session.eras.lock().checked.contains(&id);
        if is_checked || session.outbox.is_closed() {
            return (id, after);
        }
        let is_shared = self.is_shared(session, era, id, after).await.ok();
        session.eras.lock().checked.extend(is_shared.map(|_| id));
        // After an error, a needless reset is harmless. The backfill reports a lasting error.
        (id, if is_shared == Some(true) { after } else { ABANDONED })
    }

    /// Returns whether a position from an earlier era names the same change in the current history.
    pub(crate) async fn is_shared(
        &self,
        session: &Session,
        era: Era,
        id: ConversationId,
        after: SyncAfter,
    ) -> Result<bool, Refusal> {
        let actor = &session.actor;
        self.env.check_conversation(&actor.tenant, &id)?;
        let (SyncAfter::Seq(number) | SyncAfter::Ver(number)) = after;
        let previous = number.saturating_sub(1);
        let query = match after {
            SyncAfter::Seq(_) => Query::message_after(previous),
            SyncAfter::Ver(_) => Query::Changes { after_ver: previous, limit: 1 },
        };
        let change = match self.route.query(id, Some(actor.clone()), query).await? {
            Answer::History { mut messages, .. } => messages.pop(),
            Answer::Changes { mut changes, .. } => changes.pop().map(|it| it.change),
            _ => return Err(crate::problem::internal()),
        };
        let restore = self.env.restore_of(&actor.tenant).unwrap_or_default();
        Ok(number == 0 || change.is_some_and(|it| restore.is_shared(era, it.epoch, it.ts_ms)))
    }
}
