//! Rejects suspended users. The edge [follows](super::follower) each tenant's list at the moderation
//! service. If that is unavailable, any core serves the first copy from the store.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use http::StatusCode;
use shard_client::calls;
use shard_client::table_copy::PartUpdate;
use tasks::clock::unix_ms;
use wire::change::StreamPosition;
use wire::client::close;
use wire::command::Refusal;
use wire::service::{CallHead, PolledList, STORED_LISTS};
use wire::{Part, TenantId, UserId};

use super::follower::{Source, Status, report};
use super::suspensions::{List, Suspension, TenantSuspensions};
use super::{Auth, Followed};
use crate::client::Session;
use crate::outbox::Close;
use crate::outbox::frame::{self, Echo};
use crate::problem::internal;

const SERVICE: &str = "moderation";
const LIST: PolledList = PolledList::Suspensions;
/// Timeout for a call that updates a loaded list.
const POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for a call for which a request waits.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of a full part plus the JSON separators.
const LIST_BYTES_MAX: usize = 17 * 1024 * 1024;
const SUSPENDED: Close = Close { code: close::SESSION_MOVED, reason: "the user is suspended" };

/// Checks a user whose token and zone have been verified.
///
/// # Errors
/// `forbidden`, with the moderator's reason, or `home_unavailable` while the list is unknown.
pub(super) async fn check(
    auth: &Arc<Auth>,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let suspended = follow(auth, tenant);
    suspended.follower.loaded(LIST, || false).await?;
    suspended.check(tenant, user, unix_ms())
}

/// Like [`check`], but first fetches the list if it has changed since the last poll.
pub(super) async fn check_now(
    auth: &Arc<Auth>,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let cached = follow(auth, tenant);
    if calls::is_offered(&auth.env.mesh, SERVICE) {
        let fetch = fetch(auth, SERVICE, tenant, Some(cached.list()), FIRST_TIMEOUT);
        // The list is not cached here, because it could overwrite the result of a later poll.
        if let Ok(Ok(Some(list))) = tokio::time::timeout(FIRST_TIMEOUT, fetch).await {
            return list.check(tenant, user, unix_ms());
        }
    }
    cached.check(tenant, user, unix_ms())
}

/// After a failure, or if a concurrent poll stores an older list, the next poll corrects it.
pub(super) async fn refresh(auth: &Arc<Auth>, tenant: &TenantId) {
    let source = Suspensions::new(Followed::new(auth, tenant), follow(auth, tenant));
    source.try_update(STORED_LISTS).await;
}

fn follow(auth: &Arc<Auth>, tenant: &TenantId) -> Arc<TenantSuspensions> {
    let cached = auth.suspensions.get_or_insert(tenant);
    if cached.follower.claim() {
        let followed = Followed::new(auth, tenant);
        let cached = cached.clone();
        auth.env.tasks.spawn_until_stop("suspensions", async move {
            let mut source = Suspensions::new(followed.clone(), cached.clone());
            cached.follower.run(LIST, &mut source, &followed).await;
        });
    }
    cached
}

struct Suspensions {
    of: Followed,
    cached: Arc<TenantSuspensions>,
    /// Alternates between attempts at the first load, which may meet a hung node or a slow link.
    is_patient: bool,
}

#[boxed_async]
impl Source for Suspensions {
    async fn poll(&mut self, status: Status, starts_round: bool) -> Result<Status, Refusal> {
        let env = &self.of.auth.env;
        let is_offered = calls::is_offered(&env.mesh, SERVICE);
        if status == Status::Loading {
            let is_loaded = is_offered && self.try_update(SERVICE).await;
            if !is_loaded && !env.lacks_stored_lists(&self.of.tenant) {
                let timeout = if self.is_patient { POLL_TIMEOUT } else { FIRST_TIMEOUT };
                self.is_patient = !self.is_patient;
                self.update(STORED_LISTS, None, timeout).await?;
            }
        } else if is_offered {
            let known = (!starts_round).then(|| self.cached.list());
            self.update(SERVICE, known, POLL_TIMEOUT).await?;
        }
        Ok(Status::Current)
    }

