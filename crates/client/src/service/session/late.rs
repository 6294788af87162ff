//! Finds where delivery starts in conversations whose head was unknown at the first connection.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use wire::{ConversationId, ErrorCode};

use crate::{Http, HttpError};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The `seq` after which each conversation starts, or `None` if the user has left it.
pub(super) type Starts = BoxStream<'static, (ConversationId, Option<u64>)>;

/// Looks up one conversation at a time. `late` has the last `seq` before the user joined each.
pub(super) fn starts(http: Http, late: Vec<(ConversationId, u64)>, since_ms: u64) -> Starts {
    let look_up = move |(id, joined_after): (ConversationId, u64)| {
        let last = last_before(http.clone(), id, since_ms);
        Box::pin(async move { (id, last.await.map(|seq| seq.max(joined_after))) })
    };
    stream::iter(late).then(look_up).fuse().boxed()
}

async fn last_before(http: Http, id: ConversationId, at_ms: u64) -> Option<u64> {
    loop {
        match Box::pin(http.history_at(id, at_ms, 1)).await {
            Ok(page) => {
                let Some(nearest) = page.messages.first() else { return Some(page.head_seq) };
                return Some(nearest.seq.saturating_sub(u64::from(nearest.ts_ms >= at_ms)));
            }
            Err(HttpError::Refused {
                code: ErrorCode::NotAMember | ErrorCode::NotFound, ..
            }) => {
                return None;
            }
            Err(error) => tracing::debug!(conversation = %id, %error, "retrying a lookup"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
