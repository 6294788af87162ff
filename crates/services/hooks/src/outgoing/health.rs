//! The last error and the lag of each subscription. Deliveries run on many nodes, so both are read
//! from tables: the errors from their own, and the lag from the cursors and the queued notices.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use service::{Cache, ServiceContext, Table};
use tasks::clock::unix_ms;
use wire::TenantId;
use wire::command::Refusal;

use super::cursor::Cursor;
use super::notices::{Queue, Stage};
use super::retry::Attempt;
use super::subscriptions::{SUBSCRIPTIONS_PER_LIST, Subscription};
use crate::names;

/// A node stores a subscription's repeated error at most this often.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// A report reads whole tables, so the requests of a tenant share it for this long.
const REPORT_TTL: Duration = Duration::from_millis(500);
const SUBSCRIPTIONS_CACHED: usize = 4_096;
const TENANTS_CACHED: usize = 64;

/// A failed attempt to deliver an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct DeliveryError {
    /// When the attempt failed, in Unix milliseconds.
    pub(super) failed_ms: u64,
    /// The receiver's HTTP status, or null if there was no response.
    pub(super) status: Option<u16>,
    /// The cause of the failure: `status`, `unreachable` or `address_forbidden`.
    pub(super) error: String,
}

impl DeliveryError {
    /// Returns the cause of a dead letter that no attempt has produced.
    pub(super) fn unattempted(error: &str) -> Self {
        Self { failed_ms: unix_ms(), status: None, error: error.to_owned() }
    }

    /// Returns `None` if the attempt has succeeded.
    pub(super) fn of(attempt: Attempt) -> Option<Self> {
        Some(Self {
            failed_ms: unix_ms(),
            status: attempt.status(),
            error: attempt.error()?.to_owned(),
        })
    }
}

/// A table entry: the errors of one user's subscriptions with their ids, newest first.
type Errors = Vec<(String, DeliveryError)>;

/// The health of a tenant's subscriptions, by id.
pub(super) struct Report {
    pub(super) errors: HashMap<String, DeliveryError>,
    /// The time of the oldest undelivered event.
    pub(super) oldest_ms: HashMap<String, u64>,
}

pub(super) struct Health {
    context: ServiceContext,
    /// The status that this node last stored for each subscription.
    recorded: Cache<String, Option<u16>>,
    reports: Cache<(TenantId, Vec<String>), Arc<Report>>,
}

impl Health {
    pub(super) fn new(context: ServiceContext) -> Self {
        let recorded = Cache::new(SUBSCRIPTIONS_CACHED, REPEAT_INTERVAL);
        Self { context, recorded, reports: Cache::new(TENANTS_CACHED, REPORT_TTL) }
    }

    /// Stores the attempt as the subscription's last error if it failed.
    pub(super) async fn record(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        attempt: Attempt,
    ) {
        let Some(error) = DeliveryError::of(attempt) else { return };
        let status = error.status;
        let store =
            Box::pin(async { self.set(tenant, subscription, Some(error)).await.map(|()| status) });
        let stored = self.recorded.get_matching(subscription.id.clone(), |it| *it == status, store);
        // An unavailable table must not stall deliveries. The next failure is stored instead.
        let _ = tokio::time::timeout(REPEAT_INTERVAL, stored).await;
    }

    pub(super) async fn clear(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
    ) -> Result<(), Refusal> {
        self.set(tenant, subscription, None).await
    }

    /// Covers all subscriptions to conversations, and the tenant-wide ones with these ids.
    pub(super) async fn report(
        &self,
        tenant: &TenantId,
        tenant_wide: &[String],
    ) -> Result<Arc<Report>, Refusal> {
        self.reports
            .get((tenant.clone(), tenant_wide.to_vec()), Box::pin(self.read(tenant, tenant_wide)))
            .await
    }

    async fn read(
        &self,
        tenant: &TenantId,
        tenant_wide: &[String],
    ) -> Result<Arc<Report>, Refusal> {
        let with_notices = !tenant_wide.is_empty();
        let (context, table) = (&self.context, self.table(tenant));
        let queued = |queue: Queue| async move {
            if with_notices { queue.list(context, tenant).await } else { Ok(Vec::new()) }
        };
        let (errors, cursors, erasures, digests) = tokio::try_join!(
            Box::pin(table.list::<Errors>("")),
            Box::pin(Cursor::all(context, tenant, tenant_wide)),
            Box::pin(queued(Queue::Erasures)),
            Box::pin(queued(Queue::Digests)),
        )?;
        let events = cursors.into_iter().filter_map(|it| Some((it.subscription, it.pending_ms?)));
        let notices = erasures.into_iter().chain(digests).filter(|it| it.stage != Stage::Dead);
        let notices = notices.map(|it| (it.subscription, it.ts_ms));
        let mut oldest_ms = HashMap::<String, u64>::new();
        for (subscription, ts_ms) in events.chain(notices) {
            let oldest = oldest_ms.entry(subscription).or_insert(ts_ms);
            *oldest = ts_ms.min(*oldest);
        }
        let errors = errors.into_iter().flat_map(|(_, errors)| errors).collect();
        Ok(Arc::new(Report { errors, oldest_ms }))
    }

    async fn set(
        &self,
        tenant: &TenantId,
        subscription: &Subscription,
        error: Option<DeliveryError>,
    ) -> Result<(), Refusal> {
        let update = |stored: Option<Errors>| {
            let own = error.clone().map(|error| (subscription.id.clone(), error));
            let others = stored.into_iter().flatten().filter(|(id, _)| *id != subscription.id);
            let errors: Errors =
                own.into_iter().chain(others).take(SUBSCRIPTIONS_PER_LIST).collect();
            Ok((!errors.is_empty()).then_some(errors))
        };
        self.table(tenant).update(&names::hash(&subscription.list()), update).await.map(drop)
    }

    fn table(&self, tenant: &TenantId) -> Table {
        self.context.table(tenant, "hooks/errors")
    }
}
