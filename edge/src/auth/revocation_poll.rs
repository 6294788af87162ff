//! Rejects revoked tokens. The edge [follows](super::follower) each tenant's revocations at any core
//! of the zone.

mod schedule;

use std::sync::Arc;

use auth::Claims;
use boxed_async::boxed_async;
use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;
use shard_client::calls;
use tasks::clock::unix_ms;
use tokio::time::timeout;
use wire::client::accounts::TOKEN_TTL_S;
use wire::command::Refusal;
use wire::revocation::{
    ADD_OPERATION, Cause, PARTITION_OPERATION, Partition, Request, TokenRevocation,
    VERSIONS_OPERATION, Versions,
};
use wire::service::{CallHead, PolledList, STORED_LISTS};
use wire::{ErrorCode, Subject, TenantId, UserId};

use self::schedule::Schedule;
use super::follower::{CALL_TIMEOUT, Source, Status, unavailable};
use super::revocations::{Dating, TenantRevocations};
use super::{Auth, Followed};
use crate::env::Env;
use crate::problem::internal;

const LIST: PolledList = PolledList::Revocations;
/// Covers all partitions, because each read waits for two timeouts in a region that is cut off.
const CONCURRENT_READS: usize = 64;
/// The size of the largest part of a table plus the JSON separators.
const REPLY_BYTES_MAX: usize = 65 * 1024 * 1024;

impl Auth {
    /// Replaces the date of a postdated token with one by Hearth's clock. It needs no request, unless
    /// the token is first presented shortly after a revocation.
    ///
    /// # Errors
    /// Fails if such a token cannot be published.
    pub(crate) async fn correct_date(self: &Arc<Self>, claims: &mut Claims) -> Result<(), Refusal> {
        let Claims { tenant, user, issued, .. } = &*claims;
        let mut dating = self.revocations.date_of(claims, unix_ms());
        if matches!(dating, Dating::Suspect(_)) {
            // Another edge may just have published how far the issuer's clock is ahead.
            Box::pin(self.refresh_revocations(tenant)).await;
            dating = self.revocations.date_of(claims, unix_ms());
        }
        let (Dating::Known(date_ms) | Dating::Suspect(date_ms)) = dating;
        if matches!(dating, Dating::Suspect(_)) {
            Box::pin(self.publish_postdated(tenant, user, vec![(issued.user_ms, date_ms)])).await?;
        }
        if date_ms != claims.issued.user_ms {
            claims.issued.user_ms = date_ms;
            if claims.device.is_some() {
                claims.issued.device_ms = date_ms;
            }
        }
        Ok(())
    }

    /// Makes every edge date these tokens alike, also after their `iat` has passed.
    pub(crate) async fn publish_postdated(
        &self,
        tenant: &TenantId,
        user: &UserId,
        postdated: Vec<(u64, u64)>,
    ) -> Result<(), Refusal> {
        let mut revocation = TokenRevocation::new(Subject::of(tenant, user), None, 0);
        revocation.postdated.clone_from(&postdated);
        store_revocation(&self.env, tenant, &Request { postdated, ..correction(user) }).await?;
        self.revocations.insert(tenant, revocation.into());
        Ok(())
    }

    fn publish_stand_in(&self, tenant: &TenantId, user: &UserId) {
        let Some(stand_in) = self.revocations.choose_stand_in(tenant, user) else { return };
        let request = Request { stand_in: Some(stand_in), ..correction(user) };
        let (env, tenant) = (self.env.clone(), tenant.clone());
        self.env.tasks.spawn_until_stop("stand-in", async move {
            // After a failure, the next edge that loads the list publishes its own.
            _ = store_revocation(&env, &tenant, &request).await;
        });
    }

    /// Checks a token against the revocations that this edge knows.
    ///
    /// # Errors
    /// `unauthenticated`, except for an erased user, who is rejected as such.
    pub(crate) fn check_revocation(&self, claims: &Claims) -> Result<(), Refusal> {
        let Claims { tenant, user, device, issued, .. } = claims;
        let cutoffs = self.revocations.of(tenant, user);
        if cutoffs.is_some() && issued.generation.is_none() {
            self.publish_stand_in(tenant, user);
        }
        let cause = cutoffs.and_then(|cutoffs| cutoffs.cause(device.as_ref(), *issued));
        let message = match cause.filter(|_| !self.erased.contains_user(tenant, user)) {
            None if self.may_have_lost_login(claims) => "the login is newer than a restored backup",
            None => return Ok(()),
            Some(Cause::SignedOut | Cause::LoginEnded) => "the token was revoked",
            Some(Cause::DeviceRemoved) => "the token was revoked when its device was removed",
        };
        let code = ErrorCode::Unauthenticated;
        metrics::counter!("hearth_edge_auth_failures_total", "code" => code.as_str()).increment(1);
        Err(Refusal::new(code, message))
    }

