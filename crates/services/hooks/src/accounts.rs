//! Decides whether a hook, a subscription or a bot may run. They work without their creator's token,
//! so edges cannot do this. Each runs only while that token could still create it.

use std::sync::Arc;
use std::time::Duration;

use service::bots::Bot;
use service::suspensions::Barred;
use service::{Cache, ServiceContext, revocations};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::{Actor, Refusal};
use wire::revocation::{Cutoffs, Grant};
use wire::{ErrorCode, Subject, TenantId, UserId};

use crate::{admins, bot_table};

/// Maximum delay before a suspension, a revocation or their end takes effect.
pub(crate) const LAG: Duration = Duration::from_secs(3);
const TENANTS_CACHED: usize = 1_024;
const CUTOFFS_CACHED: usize = 4_096;
const BOTS_CACHED: usize = 16_384;

/// The origin of a hook, a subscription or a bot.
pub(crate) struct Creator {
    pub(crate) user: UserId,
    pub(crate) grant: Grant,
    /// Whether the creation needed the role `tenant_admin`.
    pub(crate) is_admin: bool,
}

/// The status of a creator. For a bot, it includes the status of the bot's own creator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Active,
    Suspended,
    Revoked,
    Demoted,
    /// The creator is a deleted bot.
    Deleted,
}

impl Standing {
    /// Returns an error with this code unless the standing is active.
    pub(crate) fn require(self, code: ErrorCode) -> Result<(), Refusal> {
        let message = match self {
            Self::Active => return Ok(()),
            Self::Suspended => "its creator is suspended; an admin can take it over",
            Self::Revoked => "its creator's token was revoked; an admin can resume it",
            Self::Demoted => "its creator is no longer a tenant admin; an admin can take it over",
            Self::Deleted => "its creator was deleted",
        };
        Err(Refusal::new(code, message))
    }
}

pub(crate) struct Accounts {
    context: ServiceContext,
    suspended: Cache<TenantId, Arc<Barred>>,
    /// The creator of each bot, or `None` if the bot was deleted.
    creators: Cache<(TenantId, UserId), Option<Arc<Creator>>>,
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

    /// Returns a creator's standing. It may miss a suspension for [`LAG`], and others for `max_age`.
    pub(crate) async fn standing(
        &self,
        tenant: &TenantId,
        creator: &Creator,
        max_age: Duration,
    ) -> Result<Standing, Refusal> {
        if creator.user.is_bot() {
            let standing = self.bot_standing(tenant, &creator.user, max_age).await?;
            if standing != Standing::Active {
                return Ok(standing);
            }
        }
        self.own_standing(tenant, creator, max_age).await
    }

    /// Returns the standing of a bot's creator.
    pub(crate) async fn bot_standing(
        &self,
        tenant: &TenantId,
        bot: &UserId,
        max_age: Duration,
    ) -> Result<Standing, Refusal> {
        let read = async {
            let stored = bot_table(&self.context, tenant).get::<Bot>(bot.as_str()).await?;
            let creator =
                |it: Bot| Creator { grant: it.grant(), user: it.created_by, is_admin: true };
            Ok(stored.map(creator).map(Arc::new))
        };
        let key = (tenant.clone(), bot.clone());
        match self.creators.get_since(key, since(max_age), Box::pin(read)).await? {
            Some(creator) => self.own_standing(tenant, &creator, max_age).await,
            None => Ok(Standing::Deleted),
        }
    }

    async fn own_standing(
        &self,
        tenant: &TenantId,
        Creator { user, grant, is_admin }: &Creator,
        max_age: Duration,
    ) -> Result<Standing, Refusal> {
        let subject = Subject::of(tenant, user);
        let read =
            async { Ok(revocations::find(&self.context, tenant, &subject).await?.map(Arc::new)) };
        let cutoffs =
            self.cutoffs.get_since(subject.clone(), since(max_age), Box::pin(read)).await?;
        Ok(match cutoffs {
            Some(cutoffs) if cutoffs.revokes(grant) => Standing::Revoked,
            Some(cutoffs) if *is_admin && cutoffs.demotes(grant) => Standing::Demoted,
            _ if self.is_suspended(tenant, user).await? => Standing::Suspended,
            _ => Standing::Active,
        })
    }

    /// Returns the new grant of something that `actor` resumes with the token `presented`, or `None` if
    /// it cannot run for its creator even then.
    pub(crate) async fn renew(
        &self,
        actor: &Actor,
        presented: &Grant,
        creator: Creator,
    ) -> Result<Option<Grant>, Refusal> {
        let Actor { tenant, user, .. } = actor;
        // A creator's own token keeps its age, because edges accept it briefly after its revocation.
        let grant = if *user == creator.user {
            presented.clone()
        } else {
            let subject = Subject::of(tenant, &creator.user);
            let generation = revocations::generation(&self.context, tenant, &subject).await?;
            Grant::new(unix_ms(), generation, None)
        };
        let creator = Creator { grant, ..creator };
        let standing = self.standing(tenant, &creator, Duration::ZERO).await?;
        Ok((standing == Standing::Active).then_some(creator.grant))
    }

    /// Returns the caller as the new creator of something that they take over.
    pub(crate) async fn successor(
        &self,
        actor: &Actor,
        grant: Grant,
        is_admin: bool,
    ) -> Result<Creator, Refusal> {
        if is_admin {
            Box::pin(admins::confirm(&self.context, actor, &grant)).await?;
        }
        let creator = Creator { user: actor.user.clone(), grant, is_admin };
        self.standing(&actor.tenant, &creator, Duration::ZERO)
            .await?
            .require(ErrorCode::Conflict)?;
        Ok(creator)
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

fn since(max_age: Duration) -> Instant {
    Instant::now().checked_sub(max_age).unwrap_or_else(Instant::now)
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

pub(crate) async fn is_bot_listed(
    context: &ServiceContext,
    tenant: &TenantId,
    bot: &UserId,
) -> Result<bool, Refusal> {
    Ok(bot_table(context, tenant).get::<Bot>(bot.as_str()).await?.is_some())
}
