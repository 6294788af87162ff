//! Rejects suspended users. The edge polls the moderation service for the suspension list of each
//! active tenant and keeps it in memory. Only a tenant's first requests wait for the list.
//!
//! While the service is unavailable, the last list stays in effect. An edge that has none loads it
//! from any core, and admits nobody until then.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use shard_client::calls;
use shard_client::table_copy::PartUpdate;
use tasks::clock::unix_ms;
use wire::change::StreamPosition;
use wire::client::close;
use wire::command::Refusal;
use wire::service::{CallHead, PolledList, STORED_LISTS};
use wire::{ErrorCode, Part, TenantId, UserId};

use super::Auth;
use super::suspensions::{List, Suspension, TenantSuspensions};
use crate::client::Session;
use crate::outbox::Close;
use crate::outbox::frame::{self, Echo};
use crate::problem::internal;

const SERVICE: &str = "moderation";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a tenant's first requests wait for the list.
const REQUEST_WAIT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for a call for which a request waits.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
/// Each round starts with an unconditional read, because a writer may have crashed before it
/// updated the version. A tenant without requests or sessions during a round is evicted.
const POLLS_PER_ROUND: usize = 150;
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
    let suspended = auth.suspensions.find(tenant).unwrap_or_else(|| start_polling(auth, tenant));
    if !suspended.first_poll.initialized() {
        let loaded = suspended.first_poll.get_or_init(|| load(auth, tenant, &suspended));
        if Box::pin(tokio::time::timeout(REQUEST_WAIT, loaded)).await.is_err() {
            let message = "the tenant's suspensions are being loaded; retry later";
            return Err(Refusal::new(ErrorCode::HomeUnavailable, message));
        }
    }
    suspended.check(tenant, user, unix_ms())
}

/// Retries until a tenant's first list is loaded.
async fn load(auth: &Auth, tenant: &TenantId, suspended: &TenantSuspensions) {
    let from = |service: &'static str| {
        Box::pin(poll(auth, service, tenant, suspended, None, FIRST_TIMEOUT))
    };
    loop {
        if calls::is_offered(&auth.env.mesh, SERVICE) && from(SERVICE).await {
            return;
        }
        if auth.env.lacks_stored_lists(tenant) {
            return;
        }
        if from(STORED_LISTS).await {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Like [`check`], but first fetches the list if it has changed since the last poll.
pub(super) async fn check_now(
    auth: &Arc<Auth>,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let cached = auth.suspensions.find(tenant).unwrap_or_else(|| start_polling(auth, tenant));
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
    let cached = auth.suspensions.find(tenant).unwrap_or_else(|| start_polling(auth, tenant));
    Box::pin(poll(auth, STORED_LISTS, tenant, &cached, None, FIRST_TIMEOUT)).await;
}

fn start_polling(auth: &Arc<Auth>, tenant: &TenantId) -> Arc<TenantSuspensions> {
    auth.suspensions.add(tenant, |suspended| {
        auth.env
            .tasks
            .spawn_until_stop("suspensions", run(auth.clone(), tenant.clone(), suspended));
    })
}

async fn run(auth: Arc<Auth>, tenant: TenantId, suspended: Arc<TenantSuspensions>) {
    loop {
        for attempt in 0..POLLS_PER_ROUND {
            let due = tokio::time::Instant::now() + POLL_INTERVAL;
            let is_needed =
                auth.zone_polls.wait(&auth.env, &tenant, PolledList::Suspensions, due).await;
            if (is_needed || attempt == 0) && calls::is_offered(&auth.env.mesh, SERVICE) {
                let known = (attempt > 0).then(|| suspended.list());
                let polled = poll(&auth, SERVICE, &tenant, &suspended, known, POLL_TIMEOUT);
                if Box::pin(polled).await {
                    // A request may already have set it.
                    _ = suspended.first_poll.set(());
                }
            }
        }
        let has_session = auth.sessions.all().iter().any(|it| it.actor.tenant == tenant);
        if !has_session && auth.suspensions.evict_if_unused(&tenant) {
            return;
        }
    }
}

/// Returns whether the poll succeeded.
async fn poll(
    auth: &Auth,
    service: &str,
    tenant: &TenantId,
    suspended: &TenantSuspensions,
    known: Option<List>,
    timeout: Duration,
) -> bool {
    let Ok(fetched) = fetch(auth, service, tenant, known, timeout).await else {
        metrics::counter!("hearth_edge_suspension_poll_failures_total").increment(1);
        tracing::debug!(%tenant, "failed to poll suspensions, keeping the previous list");
        return false;
    };
    if fetched.is_some_and(|list| suspended.replace(list)) {
        let sessions = auth.sessions.all();
        let tenant_sessions = sessions.iter().filter(|session| session.actor.tenant == *tenant);
        tenant_sessions.for_each(|session| end_if_suspended(suspended, session));
    }
    true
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
