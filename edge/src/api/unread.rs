//! `GET /v1/unread`: the totals of the user's inbox.

use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use limits::overload::Work;
use tasks::clock::unix_ms;
use wire::client::read_state::UnreadResponse;
use wire::command::Answer;
use wire::limits::INBOX_PAGE_MAX;

use super::people;
use crate::admission::rates::RequestKind;
use crate::extract::User;
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// Reads the inbox in pages of the maximum size. Each page is charged as one request, so the route
/// lets a user cause no more work than `GET /v1/inbox` does.
pub(crate) async fn unread(
    State(shared): State<Arc<Shared>>,
    User { actor, .. }: User,
) -> Result<JsonResponse<UnreadResponse>, Refused> {
    shared.admission.shedding.admit(Work::Reads)?;
    let stream = people::own_stream(&shared, &actor)?;
    let (mut totals, mut after, now_ms) = (UnreadResponse::default(), None, unix_ms());
    loop {
        let answer = shared.dispatcher.read_recent(stream, &actor, after, INBOX_PAGE_MAX).await?;
        let Answer::Recent { lines, next } = answer else { return Err(internal().into()) };
        for item in lines.iter().filter(|item| !item.settings.is_muted(now_ms)) {
            totals.unread += item.unread();
            totals.mentions += u64::from(item.preview.mentions);
            let is_unread = item.unread() > 0 || item.preview.mentions > 0;
            totals.conversations += u64::from(is_unread || item.settings.marked_unread);
        }
        if next.is_none() {
            return Ok(JsonResponse(totals));
        }
        shared.admission.rates.acquire(&actor, RequestKind::Request)?;
        after = next;
    }
}
