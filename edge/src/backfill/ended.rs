//! Decides what a former member receives of the memberships that ended while they were offline, for
//! a cursor or for a `sync` with `ended`.
//!
//! A client can forge its position. A replay therefore starts only where the user was a member, and
//! only shortly after the removal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conversation::delivery::cursor::CLOCK_SKEW_MS;
use conversation::delivery::{ChangePosition, Deliverable as _};
use tasks::clock::unix_ms;
use tokio::sync::Mutex;
use tokio::time::Instant;
use wire::ConversationId;
use wire::change::{Change, Event, HistoryVisibility, Recorded};
use wire::client::request::SyncAfter;
use wire::command::{Answer, Delivery, Query, Refusal};
use wire::limits::{HISTORY_PAGE_MAX, MESH_FRAME_BYTES};

use super::own_stream::{Note, Recent};
use super::search::{changes, seq_at};
use super::{Backfills, sync};
use crate::client::Session;
use crate::client::history_access::Access;
use crate::outbox::Queued;
use crate::problem::internal;

/// For this long after a removal its membership is replayed. A cursor is valid for the same time.
const REPLAYED_MS: u64 = 24 * 3_600 * 1_000;
/// For this long a removal is listed, so that a client at least detects what it has missed.
const LISTED_MS: u64 = 30 * REPLAYED_MS;
/// Delay between two reads of a user's stream that has yet to record a removal.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The events that a client receives before a removal.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Replay {
    /// It has missed nothing.
    Nothing,
    /// The changes after this `ver`.
    After(u64),
    /// Only a [reset](reset_before).
    Unavailable,
}

/// The last read of a user's stream with its head, shared by the conversations of a `sync`.
#[derive(Default)]
pub(super) struct SharedNotes(Mutex<Option<(u64, Arc<Recent>)>>);

impl SharedNotes {
    async fn read(
        &self,
        backfills: &Backfills,
        session: &Session,
        stream: ConversationId,
        head_ver: u64,
    ) -> Result<Arc<Recent>, Refusal> {
        let mut last = self.0.lock().await;
        if let Some((ver, recent)) = &*last
            && *ver >= head_ver
        {
            return Ok(recent.clone());
        }
        let since_ms = listed_after_ms();
        let mut recent = Recent::read(backfills, session, (stream, head_ver), since_ms).await?;
        recent.settings.clear();
        let recent = Arc::new(recent);
        *last = Some((head_ver, recent.clone()));
        Ok(recent)
    }
}

impl Backfills {
    /// Returns the value of [`Listing::left`](wire::client::event::Listing::left).
    pub(crate) async fn list_left(
        &self,
        session: &Session,
        stream: ConversationId,
    ) -> Result<BTreeMap<ConversationId, u64>, Refusal> {
        let query = Query::Leaves { after_ms: listed_after_ms(), until_ms: u64::MAX };
        let answer = self.route.query(stream, Some(session.actor.clone()), query).await?;
        let Answer::Leaves(leaves) = answer else { return Err(internal()) };
        Ok(listed(&leaves))
    }

    /// Returns the first removal that a client at `after` has missed, and what precedes it.
    pub(super) async fn find_ended(
        &self,
        session: &Session,
        id: ConversationId,
        after: SyncAfter,
        shared: &SharedNotes,
    ) -> Result<Option<(Delivery, Replay)>, Refusal> {
        let Some((stream, head_ver)) = self.wait_for_leave(session, id).await? else {
            return Ok(None);
        };
        if id.has_external_id() {
            // Such a group rejects a former member with `not_found`, whether or not it is erased.
            let query = Query::Listing { is_admin: true };
            self.route.query(id, Some(session.actor.clone()), query).await?;
        }
        // The following reads hold one page at a time.
        let _reservation = self.admission.reserve_page(&session.actor, MESH_FRAME_BYTES).await;
        let recent = shared.read(self, session, stream, head_ver).await?;
        let Some(notes) = recent.notes.get(&id) else { return Ok(None) };
        let client_ver = match after {
            SyncAfter::Ver(ver) => ver,
            SyncAfter::Seq(seq) => {
                let answer = self.route.query(id, None, Query::message_after(seq)).await?;
                let Answer::History { messages, head_ver, first_seq, .. } = answer else {
                    return Err(internal());
                };
                let ver = messages.first().map_or(head_ver, |next| next.ver.saturating_sub(1));
                let is_before_join = notes.first().is_some_and(|it| it.is_join && ver < it.ver);
                if is_before_join || seq < first_seq.saturating_sub(1) {
                    // The client would wait for messages that it cannot get.
                    return Ok(None);
                }
                // If the next message follows a removal, the client has yet to receive that.
                let leave = notes.iter().rfind(|it| it.ver <= ver).filter(|it| !it.is_join);
                leave.map_or(ver, |leave| leave.ver.saturating_sub(1))
            }
        };
        let Some(&leave) = notes.iter().find(|it| !it.is_join && it.ver > client_ver) else {
            return Ok(None);
        };
        let found = changes(&self.route, id, leave.ver - 1, 1).await?.pop();
        // After the loss of a region or an erasure, this version may hold a different change.
        let Some(removal) =
            found.filter(|it| it.change.removes(&session.actor.user) && !is_erasure(it))
        else {
            return Ok(None);
        };
        let replay =
            self.plan_replay(session, &recent, &removal, client_ver, is_recent(leave)).await?;
        Ok(Some((removal, replay)))
    }

