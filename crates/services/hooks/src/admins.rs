//! Detects that an identity provider has demoted a tenant admin. Its roles exist only in tokens, so
//! the newest token decides. A change is stored as a revocation, like that of a built-in account.

use std::collections::BTreeSet;

use conversation::rights::{self, Action};
use serde::{Deserialize, Serialize};
use service::staff::Staff;
use service::{ServiceContext, Table, revocations};
use wire::command::{Actor, Refusal};
use wire::ids::TENANT_ADMIN;
use wire::revocation::{AccountScope, Grant, TokenRevocation};
use wire::{ErrorCode, Subject, TenantId, UserId};

/// A token that a user has presented.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Presented {
    pub(crate) issued_ms: u64,
    /// Whether it lacks `tenant_admin`.
    pub(crate) lacks_role: bool,
}

/// Returns the subjects of the users who have ever presented the role.
pub(crate) async fn known(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<BTreeSet<String>, Refusal> {
    let entries = table(context, tenant).list::<Presented>("").await?;
    Ok(entries.into_iter().map(|(subject, _)| subject).collect())
}

/// Records a token, and returns the user's newest one. Idempotent.
pub(crate) async fn present(
    context: &ServiceContext,
    tenant: &TenantId,
    user: &UserId,
    token: Presented,
) -> Result<Presented, Refusal> {
    if user.is_app() || (user.is_account() && context.world.has_accounts(tenant)) {
        return Ok(token);
    }
    let subject = Subject::of(tenant, user);
    // `iat` cannot order the tokens of one second, so those demote nobody.
    let keep_newest = |known: Option<Presented>| {
        Ok(known.into_iter().chain([token]).max_by_key(|it| (it.issued_ms, !it.lacks_role)))
    };
    let newest =
        table(context, tenant).update(subject.as_str(), keep_newest).await?.unwrap_or(token);
    let cutoffs = revocations::find(context, tenant, &subject).await?;
    let is_demoted = cutoffs.is_some_and(|it| it.demotes(&Grant::default()));
    if newest.lacks_role != is_demoted {
        let roles = Vec::from_iter((!newest.lacks_role).then(|| TENANT_ADMIN.to_owned()));
        let change =
            TokenRevocation::for_account(subject, AccountScope::Roles(roles), newest.issued_ms);
        revocations::add(context, tenant, &change).await?;
    }
    Ok(newest)
}

/// Returns `forbidden` if the caller's token has the role, but the caller has lost it since.
pub(crate) async fn confirm(
    context: &ServiceContext,
    actor: &Actor,
    grant: &Grant,
) -> Result<(), Refusal> {
    if actor.user.is_account() && context.world.has_accounts(&actor.tenant) {
        let staff = Staff::load(context, &actor.tenant).await?;
        return rights::check_tenant(&staff.roles_of(&actor.user), Action::ManageSubscriptions);
    }
    let token = Presented { issued_ms: grant.issued_ms, lacks_role: false };
    if present(context, &actor.tenant, &actor.user, token).await?.lacks_role {
        return Err(Refusal::new(
            ErrorCode::Forbidden,
            "a newer token of yours lacks tenant_admin",
        ));
    }
    Ok(())
}

pub(crate) async fn forget(
    context: &ServiceContext,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let key = Subject::of(tenant, user);
    table(context, tenant).update(key.as_str(), |_: Option<Presented>| Ok(None)).await.map(drop)
}

/// Has the newest token of each user who has ever presented the role.
fn table(context: &ServiceContext, tenant: &TenantId) -> Table {
    context.table(tenant, "hooks/admins")
}
