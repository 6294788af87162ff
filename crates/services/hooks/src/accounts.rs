//! Checks the account of the user who created a hook, a subscription or a bot. These work without
//! their creator's token, so edges cannot do this.

use std::sync::Arc;
use std::time::Duration;

use conversation::rights::{self, Action};
use serde::{Deserialize, Serialize};
use service::bots::Bot;
use service::staff::Staff;
use service::suspensions::Barred;
use service::{Cache, Call, ServiceContext, revocations};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::{Actor, Refusal};
use wire::revocation::{Cutoffs, Issued};
use wire::{DeviceId, ErrorCode, Subject, TenantId, UserId};

use crate::bot_table;

/// Maximum delay before the start or end of a suspension takes effect.
pub(crate) const LAG: Duration = Duration::from_secs(3);
const TENANTS_CACHED: usize = 1_024;
const CUTOFFS_CACHED: usize = 4_096;
const BOTS_CACHED: usize = 16_384;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Account {
    Active,
    /// The user is suspended, or is a bot whose creator is suspended.
    Suspended,
    /// The user is a deleted bot.
    Deleted,
}

/// The token with which a subscription was created or last resumed. Its revocation pauses the
/// webhook. A later sign-in does not resume it, because a thief may have created it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Grant {
    #[serde(default)]
    pub(crate) issued_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    device: Option<DeviceId>,
}

impl Grant {
    pub(crate) fn of(call: &Call) -> Result<Self, Refusal> {
        Ok(Self { issued_ms: call.issued()?.user_ms, device: call.actor()?.device })
    }
}

pub(crate) struct Accounts {
    context: ServiceContext,
    suspended: Cache<TenantId, Arc<Barred>>,
    /// The creator of each bot, or `None` if the bot was deleted.
    creators: Cache<(TenantId, UserId), Option<UserId>>,
    cutoffs: Cache<Subject, Option<Arc<Cutoffs>>>,
}

impl Accounts {
    pub(crate) fn new(context: ServiceContext) -> Self {
        let creators = Cache::new(BOTS_CACHED, LAG);
        Self {
            context,
            suspended: Cache::new(TENANTS_CACHED, LAG),
            creators,
            cutoffs: Cache::new(CUTOFFS_CACHED, LAG),
        }
    }

    /// Returns the state of a user's account. The deletion of a bot may be missed for up to
    /// `max_age`.
    pub(crate) async fn state(
        &self,
        tenant: &TenantId,
        user: &UserId,
        max_age: Duration,
    ) -> Result<Account, Refusal> {
        if self.is_suspended(tenant, user).await? {
            return Ok(Account::Suspended);
        }
        if user.is_bot() {
            self.bot_state(tenant, user, max_age).await
        } else {
            Ok(Account::Active)
        }
    }

    /// Like [`Self::state`], but ignores a suspension of the bot itself.
    pub(crate) async fn bot_state(
        &self,
        tenant: &TenantId,
        bot: &UserId,
        max_age: Duration,
    ) -> Result<Account, Refusal> {
        let read = async {
            let stored = bot_table(&self.context, tenant).get::<Bot>(bot.as_str()).await?;
            Ok(stored.map(|stored| stored.created_by))
        };
        let since = Instant::now().checked_sub(max_age).unwrap_or_else(Instant::now);
        let creator = self.creators.get_since((tenant.clone(), bot.clone()), since, Box::pin(read));
        let Some(creator) = creator.await? else { return Ok(Account::Deleted) };
        let is_suspended = self.is_suspended(tenant, &creator).await?;
        Ok(if is_suspended { Account::Suspended } else { Account::Active })
    }

    /// Returns the new grant of a webhook that `actor` resumes with the token `presented`.
    pub(crate) async fn renew(
        &self,
        actor: &Actor,
        presented: Grant,
        creator: &UserId,
    ) -> Result<Grant, Refusal> {
        // A creator's own token keeps its date, because edges accept it briefly after its revocation.
        let grant = if actor.user == *creator {
            presented
        } else {
            Grant { issued_ms: unix_ms(), device: None }
        };
        if self.is_revoked(&actor.tenant, creator, &grant, Duration::ZERO).await? {
            return Err(Refusal::new(
                ErrorCode::Conflict,
                "the creator's tokens are being revoked",
            ));
        }
        Ok(grant)
    }

    /// Returns whether a person's token is revoked. A revocation may be missed for up to `max_age`.
    pub(crate) async fn is_revoked(
        &self,
        tenant: &TenantId,
        user: &UserId,
        grant: &Grant,
        max_age: Duration,
    ) -> Result<bool, Refusal> {
        // A routine replacement of a bot's token must not interrupt its subscriptions.
        if user.is_bot() {
            return Ok(false);
        }
        let subject = Subject::of(tenant, user);
        let read =
            async { Ok(revocations::find(&self.context, tenant, &subject).await?.map(Arc::new)) };
        let since = Instant::now().checked_sub(max_age).unwrap_or_else(Instant::now);
        let cutoffs = self.cutoffs.get_since(subject.clone(), since, Box::pin(read)).await?;
        let issued = Issued { user_ms: grant.issued_ms, device_ms: grant.issued_ms };
        Ok(cutoffs.is_some_and(|it| it.cause(grant.device.as_ref(), issued).is_some()))
    }

    pub(crate) async fn is_suspended(
        &self,
        tenant: &TenantId,
        user: &UserId,
    ) -> Result<bool, Refusal> {
        Ok(self.barred(tenant).await?.has_user(tenant, user))
    }

    pub(crate) async fn barred(&self, tenant: &TenantId) -> Result<Arc<Barred>, Refusal> {
        let read = async { Barred::load(&self.context, tenant).await.map(Arc::new) };
        self.suspended.get(tenant.clone(), Box::pin(read)).await
    }
}

/// Returns `unauthenticated` if the actor is a deleted bot.
pub(crate) async fn reject_deleted_bot(
    context: &ServiceContext,
    actor: &Actor,
) -> Result<(), Refusal> {
    if actor.user.is_bot() && !is_bot_listed(context, &actor.tenant, &actor.user).await? {
        return Err(Refusal::new(ErrorCode::Unauthenticated, "this bot was deleted"));
    }
    Ok(())
}

/// Returns `forbidden` if the actor is a built-in account that may not subscribe to the whole
/// tenant, whatever its token claims.
pub(crate) async fn reject_demoted_account(
    context: &ServiceContext,
    actor: &Actor,
) -> Result<(), Refusal> {
    if !actor.user.is_account() {
        return Ok(());
    }
    let staff = Staff::load(context, &actor.tenant).await?;
    rights::check_tenant(&staff.roles_of(&actor.user), Action::ManageSubscriptions)
}

pub(crate) async fn is_bot_listed(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &UserId,
) -> Result<bool, Refusal> {
    Ok(bot_table(context, tenant).get::<Bot>(bot.as_str()).await?.is_some())
}
