//! Finds the members to whom a reply or a mention is reported.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use conversation::projection::{
    ClusteringKey, FollowerRow, Kind, MemberRow, Partition, ThreadRow, is_from_before,
};
use futures_util::future::try_join3;
use wire::limits::{CHANNEL_SEGMENTS, GROUP_MEMBERS, THREAD_FOLLOWERS};
use wire::{ConversationId, ConversationKind, Epoch, UserId};

use super::{ROWS_MAX, Rows, decode, load, message_if_available, read_many, read_one, segments};
use crate::contract::{Followers, StoreError};

/// Maximum number of a thread's rows from which its followers are selected.
const CHECKED_MAX: usize = 2 * THREAD_FOLLOWERS;

pub(super) async fn members_among(
    rows: &impl Rows,
    id: ConversationId,
    users: &[UserId],
) -> Result<Vec<MemberRow>, StoreError> {
    if users.iter().any(UserId::is_everyone)
        && let Some(members) = all_members(rows, id).await?
    {
        return Ok(members);
    }
    let ids = users
        .iter()
        .map(|user| (Partition::of_member(id, user), ClusteringKey::of_member(id, user)))
        .collect();
    let mut members = read_many::<MemberRow>(rows, ids).await?;
    members.retain(|member| !member.gone);
    Ok(members)
}

/// Returns `None` for a channel that is larger than a group can be.
async fn all_members(
    rows: &impl Rows,
    id: ConversationId,
) -> Result<Option<Vec<MemberRow>>, StoreError> {
    if id.kind != ConversationKind::Channel {
        let mut members = load(rows, id, &[Kind::Member]).await?.members;
        members.retain(|member| !member.gone);
        return Ok(Some(members));
    }
    let mut members = Vec::new();
    for number in 0..CHANNEL_SEGMENTS {
        let segment = segments::load(rows, id, number).await?;
        members.extend(segment.members.into_iter().filter(|member| !member.gone));
        if members.len() > GROUP_MEMBERS {
            return Ok(None);
        }
    }
    Ok(Some(members))
}

pub(super) async fn of_thread(
    rows: &impl Rows,
    id: ConversationId,
    root: u64,
) -> Result<Followers, StoreError> {
    if id.kind == ConversationKind::Direct {
        let pair = all_members(rows, id).await?.unwrap_or_default();
        let users = pair.into_iter().map(|it| (it.user.clone(), Some(it.user))).collect();
        return Ok(Followers { users, ..Followers::default() });
    }
    let bucket = Partition::bucket(id, root);
    let keys = [root, root + 1].map(|seq| ClusteringKey::Number(seq).to_bytes());
    let (sent, thread, values) = try_join3(
        message_if_available(rows, id, root),
        read_one::<ThreadRow>(rows, bucket.clone(), ClusteringKey::Number(root)),
        rows.range_by_key(Kind::Follower, &bucket, keys, ROWS_MAX),
    )
    .await?;
    let root_epoch = sent.as_ref().map_or(Epoch(0), |sent| sent.epoch);
    let mut found = values
        .iter()
        .map(|value| decode::<FollowerRow>(rows, value))
        .collect::<Result<Vec<_>, _>>()?;
    if found.len() > CHECKED_MAX {
        found = Box::pin(of_members(rows, id, root, found)).await?;
    }
    found.retain(|row| !is_from_before(row.at, root_epoch));
    found.sort_by_key(|row| Reverse((row.is_participant, row.at)));
    found.truncate(CHECKED_MAX);

    let message = sent.as_ref().and_then(|sent| sent.event.message());
    let mut named = Vec::new();
    if let Some(message) = message {
        // The replies to an announcement do not concern everyone.
        named.extend(message.draft.mentions.iter().filter(|user| !user.is_everyone()).cloned());
        named.push(message.sender.clone());
    }
    let mut candidates: Vec<UserId> =
        found.iter().map(|row| row.user.clone()).chain(named.clone()).collect();
    candidates.sort_unstable();
    candidates.dedup();
    let members = members_among(rows, id, &candidates).await?;
    let mut users = most_recent(&found, &members);
    for member in members {
        if member.joined_seq <= root && named.contains(&member.user) {
            let added_by = users.entry(member.user).or_default();
            *added_by = added_by.take().or_else(|| message.map(|it| it.blocked_as().clone()));
        }
    }
    Ok(Followers { users, root_epoch, last_seq: thread.map_or(0, |thread| thread.last_seq) })
}

/// Returns the rows of a thread that belong to members, given its first [`ROWS_MAX`] rows. Anyone
/// can mention ids that are not members, so those must not displace the participants.
async fn of_members(
    rows: &impl Rows,
    id: ConversationId,
    root: u64,
    mut found: Vec<FollowerRow>,
) -> Result<Vec<FollowerRow>, StoreError> {
    let members = match all_members(rows, id).await? {
        Some(members) if found.len() >= ROWS_MAX => {
            let ids = members
                .into_iter()
                .map(|member| member.user)
                .chain([UserId::everyone()])
                .map(|user| (Partition::bucket(id, root), FollowerRow::key_of(root, &user)))
                .collect();
            return read_many::<FollowerRow>(rows, ids).await;
        }
        Some(members) => members,
        None => {
            let users: Vec<UserId> = found
                .iter()
                .map(|row| row.user.clone())
                .filter(|user| !user.is_everyone())
                .collect();
            members_among(rows, id, &users).await?
        }
    };
    let members: BTreeSet<UserId> = members.into_iter().map(|it| it.user).collect();
    found.retain(|row| row.user.is_everyone() || members.contains(&row.user));
    Ok(found)
}

/// Selects the members with the newest rows from their current membership. Those whom only `all:`
/// has mentioned come last.
fn most_recent(found: &[FollowerRow], members: &[MemberRow]) -> BTreeMap<UserId, Option<UserId>> {
    let by_user: BTreeMap<&UserId, &FollowerRow> =
        found.iter().map(|row| (&row.user, row)).collect();
    let everyone = found.iter().find(|row| row.user.is_everyone());
    let mut selected: Vec<(&UserId, &FollowerRow)> = Vec::new();
    for member in members {
        let mut rows = by_user.get(&member.user).copied().into_iter().chain(everyone);
        selected.extend(rows.find(|row| row.at >= member.at).map(|row| (&member.user, row)));
    }
    selected.sort_by_key(|(_, row)| (row.user.is_everyone(), Reverse(row.at)));
    selected.truncate(THREAD_FOLLOWERS);
    selected
        .into_iter()
        .map(|(user, row)| (user.clone(), row.is_participant.then(|| user.clone())))
        .collect()
}
