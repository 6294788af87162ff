//! Answers that may be large: their memory is held before a home is asked, and until the client has
//! taken them.

use axum::body::Body;
use axum::response::Response;
use conversation::overload::Work;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde::Serialize;
use wire::ErrorCode;
use wire::command::Actor;

use super::problem::Refused;
use crate::memory::Held;
use crate::shared::Shared;

/// Waits for memory for an answer of at most so many bytes.
///
/// # Errors
/// `overloaded` when there is none in time, or pages are shed.
pub(super) async fn hold(shared: &Shared, actor: &Actor, bytes: usize) -> Result<Held, Refused> {
    shared.shedding.admit(Work::Reads)?;
    let pace = shared.rates.history_bytes_per_second(&actor.tenant);
    let held = shared.memory.hold(actor, bytes, pace);
    let held = tokio::time::timeout(shared.limits.page_wait, held).await.ok().flatten();
    held.ok_or_else(|| {
        metrics::counter!("hearth_edge_page_memory_full_total").increment(1);
        let detail = "too many pages of history at once; wait";
        Refused::new(ErrorCode::Overloaded, detail).retry_after_ms(1_000)
    })
}

/// The answer.
pub(super) fn respond<T: Serialize>(held: Held, answer: &T) -> Response {
    let json = serde_json::to_vec(answer).expect("plain data in memory always serializes");
    let mut response = Response::new(Body::from(held.with(json)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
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
