//! Answers that may be large: their memory is held before a home is asked, and until the client has
//! taken them.

use axum::body::Body;
use axum::response::Response;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use limits::overload::Work;
use serde::Serialize;
use wire::ErrorCode;
use wire::change::Recorded;
use wire::command::Actor;

use crate::admission::page_memory::Reservation;
use crate::problem::Refused;
use crate::shared::Shared;

/// Encoded in one piece.
const SLICE_BYTES: usize = 64 * 1024;
/// The ids and field names of a message, about.
const ENVELOPE_BYTES: usize = 400;

/// Waits for memory for an answer of at most so many bytes.
///
/// # Errors
/// `overloaded` when there is none in time, or pages are shed.
pub(super) async fn reserve(
    shared: &Shared,
    actor: &Actor,
    bytes: usize,
) -> Result<Reservation, Refused> {
    shared.admission.shedding.admit(Work::Reads)?;
    let reservation = shared.admission.reserve_page(actor, bytes);
    let reservation =
        tokio::time::timeout(shared.env.limits.page_wait, reservation).await.ok().flatten();
    reservation.ok_or_else(|| {
        metrics::counter!("hearth_edge_page_memory_full_total").increment(1);
        let detail = "too many pages of history at once; wait";
        Refused::new(ErrorCode::Overloaded, detail).retry_after_ms(1_000)
    })
}

/// The answer: `empty`, whose first field is an empty list, with `items` in that list. `bytes` is
/// about what they weigh. Other tasks run between two slices of it.
pub(super) async fn respond(
    reservation: Reservation,
    empty: impl Serialize,
    items: impl Iterator<Item = impl Serialize>,
    bytes: usize,
) -> Response {
    let json = encode(empty, items, bytes).await;
    let mut response = Response::new(Body::from(reservation.into_bytes(json)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

async fn encode(
    empty: impl Serialize,
    items: impl Iterator<Item = impl Serialize>,
    bytes: usize,
) -> Vec<u8> {
    const PLAIN: &str = "plain data in memory always serializes";
    let empty = serde_json::to_string(&empty).expect(PLAIN);
    let (head, tail) = empty.split_at(empty.find("[]").expect("the answer has a list") + 1);
    let (mut json, mut sliced) = (Vec::with_capacity(bytes), 0);
    json.extend(head.bytes());
    for item in items {
        if json.len() > head.len() {
            json.push(b',');
        }
        serde_json::to_writer(&mut json, &item).expect(PLAIN);
        if json.len() - sliced >= SLICE_BYTES {
            sliced = json.len();
            tokio::task::yield_now().await;
        }
    }
    json.extend(tail.bytes());
    json
}

/// What a change weighs as JSON, about.
pub(super) fn json_size(change: &Recorded) -> usize {
    change.bytes().len() + ENVELOPE_BYTES
}

/// Refuses an answer that is older than the client wants. The home has given it, so none is newer.
pub(super) fn check_ver(head_ver: u64, at_least_ver: u64) -> Result<(), Refused> {
    if head_ver < at_least_ver {
        let detail =
            format!("the conversation stands at ver {head_ver}; read it without at_least_ver");
        return Err(Refused::new(ErrorCode::Conflict, detail));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test]
    async fn only_a_large_page_is_encoded_in_slices_and_each_reads_as_a_whole() {
        for count in [0, 1, 3] {
            let items = vec!["[]".repeat(SLICE_BYTES / 3); count];
            let page = || encode(json!({"items": [], "more": true}), items.iter(), 0);
            assert_eq!(page().now_or_never().is_none(), count == 3);
            let read: Value = serde_json::from_slice(&page().await).unwrap();
            assert_eq!(read, json!({"items": items, "more": true}));
        }
    }
}
