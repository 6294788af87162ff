//! A page of what a session missed, and the memory that it takes until it is in the outbox.

use std::sync::Arc;

use wire::ConversationId;
use wire::command::{Actor, Answer, Query, Refusal};

use super::Backfills;
use super::gap::Gap;
use super::shared_pages::{self, fetch, size_of_page};
use crate::admission::page_memory::Reservation;

/// What a change weighs at most, about: two of the largest bodies.
const CHANGE_BYTES_MAX: usize = 2 * wire::limits::BODY_BYTES;

/// Waits for memory, then asks the home of a conversation, in the name of `actor` or of the edge;
/// unless others want the same. `limit`: the changes asked for.
pub(super) async fn request(
    backfills: Arc<Backfills>,
    actor: Actor,
    (conversation, query, as_user): (ConversationId, Query, bool),
    gap: Option<Gap>,
    limit: u16,
) -> (Result<Answer, Refusal>, Option<Reservation>) {
    let bytes = CHANGE_BYTES_MAX * usize::from(limit);
    let bytes = bytes.min(wire::limits::MESH_FRAME_BYTES);
    let mut reservation = backfills.admission.reserve_page(&actor, bytes).await;
    let coalesced = match gap {
        Some(gap) => {
            fetch(&backfills, &actor.tenant, conversation, gap, (limit, reservation.as_ref())).await
        }
        None => None,
    };
    let result = match coalesced {
        Some(result) => result,
        None => {
            shared_pages::count("home");
            backfills.route.query(conversation, as_user.then_some(actor), query).await
        }
    };
    if let (Some(reservation), Ok(answer)) = (&mut reservation, &result) {
        reservation.shrink_to(size_of_page(answer));
    }
    (result, reservation)
}
