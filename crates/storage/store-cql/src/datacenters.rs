//! Compares the cluster's datacenters with the configuration, and computes the remaining
//! redundancy.

use std::collections::BTreeMap;

use scylla::cluster::ClusterState;
use wire::{Durability, ZoneId};

use super::ScyllaOptions;
use super::issue::SchemaIssue;

/// Server counts of a datacenter, as seen by one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Servers {
    /// Number of servers in the datacenter.
    pub total: usize,
    /// Number of servers that are connected.
    pub up: usize,
}

/// Server counts by datacenter name.
pub type Datacenters = BTreeMap<String, Servers>;

/// Returns the datacenters known to the driver. Empty until the driver has fetched the cluster
/// metadata.
pub(super) fn from_cluster(state: &ClusterState) -> Datacenters {
    let mut datacenters = Datacenters::new();
    for node in state.get_nodes_info() {
        if let Some(datacenter) = &node.datacenter {
            let servers = datacenters.entry(datacenter.clone()).or_default();
            servers.total += 1;
            servers.up += usize::from(node.is_connected());
        }
    }
    datacenters
}

/// Returns an issue if the configuration names a datacenter that the cluster does not have.
pub(super) fn check_names(options: &ScyllaOptions, actual: &Datacenters) -> Option<SchemaIssue> {
    let mut configured = options.datacenters.iter().map(|(_, name)| name);
    let unknown = configured.find(|name| !actual.is_empty() && !actual.contains_key(*name))?;
    let known: Vec<_> = actual.keys().map(String::as_str).collect();
    Some(SchemaIssue {
        problem: format!("the cluster has no datacenter {unknown}; it has {}", known.join(", ")),
        hint: "set [store] datacenters to the names that the cluster uses".to_owned(),
    })
}

/// Returns an issue for each configured datacenter with fewer than `servers_min` servers.
pub(super) fn check_sizes(
    options: &ScyllaOptions,
    actual: &Datacenters,
    servers_min: usize,
) -> Vec<SchemaIssue> {
    let copies = options.replication_factor;
    let configured =
        actual.iter().filter(|(name, _)| options.datacenters.iter().any(|(_, it)| it == *name));
    let small = configured.filter(|(_, servers)| servers.total < servers_min);
    let issues = small.map(|(name, servers)| SchemaIssue {
        problem: format!(
            "[store] replication_factor = {copies} exceeds the number of servers in datacenter {name} ({})",
            servers.total
        ),
        hint: format!("set replication_factor = {}, or add servers", servers.total),
    });
    issues.collect()
}

/// Returns, for each zone and durability that is configured with redundancy, whether writes would
/// still be acknowledged after one more failure. That failure is the loss of a whole datacenter for
/// multi-region conversations, and of one server for single-region conversations.
pub(super) fn redundancy(
    options: &ScyllaOptions,
    actual: &Datacenters,
) -> Vec<(ZoneId, Durability, bool)> {
    let down = |name: &str| actual.get(name).map_or(0, |servers| servers.total - servers.up);
    let local_down = options.datacenter(options.region).map_or(0, down);
    let mut redundancy = Vec::new();
    for (zone, regions) in &options.zones {
        if !regions.contains(&options.region) {
            continue;
        }
        let lost: Vec<usize> =
            regions.iter().filter_map(|&region| options.datacenter(region)).map(down).collect();
        if survives_datacenter(options.replication_factor, &vec![0; lost.len()]) {
            let survives = survives_datacenter(options.replication_factor, &lost);
            redundancy.push((*zone, Durability::MultiRegion, survives));
        }
        if survives_server(options.replication_factor, 0) {
            redundancy.push((
                *zone,
                Durability::Region,
                survives_server(options.replication_factor, local_down),
            ));
        }
    }
    redundancy
}

impl ScyllaOptions {
    /// Returns the zones and durabilities that tolerate a failure while all servers are up.
    #[must_use]
    pub fn redundant_classes(&self) -> Vec<(ZoneId, Durability)> {
        let classes = redundancy(self, &Datacenters::new()).into_iter();
        classes.map(|(zone, durability, _)| (zone, durability)).collect()
    }
}

/// Returns whether a quorum survives the loss of any datacenter. `down` is the number of
/// unreachable servers in each datacenter. The worst case is assumed: some row has a replica on
/// each of those servers.
fn survives_datacenter(copies: usize, down: &[usize]) -> bool {
    let remaining = down.iter().map(|down| copies.saturating_sub(*down));
    let (total, largest) = (remaining.clone().sum::<usize>(), remaining.max().unwrap_or_default());
    total - largest > copies * down.len() / 2
}

fn survives_server(copies: usize, down: usize) -> bool {
    copies.saturating_sub(down + 1) > copies / 2
}

#[cfg(test)]
mod tests {
    use wire::RegionId;

    use super::*;

    fn options(replication_factor: usize) -> ScyllaOptions {
        let datacenters = (1..=3).map(|n| (RegionId(n), format!("dc{n}"))).collect();
        let zones = vec![(ZoneId(1), (1..=3).map(RegionId).collect())];
        ScyllaOptions {
            replication_factor,
            ..ScyllaOptions::new(vec![], RegionId(1), datacenters, zones)
        }
    }

    fn cluster(total: usize, up: [usize; 3]) -> Datacenters {
        let servers = up.into_iter().map(|up| Servers { total, up });
        (1..).map(|n| format!("dc{n}")).zip(servers).collect()
    }

    #[test]
    fn an_unknown_datacenter_is_reported_with_the_existing_ones() {
        let mut options = options(1);
        assert_eq!(check_names(&options, &cluster(1, [1, 1, 1])), None);
        options.datacenters[1].1 = "dc9".to_owned();
        let issue = check_names(&options, &cluster(1, [1, 1, 1])).unwrap();
        assert_eq!(issue.problem, "the cluster has no datacenter dc9; it has dc1, dc2, dc3");
        assert_eq!(check_names(&options, &Datacenters::new()), None, "no cluster metadata yet");
    }

    #[test]
    fn more_copies_than_servers_are_reported_with_a_valid_number() {
        assert_eq!(check_sizes(&options(3), &cluster(3, [3, 3, 0]), 3), []);
        let issues = check_sizes(&options(3), &cluster(1, [1, 1, 1]), 3);
        assert_eq!(issues.len(), 3);
        assert!(issues[0].hint.starts_with("set replication_factor = 1,"), "{issues:?}");
    }

    #[test]
    fn redundancy_is_lost_when_the_next_failure_stops_acknowledgements() {
        let redundant = |copies, total, up| {
            let found = redundancy(&options(copies), &cluster(total, up));
            found
                .into_iter()
                .map(|(_, durability, redundant)| (durability, redundant))
                .collect::<Vec<_>>()
        };
        use Durability::{MultiRegion, Region};
        // With one replica per datacenter, single-region shards have no redundancy to report.
        assert_eq!(redundant(1, 1, [1, 1, 1]), [(MultiRegion, true)]);
        assert_eq!(redundant(1, 1, [1, 0, 1]), [(MultiRegion, false)]);
        assert_eq!(redundant(3, 3, [3, 3, 3]), [(MultiRegion, true), (Region, true)]);
        assert_eq!(redundant(3, 3, [2, 3, 3]), [(MultiRegion, true), (Region, false)]);
        assert_eq!(redundant(3, 3, [3, 2, 2]), [(MultiRegion, false), (Region, true)]);
        assert_eq!(redundant(3, 3, [3, 0, 3]), [(MultiRegion, false), (Region, true)]);
    }
}
