//! The control for latency benchmarks: the least time that the network and the disk allow for a
//! route. It does not depend on Hearth's commit protocol or on the nodes' round-trip estimates.

use std::io::Write as _;
use std::time::{Duration, Instant};

use wire::{ConversationId, Durability};

use super::Run;
use super::distances::Distances;
use super::load::{BODY, Flow, Load, Pace, Sends};
use super::samples::{Samples, median};
use super::sessions::Sessions;
use super::target::{Group, Target, Tenant};

/// Pings per second per region. This is below the per-user frame rate limit.
const PING_RATE: f64 = 25.0;
const PING_TIME: Duration = Duration::from_millis(1_200);
const SYNCS: usize = 60;
/// Pause between syncs. An idle disk syncs more slowly, and the disk is idle under a light load.
const SYNC_PAUSE: Duration = Duration::from_millis(5);
const READS: usize = 5;

/// Measured times in milliseconds. Regions are indexed in the tenant's order.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Path {
    /// Round-trip time from the load generator to an edge in each region.
    edge: Vec<f64>,
    pub(super) distances: Distances,
    /// Time of one `fdatasync` on the mesh's disk. Zero for a deployment, whose disks are remote.
    sync: f64,
}

/// Takes repeated measurements of a [`Path`].
pub(super) struct PathProbe<'a> {
    target: &'a Target,
    pings: Vec<Flow>,
    /// For a deployment, one group homed in each region, with which distances are probed.
    groups: Vec<ConversationId>,
}

impl<'a> PathProbe<'a> {
    /// Creates a probe. `sessions` must yield one session per region, in region order.
    pub(super) async fn new(
        target: &'a Target,
        sessions: impl Iterator<Item = usize>,
    ) -> anyhow::Result<Self> {
        let tenant = target.tenant();
        let pings = sessions.map(|session| Flow { session, sends: Sends::Pings, receivers: 0 });
        let mut groups = Vec::new();
        if target.local.is_none() {
            let homes = 0..tenant.regions.len();
            let group =
                |home| Group { home, durability: Durability::Region, owner: 0, members: 0..1 };
            groups = tenant.create_groups(&homes.map(group).collect::<Vec<_>>()).await?;
        }
        Ok(Self { target, pings: pings.take(tenant.regions.len()).collect(), groups })
    }

    /// Returns a note for the report that explains how this control was measured.
    pub(super) fn note(&self, path: &Path) -> String {
        if self.target.local.is_some() {
            return "The control adds a ping to the edges and one raw fdatasync to the network time.".into();
        }
        format!(
            "The control adds a ping to the edges to the network time, and excludes the store's \
             disks. Round trips between regions are the fastest remote read from memory minus \
             the fastest local one: {}.",
            path.distances.describe(&self.target.tenant().region_names())
        )
    }

    /// Measures the path. Returns `None` if the run is stopped or part of the mesh does not
    /// respond.
    pub(super) async fn measure(&self, run: &Run<'_>, sessions: &mut Sessions) -> Option<Path> {
        let mut pongs = vec![Samples::default(); self.pings.len()];
        let load = Load {
            name: "control: round trips",
            flows: &self.pings,
            pace: Pace::Open { rate: PING_RATE * self.pings.len() as f64 },
            warm_up: Duration::ZERO,
            duration: PING_TIME,
        };
        load.run(run, sessions, |sample| pongs[sample.flow].record(sample.latency)).await;
        let edge = pongs.iter().map(Samples::p50).collect::<Option<Vec<_>>>()?;
        let (distances, sync) = match &self.target.local {
            Some(local) => (local.distances.clone(), measure_fdatasync(&local.dir).await?),
            None => (probe_distances(self.target.tenant(), &self.groups).await?, 0.0),
        };
        Some(Path { edge, distances, sync })
    }
}

impl Path {
    /// Returns [`Distances::floor`] plus the clients' hops to their edges and one disk sync.
    pub(super) fn floor(&self, route @ [from, _, to]: [usize; 3], durability: Durability) -> f64 {
        self.distances.floor(route, durability)
            + (self.edge[from] + self.edge[to]) / 2.0
            + self.sync
    }