    /// Returns the user's stream and its head, once it has recorded that they have left a conversation.
    async fn wait_for_leave(
        &self,
        session: &Session,
        id: ConversationId,
    ) -> Result<Option<(ConversationId, u64)>, Refusal> {
        let actor = &session.actor;
        let stream =
            self.env.world.user_stream_id(&actor.tenant, &actor.user).ok_or_else(internal)?;
        let deadline = Instant::now() + self.env.limits.hello_wait;
        loop {
            let query = Query::InboxEntry { candidates: vec![id] };
            let answer = self.route.query(stream, Some(actor.clone()), query).await?;
            let Answer::InboxEntry { conversation: Some(_), is_member, head_ver, .. } = answer
            else {
                return Ok(None);
            };
            if !is_member {
                return Ok(Some((stream, head_ver)));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Decides what a client at `client_ver` receives before a removal. If the group hides its
    /// history, also hides the changes to earlier messages from the session.
    pub(crate) async fn plan_replay(
        &self,
        session: &Session,
        recent: &Recent,
        removal: &Delivery,
        client_ver: u64,
        is_allowed: bool,
    ) -> Result<Replay, Refusal> {
        let (id, left_ver) = (removal.change.conversation, removal.change.ver);
        let start = recent.start_after(&id, client_ver).filter(|start| start + 1 < left_ver);
        let Some(start) = start.filter(|_| !is_erasure(removal)) else {
            return Ok(Replay::Nothing);
        };
        let Some(view) = removal.view.as_ref().filter(|view| is_allowed && view.member_count > 0)
        else {
            return Ok(Replay::Unavailable);
        };
        let found = self.skip_to_membership(session, id, start, left_ver).await?;
        let Some(ver) =
            found.filter(|ver| left_ver.saturating_sub(*ver) <= session.sync_changes_max())
        else {
            return Ok(Replay::Unavailable);
        };
        let visibility = HistoryVisibility::find(&view.settings);
        if visibility.unwrap_or_default() != HistoryVisibility::All {
            let note = recent.notes[&id].iter().rfind(|it| it.ver <= ver + 1);
            let joined_seq = match note.and_then(|it| it.joined_seq) {
                Some(joined_seq) => joined_seq,
                None => seq_at(&self.route, id, ver).await? + 1,
            };
            session.history_access.record(id, Access { joined_seq, visibility, ver });
        }
        Ok(Replay::After(ver))
    }

    /// Returns `start` if the user was a member then, or else the version before their next join. The
    /// notes may not reach back to that join. Returns `None` if no change up to `until_ver`, or up to
    /// the limit of a `sync`, adds or removes the user.
    pub(crate) async fn skip_to_membership(
        &self,
        session: &Session,
        id: ConversationId,
        start: u64,
        until_ver: u64,
    ) -> Result<Option<u64>, Refusal> {
        let user = &session.actor.user;
        let found = self.next_join_or_removal(session, id, start, until_ver).await?;
        Ok(found.map(|it| if it.adds(user) { it.ver.saturating_sub(1) } else { start }))
    }

    /// Returns the first change after `start` that adds or removes the session's user. The search
    /// ends at `until_ver`, or at the limit of a `sync`.
    pub(super) async fn next_join_or_removal(
        &self,
        session: &Session,
        id: ConversationId,
        start: u64,
        until_ver: u64,
    ) -> Result<Option<Recorded>, Refusal> {
        let user = &session.actor.user;
        let is_own = |change: &Change| change.adds(user) || change.removes(user);
        let end = until_ver.min(start.saturating_add(session.sync_changes_max()));
        let mut ver = start;
        while ver < end {
            let page = changes(&self.route, id, ver, HISTORY_PAGE_MAX).await?;
            ver = page.last().map_or(end, |last| last.change.ver);
            if let Some(found) = page.into_iter().find(|it| is_own(&it.change)) {
                return Ok(Some(found.change));
            }
        }
        Ok(None)
    }
}

/// Returns whether the membership that ended with this note may still be replayed.
pub(crate) fn is_recent(leave: Note) -> bool {
    leave.ts_ms + REPLAYED_MS + CLOCK_SKEW_MS > unix_ms()
}

/// An erased conversation may still have messages that await their removal.
fn is_erasure(removal: &Delivery) -> bool {
    !matches!(&removal.change.event, Event::MembersChanged(it) if !it.by.is_erased())
}

/// Returns the `seq` of the last message before a removal.
pub(super) fn last_seq(removal: &Delivery) -> u64 {
    if let Event::MembersChanged(changed) = &removal.change.event { changed.head_seq } else { 0 }
}

/// Returns the `sync.reset` that reports omitted changes before a removal.
pub(crate) fn reset_before(removal: &Delivery) -> Queued {
    let position = ChangePosition { ver: removal.change.ver - 1, seq: last_seq(removal) };
    sync::reset(removal.change.conversation, position, 1, None)
}

/// Returns the Unix time after which removals are listed.
pub(crate) fn listed_after_ms() -> u64 {
    unix_ms().saturating_sub(LISTED_MS)
}

/// Returns the `ver` of each of a user's removals that a listing includes.
pub(crate) fn listed(leaves: &[(ConversationId, u64, u64)]) -> BTreeMap<ConversationId, u64> {
    // A former member cannot fetch the handshakes that decryption needs.
    let plain = leaves.iter().filter(|(id, ..)| !id.is_encrypted());
    plain.map(|(id, ver, _)| (*id, *ver)).collect()
}
