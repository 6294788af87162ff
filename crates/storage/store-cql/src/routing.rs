//! Request routing: the consistency level and the coordinators of each operation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use scylla::client::execution_profile::{
    ExecutionProfile, ExecutionProfileBuilder, ExecutionProfileHandle,
};
use scylla::cluster::Node;
use scylla::policies::load_balancing::{DefaultPolicy, LoadBalancingPolicy};
use scylla::policies::load_balancing::{NodeIdentifier, SingleTargetLoadBalancingPolicy};
use scylla::policies::retry::FallthroughRetryPolicy;
use scylla::statement::{Consistency, SerialConsistency};
use store::contract::StoreError;
use tokio::time::Instant;
use wire::{Durability, RegionId, ShardId, ZoneId};

use super::ScyllaOptions;
use super::speculation::Speculation;

/// Client-side timeout of one request. The servers time out after 2 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of schema changes, which wait for every server.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A request waits only for requests in the same lane.
#[derive(Clone, Copy)]
pub(super) struct Lane {
    pub(super) traffic: Traffic,
    pub(super) crosses_regions: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Traffic {
    /// Logs, fences, progress marks and core leases, on which commits and takeovers depend.
    Commit,
    /// Reads and writes of projection rows.
    Rows,
    /// The Paxos rounds of shard leases. Each zone has its own lane for them.
    Leases,
}

/// The driver's execution profiles, which select the coordinators and the consistency level.
pub(super) struct Profiles {
    /// For schema operations. This is the session's default.
    pub(super) admin: ExecutionProfileHandle,
    quorum: Speculative,
    /// For single-region shards, by the region that stores the shard.
    local: HashMap<RegionId, Speculative>,
    /// For conditional writes.
    pub(super) conditional: ExecutionProfileHandle,
    /// For the serial reads that resolve conditional writes.
    pub(super) serial: ExecutionProfileHandle,
}

/// A profile with its own speculative execution policy.
type Speculative = (ExecutionProfileHandle, Arc<Speculation>);

impl Profiles {
    pub(super) fn new(options: &ScyllaOptions) -> Self {
        let local_dc = options.datacenter(options.region).expect("the options were validated");
        let builder = |datacenter: &str, failover: bool, consistency: Consistency| {
            ExecutionProfile::builder()
                .load_balancing_policy(
                    DefaultPolicy::builder()
                        .prefer_datacenter(datacenter.to_owned())
                        .permit_dc_failover(failover)
                        .build(),
                )
                .consistency(consistency)
                // The driver's default is LOCAL_SERIAL, under which two datacenters could both
                // apply a conditional write.
                .serial_consistency(Some(SerialConsistency::Serial))
                .retry_policy(Arc::new(FallthroughRetryPolicy::new()))
                .request_timeout(Some(REQUEST_TIMEOUT))
        };
        let labeled = |label: &str, profile: ExecutionProfile| {
            profile.into_handle_with_label(label.to_owned())
        };
        let speculative = |label: &str, builder: ExecutionProfileBuilder| {
            let speculation = Arc::<Speculation>::default();
            let builder = builder.speculative_execution_policy(Some(speculation.clone()));
            (labeled(label, builder.build()), speculation)
        };
        let local = options.datacenters.iter().map(|(region, datacenter)| {
            (*region, speculative("local", builder(datacenter, false, Consistency::LocalQuorum)))
        });
        Self {
            admin: labeled(
                "admin",
                builder(local_dc, true, Consistency::Quorum)
                    .request_timeout(Some(ADMIN_TIMEOUT))
                    .build(),
            ),
            quorum: speculative("quorum", builder(local_dc, true, Consistency::Quorum)),
            local: local.collect(),
            conditional: labeled(
                "conditional",
                builder(local_dc, true, Consistency::Quorum).build(),
            ),
            serial: labeled("serial", builder(local_dc, true, Consistency::Serial).build()),
        }
    }
}

/// Returns a policy that makes this server the only coordinator.
pub(super) fn only(node: &Arc<Node>) -> Arc<dyn LoadBalancingPolicy> {
    SingleTargetLoadBalancingPolicy::new(NodeIdentifier::Node(Arc::clone(node)), None)
}

/// The execution profile and quorum size of one request.
#[derive(Clone)]
pub(super) struct Routing {
    pub(super) profile: ExecutionProfileHandle,
    pub(super) zone: ZoneId,
    /// Number of replicas that must respond.
    pub(super) needed: usize,
    /// The region of those replicas, or `None` for a quorum of the whole zone.
    pub(super) region: Option<RegionId>,
    pub(super) lane: Lane,
    /// `None` if the profile has no speculative execution.
    pub(super) speculation: Option<Arc<Speculation>>,
}

impl Routing {
    /// Moves the request to the lane for projection rows.
    pub(super) fn for_rows(mut self) -> Self {
        self.lane.traffic = Traffic::Rows;
        self
    }

