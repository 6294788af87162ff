//! Fetches a backfill page under a memory reservation, which is held until the page is in the
//! outbox.

use std::sync::Arc;

use wire::ConversationId;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::{
    ATTACHMENTS, BODY_BYTES, MEDIA_NAME_BYTES, MEDIA_TYPE_BYTES, MENTIONS, META_BYTES, NAME_BYTES,
};

use super::Backfills;
use super::gap::Gap;
use super::shared_pages::{self, fetch, size_of_page};
use crate::admission::page_memory::Reservation;

/// The maximum size of a message with its `meta`, mentions and attachments, and 2 KiB for the rest.
const CHANGE_BYTES_MAX: usize = BODY_BYTES
    + META_BYTES
    + MENTIONS * (NAME_BYTES + 2)
    + ATTACHMENTS * (MEDIA_NAME_BYTES + 2 * MEDIA_TYPE_BYTES)
    + 2 * 1024;

/// Reserves memory for `limit` changes, then fetches a shared page if possible. Otherwise queries
/// the home, on behalf of `actor` if `as_user` is set.
pub(super) async fn request(
    backfills: Arc<Backfills>,
    actor: Actor,
    conversation: ConversationId,
    query: Query,
    as_user: bool,
    gap: Option<Gap>,
    limit: u16,
) -> (Result<Answer, Refusal>, Option<Reservation>) {
    // The owner checks a membership in memory, and returns no page.
    if matches!(query, Query::Membership) {
        return (backfills.route.query(conversation, Some(actor), query).await, None);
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
            backfills.route.query(conversation, as_user.then_some(actor), query).await
        }
    };
    if let (Some(reservation), Ok(answer)) = (&mut reservation, &result) {
        reservation.shrink_to(size_of_page(answer));
    }
    (result, reservation)
}
