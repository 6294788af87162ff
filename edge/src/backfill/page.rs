//! A page of what a session missed, and the memory that it takes until it is in the outbox.

use std::sync::Arc;

use wire::ConversationId;
use wire::command::{Actor, Answer, Query, Refusal};

use super::shared_pages::{self, fetch, weight_of};
use super::wanted::Wanted;
use crate::memory::Held;
use crate::shared::Shared;

/// What a change weighs at most, about: two of the largest bodies.
const CHANGE_BYTES_MAX: usize = 2 * wire::limits::BODY_BYTES;

/// Waits for memory, then asks the home of a conversation, in the name of `actor` or of the edge;
/// unless others want the same. `limit`: the changes asked for.
pub(super) async fn ask(
    shared: Arc<Shared>,
    actor: Actor,
    (conversation, query, as_user): (ConversationId, Query, bool),
    wanted: Option<Wanted>,
    limit: u16,
) -> (Result<Answer, Refusal>, Option<Held>) {
    let bytes = CHANGE_BYTES_MAX * usize::from(limit);
    let bytes = bytes.min(wire::limits::MESH_FRAME_BYTES);
    let pace = shared.rates.history_bytes_per_second(&actor.tenant);
    let mut held = shared.memory.hold(&actor, bytes, pace).await;
    let together = match wanted {
        Some(wanted) => {
            fetch(&shared, &actor.tenant, conversation, wanted, (limit, held.as_ref())).await
        }
        None => None,
    };
    let result = match together {
        Some(result) => result,
        None => {
            shared_pages::count("home");
            shared.route.query(conversation, as_user.then_some(actor), query).await
        }
    };
    if let (Some(held), Ok(answer)) = (&mut held, &result) {
        held.keep(weight_of(answer));
    }
    (result, held)
}
