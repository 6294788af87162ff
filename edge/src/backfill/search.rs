//! Searches the changes of a conversation by time or by epoch.

use std::sync::Arc;

use conversation::delivery::cursor::{ChangeAt, ReceivedUpTo};
use wire::ConversationId;
use wire::command::{Answer, Delivery, Query, Refusal};

use crate::delivery::dispatcher::Dispatcher;
use crate::problem::internal;
use crate::route::Route;

/// The page size of a search.
const PAGE: u16 = 32;

/// Finds the last change up to `up_to` that the client has. Searches backwards in growing steps, and
/// then by bisection. Gives up once more than `depth` changes are known to be missing.
pub(crate) async fn search(
    route: &Arc<Route<Dispatcher>>,
    conversation: ConversationId,
    up_to: u64,
    received: ReceivedUpTo,
    depth: u64,
) -> Result<u64, Refusal> {
    let (mut last_seen, mut first_missing) = (0, up_to + 1);
    while last_seen + 1 < first_missing && up_to + 1 - first_missing <= depth {
        let missing = up_to + 1 - first_missing;
        let step = missing.min(depth - missing).min((first_missing - last_seen) / 2);
        let after_ver = last_seen.max(first_missing.saturating_sub(1 + step.max(PAGE.into())));
        let changes = changes(route, conversation, after_ver, PAGE).await?;
        let (mut has_progressed, end) = (false, first_missing);
        for change in changes.iter().map(|delivery| &delivery.change) {
            if change.ver >= end {
                break;
            }
            has_progressed = true;
            let position = ChangeAt { ver: change.ver, epoch: change.epoch, ts_ms: change.ts_ms };
            if received.includes(position) {
                // So are the earlier ones, even if a wrong clock gave them later dates.
                (last_seen, first_missing) = (change.ver, end);
            } else {
                first_missing = first_missing.min(change.ver);
            }
        }
        if !has_progressed {
            break;
        }
    }
    Ok(first_missing - 1)
}

/// Returns the `seq` of the last message as of the change `ver`.
pub(crate) async fn seq_at(
    route: &Arc<Route<Dispatcher>>,
    id: ConversationId,
    mut ver: u64,
) -> Result<u64, Refusal> {
    let Answer::History { head_seq, .. } = route.query(id, None, Query::confirmed_heads()).await?
    else {
        return Err(internal());
    };
    loop {
        let page = changes(route, id, ver, PAGE).await?;
        let mut events = page.iter().map(|delivery| &delivery.change.event);
        let next = events.find_map(|it| it.message().map(|it| it.seq).or(it.expired_seq()));
        match (next, page.last()) {
            (Some(seq), _) => return Ok(seq - 1),
            (None, Some(last)) => ver = last.change.ver,
            (None, None) => return Ok(head_seq),
        }
    }
}

pub(crate) async fn changes(
    route: &Arc<Route<Dispatcher>>,
    id: ConversationId,
    after_ver: u64,
    limit: u16,
) -> Result<Vec<Delivery>, Refusal> {
    match route.query(id, None, Query::Changes { after_ver, limit }).await? {
        Answer::Changes { changes, .. } => Ok(changes),
        _ => Err(internal()),
    }
}
