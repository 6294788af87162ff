//! The progress of a tenant's [replay](crate::replay). Jobs that destroy data wait for it, because a
//! restored store may lack the hold, cancellation or policy that forbids their work.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use service::losses::{self, Loss};
use tokio::sync::watch;
use wire::change::{Change, Event, UserEvent};
use wire::command::Refusal;
use wire::{ConversationId, ConversationKind, Era, ErrorCode, TenantId, ZoneId};

use crate::{Shared, jobs};

pub(crate) const TABLE: &str = "restore";
pub(crate) const KEY: &str = "progress";
/// Holds the decisions about users whom the restored store does not know yet, as `STREAM/TOPIC`.
pub(crate) const DEFERRED_TABLE: &str = "restore-deferred";
/// The prefix of the keys in that table that list the streams whose users have appeared.
pub(crate) const DUE_PREFIX: &str = "due/";
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The time of the last restore or loss whose replay is complete.
    pub(crate) restored_ms: u64,
    /// Present from the start of a replay to its end.
    pub(crate) lease: Option<Lease>,
    /// For each restore, the time of its backup and its own time. Edges that cannot reach this
    /// service need them to refuse the tokens of lost logins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lost_periods: Vec<(u64, u64)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) node: String,
    pub(crate) until_ms: u64,
}

impl Progress {
    pub(crate) async fn load(shared: &Shared, tenant: &TenantId) -> Result<Self, Refusal> {
        Ok(shared.context.table(tenant, TABLE).get(KEY).await?.unwrap_or_default())
    }
}

/// The tenants for which this node's ledger may have a restore that is not replayed yet.
#[derive(Default)]
pub(crate) struct Unchecked(watch::Sender<Selection>);

#[derive(Default)]
struct Selection {
    /// The zones whose ledger has not been listed yet. All their tenants are selected.
    zones: HashSet<ZoneId>,
    /// Those of `zones` whose ledger is in a bucket that is down.
    unreachable: HashSet<ZoneId>,
    tenants: HashSet<TenantId>,
}

impl Selection {
    fn has_zone_of(&self, shared: &Shared, tenant: &TenantId) -> bool {
        shared.context.world.tenancy(tenant).is_some_and(|it| self.zones.contains(&it.zone))
    }

    fn contains(&self, shared: &Shared, tenant: &TenantId) -> bool {
        self.tenants.contains(tenant) || self.has_zone_of(shared, tenant)
    }
}

impl Unchecked {
    pub(crate) fn insert_zone(&self, zone: ZoneId) {
        self.0.send_if_modified(|all| all.zones.insert(zone));
    }

    pub(crate) fn set_unreachable(&self, zone: ZoneId) {
        self.0.send_if_modified(|all| all.unreachable.insert(zone));
    }

    /// Replaces a zone with some of its tenants.
    pub(crate) fn narrow(&self, zone: ZoneId, tenants: &[TenantId]) {
        self.0.send_modify(|all| {
            all.zones.remove(&zone);
            all.unreachable.remove(&zone);
            all.tenants.extend(tenants.iter().cloned());
        });
    }

    pub(crate) fn remove(&self, tenant: &TenantId) {
        self.0.send_if_modified(|all| all.tenants.remove(tenant));
    }
}

pub(crate) fn is_unchecked(shared: &Shared, tenant: &TenantId) -> bool {
    shared.restores.0.borrow().contains(shared, tenant)
}

/// Returns whether this node has yet to find out if the tenant needs any check.
pub(crate) fn is_zone_unchecked(shared: &Shared, tenant: &TenantId) -> bool {
    shared.restores.0.borrow().has_zone_of(shared, tenant)
}

/// Returns whether that is because of an outage of the ledger's bucket.
pub(crate) fn is_ledger_unreachable(shared: &Shared, tenant: &TenantId) -> bool {
    let zone = shared.context.world.zone_of(tenant);
    zone.is_some_and(|zone| shared.restores.0.borrow().unreachable.contains(&zone.id))
}

/// Waits until every restore in this node's ledger is replayed.
pub(crate) async fn checked(shared: &Shared, tenant: &TenantId) {
    _ = shared.restores.0.subscribe().wait_for(|all| !all.contains(shared, tenant)).await;
}

/// Like [`checked`], and also waits for a replay that only another node's ledger has caused.
/// Returns whether the tenant has ever had a restore or a loss.
#[boxed_async]
pub(crate) async fn replayed(shared: &Shared, tenant: &TenantId) -> Result<bool, Refusal> {
    checked(shared, tenant).await;
    loop {
        let progress = Progress::load(shared, tenant).await?;
        if progress.lease.is_none() {
            return Ok(progress.restored_ms > 0);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a tenant's accepted losses, including one that its replay has yet to record.
#[boxed_async]
pub(crate) async fn losses(shared: &Shared, tenant: &TenantId) -> Result<Vec<Loss>, Refusal> {
    let mut losses = losses::list(&shared.context, tenant).await?;
    let accepted_ms = shared.config.losses.get(tenant).copied();
    losses.extend(accepted_ms.map(|accepted_ms| Loss { conversation: None, accepted_ms }));
    Ok(losses)
}

/// Fails until the other services can know of the zone's losses, which the replays record.
pub(crate) fn check_losses_recorded(shared: &Shared, zone: ZoneId) -> Result<(), Refusal> {
    let is_in_zone =
        |tenant| shared.context.world.tenancy(tenant).is_some_and(|it| it.zone == zone);
    if shared.config.losses.keys().any(|it| is_in_zone(it) && is_unchecked(shared, it)) {
        let message = "the decisions that followed a loss are still being repeated";
        return Err(Refusal::new(ErrorCode::HomeUnavailable, message));
    }
    Ok(())
}

/// If a change may be the first trace of a user in a restored zone, returns a conversation that
/// names their tenant.
pub(crate) fn arrival(change: &Change) -> Option<ConversationId> {
    if change.conversation.kind != ConversationKind::User || Era::of(change.epoch) == Era(0) {
        return None;
    }
    if let Event::User(UserEvent::Joined(joined)) = &change.event {
        return (change.ver == 1).then_some(joined.conversation);
    }
    matches!(change.event, Event::Created(_)).then_some(change.conversation)
}

/// If a change erases a user of whom a restored zone has no trace, returns their stream.
pub(crate) fn unknown_erasure(change: &Change) -> Option<ConversationId> {
    let is_first = change.conversation.kind == ConversationKind::User && change.ver == 1;
    (is_first && Era::of(change.epoch) > Era(0) && matches!(change.event, Event::Closed(_)))
        .then_some(change.conversation)
}

/// Marks a user's deferred decisions as due. `known` is a conversation that names their tenant.
pub(crate) async fn on_arrival(
    shared: Arc<Shared>,
    stream: ConversationId,
    known: ConversationId,
) -> Result<(), Refusal> {
    let tenant = shared.context.tenant_of_chat(known).await?;
    jobs::retry(&shared, DEFERRED_TABLE, &tenant, || mark_due(&shared, &tenant, stream)).await;
    Ok(())
}

#[boxed_async]
pub(crate) async fn mark_due(
    shared: &Shared,
    tenant: &TenantId,
    stream: ConversationId,
) -> Result<(), Refusal> {
    let table = shared.context.table(tenant, DEFERRED_TABLE);
    if table.page::<IgnoredAny>(&format!("{stream}/"), None, 1).await?.is_empty() {
        return Ok(());
    }
    table.put(&format!("{DUE_PREFIX}{stream}"), &stream).await
}
