//! What a client lacks that comes again with a cursor: after which change, for each conversation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conversation::delivery::cursor::{ChangeAt, Cursor, Has, Missing, NAMED_MAX};
use futures_util::StreamExt as _;
use futures_util::stream;
use wire::ConversationId;
use wire::client::request::SyncAfter;
use wire::command::{Answer, Delivery, Query, Refusal};
use wire::limits::SYNC_CHANGES;

use super::Found;
use super::text::expired;
use crate::api::problem::Refused;
use crate::session::frame::internal;
use crate::shared::Shared;

/// Searches at once.
const SEARCHES_MAX: usize = 8;
/// Changes read at once by a search.
const PAGE: u16 = 32;

/// After which change the client lacks something. Conversations whose home does not say it are left
/// out.
///
/// # Errors
/// `cursor_expired` when too many conversations have changed.
pub(super) async fn after(
    shared: &Arc<Shared>,
    found: &BTreeMap<ConversationId, Found>,
    from: &Cursor,
    left_out: &mut BTreeSet<ConversationId>,
) -> Result<BTreeMap<ConversationId, SyncAfter>, Refused> {
    let lacks = |(id, found): (&ConversationId, &Found)| {
        let missing = from.missing(id, found.head?);
        // Nothing before the change that has made the user a member is theirs.
        let joined_after = found.at_ver.saturating_sub(1);
        (missing != Missing::Nothing).then_some((*id, missing, joined_after))
    };
    let lacking: Vec<_> = found.iter().filter_map(lacks).collect();
    let is_at_head =
        |id, missing| found[id].head.is_some_and(|head| missing == Missing::After(head.ver));
    let changed = lacking.iter().filter(|(id, missing, _)| !is_at_head(id, *missing));
    if changed.count() > 2 * NAMED_MAX {
        return Err(expired("too many conversations have changed since"));
    }
    let searches = lacking.into_iter().map(|(id, missing, joined_after)| async move {
        let ver = match missing {
            Missing::Nothing => return (id, None),
            Missing::After(ver) => Ok(ver),
            Missing::Search { up_to, has } => search(shared, id, up_to, has).await,
        };
        (id, ver.ok().map(|ver| SyncAfter::Ver(ver.max(joined_after))))
    });
    let searched: Vec<_> = stream::iter(searches).buffer_unordered(SEARCHES_MAX).collect().await;
    let mut after = BTreeMap::new();
    for (id, from) in searched {
        match from {
            Some(from) => drop(after.insert(id, from)),
            None => drop(left_out.insert(id)),
        }
    }
    Ok(after)
}

/// The last change that the client has, not after `up_to`. It reads backwards, and no further than
/// a `sync` brings.
pub(super) async fn search(
    shared: &Arc<Shared>,
    conversation: ConversationId,
    up_to: u64,
    has: Has,
) -> Result<u64, Refusal> {
    let (mut had, mut lacked) = (0, up_to + 1);
    while had + 1 < lacked && up_to + 1 - lacked <= SYNC_CHANGES {
        let after_ver = had.max(lacked.saturating_sub(1 + u64::from(PAGE)));
        let changes = changes(shared, conversation, after_ver, PAGE).await?;
        let mut is_news = false;
        for change in changes.iter().map(|delivery| &delivery.change) {
            if change.ver >= lacked {
                break;
            }
            is_news = true;
            let at = ChangeAt { ver: change.ver, epoch: change.epoch, ts_ms: change.ts_ms };
            if has.includes(at) {
                had = change.ver;
            } else {
                lacked = change.ver;
                break;
            }
        }
        if !is_news {
            break;
        }
    }
    Ok(lacked - 1)
}

pub(super) async fn changes(
    shared: &Shared,
    id: ConversationId,
    after_ver: u64,
    limit: u16,
) -> Result<Vec<Delivery>, Refusal> {
    match shared.route.query(id, None, Query::Changes { after_ver, limit }).await? {
        Answer::Changes { changes, .. } => Ok(changes),
        _ => Err(internal()),
    }
}
