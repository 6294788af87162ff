//! Renews the timed lease of this process, with one task per zone that is independent of the
//! shards. Terms that acknowledge under the lease read its state from here. The rules are in
//! [`Renewal`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use conversation::shard::renewal::{LeaseGrant, LeaseRevoked, RenewalOp, RenewalResult};
use conversation::shard::{Incarnation, Nonce, Renewal, Timing};
use store::{CoreKey, Store, StoreError};
use tasks::Tasks;
use tokio::sync::watch;
use tokio::time::Instant;
use topology::World;
use topology::world::Zone;
use wire::{NodeId, NodeRole, ZoneId};

use crate::clock;

/// Delay before retrying an operation whose outcome is unknown.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Minimum interval between two warnings about failed renewals.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimedLease {
    /// The registered incarnation, unless it is known to be revoked.
    pub(crate) incarnation: Option<Incarnation>,
    /// The time until which this process may acknowledge.
    pub(crate) grant: Option<LeaseGrant>,
}

/// The timed leases of this process. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct LeaseRenewers {
    /// For each zone, whether shards may acknowledge under the lease, and the state of the lease.
    zones: Arc<HashMap<ZoneId, (bool, watch::Receiver<TimedLease>)>>,
}

impl LeaseRenewers {
    /// Registers a lease in every zone of the node's region that has other cores, because they may
    /// need to check whether this process is still running.
    pub(crate) fn start(
        world: &World,
        node: &NodeId,
        store: &Arc<dyn Store>,
        timing: Timing,
        tasks: &Tasks,
    ) -> Self {
        let zones = world.zones_of(node.region).filter(|zone| {
            let core = |other: &NodeId| {
                other.role == NodeRole::Core && zone.regions.contains(&other.region)
            };
            world.nodes().iter().any(|other| other != node && core(other))
        });
        let acks_under_lease = |zone: &Zone| zone.regions.len() > 1;
        let zones = zones.map(|zone| {
            let (lease_tx, lease) = watch::channel(TimedLease::default());
            let renewer = LeaseRenewer {
                zone: zone.id,
                node: node.clone(),
                store: store.clone(),
                timing,
                lease: lease_tx,
            };
            tasks.spawn("lease", renewer.run());
            (zone.id, (acks_under_lease(zone), lease))
        });
        Self { zones: Arc::new(zones.collect()) }
    }

    /// Returns the lease for a zone in which another region could take over shards, so that shards
    /// there may acknowledge under it. Returns `None` for other zones.
    pub(crate) fn for_zone(&self, zone: ZoneId) -> Option<watch::Receiver<TimedLease>> {
        self.zones.get(&zone).filter(|(by_lease, _)| *by_lease).map(|(_, lease)| lease.clone())
    }
}

struct LeaseRenewer {
    zone: ZoneId,
    node: NodeId,
    store: Arc<dyn Store>,
    timing: Timing,
    lease: watch::Sender<TimedLease>,
}

impl LeaseRenewer {
    /// Registers a lease and renews it until it is revoked, then starts a new incarnation. Returns
    /// when no shard needs the lease any more.
    async fn run(self) {
        let unused = self.lease.clone();
        tokio::select! {
            () = unused.closed() => {}
            () = self.renew_forever() => {}
        }
    }

    async fn renew_forever(self) {
        loop {
            let incarnation = Nonce(rand::random());
            let revoked = self.renew_until_revoked(incarnation).await;
            self.lease.send_replace(TimedLease::default());
            metrics::counter!("hearth_leases_lost_total").increment(1);
            tracing::warn!(
                zone = self.zone.0,
                %revoked,
                "timed lease was revoked, registering a new one"
            );
        }
    }

    async fn renew_until_revoked(&self, incarnation: Nonce) -> LeaseRevoked {
        let mut renewal = Renewal::new(incarnation, self.timing);
        let mut next_warning = Instant::now();
        loop {
            let next = match renewal.next(clock::now()) {
                Ok(next) => next,
                Err(revoked) => return revoked,
            };
            let result = match next {
                RenewalOp::Wait { until } => {
                    clock::until(until).await;
                    continue;
                }
                step => self.perform(step).await.unwrap_or_else(|error| {
                    if error != StoreError::Closed && Instant::now() >= next_warning {
                        next_warning = Instant::now() + WARNING_INTERVAL;
                        tracing::warn!(%error, zone = self.zone.0, "failed to renew the timed lease, retrying");
                    }
                    RenewalResult::Unknown
                }),
            };
            let unknown = result == RenewalResult::Unknown;
            if let Err(revoked) = renewal.on(result) {
                return revoked;
            }
            let incarnation = renewal
                .is_registered()
                .then_some(Incarnation { nonce: incarnation, timing: self.timing });
            let lease = TimedLease { incarnation, grant: renewal.grant() };
            self.lease.send_if_modified(|before| std::mem::replace(before, lease) != lease);
            if unknown {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }

    async fn perform(&self, step: RenewalOp) -> Result<RenewalResult, StoreError> {
        let Self { zone, node, store, .. } = self;
        Ok(match step {
            RenewalOp::Register { incarnation } => {
                RenewalResult::Cas(store.register_core(*zone, node, incarnation).await?)
            }
            RenewalOp::Beat { incarnation, from } => {
                RenewalResult::Cas(store.renew_core(*zone, node, incarnation, from).await?)
            }
            RenewalOp::Read { incarnation } => RenewalResult::Row(
                store.core_lease(CoreKey { zone: *zone, region: node.region, incarnation }).await?,
            ),
            RenewalOp::Wait { .. } => RenewalResult::Unknown,
        })
    }
}
