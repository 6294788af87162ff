//! Suspends users and lifts suspensions. The edges poll the list and enforce it.

use std::num::NonZeroU32;

use serde::Deserialize;
use service::suspensions::{Bars, PartUpdate, Suspension, Suspensions, poll_reply};
use service::{Call, Reply, ServiceContext, naming, sanctions};
use tasks::clock::unix_ms;
use wire::change::StreamPosition;
use wire::command::{Actor, Refusal};
use wire::{Epoch, ErrorCode, Part, UserId};

use crate::text::check_reason;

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
    let (by, ts_ms) = (moderator.user.clone(), unix_ms());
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
    let version = suspensions.version().await?;
    if known == Some(version) {
        return Ok(Reply::empty());
    }
    // Skip the read if possible: a tenant's first request waits for this poll, and most tenants
    // have never suspended a user.
    let update = if version == 0 {
        PartUpdate::whole(std::iter::empty(), false)
    } else {
        let position = epoch.map(Epoch).zip(ver).map(|(epoch, ver)| StreamPosition { epoch, ver });
        suspensions.part_update(part, position).await?
    };
    count_down(context, suspensions, &update);
    Ok(poll_reply(version, update))
}

/// Ends the suspensions that a wrong clock has dated, once they are served. Edges read the whole list
/// every few minutes, so this needs no timer, and the next read repeats it after a failure.
fn count_down(context: &ServiceContext, list: Suspensions, read: &PartUpdate<UserId, Bars>) {
    let entries = read.entries.iter().filter_map(|(_, bars)| bars.clone());
    let users: Vec<UserId> =
        entries.filter_map(|mut bars| bars.count_down(unix_ms()).then_some(bars.user_id)).collect();
    if users.is_empty() {
        return;
    }
    context.tasks.spawn_until_stop("misdated suspensions", async move {
        for user in users {
            _ = Box::pin(list.change(&user, |bars| _ = bars.count_down(unix_ms()))).await;
        }
    });
}
