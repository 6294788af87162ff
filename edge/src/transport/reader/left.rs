//! Catches a cursor up in the conversations that its user has left. The client receives what a
//! connected session would have received: the events of each membership, and the removal.
//!
//! A client can forge its cursor. It therefore gets only the removal if the group hides part of its
//! history, or if the removal is older than any valid cursor.

use conversation::delivery::Deliverable as _;
use conversation::delivery::cursor::{CLOCK_SKEW_MS, ChangeAt, Cursor, Missing};
use futures_util::future::join_all;
use tasks::clock::unix_ms;
use wire::change::{Event, HistoryVisibility};
use wire::client::event::LeftPayload;
use wire::command::{Delivery, Refusal};
use wire::limits::HISTORY_PAGE_MAX;
use wire::{ConversationId, UserId};

use super::own_stream::{Note, Recent};
use super::{CURSOR_LIFETIME_MS, OpenSession, Scope};
use crate::backfill::search::{changes, search};
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;

pub(super) struct Leave {
    /// The position of the removal, with the timestamp from the user's stream, so that cursors track
    /// it for as long as it is found there.
    pub(super) position: ChangeAt,
    pub(super) missed: Missed,
}

pub(super) enum Missed {
    /// At most this `conversation.left` event.
    Removal(Encoded),
    /// The changes from a version up to the removal.
    Changes { after_ver: u64, left_ms: u64 },
}

/// Returns the leaves that no join has followed, each as `None` if its home did not respond.
pub(super) async fn find(
    open: &OpenSession,
    recent: &Recent,
    from: Option<&Cursor>,
    scope: &Scope<'_>,
) -> Vec<(ConversationId, Option<Leave>)> {
    let mut reads = Vec::new();
    for (&id, notes) in &recent.notes {
        let Some(note) = notes.last().copied().filter(|note| !note.is_join) else { continue };
        let is_recent = note.ts_ms + CURSOR_LIFETIME_MS + CLOCK_SKEW_MS > unix_ms();
        let from = from.filter(|_| (scope.includes)(&id) && (scope.is_cursor_stored || is_recent));
        reads.push(async move {
            let leave = read(open, recent, id, note, from);
            match tokio::time::timeout(open.shared.env.limits.hello_wait, leave).await {
                Ok(Ok(leave)) => leave.map(|leave| (id, Some(leave))),
                Ok(Err(_)) | Err(_) => Some((id, None)),
            }
        });
    }
    join_all(reads).await.into_iter().flatten().collect()
}

async fn read(
    open: &OpenSession,
    recent: &Recent,
    id: ConversationId,
    Note { ver, ts_ms, .. }: Note,
    from: Option<&Cursor>,
) -> Result<Option<Leave>, Refusal> {
    let OpenSession { shared, session, .. } = open;
    let mut page = changes(&shared.route, id, ver.saturating_sub(1), 1).await?;
    let Some(removal) = page.pop() else { return Ok(None) };
    let position = ChangeAt { ver, epoch: removal.change.epoch, ts_ms };
    // The erasure of a conversation also blanks the change that removed its members.
    if matches!(removal.change.event, Event::Scrubbed(_)) {
        let payload = LeftPayload { ver, epoch: position.epoch.0, by: UserId::ERASED.into() };
        let frame = frame::notice("conversation.left", Some(id.to_string()), payload);
        return Ok(Some(Leave { position, missed: Missed::Removal(frame) }));
    }
    // After the loss of a region, this version may hold a different change.
    if !removal.change.removes(&session.actor.user) {
        return Ok(None);
    }
    let depth = session.sync_changes_max();
    let client_ver = match from.filter(|_| may_replay(&removal)).map(|it| it.missing(&id, position))
    {
        None | Some(Missing::Nothing) => ver,
        Some(Missing::After(client_ver)) => client_ver,
        Some(Missing::Search { up_to, received }) => {
            search(&shared.route, id, up_to, received, depth).await?
        }
    };
    let start = recent.start_after(&id, client_ver);
    let start = match start.filter(|start| (2..=depth).contains(&ver.saturating_sub(*start))) {
        Some(start) => skip_to_membership(open, id, start, ver).await?,
        None => None,
    };
    let missed = match start {
        Some(after_ver) => Some(Missed::Changes { after_ver, left_ms: removal.change.ts_ms }),
        None => {
            shared.dispatcher.encoder.encode(removal).frame_for(&session.actor).map(Missed::Removal)
        }
    };
    Ok(missed.map(|missed| Leave { position, missed }))
}

/// Returns `start` if the user was a member then, or else the version before their next join. The
/// notes cannot tell, because the cursor also determines how far back they were read.
async fn skip_to_membership(
    OpenSession { shared, session, .. }: &OpenSession,
    id: ConversationId,
    start: u64,
    left_ver: u64,
) -> Result<Option<u64>, Refusal> {
    let mut ver = start;
    while ver < left_ver {
        let page = changes(&shared.route, id, ver, HISTORY_PAGE_MAX).await?;
        for Delivery { change, .. } in &page {
            if change.adds(&session.actor.user) {
                return Ok(Some(change.ver.saturating_sub(1)));
            }
            if change.removes(&session.actor.user) {
                return Ok(Some(start));
            }
        }
        ver = page.last().map_or(left_ver, |last| last.change.ver);
    }
    Ok(None)
}

/// An erased conversation has no members, and may still have messages that await their removal.
fn may_replay(removal: &Delivery) -> bool {
    removal.view.as_ref().is_some_and(|view| {
        view.member_count > 0
            && HistoryVisibility::find(&view.settings).unwrap_or_default() == HistoryVisibility::All
            && matches!(&removal.change.event, Event::MembersChanged(it) if !it.by.is_erased())
    })
}
