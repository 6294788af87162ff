//! Translates a cursor into the version after which each conversation must be synced.

use std::collections::{BTreeMap, BTreeSet};

use conversation::delivery::ChangePosition;
use conversation::delivery::cursor::{Cursor, Missing};
use conversation::delivery::origin::Origin;
use futures_util::StreamExt as _;
use futures_util::stream;
use wire::client::event::SyncResetPayload;
use wire::client::request::SyncAfter;
use wire::{ConversationId, Era};

use super::{Membership, OpenSession, expired};
use crate::backfill::abandoned::ABANDONED;
use crate::backfill::own_stream::Recent;
use crate::backfill::search::{search, seq_at};
use crate::backfill::sync::reset;
use crate::problem::Refused;

/// Maximum number of concurrent searches.
const SEARCHES_MAX: usize = 8;

/// Returns the sync position of each conversation in which the client is behind. Conversations
/// whose home does not respond are added to `excluded`.
///
/// # Errors
/// `cursor_expired` if more than `changed_max` conversations have changed.
pub(super) async fn sync_positions(
    OpenSession { shared, session, .. }: &OpenSession,
    memberships: &BTreeMap<ConversationId, Membership>,
    recent: &Recent,
    from: &Cursor,
    changed_max: usize,
    excluded: &mut BTreeSet<ConversationId>,
) -> Result<BTreeMap<ConversationId, SyncAfter>, Refused> {
    let missing_in = |(id, membership): (&ConversationId, &Membership)| {
        let missing = from.missing(id, membership.head?);
        let joined_after = membership.at_ver.saturating_sub(1);
        (missing != Missing::Nothing).then_some((*id, missing, joined_after))
    };
    let behind: Vec<_> = memberships.iter().filter_map(missing_in).collect();
    let is_at_head =
        |id, missing| memberships[id].head.is_some_and(|head| missing == Missing::After(head.ver));
    let changed = behind.iter().filter(|(id, missing, _)| !is_at_head(id, *missing));
    if changed.count() > changed_max {
        return Err(expired("too many conversations have changed"));
    }
    let searches = behind.into_iter().map(|(id, missing, joined_after)| async move {
        let ver = match missing {
            Missing::Nothing => return (id, None),
            Missing::After(ver) => Ok(ver),
            Missing::Search { up_to, received } => {
                search(&shared.route, id, up_to, received, session.sync_changes_max()).await
            }
        };
        // The client gets no changes from before the first membership that it has missed.
        let start =
            |ver: u64| recent.start_after(&id, ver).unwrap_or(u64::MAX).min(ver.max(joined_after));
        let Ok(ver) = ver.map(start) else { return (id, None) };
        let Some(access) = session.history_access.restriction(&id) else {
            return (id, Some(SyncAfter::Ver(ver)));
        };
        // The cursor may be forged, and the backfill does not hide what precedes the first join.
        let found =
            shared.sessions.backfills.skip_to_membership(session, id, ver, access.ver).await;
        (id, found.ok().map(|found| SyncAfter::Ver(found.unwrap_or(ver))))
    });
    let searched: Vec<_> = stream::iter(searches).buffer_unordered(SEARCHES_MAX).collect().await;
    let mut after = BTreeMap::new();
    for (id, from) in searched {
        match from {
            Some(from) => drop(after.insert(id, from)),
            None => drop(excluded.insert(id)),
        }
    }
    Ok(after)
}

/// Returns the conversations that must be reset for a cursor from before a restore. These include
/// all that the cursor does not list, because the client may have any of their lost changes.
pub(super) async fn abandoned(
    open: &OpenSession,
    memberships: &BTreeMap<ConversationId, Membership>,
    from: &Cursor,
    era: Era,
) -> Vec<(ConversationId, SyncAfter)> {
    let check = |id: ConversationId| async move {
        let is_shared = match from.last_in(&id) {
            // An earlier request was interrupted after it had handled this conversation.
            Some((_, epoch)) if Era::of(epoch) >= open.era() => true,
            Some((ver, _)) => {
                let backfills = &open.shared.sessions.backfills;
                let after = SyncAfter::Ver(ver);
                let origin = Origin { era: Some(era), ..Origin::default() };
                backfills.correct(&open.session, id, after, origin).await == Ok(after)
            }
            None => false,
        };
        (!is_shared).then_some((id, ABANDONED))
    };
    let ids: Vec<_> = memberships.iter().filter_map(|(id, it)| it.head.map(|_| *id)).collect();
    let checked: Vec<_> =
        stream::iter(ids).map(check).buffer_unordered(SEARCHES_MAX).collect().await;
    checked.into_iter().flatten().collect()
}

/// Sends a `sync.reset` to each position that a restored cursor continues from, because the client
/// may have later changes of the lost history. Unlike a reset to the head, this skips nothing.
pub(super) async fn announce_rewinds(
    open: &OpenSession,
    from: &Cursor,
    positions: &BTreeMap<ConversationId, SyncAfter>,
) -> Result<(), Refused> {
    for (&id, &after) in positions {
        let is_announced = from.last_in(&id).is_some_and(|(_, epoch)| Era::of(epoch) >= open.era());
        if let SyncAfter::Ver(ver) = after
            && after != ABANDONED
            && !is_announced
        {
            let position = ChangePosition { ver, seq: seq_at(&open.shared.route, id, ver).await? };
            open.session
                .outbox
                .respond(reset(id, position, 1, Some(SyncResetPayload::AHEAD)).frame);
        }
    }
    Ok(())
}
