//! Authentication: verifies tokens, rejects deleted bots and erased or suspended users, prevents
//! the replay of single-use credentials, and closes sessions whose credentials are revoked. The
//! token formats are defined in the `auth` crate.

mod bots;
pub(crate) mod deactivated;
pub(crate) mod erased;
mod erasure_poll;
mod follower;
pub(crate) mod issuers;
pub(crate) mod revocation_poll;
mod revocations;
pub(crate) mod roles;
mod spent_tokens;
mod suspension_poll;
mod suspensions;
mod used_tickets;
pub(crate) mod written_lists;

use std::sync::Arc;

use auth::{Claims, DevIssuer, Verifier};
use boxed_async::boxed_async;
use conversation::rights::{self, Action};
use futures_util::future::join;
use tokio::time::Instant;
use wire::TenantId;
use wire::command::{Actor, Refusal};
use wire::revocation::ISSUED_HEADER;
use wire::service::PolledList;

use crate::client::registry::Registry;
use crate::client::{Session, TOKEN_WITHDRAWN};
use crate::env::Env;
use bots::Bots;
use deactivated::DeactivatedUsers;
use erased::ErasedUsers;
use follower::{Activity, ByTenant};
use issuers::{Fetch, Issuers};
use revocations::Revocations;
use roles::RoleReports;
use spent_tokens::SpentTokens;
use suspensions::TenantSuspensions;
use used_tickets::UsedTickets;
use written_lists::ZonePolls;

pub(crate) struct Auth {
    env: Arc<Env>,
    sessions: Arc<Registry>,
    pub(crate) issuers: Issuers,
    /// Issues development tokens in a local mesh.
    pub(crate) dev_login: Option<DevIssuer>,
    pub(crate) spent_tokens: SpentTokens,
    pub(crate) used_tickets: UsedTickets,
    pub(crate) erased: Arc<ErasedUsers>,
    pub(crate) deactivated: Arc<DeactivatedUsers>,
    pub(crate) revocations: Revocations,
    bots: Arc<Bots>,
    roles: Arc<RoleReports>,
    suspensions: ByTenant<TenantSuspensions>,
    zone_polls: ZonePolls,
}

