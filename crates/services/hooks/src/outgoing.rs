//! Outgoing webhooks: committed changes become signed POSTs, at least once and in order.
//!
//! The [`dispatcher`] matches a shard's log against the [`subscriptions`]. For each subscription and
//! conversation with events it starts a [`delivery`], which first stores its [`cursor`]. From then on
//! the shard's cursor may pass: the delivery reads the conversation's changes itself. It posts each
//! [`event`] with a [`signature`] until [`retry`] calls it done, or one of the [`dead_letters`].

pub(crate) mod api;
mod cursor;
mod dead_letters;
mod delivery;
mod dispatcher;
mod event;
mod retry;
mod signature;
mod subscriptions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use service::{Chosen, EgressError, Site};
use tasks::Backoff;
use tasks::clock::unix_time;
use tokio::sync::Semaphore;
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::suspended::Suspended;
use crate::{Config, not_found};
pub(crate) use dispatcher::Dispatcher;
use retry::{Attempt, Policy};
use subscriptions::{Subscription, Subscriptions};

/// Changes that a node holds as they were committed. Further ones are sent as history has them.
const ORIGINALS_MAX: usize = 1_024;
/// Pauses while the mesh does not answer.
const MESH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// What the routes, dispatchers and deliveries of one node share.
pub(crate) struct Outgoing {
    site: Site,
    policy: Policy,
    suspended: Suspended,
    subscriptions: Subscriptions,
    originals: Arc<Semaphore>,
}

impl Outgoing {
    pub(crate) fn new(site: Site, config: &Config) -> Self {
        Self {
            policy: Policy::new(config),
            suspended: Suspended::new(site.clone()),
            subscriptions: Subscriptions::new(site.clone()),
            originals: Arc::new(Semaphore::new(ORIGINALS_MAX)),
            site,
        }
    }

    fn zone(&self, tenant: &TenantId) -> Result<ZoneId, Refusal> {
        self.site.world.tenancy(tenant).map(|tenant| tenant.zone).ok_or_else(|| not_found("tenant"))
    }

    /// Posts a body once. The body of the answer is shown to nobody.
    async fn attempt(&self, zone: ZoneId, to: &Subscription, id: &str, body: String) -> Attempt {
        let now_s = unix_time().as_secs();
        let request = http::Request::post(&to.url)
            .header("content-type", "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", now_s)
            .header("webhook-signature", to.secret.sign(id, now_s, &body))
            .body(Bytes::from(body));
        let Ok(request) = request else { return Attempt::Forbidden };
        match self.site.egress.send(zone, Chosen::ByUser, request).await {
            Ok(response) => Attempt::Answered {
                status: response.status().as_u16(),
                retry_after: service::retry_after(response.headers()),
            },
            Err(EgressError::Refused(_)) => Attempt::Forbidden,
            Err(EgressError::Failed(_)) => Attempt::Unreachable,
        }
    }
}

/// Repeats a request to the mesh until its answer is final.
async fn until_answered<T, F>(request: impl FnMut() -> F) -> Result<T, Refusal>
where
    F: Future<Output = Result<T, Refusal>>,
{
    tasks::retry::forever(MESH_BACKOFF, |it: &Refusal| it.code.is_retryable(), request).await
}
