//! Rejects erased users. The edge [follows](super::follower) the additions to each tenant's list at
//! the compliance service.
//!
//! Any one region of the zone can respond from its ledger, so the loss of another region locks
//! nobody out. If no live node runs the service, any core reads the list from the store.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use shard_client::calls;
use tokio::time::{Instant, sleep, timeout};
use wire::client::close;
use wire::command::Refusal;
use wire::service::{CallHead, PolledList, STORED_LISTS};
use wire::{ConversationId, ErrorCode, NodeRole, Subject, TenantId, UserId};

use super::erased::{PendingUsers, TenantErasures};
use super::follower::{CALL_TIMEOUT, Source, Status, unavailable};
use super::{Auth, Followed};
use crate::env::Env;
use crate::outbox::Close;
use crate::problem::{erased, internal};

const SERVICE: &str = "compliance";
const LIST: PolledList = PolledList::Erasures;
/// Nobody is erased while the service is down, but a region's replica may still be catching up.
const STORED_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum time that a starting edge waits for the links that reveal which services run.
const LINK_WAIT: Duration = Duration::from_secs(3);
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(10);
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;
const RESTORING: Close =
    Close { code: close::GOING_AWAY, reason: "the tenant's data is being restored" };

#[derive(Deserialize)]
struct Page {
    cursor: String,
    subjects: Vec<Subject>,
    #[serde(default)]
    more: bool,
    #[serde(default)]
    restoring: bool,
    #[serde(default)]
    pending: Pending,
    /// The time since the node last refreshed `pending`.
    age: Option<Duration>,
    /// The time of the last restore, or 0 if the node knows of none.
    #[serde(default)]
    restored_ms: u64,
    #[serde(default)]
    lost_periods: Vec<(u64, u64)>,
}

/// The targets of all erasures that are in their grace period.
#[derive(Default, Deserialize)]
struct Pending {
    ver: u64,
    subjects: HashSet<Subject>,
    conversations: HashSet<ConversationId>,
}

impl Auth {
    /// Checks a request whose zone has been verified. `user` is `None` if it has no token.
    ///
    /// # Errors
    /// `erased`, or `home_unavailable` while the tenant's erasures are unknown or not yet applied
    /// to restored data.
    pub(crate) async fn check_erasure(
        self: &Arc<Self>,
        tenant: &TenantId,
        user: Option<&UserId>,
    ) -> Result<(), Refusal> {
        let is_erased = || user.is_some_and(|user| self.erased.rejects_user(tenant, user));
        let list = self.erased.of(tenant);
        if list.follower.touch() == Status::Idle {
            Box::pin(self.follow_erasures(tenant, &list)).await;
        }
        list.follower.loaded(LIST, || is_erased() || self.erased.rejects_tenant(tenant)).await?;
        if self.erased.rejects_tenant(tenant) {
            let message = "this tenant has been erased, or is closed for a pending erasure";
            return Err(Refusal::new(ErrorCode::Erased, message));
        }
        if is_erased() { Err(erased()) } else { Ok(()) }
    }

    /// Reads the additions to a tenant's list. Returns whether its data is being restored.
    pub(crate) async fn refresh_erasures(&self, tenant: &TenantId) -> Result<bool, Refusal> {
        self.poll_erasures(SERVICE, tenant, None).await
    }

    /// Like [`Self::refresh_erasures`], but the service must not respond from its cache.
    pub(crate) async fn reload_erasures(&self, tenant: &TenantId) -> Result<bool, Refusal> {
        self.poll_erasures(SERVICE, tenant, Some("fresh=true")).await
    }

    async fn poll_erasures(
        &self,
        service: &str,
        tenant: &TenantId,
        option: Option<&str>,
    ) -> Result<bool, Refusal> {
        let list = self.erased.of(tenant);
        loop {
            let cursor = list.cursor.lock().clone().filter(|cursor| !cursor.is_empty());
            let cursor = cursor.map(|cursor| format!("cursor={cursor}"));
            let query = Vec::from_iter(cursor.as_deref().into_iter().chain(option)).join("&");
            let head = CallHead::new(service, "erasure.poll", tenant.clone());
            let head = CallHead { query, ..head };
            let sent_at = Instant::now();
            let call =
                calls::call(&self.env.world, &self.env.mesh, head, calls::body(Bytes::new()));
            let mut response =
                timeout(CALL_TIMEOUT, Box::pin(call)).await.map_err(|_| unavailable(LIST))??;
            if response.status == StatusCode::NO_CONTENT {
                return Ok(false);
            }
            let page = calls::read(&mut response.body, PAGE_BYTES_MAX).await?;
            let page: Page = serde_json::from_slice(&page).map_err(|_| internal())?;
            list.reset_if_restored(page.restored_ms, &page.subjects);
            list.lost_periods.write().extend(page.lost_periods.iter().copied());
            self.erased.extend(tenant, &page.subjects);
            let current_at = page.age.and_then(|age| sent_at.checked_sub(age));
            // Without the new cursor, the next poll returns the ignored list again.
            if self.set_pending(tenant, &list, page.pending, current_at) || page.more {
                *list.cursor.lock() = Some(page.cursor);
            }
            if !page.more {
                return Ok(page.restoring);
            }
        }
    }