    fn clear(&self) {
        self.replace(List::default());
    }
}

#[boxed_async]
impl Suspensions {
    fn new(of: Followed, cached: Arc<TenantSuspensions>) -> Self {
        Self { of, cached, is_patient: false }
    }

    /// Returns whether the new list has any entries.
    fn replace(&self, list: List) -> bool {
        self.of.auth.deactivated.replace(&self.of.tenant, list.deactivated());
        self.cached.replace(list)
    }

    /// Fetches the whole list for a waiting request. Returns whether that succeeded.
    async fn try_update(&self, service: &str) -> bool {
        self.update(service, None, FIRST_TIMEOUT).await.inspect_err(|it| report(LIST, it)).is_ok()
    }

    /// Fetches the list, and closes the sessions of the users in it.
    async fn update(
        &self,
        service: &str,
        known: Option<List>,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        let fetched = fetch(&self.of.auth, service, &self.of.tenant, known, timeout).await?;
        if fetched.is_some_and(|list| self.replace(list)) {
            self.of.sessions().for_each(|session| end_if_suspended(&self.cached, &session));
        }
        Ok(())
    }
}

/// Closes the session of a suspended user. A closing session reads no more frames, so sends need no
/// separate check.
pub(super) fn end_if_suspended(suspended: &TenantSuspensions, session: &Session) {
    if let Err(refusal) = suspended.check(&session.actor.tenant, &session.actor.user, unix_ms()) {
        session.outbox.respond(frame::error(Echo::default(), refusal));
        session.outbox.close(SUSPENDED);
    }
}

/// Fetches the list. Returns `None` if it is still the `known` one. The timeout applies to
/// each part, so that a long list is eventually loaded.
async fn fetch(
    auth: &Auth,
    service: &str,
    tenant: &TenantId,
    known: Option<List>,
    timeout: Duration,
) -> Result<Option<List>, Refusal> {
    let known_version = known.as_ref().map(|list| list.version);
    // The version is that of the first read, so it covers no change that a part lacks.
    let first_version = &OnceLock::new();
    // An error of `None` ends the scan because nothing has changed.
    let read = |part: Part, position: Option<StreamPosition>| async move {
        let mut query = match known_version {
            Some(version) if part == Part::ROOT => format!("known={version}"),
            Some(_) | None => format!("part={}", part.0),
        };
        query.extend(position.map(|at| format!("&epoch={}&ver={}", at.epoch.0, at.ver)));
        let fetched = tokio::time::timeout(timeout, fetch_part(auth, service, tenant, query));
        let fetched = fetched.await.unwrap_or_else(|_| Err(internal())).map_err(Some)?;
        let Some((version, update)) = fetched else { return Err(None) };
        first_version.get_or_init(|| version);
        Ok(update)
    };
    match known.unwrap_or_default().users.refreshed(read).await {
        Ok(users) => Ok(first_version.get().map(|&version| List { version, users })),
        Err(None) => Ok(None),
        Err(Some(refusal)) => Err(refusal),
    }
}

async fn fetch_part(
    auth: &Auth,
    service: &str,
    tenant: &TenantId,
    query: String,
) -> Result<Option<(u64, PartUpdate<UserId, Suspension>)>, Refusal> {
    let head = CallHead { query, ..CallHead::new(service, "poll_suspensions", tenant.clone()) };
    let body = calls::body(Bytes::new());
    let mut response = calls::call(&auth.env.world, &auth.env.mesh, head, body).await?;
    if response.status == StatusCode::NO_CONTENT {
        return Ok(None);
    }
    let list = calls::read(&mut response.body, LIST_BYTES_MAX).await?;
    serde_json::from_slice(&list).map_err(|_| internal())
}
