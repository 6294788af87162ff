//! Outgoing webhooks: committed changes are delivered as signed POSTs, at least once and in order.
//!
//! The [`dispatcher`] matches a shard's log against the [`subscriptions`]. For each subscription
//! and conversation with events, it starts a [`delivery`], which first stores its own [`cursor`].
//! The shard's cursor may then advance, because the delivery reads the conversation's changes
//! with its own [`reader`].
//! It posts each [`event`] with a [`signature`] until the [`retry`] policy considers it
//! delivered or adds it to the [`dead_letters`]. Events that belong to no conversation wait as
//! [`notices`], which an [`announcer`] posts. [`health`] reports errors and lag, and [`recovery`]
//! skips and resends events.

mod announcer;
pub(crate) mod api;
mod cursor;
mod dead_letters;
mod delivery;
mod dispatcher;
mod event;
mod health;
mod notices;
mod reader;
mod recovery;
mod resume;
mod retry;
mod roles;
pub(crate) mod signature;
mod subscriptions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use service::pools::{Capacity, UserPermit, UserPool, queue};
use service::{EgressError, ServiceContext, UrlSource};
use tasks::Backoff;
use tasks::clock::unix_time;
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::accounts::{Accounts, Standing};
use crate::{Config, not_found};
pub(crate) use dispatcher::Dispatcher;
use health::Health;
use retry::{Attempt, Policy};
use subscriptions::{State, Subscription, Subscriptions};

/// The changes that a node buffers in their original form. Further changes are delivered as they
/// appear in history.
const ORIGINALS: Capacity = Capacity::new(1_024).per_user(256);
/// The deliveries of a node that are reading or posting. An evicted one retries later.
const DELIVERIES: Capacity = Capacity::new(2_048).per_user(256);
/// The test events of a node that are waiting for a response.
const TESTS: Capacity = Capacity::new(128).per_tenant(64).per_user(4);
/// Backoff for retrying requests to the mesh.
const MESH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// State shared by the API handlers, dispatchers and deliveries of one node.
pub(crate) struct Outgoing {
    context: ServiceContext,
    policy: Policy,
    /// The lifetime of a tenant-wide subscription after its creator has presented the admin role.
    ttl_ms: u64,
    accounts: Arc<Accounts>,
    subscriptions: Subscriptions,
    health: Health,
    originals: UserPool,
    deliveries: UserPool,
    tests: UserPool,
}

impl Outgoing {
    pub(crate) fn new(context: ServiceContext, accounts: Arc<Accounts>, config: &Config) -> Self {
        Self {
            policy: Policy::new(config),
            ttl_ms: u64::from(config.tenant_subscription_ttl_s.get()) * 1_000,
            accounts,
            subscriptions: Subscriptions::new(context.clone()),
            health: Health::new(context.clone()),
            originals: queue::pool("hooks_originals", UserPool::reserving(ORIGINALS)),
            deliveries: queue::pool("hooks_deliveries", UserPool::evicting(DELIVERIES)),
            tests: queue::pool("hooks_tests", UserPool::evicting(TESTS)),
            context,
        }
    }

    fn zone(&self, tenant: &TenantId) -> Result<ZoneId, Refusal> {
        self.context
            .world
            .tenancy(tenant)
            .map(|tenant| tenant.zone)
            .ok_or_else(|| not_found("tenant"))
    }

    /// Returns the standing of a subscription's owner. Events are held back unless it is active.
    async fn standing(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        max_age: Duration,
    ) -> Result<Standing, Refusal> {
        if subscription.state == State::Demoted {
            return Ok(Standing::Demoted);
        }
        Box::pin(self.accounts.standing(tenant, &subscription.creator(), max_age)).await
    }

    /// Makes one delivery attempt, and abandons it if `slot` is evicted. The response body is never
    /// exposed.
    async fn attempt(
        &self,
        zone: ZoneId,
        subscription: &Subscription,
        id: &str,
        body: String,
        slot: &UserPermit,
    ) -> Attempt {
        let now_s = unix_time().as_secs();
        let request = http::Request::post(&subscription.url)
            .header("content-type", "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", now_s)
            .header("webhook-signature", subscription.secret.sign(id, now_s, &body))
            .body(Bytes::from(body));
        let Ok(request) = request else { return Attempt::Forbidden };
        let response = tokio::select! {
            biased;
            () = slot.evicted() => return Attempt::Unreachable,
            response = self.context.egress.send(zone, UrlSource::User, request) => response,
        };
        match response {
            Ok(response) => Attempt::Answered {
                status: response.status().as_u16(),
                retry_after: service::retry_after(response.headers()),
            },
            Err(EgressError::Refused(_)) => Attempt::Forbidden,
            Err(EgressError::Failed(_)) => Attempt::Unreachable,
        }
    }
}

/// Retries a request to the mesh until it succeeds or fails with a non-retryable error.
async fn retry_until_final<T, F>(request: impl FnMut() -> F) -> Result<T, Refusal>
where
    F: Future<Output = Result<T, Refusal>>,
{
    tasks::retry::forever(MESH_BACKOFF, |it: &Refusal| it.code.is_retryable(), request).await
}