    /// Returns whether the new list was applied.
    fn set_pending(
        &self,
        tenant: &TenantId,
        list: &TenantErasures,
        new: Pending,
        current_at: Option<Instant>,
    ) -> bool {
        let Pending { ver, subjects, conversations } = new;
        let mut known = list.pending.write();
        if !known.is_replaced_by(ver, current_at) {
            return false;
        }
        let has_grown = !subjects.is_subset(&known.subjects);
        *known = PendingUsers { ver, subjects, received_at: Some(Instant::now()) };
        self.env.read_only.write().insert(tenant.clone(), conversations);
        if has_grown {
            self.erased.added.notify_one();
        }
        true
    }

    async fn follow_erasures(self: &Arc<Self>, tenant: &TenantId, list: &Arc<TenantErasures>) {
        while !is_offered(&self.env, tenant) && is_connecting(&self.env) {
            sleep(LINK_POLL_INTERVAL).await;
        }
        let has_source = is_offered(&self.env, tenant) || !self.env.lacks_stored_lists(tenant);
        if has_source && list.follower.claim() {
            let followed = Followed::new(self, tenant);
            let list = list.clone();
            self.env.tasks.spawn_until_stop("erasures", async move {
                let mut source = Erasures { of: followed.clone(), stored_at: Instant::now() };
                list.follower.run(LIST, &mut source, &followed).await;
            });
        }
    }
}

struct Erasures {
    of: Followed,
    /// When the list was last read from the store.
    stored_at: Instant,
}

#[boxed_async]
impl Source for Erasures {
    async fn poll(&mut self, status: Status, _starts_round: bool) -> Result<Status, Refusal> {
        let Followed { auth, tenant } = &self.of;
        match status {
            Status::Stored if self.stored_at.elapsed() < STORED_INTERVAL => Ok(Status::Stored),
            Status::Stored => self.poll_store().await,
            Status::Idle | Status::Loading if !self.has_service() => self.poll_store().await,
            Status::Restoring => {
                // The waiting requests must meet the revocations that the restore has repeated.
                let has_ended =
                    !auth.refresh_erasures(tenant).await? && auth.refresh_revocations(tenant).await;
                Ok(if has_ended { Status::Current } else { Status::Restoring })
            }
            Status::Idle | Status::Loading | Status::Current => {
                if !auth.refresh_erasures(tenant).await? {
                    return Ok(Status::Current);
                }
                // The status comes first, so that a client that reconnects at once has to wait.
                auth.erased.of(tenant).follower.mark_restoring();
                self.of.sessions().for_each(|session| session.outbox.close(RESTORING));
                Ok(Status::Restoring)
            }
        }
    }

    fn has_service(&self) -> bool {
        is_offered(&self.of.auth.env, &self.of.tenant)
    }
}

impl Erasures {
    async fn poll_store(&mut self) -> Result<Status, Refusal> {
        let Followed { auth, tenant } = &self.of;
        if auth.env.lacks_stored_lists(tenant) {
            return Ok(Status::Idle);
        }
        self.stored_at = Instant::now();
        *auth.erased.of(tenant).cursor.lock() = None;
        auth.poll_erasures(STORED_LISTS, tenant, None).await.map(|_| Status::Stored)
    }
}

/// Returns whether a live node of the tenant's zone runs the service.
fn is_offered(env: &Env, tenant: &TenantId) -> bool {
    let Some(zone) = env.world.zone_of(tenant) else { return false };
    let members = env.mesh.membership().borrow().clone();
    let mut nodes = members.nodes.keys().filter(|node| node.role != NodeRole::Edge);
    // A node behind a relay does not announce its services. Assume that it is like the others.
    calls::is_offered(&env.mesh, SERVICE)
        && nodes.any(|node| {
            zone.regions.contains(&node.region) && env.mesh.offers(node, SERVICE) != Some(false)
        })
}

/// Returns whether the edge has just started and has not heard from all cores and workers yet.
fn is_connecting(env: &Env) -> bool {
    if env.started.elapsed() >= LINK_WAIT {
        return false;
    }
    let members = env.mesh.membership().borrow().clone();
    let peers = env.mesh.links().into_iter().map(|link| link.peer);
    peers.filter(|peer| peer.role != NodeRole::Edge).any(|peer| {
        env.mesh.offers(&peer, SERVICE).is_none_or(|offers| offers && !members.is_alive(&peer))
    })
}
