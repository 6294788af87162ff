//! Suspends users and lifts suspensions. The edges poll the list and enforce it.

use std::num::NonZeroU32;
use std::sync::Arc;

use serde::Deserialize;
use service::suspensions::{Bars, PartUpdate, Suspension, Suspensions, poll_reply};
use service::{Call, Reply, ServiceContext, naming, sanctions};
use wire::change::StreamPosition;
use wire::command::{Actor, Refusal};
use wire::timeline::Timeline;
use wire::{Epoch, ErrorCode, Part, UserId};

use crate::text::check_reason;

/// The stored versions are random, so two that are this close differ only by jumps of the clock.
const JUMPS_BETWEEN_POLLS_MAX: u64 = 1_024;

/// Request body of `PUT /v1/moderation/suspensions/{user}`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct SuspendUser {
    /// The reason: one line of at most 256 bytes.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = 256)))]
    pub(crate) reason: String,
    /// Duration of the suspension in seconds. By default it lasts until it is lifted.
    pub(crate) duration_s: Option<NonZeroU32>,
}

pub(crate) async fn suspend(
    context: &ServiceContext,
    moderator: &Actor,
    user_id: UserId,
    SuspendUser { reason, duration_s }: SuspendUser,
) -> Result<Suspension, Refusal> {
    check_target(moderator, &user_id)?;
    check_reason(&reason)?;
    check_exists(context, moderator, &user_id).await?;
    let (by, ts_ms) = (moderator.user.clone(), context.now(&moderator.tenant).ms);
    let until_ms = duration_s.map(|seconds| ts_ms + u64::from(seconds.get()) * 1_000);
    let suspension = Suspension { user_id, reason, by, ts_ms, until_ms };
    sanctions::impose(context, moderator, &suspension).await?;
    Ok(suspension)
}

pub(crate) async fn lift(
    context: &ServiceContext,
    moderator: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    check_target(moderator, user)?;
    if Suspensions::new(context, &moderator.tenant).find(user).await?.suspension.is_none() {
        check_exists(context, moderator, user).await?;
    }
    sanctions::lift(context, moderator, user).await
}

async fn check_exists(
    context: &ServiceContext,
    moderator: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    if conversation::naming::is_hook(user) {
        return Ok(());
    }
    naming::check_exist(context, &moderator.tenant, std::slice::from_ref(user)).await
}

/// Rejects an action on `app:` or on the moderator's own account. Moderators could otherwise lift
/// their own suspension before their edge enforces it.
fn check_target(moderator: &Actor, user: &UserId) -> Result<(), Refusal> {
    if user.has_app_prefix() {
        return Err(service::bad_request("the application's backend cannot be suspended"));
    }
    if moderator.user == *user {
        return Err(Refusal::new(
            ErrorCode::Forbidden,
            "moderators cannot change their own suspension",
        ));
    }
    Ok(())
}

#[derive(Deserialize)]
struct Poll {
    /// The version of the list that the edge already has.
    known: Option<u64>,
    #[serde(default)]
    part: Part,
    /// The position of the edge's copy of that part.
    epoch: Option<u64>,
    ver: Option<u64>,
}

/// Handles an edge's poll. Responds with 204 if the edge's list is up to date.
pub(crate) async fn poll(context: &ServiceContext, call: Call) -> Result<Reply, Refusal> {
    let Poll { known, part, epoch, ver } = call.parameters()?;
    let suspensions = Suspensions::new(context, &call.head.tenant);
    let (stored, timeline) =
        (suspensions.version().await?, context.now(&call.head.tenant).timeline);
    // A jump changes the version, and the edge then gets the entries that it has already.
    let version = if stored == 0 { 0 } else { stored.wrapping_add(timeline.stretch().0) };
    let has_jumped = known.is_some_and(|it| it.abs_diff(version) < JUMPS_BETWEEN_POLLS_MAX);
    if known == Some(version) {
        return Ok(Reply::empty());
    }
    // Skip the read if possible: a tenant's first request waits for this poll, and most tenants
    // have never suspended a user.
    let mut update = if stored == 0 {
        PartUpdate::whole(std::iter::empty(), false)
    } else {
        let position = epoch.map(Epoch).zip(ver).map(|(epoch, ver)| StreamPosition { epoch, ver });
        suspensions.part_update(part, position.filter(|_| !has_jumped)).await?
    };
    correct(context, suspensions, &mut update, timeline);
    Ok(poll_reply(version, update))
}

/// Moves the ends of the suspensions that a correction of the clock affects, in `read` and in the list.
/// Edges read the whole list every few minutes, which repeats this after a failure.
fn correct(
    context: &ServiceContext,
    list: Suspensions,
    read: &mut PartUpdate<UserId, Bars>,
    timeline: Arc<Timeline>,
) {
    let entries = read.entries.iter_mut().filter_map(|(_, bars)| bars.as_mut());
    let users: Vec<UserId> =
        entries.filter_map(|bars| bars.correct(&timeline).then(|| bars.user_id.clone())).collect();
    if users.is_empty() {
        return;
    }
    context.tasks.spawn_until_stop("misdated suspensions", async move {
        for user in users {
            _ = Box::pin(list.change(&user, |bars| _ = bars.correct(&timeline))).await;
        }
    });
}
