//! Fetches a backfill page under a memory reservation, which is held until the page is in the
//! outbox.

use std::sync::Arc;
use std::time::Duration;

use conversation::delivery::Deliverable as _;
use conversation::visibility::former::needs_membership;
use wire::change::Recorded;
use wire::command::{Answer, Query, Refusal};
use wire::limits::{
    ATTACHMENTS, BODY_BYTES, MEDIA_NAME_BYTES, MEDIA_TYPE_BYTES, MENTIONS, META_BYTES, NAME_BYTES,
};
use wire::{ConversationId, ErrorCode};

use super::Backfills;
use super::gap::Gap;
use super::shared_pages::{self, fetch, size_of_page};
use crate::admission::page_memory::Reservation;
use crate::client::Session;
use crate::delivery::encoder::Clearance;
use crate::problem::internal;

/// The maximum size of a message with its `meta`, mentions and attachments, and 2 KiB for the rest.
const CHANGE_BYTES_MAX: usize = BODY_BYTES
    + META_BYTES
    + MENTIONS * (NAME_BYTES + 2)
    + ATTACHMENTS * (MEDIA_NAME_BYTES + 2 * MEDIA_TYPE_BYTES)
    + 2 * 1024;
/// Limits the wait for the feed to catch up with the text of a page.
const FEED_CHECKS_MAX: usize = 20;
const FEED_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Reserves memory for `limit` changes, then fetches a shared page if possible. Otherwise queries
/// the home, on behalf of the session's user if `as_user` is set.
pub(super) async fn request(
    backfills: Arc<Backfills>,
    session: Arc<Session>,
    conversation: ConversationId,
    query: Query,
    as_user: bool,
    gap: Option<Gap>,
    limit: u16,
) -> (Result<(Answer, Clearance), Refusal>, Option<Reservation>) {
    let actor = session.actor.clone();
    // The owner checks a membership in memory, and returns no page.
    if matches!(query, Query::Membership) {
        let result = backfills.route.query(conversation, Some(actor), query).await;
        return (result.map(|answer| (answer, Clearance::Granted)), None);
    }
    let bytes = CHANGE_BYTES_MAX * usize::from(limit);
    let bytes = bytes.min(wire::limits::MESH_FRAME_BYTES);
    let mut reservation = backfills.admission.reserve_page(&actor, bytes).await;
    let coalesced = match gap {
        Some(gap) => {
            fetch(&backfills, &actor.tenant, conversation, gap, limit, reservation.as_ref()).await
        }
        None => None,
    };
    let result = match coalesced {
        Some(result) => result,
        None => {
            shared_pages::count_source("home");
            let result = backfills.route.query(conversation, as_user.then_some(actor), query).await;
            result.map(|page| (page, None))
        }
    };
    let (page, text_ver) = match result {
        Ok(fetched) => fetched,
        Err(refusal) => return (Err(refusal), reservation),
    };
    if let Some(reservation) = &mut reservation {
        reservation.shrink_to(size_of_page(&page));
    }
    let checked = match gap {
        Some(_) => clearance(&backfills, &session, conversation, &page, text_ver).await,
        None => Ok(Clearance::Granted),
    };
    (checked.map(|clearance| (page, clearance)), reservation)
}

/// Checks whether the session's user may see the current text in a page. This must follow the read,
/// because a removal may happen in between.
async fn clearance(
    backfills: &Backfills,
    session: &Session,
    conversation: ConversationId,
    page: &Answer,
    text_ver: Option<u64>,
) -> Result<Clearance, Refusal> {
    let actor = &session.actor;
    let needs_check = |change: &&Recorded| needs_membership(change, &actor.user);
    let first = if let Answer::History { messages, .. } = page {
        messages.iter().find(needs_check)
    } else if let Answer::Changes { changes, .. } = page {
        changes.iter().map(|delivery| &delivery.change).find(needs_check)
    } else {
        None
    };
    let Some(first_ver) = first.map(|change| change.ver) else { return Ok(Clearance::Granted) };
    if let Some(ver) = text_ver
        && let Some(first_seq) = first_seq_from_feed(backfills, session, conversation, ver).await
    {
        return Ok(Clearance::Member { first_seq });
    }
    match backfills.route.query(conversation, Some(actor.clone()), Query::Membership).await {
        Ok(Answer::Membership { joined_seq, visibility, .. }) => {
            Ok(Clearance::Member { first_seq: visibility.first_seq(joined_seq) })
        }
        Ok(_) => Err(internal()),
        Err(refusal) if is_transient(&refusal) => Err(refusal),
        Err(_) => {
            let left_ms = find_left_ms(backfills, session, conversation, first_ver).await?;
            Ok(Clearance::Former { left_ms })
        }
    }
}

/// Returns the time of the removal that follows the change `ver`, or 0 unless that change is known
/// to belong to a membership.
async fn find_left_ms(
    backfills: &Backfills,
    session: &Session,
    conversation: ConversationId,
    ver: u64,
) -> Result<u64, Refusal> {
    match Box::pin(backfills.next_join_or_removal(session, conversation, ver, u64::MAX)).await {
        Ok(Some(change)) if change.removes(&session.actor.user) => Ok(change.ts_ms),
        Err(refusal) if is_transient(&refusal) => Err(refusal),
        Ok(_) | Err(_) => Ok(0),
    }
}

fn is_transient(refusal: &Refusal) -> bool {
    refusal.code.is_retryable() || refusal.code == ErrorCode::Internal
}

/// Returns the user's first visible message, if the feed shows that they were still a member at
/// `ver`. The readers of a shared page then need no query each.
async fn first_seq_from_feed(
    backfills: &Backfills,
    session: &Session,
    id: ConversationId,
    ver: u64,
) -> Option<u64> {
    for _ in 0..FEED_CHECKS_MAX {
        // The feed marks a removed session before it advances, so it must be checked first.
        let has_delivered = backfills.route.interest(&id, |it| it.has_delivered(&id, ver));
        let first_seq = session.history_access.certain_first_seq(&id)?;
        if has_delivered {
            return Some(first_seq);
        }
        tokio::time::sleep(FEED_CHECK_INTERVAL).await;
    }
    None
}