    /// Returns the part of a floor that is not between regions: the hops to an edge, and one sync.
    pub(super) fn local_commit(&self) -> f64 {
        self.floor([0; 3], Durability::Region)
    }

    /// Returns the one-way time between two clients, directly from edge to edge.
    pub(super) fn direct(&self, from: usize, to: usize) -> f64 {
        (self.edge[from] + self.distances.round_trip(from, to) + self.edge[to]) / 2.0
    }

    /// Returns the lower of two measurements for each component, so that noise can only make a
    /// ratio worse.
    pub(super) fn min(&self, other: &Self) -> Self {
        let lower =
            |(a, b): (&Vec<f64>, &Vec<f64>)| a.iter().zip(b).map(|(a, b)| a.min(*b)).collect();
        Self {
            edge: lower((&self.edge, &other.edge)),
            distances: Distances(
                self.distances.0.iter().zip(&other.distances.0).map(lower).collect(),
            ),
            sync: self.sync.min(other.sync),
        }
    }

    /// Returns the difference between two measurements as a fraction of the mean route time. The
    /// mean is taken to be at least 2 ms, because a difference of 0.1 ms on loopback does not
    /// indicate instability.
    pub(super) fn spread(&self, other: &Self) -> f64 {
        let mean = |path: &Self| {
            let regions = 0..path.edge.len();
            let routes = regions.clone().flat_map(|a| regions.clone().map(move |b| (a, b)));
            let total: f64 =
                routes.map(|(from, to)| path.floor([from, to, from], Durability::Region)).sum();
            total / path.edge.len().pow(2) as f64
        };
        (mean(self) - mean(other)).abs() / mean(self).max(2.0)
    }
}

/// Estimates round-trip times from how much longer an edge takes to read a group in another region
/// than a group in its own.
async fn probe_distances(tenant: &Tenant, groups: &[ConversationId]) -> Option<Distances> {
    let mut links = Vec::new();
    for from in 0..groups.len() {
        let (http, mut fastest) = (tenant.http(0, from), vec![f64::INFINITY; groups.len()]);
        for (group, fastest) in groups.iter().zip(&mut fastest) {
            for _ in 0..READS {
                let started = Instant::now();
                http.group(*group).await.ok()?;
                *fastest = fastest.min(started.elapsed().as_secs_f64() * 1e3);
            }
        }
        links.push(fastest.iter().map(|ms| (ms - fastest[from]).max(0.0)).collect());
    }
    Some(Distances(links))
}

async fn measure_fdatasync(dir: &std::path::Path) -> Option<f64> {
    let mut file = tempfile::tempfile_in(dir).ok()?;
    let mut times = Vec::new();
    for _ in 0..SYNCS {
        tokio::time::sleep(SYNC_PAUSE).await;
        let started = Instant::now();
        file.write_all(BODY.as_bytes()).and_then(|()| file.sync_data()).ok()?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    median(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_regions() -> Path {
        let links = vec![vec![0.0, 68.0, 124.0], vec![68.0, 0.0, 190.0], vec![124.0, 190.0, 0.0]];
        Path { edge: vec![4.0, 6.0, 8.0], distances: Distances(links), sync: 1.0 }
    }

    #[test]
    fn the_floor_is_half_of_each_round_trip_on_the_route_and_one_sync() {
        let floor = three_regions().floor([2, 0, 1], Durability::MultiRegion);
        assert_eq!(floor, 4.0 + 62.0 + 34.0 + 3.0 + 1.0);
    }

    #[test]
    fn a_slow_second_measurement_raises_the_spread_but_not_the_control() {
        let (before, after) = (three_regions(), Path { sync: 50.0, ..three_regions() });
        assert_eq!(before.min(&after), before);
        assert!(before.spread(&after) > 0.5 && before.spread(&before) == 0.0);
    }
}
