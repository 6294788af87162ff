//! Keeps suspended users out. The edge polls the moderation service for the list of each tenant that
//! it serves now, and holds it in memory only. Only a tenant's first requests wait for it.
//!
//! While the service does not answer, the last list counts. Without any list everybody is admitted.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use runtime::clock::unix_ms;
use serde::Deserialize;
use shard_client::calls;
use tokio::sync::OnceCell;
use wire::client::close;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, TenantId, UserId};

use crate::session::frame::{self, Echo};
use crate::session::outbox::Close;
use crate::session::state::Session;
use crate::shared::Shared;

const SERVICE: &str = "moderation";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// A tenant's first requests wait so long for the list.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
/// One of so many polls reads the whole list: its writer may have died before it changed the version.
/// A tenant without a request or a session during a round is forgotten.
const POLLS_PER_ROUND: usize = 150;
/// A full table, and the commas between its entries.
const LIST_BYTES_MAX: usize = 17 * 1024 * 1024;
const SUSPENDED: Close = Close { code: close::SESSION_MOVED, reason: "the user is suspended" };

/// The lists, by tenant. Each has one task that polls it.
#[derive(Default)]
pub(crate) struct Suspensions(RwLock<HashMap<TenantId, Arc<Polled>>>);

#[derive(Default)]
struct Polled {
    list: RwLock<List>,
    /// Set when the first poll has ended, with or without a list.
    first_poll: OnceCell<()>,
    /// A request came during this round.
    is_used: AtomicBool,
}

#[derive(Default, Deserialize)]
struct List {
    version: u64,
    users: HashMap<UserId, Suspension>,
}

#[derive(Deserialize)]
struct Suspension {
    reason: String,
    until_ms: Option<u64>,
}

/// Checks a user whose token and zone are good.
///
/// # Errors
/// `forbidden`, with the moderator's reason.
pub(super) async fn check(
    shared: &Arc<Shared>,
    tenant: &TenantId,
    user: &UserId,
) -> Result<(), Refusal> {
    let polled = shared.suspensions.find(tenant).unwrap_or_else(|| begin(shared, tenant));
    if !polled.first_poll.initialized() && calls::is_offered(&shared.route.mesh, SERVICE) {
        let poll = || Box::pin(polled.poll(shared, tenant, None, FIRST_TIMEOUT));
        polled.first_poll.get_or_init(poll).await;
    }
    polled.list().check(user, unix_ms())
}

/// Ends a session that was registered just now, if its user was suspended since [`check`].
pub(crate) fn recheck(shared: &Shared, session: &Session) {
    if let Some(polled) = shared.suspensions.find(&session.actor.tenant) {
        polled.end_if_suspended(session);
    }
}

impl Suspensions {
    fn find(&self, tenant: &TenantId) -> Option<Arc<Polled>> {
        let tenants = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let polled = tenants.get(tenant)?;
        polled.is_used.store(true, Ordering::Relaxed);
        Some(polled.clone())
    }
}

fn begin(shared: &Arc<Shared>, tenant: &TenantId) -> Arc<Polled> {
    let mut tenants = shared.suspensions.0.write().unwrap_or_else(PoisonError::into_inner);
    let polled = tenants.entry(tenant.clone()).or_insert_with(|| {
        let polled = Arc::<Polled>::default();
        let task = polled.clone().run(shared.clone(), tenant.clone());
        shared.tasks.spawn_until_stop("suspensions", task);
        polled
    });
    polled.clone()
}

impl Polled {
    async fn run(self: Arc<Self>, shared: Arc<Shared>, tenant: TenantId) {
        loop {
            for turn in 0..POLLS_PER_ROUND {
                tokio::time::sleep(POLL_INTERVAL).await;
                if calls::is_offered(&shared.route.mesh, SERVICE) {
                    let known = (turn > 0).then(|| self.list().version);
                    Box::pin(self.poll(&shared, &tenant, known, POLL_TIMEOUT)).await;
                    // A request may have set it.
                    _ = self.first_poll.set(());
                }
            }
            if self.forget_if_idle(&shared, &tenant) {
                return;
            }
        }
    }

    fn forget_if_idle(&self, shared: &Shared, tenant: &TenantId) -> bool {
        if self.is_used.swap(false, Ordering::Relaxed)
            || shared.sessions.all().iter().any(|session| session.actor.tenant == *tenant)
        {
            return false;
        }
        // Under this lock no request marks it.
        let mut tenants = shared.suspensions.0.write().unwrap_or_else(PoisonError::into_inner);
        !self.is_used.load(Ordering::Relaxed) && tenants.remove(tenant).is_some()
    }

    async fn poll(&self, shared: &Shared, tenant: &TenantId, known: Option<u64>, most: Duration) {
        let Ok(Ok(fetched)) = tokio::time::timeout(most, fetch(shared, tenant, known)).await else {
            metrics::counter!("hearth_edge_suspension_poll_failures_total").increment(1);
            tracing::debug!(%tenant, "suspensions cannot be read, the last list counts");
            return;
        };
        let Some(list) = fetched else { return };
        let is_empty = list.users.is_empty();
        *self.list.write().unwrap_or_else(PoisonError::into_inner) = list;
        if !is_empty {
            let sessions = shared.sessions.all();
            let of_tenant = sessions.iter().filter(|session| session.actor.tenant == *tenant);
            of_tenant.for_each(|session| self.end_if_suspended(session));
        }
    }

    /// A session that closes reads no more frames, so a send needs no check of its own.
    fn end_if_suspended(&self, session: &Session) {
        if let Err(refusal) = self.list().check(&session.actor.user, unix_ms()) {
            session.outbox.answer(frame::error(Echo::default(), refusal));
            session.outbox.close(SUSPENDED);
        }
    }

    fn list(&self) -> RwLockReadGuard<'_, List> {
        self.list.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl List {
    fn check(&self, user: &UserId, now_ms: u64) -> Result<(), Refusal> {
        let suspension = self.users.get(user);
        match suspension.filter(|it| it.until_ms.is_none_or(|until_ms| now_ms < until_ms)) {
            Some(Suspension { reason, .. }) => {
                Err(Refusal::new(ErrorCode::Forbidden, format!("you are suspended: {reason}")))
            }
            None => Ok(()),
        }
    }
}

/// None: the list still has the version `known`.
async fn fetch(
    shared: &Shared,
    tenant: &TenantId,
    known: Option<u64>,
) -> Result<Option<List>, Refusal> {
    let query = known.map(|version| format!("known={version}")).unwrap_or_default();
    let head = CallHead { query, ..CallHead::new(SERVICE, "poll_suspensions", tenant.clone()) };
    let body = calls::body(Bytes::new());
    let mut response = calls::call(&shared.world, &shared.route.mesh, head, body).await?;
    if response.status == StatusCode::NO_CONTENT {
        return Ok(None);
    }
    let list = calls::read(&mut response.body, LIST_BYTES_MAX).await?;
    serde_json::from_slice(&list).map_err(|_| frame::internal())
}
