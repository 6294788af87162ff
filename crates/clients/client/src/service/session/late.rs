//! Finds where delivery starts in conversations whose head was unknown at the first connection,
//! and where it continues after a restore.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use wire::client::http::HistoryResponse;
use wire::{ConversationId, Epoch, Era, ErrorCode, Restore};

use crate::{Http, HttpError};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const CONCURRENT_SEARCHES_MAX: usize = 4;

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

/// Looks up the last message that a restore has kept, up to each cursor from an earlier era.
pub(super) fn forks(
    http: Http,
    stale: Vec<(ConversationId, u64, Era)>,
    restore: Restore,
) -> Starts {
    let look_up = move |(id, seq, era): (ConversationId, u64, Era)| {
        let last = last_shared(http.clone(), id, seq, era, restore);
        Box::pin(async move { (id, last.await) })
    };
    stream::iter(stale).map(look_up).buffer_unordered(CONCURRENT_SEARCHES_MAX).fuse().boxed()
}

async fn last_before(http: Http, id: ConversationId, at_ms: u64) -> Option<u64> {
    let page = read(|| Box::pin(http.history_at(id, at_ms, 1))).await?;
    let Some(nearest) = page.messages.first() else { return Some(page.head_seq) };
    Some(nearest.seq.saturating_sub(u64::from(nearest.ts_ms >= at_ms)))
}

/// A binary search that starts at `seq`, where it usually ends.
async fn last_shared(
    http: Http,
    id: ConversationId,
    seq: u64,
    era: Era,
    restore: Restore,
) -> Option<u64> {
    let (mut shared, mut lost, mut probe) = (0, seq.saturating_add(1), seq);
    loop {
        let after = Some(probe.saturating_sub(1));
        let page = read(|| Box::pin(http.history(id, None, after, 1))).await?;
        let is_shared = match page.messages.first().filter(|it| it.seq == probe) {
            Some(message) => restore.is_shared(era, Epoch(message.epoch), message.ts_ms),
            // An expired or hidden message cannot be delivered again.
            None => probe <= page.head_seq,
        };
        if is_shared {
            shared = probe;
        } else {
            lost = probe.min(page.head_seq + 1);
        }
        probe = u64::midpoint(shared, lost);
        if probe <= shared {
            return Some(shared);
        }
    }
}

/// Retries a request until it succeeds, or returns `None` if the user is not in the conversation.
async fn read<F: Future<Output = Result<HistoryResponse, HttpError>>>(
    request: impl Fn() -> F,
) -> Option<HistoryResponse> {
    loop {
        match request().await {
            Ok(page) => return Some(page),
            Err(HttpError::Refused {
                code: ErrorCode::NotAMember | ErrorCode::NotFound, ..
            }) => {
                return None;
            }
            Err(error) => tracing::debug!(%error, "retrying a lookup"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
