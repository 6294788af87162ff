//! Finds the conversations that a user has recently left. New sessions are not attached to them, so
//! a client that was between two requests would otherwise miss the event.

use std::collections::BTreeMap;
use std::sync::Arc;

use conversation::delivery::Deliverable as _;
use conversation::delivery::cursor::{ChangeAt, ReceivedUpTo};
use futures_util::future::join_all;
use wire::change::{Event, UserEvent};
use wire::client::event::LeftPayload;
use wire::command::{Actor, Answer, Delivery, Query, Refusal};
use wire::limits::{HISTORY_PAGE_MAX, SYNC_CHANGES};
use wire::{ConversationId, UserId};

use crate::backfill::search::{changes, search};
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::problem::internal;
use crate::shared::Shared;

/// A `conversation.left` event and its position, or `None` if the home did not respond.
pub(super) type Leave = Option<(ChangeAt, Encoded)>;

/// Returns the leaves recorded in the user's own stream after `since_ms` and not followed by a
/// join.
pub(super) async fn since(
    shared: &Arc<Shared>,
    actor: &Actor,
    (stream, head_ver): (ConversationId, u64),
    since_ms: u64,
) -> Result<Vec<(ConversationId, Leave)>, Refusal> {
    let received = ReceivedUpTo::Until { ts_ms: since_ms };
    let mut ver = search(&shared.route, stream, head_ver, received, SYNC_CHANGES).await?;
    let mut leaves = BTreeMap::new();
    // The search has given up, for example among the checkpoints of a busy MQTT session.
    if head_ver - ver > SYNC_CHANGES
        && let Some(first) = changes(&shared.route, stream, ver, 1).await?.pop()
    {
        let query = Query::Leaves { after_ms: since_ms, until_ms: first.change.ts_ms };
        let answer = shared.route.query(stream, Some(actor.clone()), query).await?;
        let Answer::Leaves(earlier) = answer else { return Err(internal()) };
        leaves.extend(earlier.into_iter().map(|(id, ver, ts_ms)| (id, (ver, ts_ms))));
    }
    while ver < head_ver {
        let page = changes(&shared.route, stream, ver, HISTORY_PAGE_MAX).await?;
        ver = page.last().map_or(head_ver, |last| last.change.ver);
        for Delivery { change, .. } in page.iter().filter(|it| it.change.ver <= head_ver) {
            if let Event::User(UserEvent::Left(left)) = &change.event {
                leaves.insert(left.conversation, (left.at_ver, change.ts_ms));
            } else if let Event::User(UserEvent::Joined(joined)) = &change.event {
                leaves.remove(&joined.conversation);
            }
        }
    }
    let user = &actor.user;
    let read = |(id, (ver, ts_ms)): (ConversationId, (u64, u64))| async move {
        let query = changes(&shared.route, id, ver.saturating_sub(1), 1);
        let Ok(Ok(mut page)) = tokio::time::timeout(shared.env.limits.hello_wait, query).await
        else {
            return Some((id, None));
        };
        // After the loss of a region, this version may hold a different change.
        let leave = page.pop().filter(|it| it.change.removes(user) || is_erased(it))?;
        // Use the timestamp from the user's stream, so that cursors track the leave for as long as
        // this search finds it.
        let position = ChangeAt { ver, epoch: leave.change.epoch, ts_ms };
        if is_erased(&leave) {
            let payload = LeftPayload { ver, epoch: position.epoch.0, by: UserId::ERASED.into() };
            let frame = frame::notice("conversation.left", Some(id.to_string()), payload);
            return Some((id, Some((position, frame))));
        }
        Some((id, Some((position, shared.dispatcher.encoder.encode(leave).frame_for(actor)?))))
    };
    Ok(join_all(leaves.into_iter().map(read)).await.into_iter().flatten().collect())
}

/// The erasure of a conversation also blanks the change that removed its members.
fn is_erased(leave: &Delivery) -> bool {
    matches!(leave.change.event, Event::Scrubbed(_))
}