    /// Moves the request to the lane for shard leases.
    pub(super) fn for_leases(mut self) -> Self {
        self.lane.traffic = Traffic::Leases;
        self
    }

    pub(super) fn record_success(&self, started: Instant) {
        if let Some(speculation) = &self.speculation {
            speculation.record(started);
        }
    }
}

/// Returns the routing for a shard at the quorum of `durability`. That is the shard's own
/// durability, or single-region to access only one region's replicas. Single-region requests go to
/// the region `target_region`.
///
/// # Errors
/// Returns [`StoreError::NotInZone`] if a region is outside the zone. Only this function and
/// [`conditional`] make this check, and every request passes through one of them.
pub(super) fn for_shard(
    options: &ScyllaOptions,
    profiles: &Profiles,
    shard: ShardId,
    durability: Durability,
    target_region: RegionId,
) -> Result<Routing, StoreError> {
    let zone = shard.zone;
    let regions = regions_of_zone(options, zone, shard.home)?;
    let ((profile, speculation), copies) = match durability {
        Durability::MultiRegion => (&profiles.quorum, regions.len() * options.replication_factor),
        Durability::Region if regions.contains(&target_region) => (
            profiles.local.get(&target_region).expect("the options were validated"),
            options.replication_factor,
        ),
        Durability::Region => return Err(StoreError::NotInZone { region: target_region, zone }),
    };
    let region = (durability == Durability::Region).then_some(target_region);
    Ok(Routing {
        profile: profile.clone(),
        zone,
        needed: copies / 2 + 1,
        region,
        lane: Lane { traffic: Traffic::Commit, crosses_regions: region != Some(options.region) },
        speculation: Some(Arc::clone(speculation)),
    })
}

/// Returns the routing for a conditional write that refers to the region `data_region`, regardless
/// of durability.
///
/// # Errors
/// Same as [`for_shard`].
pub(super) fn conditional(
    options: &ScyllaOptions,
    profiles: &Profiles,
    zone: ZoneId,
    data_region: RegionId,
) -> Result<Routing, StoreError> {
    let copies = regions_of_zone(options, zone, data_region)?.len() * options.replication_factor;
    Ok(Routing {
        profile: profiles.conditional.clone(),
        zone,
        needed: copies / 2 + 1,
        region: None,
        lane: Lane { traffic: Traffic::Commit, crosses_regions: true },
        speculation: None,
    })
}

/// Returns the regions of the zone, after checking that they include the handle's region and the
/// region `data_region`, which the row refers to, unless that is retired.
fn regions_of_zone(
    options: &ScyllaOptions,
    zone: ZoneId,
    data_region: RegionId,
) -> Result<&[RegionId], StoreError> {
    let regions = options.zone(zone).filter(|regions| regions.contains(&options.region));
    match regions {
        Some(regions)
            if regions.contains(&data_region) || options.retired.contains(&data_region) =>
        {
            Ok(regions)
        }
        _ => Err(StoreError::NotInZone { region: options.region, zone }),
    }
}
