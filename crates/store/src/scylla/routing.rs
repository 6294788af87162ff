//! Request routing: the consistency level and the coordinators of each operation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use scylla::client::execution_profile::{ExecutionProfile, ExecutionProfileHandle};
use scylla::policies::load_balancing::DefaultPolicy;
use scylla::policies::retry::FallthroughRetryPolicy;
use scylla::policies::speculative_execution::SimpleSpeculativeExecutionPolicy;
use scylla::statement::{Consistency, SerialConsistency};
use wire::{Durability, RegionId, ShardId, ZoneId};

use super::ScyllaOptions;
use crate::contract::StoreError;

/// If a coordinator has not responded after this time, the request is also sent to another
/// coordinator.
pub(super) const SPECULATION_AFTER: Duration = Duration::from_millis(150);
/// Client-side timeout of one request. The servers time out after 2 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of schema changes, which wait for every server.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The driver's execution profiles, which select the coordinators and the consistency level.
pub(super) struct Profiles {
    /// For schema operations. This is the session's default.
    pub(super) admin: ExecutionProfileHandle,
    quorum: ExecutionProfileHandle,
    /// For single-region shards, by the region that stores the shard.
    local: HashMap<RegionId, ExecutionProfileHandle>,
    /// For conditional writes.
    pub(super) conditional: ExecutionProfileHandle,
    /// For the serial reads that resolve conditional writes.
    pub(super) serial: ExecutionProfileHandle,
}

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
        let speculation = Arc::new(SimpleSpeculativeExecutionPolicy {
            max_retry_count: 1,
            retry_interval: SPECULATION_AFTER,
        });
        let labeled = |label: &str, profile: ExecutionProfile| {
            profile.into_handle_with_label(label.to_owned())
        };
        let quorum = builder(local_dc, true, Consistency::Quorum)
            .speculative_execution_policy(Some(speculation.clone()));
        let local = options.datacenters.iter().map(|(region, datacenter)| {
            let local = builder(datacenter, false, Consistency::LocalQuorum)
                .speculative_execution_policy(Some(speculation.clone()));
            (*region, labeled("local", local.build()))
        });
        Self {
            admin: labeled(
                "admin",
                builder(local_dc, true, Consistency::Quorum)
                    .request_timeout(Some(ADMIN_TIMEOUT))
                    .build(),
            ),
            quorum: labeled("quorum", quorum.build()),
            local: local.collect(),
            conditional: labeled(
                "conditional",
                builder(local_dc, true, Consistency::Quorum).build(),
            ),
            serial: labeled("serial", builder(local_dc, true, Consistency::Serial).build()),
        }
    }
}

/// The execution profile and quorum size of one request.
#[derive(Clone)]
pub(super) struct Routing {
    pub(super) profile: ExecutionProfileHandle,
    pub(super) zone: ZoneId,
    /// Number of replicas that must respond.
    pub(super) needed: usize,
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
    (shard, durability): (ShardId, Durability),
    target_region: RegionId,
) -> Result<Routing, StoreError> {
    let zone = shard.zone;
    let regions = regions_of_zone(options, zone, shard.home)?;
    let (profile, copies) = match durability {
        Durability::MultiRegion => (&profiles.quorum, regions.len() * options.copies),
        Durability::Region if regions.contains(&target_region) => (
            profiles.local.get(&target_region).expect("the options were validated"),
            options.copies,
        ),
        Durability::Region => return Err(StoreError::NotInZone { region: target_region, zone }),
    };
    Ok(Routing { profile: profile.clone(), zone, needed: copies / 2 + 1 })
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
    let copies = regions_of_zone(options, zone, data_region)?.len() * options.copies;
    Ok(Routing { profile: profiles.conditional.clone(), zone, needed: copies / 2 + 1 })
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