    /// Returns whether an account's login started between a backup and its restore, and the token
    /// also precedes that restore. If the backup has the login after all, a refresh proves it.
    fn may_have_lost_login(&self, claims: &Claims) -> bool {
        let Claims { tenant, user, issued, session_exp_ms, .. } = claims;
        if !user.is_account() || !self.env.world.has_accounts(tenant) {
            return false;
        }
        // A stream token has this expiry from its identity token.
        let signed_ms = session_exp_ms.saturating_sub(TOKEN_TTL_S * 1_000);
        let list = self.erased.of(tenant);
        let periods = list.lost_periods.read();
        periods.iter().any(|&(backup_ms, restored_ms)| {
            (backup_ms..restored_ms).contains(&issued.user_ms) && signed_ms < restored_ms
        })
    }

    /// Waits until the revocations of a tenant, whose zone has been checked, are being followed.
    ///
    /// # Errors
    /// `home_unavailable` while they are unknown.
    pub(crate) async fn load_revocations(
        self: &Arc<Self>,
        tenant: &TenantId,
    ) -> Result<(), Refusal> {
        self.follow_revocations(tenant).follower.loaded(LIST, || false).await
    }

    /// Reads all revocations of a tenant now. Returns whether that succeeded.
    pub(super) async fn refresh_revocations(self: &Arc<Self>, tenant: &TenantId) -> bool {
        let list = self.follow_revocations(tenant);
        poll(self, tenant, &list, &mut Schedule::default()).await
    }

    fn follow_revocations(self: &Arc<Self>, tenant: &TenantId) -> Arc<TenantRevocations> {
        let list = self.revocations.tenants.get_or_insert(tenant);
        if list.follower.claim() {
            let followed = Followed::new(self, tenant);
            let list = list.clone();
            self.env.tasks.spawn_until_stop("revocations", async move {
                let schedule = Schedule::default();
                let mut source = Revoked { of: followed.clone(), list: list.clone(), schedule };
                list.follower.run(LIST, &mut source, &followed).await;
            });
        }
        list
    }
}

/// Stores a revocation in the tenant's zone, and returns its number. Retrying is safe.
pub(crate) async fn store_revocation(
    env: &Env,
    tenant: &TenantId,
    request: &Request,
) -> Result<u64, Refusal> {
    if env.lacks_stored_lists(tenant) {
        return Ok(request.before_ms);
    }
    let body = calls::body(serde_json::to_vec(request).map_err(|_| internal())?);
    let head = CallHead::new(STORED_LISTS, ADD_OPERATION, tenant.clone());
    let mut reply = Box::pin(calls::call(&env.world, &env.mesh, head, body)).await?;
    let number = calls::read(&mut reply.body, REPLY_BYTES_MAX).await?;
    serde_json::from_slice(&number).map_err(|_| internal())
}

/// Returns a request that revokes nothing.
fn correction(user: &UserId) -> Request {
    Request {
        user: user.clone(),
        device: None,
        before_ms: 0,
        admin: None,
        is_remote_removal: false,
        postdated: Vec::new(),
        stand_in: None,
    }
}

struct Revoked {
    of: Followed,
    list: Arc<TenantRevocations>,
    schedule: Schedule,
}

#[boxed_async]
impl Source for Revoked {
    async fn poll(&mut self, _: Status, _starts_round: bool) -> Result<Status, Refusal> {
        let Followed { auth, tenant } = &self.of;
        let is_current = poll(auth, tenant, &self.list, &mut self.schedule).await;
        if is_current { Ok(Status::Current) } else { Err(unavailable(LIST)) }
    }

    fn clear(&self) {
        self.list.clear();
    }
}

/// Reads the partitions that are due. Returns whether all could be read.
async fn poll(
    auth: &Auth,
    tenant: &TenantId,
    list: &TenantRevocations,
    schedule: &mut Schedule,
) -> bool {
    if auth.env.lacks_stored_lists(tenant) {
        return true;
    }
    let head = CallHead::new(STORED_LISTS, VERSIONS_OPERATION, tenant.clone());
    let Some(versions) = fetch::<Versions>(auth, head).await else { return false };
    let mut reads = Vec::new();
    for (name, version) in schedule.due(versions) {
        let head = CallHead::new(STORED_LISTS, PARTITION_OPERATION, tenant.clone());
        let head = CallHead { path: vec![name.clone()], ..head };
        reads.push(async move { (name, version, fetch::<Partition>(auth, head).await) });
    }
    let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_READS);
    let mut is_complete = true;
    while let Some((name, version, partition)) = reads.next().await {
        let Some(Partition { users, is_current }) = partition else {
            is_complete = false;
            continue;
        };
        let erasures = auth.erased.of(tenant);
        let learned_at = auth.revocations.learned_at(list);
        for cutoffs in users {
            if !erasures.contains(&cutoffs.subject) && list.merge(cutoffs, learned_at) {
                auth.revocations.raised.notify_one();
            }
        }
        schedule.record(name, version, is_current);
    }
    is_complete
}

async fn fetch<T: DeserializeOwned>(auth: &Auth, head: CallHead) -> Option<T> {
    let call = calls::call(&auth.env.world, &auth.env.mesh, head, calls::body(""));
    let mut response = timeout(CALL_TIMEOUT, Box::pin(call)).await.ok()?.ok()?;
    let body = calls::read(&mut response.body, REPLY_BYTES_MAX).await.ok()?;
    serde_json::from_slice(&body).ok()
}