impl Auth {
    /// Starts fetching the keys of the identity providers.
    pub(crate) fn start(
        env: &Arc<Env>,
        sessions: &Arc<Registry>,
        erased: Arc<ErasedUsers>,
        verifier: Arc<Verifier>,
        fetch: Option<Fetch>,
        dev_login: Option<DevIssuer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            sessions: sessions.clone(),
            issuers: Issuers::start(verifier, fetch, env.tasks.clone()),
            dev_login,
            spent_tokens: SpentTokens::default(),
            used_tickets: UsedTickets::default(),
            erased,
            deactivated: Arc::default(),
            revocations: Revocations::new(),
            bots: Arc::new(Bots::new(env.world.clone(), env.mesh.clone())),
            roles: RoleReports::new(),
            suspensions: ByTenant::default(),
            zone_polls: ZonePolls::default(),
        })
    }

    pub(crate) fn verifier(&self) -> Arc<Verifier> {
        self.issuers.verifier()
    }

    /// Rejects deleted bots and erased or suspended users. Call it after the token and the zone are
    /// checked.
    pub(crate) async fn check_account(self: &Arc<Self>, actor: &Actor) -> Result<(), Refusal> {
        let Actor { tenant, user, .. } = actor;
        // A tenant's first requests wait for both lists.
        let (erasure, suspension) = join(
            self.check_erasure(tenant, Some(user)),
            suspension_poll::check(self, tenant, user),
        )
        .await;
        erasure?;
        if suspension.as_ref().is_err_and(|refusal| refusal.code.is_retryable()) {
            return suspension;
        }
        if actor.user.is_bot() {
            Box::pin(self.bots.check(actor)).await?;
        }
        // The list may have changed while the request waited for the end of a restore.
        suspension_poll::check(self, tenant, user).await
    }

    /// Returns whether an account may still place holds and read evidence although its tenant is
    /// erased or awaits its erasure.
    pub(crate) async fn is_officer(self: &Arc<Self>, claims: &Claims) -> bool {
        let Actor { tenant, user, .. } = &actor_of(claims);
        rights::check_tenant(&claims.roles, Action::ViewErasures).is_ok()
            && !user.is_bot()
            && self.erased.is_loaded(tenant)
            && !self.erased.rejects_user(tenant, user)
            && suspension_poll::check(self, tenant, user).await.is_ok()
    }

    /// Returns the header that passes the age of a caller's token to a service.
    pub(crate) fn issued_header(&self, claims: &Claims) -> (String, String) {
        (ISSUED_HEADER.to_owned(), serde_json::json!(self.revocations.stamp(claims)).to_string())
    }

    /// Reports the token's roles to the service that acts on them while the user is away.
    pub(crate) fn report_roles(&self, claims: &Claims) {
        self.roles.observe(&self.env, claims);
    }

    /// Removes the role `tenant_admin` from a token if a newer one of its user lacks it. Call it before
    /// the token creates anything that outlives it.
    pub(crate) fn apply_demotion(&self, claims: &mut Claims) {
        if self.roles.is_demoted(claims) {
            claims.roles.retain(|role| role != wire::ids::TENANT_ADMIN);
        }
    }

    /// Returns whether a user is not erased, suspended or a deleted bot. Unlike
    /// [`Self::check_account`], this queries the services and uses the caches only if that fails.
    ///
    /// # Errors
    /// `home_unavailable` if the status of a bot is unknown.
    pub(crate) async fn is_account_active(
        self: &Arc<Self>,
        actor: &Actor,
    ) -> Result<bool, Refusal> {
        if actor.user.is_erased() || self.erased.rejects(&actor.tenant, &actor.user) {
            return Ok(false);
        }
        if actor.user.is_bot() && !self.bots.exists_now(actor).await? {
            return Ok(false);
        }
        Ok(suspension_poll::check_now(self, &actor.tenant, &actor.user).await.is_ok())
    }

    /// If the session belongs to a bot, closes it when the bot is deleted.
    pub(crate) fn watch_bot(&self, session: &Arc<Session>) {
        if session.actor.user.is_bot() {
            self.env
                .tasks
                .spawn_until_stop("bot", self.bots.clone().watch(Arc::downgrade(session)));
        }
    }

    /// Closes a newly registered session if its user was suspended after [`Self::check_account`].
    pub(crate) fn recheck_suspension(&self, session: &Session) {
        if let Some(suspended) = self.suspensions.get(&session.actor.tenant) {
            suspension_poll::end_if_suspended(&suspended, session);
        }
    }

    /// Polls a tenant's suspensions now, so that this edge reflects a change that it has forwarded.
    pub(crate) async fn refresh_suspensions(self: &Arc<Self>, tenant: &TenantId) {
        suspension_poll::refresh(self, tenant).await;
    }

    /// Closes the sessions whose key or issuer is no longer trusted, after each key change.
    pub(crate) async fn end_withdrawn_sessions(self: Arc<Self>) {
        let mut changes = self.issuers.changes();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            for session in self.sessions.all() {
                // Read the session's key before the verifier: the session may have just renewed
                // with a key that is newer than this change.
                let signed_by = session.signed_by();
                if !self.verifier().trusts(signed_by) {
                    session.outbox.close(TOKEN_WITHDRAWN);
                }
            }
        }
    }

    pub(crate) fn evict_expired(&self, now_ms: u64) {
        self.spent_tokens.evict_expired(now_ms);
        self.used_tickets.evict_expired(now_ms);
    }
}

/// A tenant whose deny lists this edge follows.
#[derive(Clone)]
struct Followed {
    auth: Arc<Auth>,
    tenant: TenantId,
}

impl Followed {
    fn new(auth: &Arc<Auth>, tenant: &TenantId) -> Self {
        Self { auth: auth.clone(), tenant: tenant.clone() }
    }

    fn sessions(&self) -> impl Iterator<Item = Arc<Session>> {
        self.auth.sessions.all().into_iter().filter(|session| session.actor.tenant == self.tenant)
    }
}

#[boxed_async]
impl Activity for Followed {
    async fn wait(&self, list: PolledList, due: Instant) -> bool {
        self.auth.zone_polls.wait(&self.auth.env, &self.tenant, list, due).await
    }

    fn has_sessions(&self) -> bool {
        self.sessions().next().is_some()
    }
}

pub(crate) fn actor_of(claims: &Claims) -> Actor {
    let Claims { tenant, user, device, .. } = claims;
    Actor { tenant: tenant.clone(), user: user.clone(), device: device.clone() }
}
