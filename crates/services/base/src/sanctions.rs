//! Imposes and lifts [suspensions and deactivations](crate::suspensions), with their audit
//! entries. Every step is idempotent, so a request that has failed can be repeated.

use std::time::Duration;

use boxed_async::boxed_async;
use serde_json::json;
use tasks::clock::unix_ms;
use wire::command::{Actor, Refusal};
use wire::{TenantId, UserId};

use crate::context::ServiceContext;
use crate::succession::Succession;
use crate::suspensions::{Deactivation, Suspension, Suspensions};
use crate::{audit, staff};

/// The time that a suspension's response waits for the user's groups to get another owner.
const SUCCESSION_WAIT: Duration = Duration::from_secs(3);

/// Suspends a user, in place of any earlier suspension. Returns `conflict` for the last admin.
#[boxed_async]
pub async fn impose(
    context: &ServiceContext,
    actor: &Actor,
    suspension: &Suspension,
) -> Result<(), Refusal> {
    let &Suspension { ref user_id, ref reason, until_ms, .. } = suspension;
    let detail = json!({"user_id": user_id, "reason": reason, "until_ms": until_ms});
    let suspensions = Suspensions::new(context, &actor.tenant);
    let suspend = suspensions.suspend(suspension, context.now(&actor.tenant).timeline.stretch());
    let suspend = Box::pin(audit::perform(context, actor, "user.suspend", detail, suspend));
    staff::unless_last_admin(context, &actor.tenant, user_id, suspend).await?;
    pass_on_groups(context, actor, user_id).await;
    Ok(())
}

/// Ends a user's suspension, if they have one.
#[boxed_async]
pub async fn lift(context: &ServiceContext, actor: &Actor, user: &UserId) -> Result<(), Refusal> {
    let suspensions = Suspensions::new(context, &actor.tenant);
    let lift = suspensions.change(user, |bars| bars.suspension = None);
    audit::perform(context, actor, "user.reinstate", json!({"user_id": user}), lift).await
}

/// Deactivates an account. Returns `conflict` for the last admin.
#[boxed_async]
pub async fn deactivate(
    context: &ServiceContext,
    admin: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    let deactivation = Deactivation { by: admin.user.clone(), ts_ms: unix_ms() };
    let suspensions = Suspensions::new(context, &admin.tenant);
    let store = suspensions.change(user, |bars| bars.deactivation = Some(deactivation.clone()));
    let detail = json!({"user_id": user});
    let store = Box::pin(audit::perform(context, admin, "account.deactivate", detail, store));
    staff::unless_last_admin(context, &admin.tenant, user, store).await?;
    pass_on_groups(context, admin, user).await;
    Ok(())
}

/// Deactivates the user of a deleted bot, so that nobody can find, add or message it. Its name stays on
/// its messages. The deletion has its own audit entry.
#[boxed_async]
pub async fn retire_bot(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &UserId,
) -> Result<(), Refusal> {
    // An entry that names nobody starts no succession. The bot leaves its groups instead.
    let deactivation = Deactivation { by: UserId::erased(), ts_ms: unix_ms() };
    let suspensions = Suspensions::new(context, tenant);
    suspensions.change(bot, |bars| bars.deactivation = Some(deactivation.clone())).await
}

/// Ends the deactivation of an account, if it has one.
#[boxed_async]
pub async fn reactivate(
    context: &ServiceContext,
    admin: &Actor,
    user: &UserId,
) -> Result<(), Refusal> {
    let suspensions = Suspensions::new(context, &admin.tenant);
    let store = suspensions.change(user, |bars| bars.deactivation = None);
    audit::perform(context, admin, "account.reactivate", json!({"user_id": user}), store).await
}

/// The user is out, which must not appear to fail because one group is unavailable. The moderation
/// service completes what this attempt leaves undone.
async fn pass_on_groups(context: &ServiceContext, actor: &Actor, user: &UserId) {
    let succession = Succession::new(context, &actor.tenant, user);
    _ = tokio::time::timeout(SUCCESSION_WAIT, succession.appoint_all()).await;
}
