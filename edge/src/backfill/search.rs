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
        let mut has_progressed = false;
        for change in changes.iter().map(|delivery| &delivery.change) {
            if change.ver >= first_missing {
                break;
            }
            has_progressed = true;
            let position = ChangeAt { ver: change.ver, epoch: change.epoch, ts_ms: change.ts_ms };
            if received.includes(position) {
                last_seen = change.ver;
            } else {
                first_missing = change.ver;
                break;
            }
        }
        if !has_progressed {
            break;
        }
    }
    Ok(first_missing - 1)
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
