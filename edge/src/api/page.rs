//! Large responses. Their memory is reserved before the shard owner is queried, and held until the
//! client has received them.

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

/// Bytes encoded before yielding to other tasks.
const SLICE_BYTES: usize = 64 * 1024;
/// The approximate size of a message's IDs and field names.
const ENVELOPE_BYTES: usize = 400;

/// Waits for memory for a response of up to `bytes`.
///
/// # Errors
/// `overloaded` if the wait times out or reads are shed.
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
        telemetry::queue::dropped("edge_page_memory");
        metrics::counter!("hearth_edge_page_memory_full_total").increment(1);
        let detail = "too many concurrent history requests; retry later";
        Refused::new(ErrorCode::Overloaded, detail).retry_after_ms(1_000)
    })
}

/// Encodes `empty` with `items` inserted into its first field, which must be an empty list. `bytes`
/// is the estimated size of the items. Yields to other tasks between slices.
pub(super) async fn respond(
    reservation: Reservation,
    empty: impl Serialize,
    items: impl Iterator<Item = impl Serialize>,
    bytes: usize,
) -> Response {
    json_response(reservation, encode(empty, items, bytes).await)
}

/// Encodes a large response that is not a list.
pub(super) fn respond_with(reservation: Reservation, value: &impl Serialize) -> Response {
    let json = serde_json::to_vec(value).expect("plain data in memory always serializes");
    json_response(reservation, json)
}

fn json_response(reservation: Reservation, json: Vec<u8>) -> Response {
    let mut response = Response::new(Body::from(reservation.into_bytes(json)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

async fn encode(
    empty: impl Serialize,
    items: impl Iterator<Item = impl Serialize>,
    bytes: usize,
) -> Vec<u8> {
    const INFALLIBLE: &str = "plain data in memory always serializes";
    let empty = serde_json::to_string(&empty).expect(INFALLIBLE);
    let (head, tail) = empty.split_at(empty.find("[]").expect("the response contains a list") + 1);
    let (mut json, mut yielded_at) = (Vec::with_capacity(bytes), 0);
    json.extend(head.bytes());
    for item in items {
        if json.len() > head.len() {
            json.push(b',');
        }
        serde_json::to_writer(&mut json, &item).expect(INFALLIBLE);
        if json.len() - yielded_at >= SLICE_BYTES {
            yielded_at = json.len();
            tokio::task::yield_now().await;
        }
    }
    json.extend(tail.bytes());
    json
}

/// Estimates the size of a change as JSON.
pub(super) fn json_size(change: &Recorded) -> usize {
    change.bytes().len() + ENVELOPE_BYTES
}

/// Rejects a response that is older than the client requires. The response came from the home, so
/// no newer version exists.
pub(super) fn check_ver(head_ver: u64, at_least_ver: u64) -> Result<(), Refused> {
    if head_ver < at_least_ver {
        let detail = format!("the conversation is at ver {head_ver}; retry without at_least_ver");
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
    async fn only_a_large_page_yields_and_every_page_is_valid_json() {
        for count in [0, 1, 3] {
            let items = vec!["[]".repeat(SLICE_BYTES / 3); count];
            let page = || encode(json!({"items": [], "more": true}), items.iter(), 0);
            assert_eq!(page().now_or_never().is_none(), count == 3);
            let read: Value = serde_json::from_slice(&page().await).unwrap();
            assert_eq!(read, json!({"items": items, "more": true}));
        }
    }
}
