//! Catches a cursor up in the conversations that its user has left. The client receives what a
//! connected session would have received: the events of each membership, and the removal.

use conversation::delivery::Deliverable as _;
use conversation::delivery::cursor::{ChangeAt, Cursor, Missing};
use futures_util::future::join_all;
use wire::change::{Change, Event, HistoryVisibility};
use wire::client::event::LeftPayload;
use wire::command::{Delivery, Refusal};
use wire::limits::HISTORY_PAGE_MAX;
use wire::{ConversationId, UserId};

use super::{OpenSession, Scope};
use crate::backfill::ended::{self, Replay};
use crate::backfill::own_stream::{Note, Recent};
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
    /// At most this `conversation.left` event, after a `sync.reset` if changes are omitted.
    Removal { reset: Option<Encoded>, left: Encoded },
    /// The changes from a version up to the last of the removals.
    Changes { after_ver: u64, removals: Vec<ChangeAt> },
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
        let is_allowed = scope.is_cursor_stored || ended::is_recent(note);
        let from = from.filter(|_| (scope.includes)(&id));
        reads.push(async move {
            let leave = read(open, recent, id, note, from, is_allowed);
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
    is_allowed: bool,
) -> Result<Option<Leave>, Refusal> {
    let OpenSession { shared, session, .. } = open;
    let mut page = changes(&shared.route, id, ver.saturating_sub(1), 1).await?;
    let Some(removal) = page.pop() else { return Ok(None) };
    let position = ChangeAt { ver, epoch: removal.change.epoch, ts_ms };
    // The erasure of a conversation also blanks the change that removed its members.
    if matches!(removal.change.event, Event::Scrubbed(_)) {
        let payload = LeftPayload { ver, epoch: position.epoch.0, by: UserId::ERASED.into() };
        let frame = frame::notice("conversation.left", Some(id.to_string()), payload);
        return Ok(Some(Leave { position, missed: Missed::Removal { reset: None, left: frame } }));
    }
    // After the loss of a region, this version may hold a different change.
    if !removal.change.removes(&session.actor.user) {
        return Ok(None);
    }
    let client_ver = match from.map(|it| it.missing(&id, position)) {
        None | Some(Missing::Nothing) => ver,
        Some(Missing::After(client_ver)) => client_ver,
        Some(Missing::Search { up_to, received }) => {
            search(&shared.route, id, up_to, received, u64::MAX).await?
        }
    };
    let backfills = &shared.sessions.backfills;
    let reset =
        match backfills.plan_replay(session, recent, &removal, client_ver, is_allowed).await? {
            Replay::After(after_ver) => {
                let removals = limiting_removals(open, recent, &removal, after_ver).await?;
                let missed = Missed::Changes { after_ver, removals };
                return Ok(Some(Leave { position, missed }));
            }
            Replay::Nothing => None,
            Replay::Unavailable => Some(ended::reset_before(&removal).frame),
        };
    let left = shared.dispatcher.encoder.encode(removal).frame_for(&session.actor);
    Ok(left.map(|left| Leave { position, missed: Missed::Removal { reset, left } }))
}

/// Returns the removals after `after_ver` beyond which the user never saw edits, oldest first. That
/// is only the `last` one, unless hidden history kept each membership from seeing the earlier ones.
async fn limiting_removals(
    OpenSession { shared, session, .. }: &OpenSession,
    recent: &Recent,
    last: &Delivery,
    after_ver: u64,
) -> Result<Vec<ChangeAt>, Refusal> {
    let id = last.change.conversation;
    let visibility = last.view.as_ref().and_then(|view| HistoryVisibility::find(&view.settings));
    let position = |it: &Change| ChangeAt { ver: it.ver, epoch: it.epoch, ts_ms: it.ts_ms };
    let mut removals = Vec::new();
    if visibility.unwrap_or_default() != HistoryVisibility::All {
        // The time of a note is later than that of its removal, so the changes are needed.
        let mut read_ver = after_ver;
        for note in &recent.notes[&id] {
            if note.is_join || note.ver <= read_ver || note.ver >= last.change.ver {
                continue;
            }
            let page = changes(&shared.route, id, note.ver - 1, HISTORY_PAGE_MAX).await?;
            for Delivery { change, .. } in &page {
                read_ver = change.ver;
                if change.ver < last.change.ver && change.removes(&session.actor.user) {
                    removals.push(position(change));
                }
            }
        }
    }
    removals.push(position(&last.change));
    Ok(removals)
}
