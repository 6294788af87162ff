//! Prevents an isolated core from taking shards from owners that are alive.
//!
//! A core that no peer can connect to, for example because its certificate is from another CA or a
//! firewall drops its datagrams, considers all other nodes dead. It can still reach the store, so
//! it would take one shard after another from healthy cores, which would then take them back. An
//! isolated core therefore ignores its view of the membership and relies on the store: every core
//! renews a lease there, and a lease that is not renewed for its full duration belongs to a core
//! that is effectively dead.
//!
//! This only delays claims. The takeover still determines who owns a shard.

use std::collections::HashMap;
use std::time::Duration;

use conversation::shard::{Beat, Lease, Nonce};
use tokio::time::Instant;
use topology::placement;
use wire::{NodeId, ShardId};

use super::{MEMBERSHIP_SETTLE_TIMEOUT, OwnershipOptions};
use crate::mutants;

/// Interval between checks of whether this core is still isolated.
const ISOLATION_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits while this core is isolated and the shard's owner may still be alive. Returns immediately
/// if no other core owns the shard, if this core is receiving packets from the owner or from enough
/// other nodes, or if the takeover itself waits for the owner's lease. Cancel safe.
///
/// `on_wait` is called with the owner if there is one to wait for.
pub(super) async fn wait_while_isolated(
    options: &OwnershipOptions,
    shard: ShardId,
    on_wait: impl Fn(NodeId),
) {
    let on_wait = &on_wait;
    wait_while_superseded(options, on_wait).await;
    if is_connected_to_zone(options, shard) {
        return;
    }
    let reconnected = async {
        while !is_connected_to_zone(options, shard) {
            tokio::time::sleep(ISOLATION_POLL_INTERVAL).await;
        }
        // The membership still has the verdicts that this core reached while it was isolated.
        tokio::time::sleep(MEMBERSHIP_SETTLE_TIMEOUT).await;
    };
    tokio::select! {
        () = reconnected => {}
        () = wait_for_lease_expiry(options, shard, on_wait) => {}
    }
}

/// Waits while all other nodes reject this process because a newer instance of the same node is
/// running. The store cannot distinguish the two, because they have the same node ID.
async fn wait_while_superseded(options: &OwnershipOptions, on_wait: &impl Fn(NodeId)) {
    let Some(reason) = options.mesh.superseded_reason() else { return };
    tracing::warn!(reason, "this process will not claim any shard");
    on_wait(options.node.clone());
    while options.mesh.superseded_reason().is_some() {
        tokio::time::sleep(poll_interval(options.limits.lease.claim_wait())).await;
    }
}

/// Returns whether this core sees enough of its zone to trust its view of the membership.
///
/// It counts the nodes from which packets are currently arriving, not those considered alive. An
/// isolated core declares its peers dead one by one, and the last remaining peer would make it
/// appear connected.
fn is_connected_to_zone(options: &OwnershipOptions, shard: ShardId) -> bool {
    if mutants::is_active("isolated-core-claims") {
        return true;
    }
    placement::is_connected_to_zone(
        &options.world,
        shard.zone,
        &options.node,
        &options.mesh.active_peers(),
    )
}

/// Returns once the owner has not renewed its leases for a full lease duration.
async fn wait_for_lease_expiry(
    options: &OwnershipOptions,
    shard: ShardId,
    on_wait: &impl Fn(NodeId),
) {
    let timing = options.limits.lease;
    let mut owner: Option<NodeId> = None;
    let mut last_renewals: HashMap<Nonce, Beat> = HashMap::new();
    let mut unchanged_since = Instant::now();
    loop {
        let Some(holder) = owner_to_wait_for(options, shard).await else { return };
        // An isolated core may not have declared the owner dead yet, or may not have taken that back.
        if options.mesh.active_peers().contains(&holder)
            && options.mesh.membership().borrow().is_alive(&holder)
        {
            return;
        }
        if owner.as_ref() != Some(&holder) {
            tracing::warn!(
                owner = %holder,
                "this core is too isolated to claim the shard, waiting for other nodes or \
                 for the owner's lease to expire"
            );
            metrics::counter!("hearth_claims_skipped_total").increment(1);
            on_wait(holder.clone());
            owner = Some(holder.clone());
            unchanged_since = Instant::now();
        }
        if let Ok(leases) = options.store.core_leases(shard.zone, holder.region).await {
            let active = leases.into_iter().filter(|lease| lease.node == holder && !lease.broken);
            let renewals: HashMap<_, _> =
                active.map(|lease| (lease.incarnation, lease.beat)).collect();
            if renewals != last_renewals {
                last_renewals = renewals;
                unchanged_since = Instant::now();
            } else if unchanged_since.elapsed() >= timing.claim_wait() {
                tracing::warn!(owner = %holder, "the owner's lease has expired, claiming the shard");
                return;
            }
        } else {
            // A failed read is no evidence that the owner is dead.
            unchanged_since = Instant::now();
        }
        tokio::time::sleep(poll_interval(timing.renew_interval())).await;
    }
}

fn poll_interval(renewal: Duration) -> Duration {
    renewal.min(Duration::from_secs(1))
}

/// Returns whether the takeover itself waits for the owner's lease to expire.
fn takeover_waits_for_lease(options: &OwnershipOptions, shard: ShardId, lease: &Lease) -> bool {
    lease.remote_term(shard.durability, options.node.region).is_some()
}

/// Returns the owner recorded in the store, unless it is this core, it has released the shard, or
/// the takeover waits for its lease anyway.
async fn owner_to_wait_for(options: &OwnershipOptions, shard: ShardId) -> Option<NodeId> {
    loop {
        match options.store.lease(shard).await {
            Ok(lease)
                if lease.released.is_some() || takeover_waits_for_lease(options, shard, &lease) =>
            {
                return None;
            }
            Ok(lease) => return lease.owner.filter(|owner| *owner != options.node),
            Err(_) => {
                tokio::time::sleep(poll_interval(options.limits.lease.renew_interval())).await
            }
        }
    }
}
