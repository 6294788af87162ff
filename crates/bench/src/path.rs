//! The control for latency benchmarks: the time that a route takes without Hearth's overhead. It is
//! computed from raw round trips and a raw `fdatasync`, measured before and after the load.

use std::io::Write as _;
use std::time::{Duration, Instant};

use wire::{ConversationId, Durability};

use super::Run;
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
    /// Round-trip time between two regions, or between two nodes in one region.
    link: Vec<Vec<f64>>,
    /// Time of one `fdatasync` on the mesh's disk. Zero for a deployment, whose disks are remote.
    sync: f64,
}

/// Takes repeated measurements of a [`Path`].
pub(super) struct PathProbe<'a> {
    target: &'a Target,
    pings: Vec<Flow>,
    /// One group homed in each region, used to estimate round-trip times when no admin listener
    /// reports them.
    groups: Option<Vec<ConversationId>>,
}

impl<'a> PathProbe<'a> {
    /// Creates a probe. `sessions` must yield one session per region, in region order.
    pub(super) async fn new(
        target: &'a Target,
        sessions: impl Iterator<Item = usize>,
    ) -> anyhow::Result<Self> {
        let tenant = target.tenant();
        let pings = sessions.map(|session| Flow { session, sends: Sends::Pings, receivers: 0 });
        let mut groups = None;
        if target.local.is_none() && reported_links(target).await.is_none() {
            let homes = 0..tenant.regions.len();
            let group =
                |home| Group { home, durability: Durability::Region, owner: 0, members: 0..1 };
            groups = Some(tenant.create_groups(&homes.map(group).collect::<Vec<_>>()).await?);
        }
        Ok(Self { target, pings: pings.take(tenant.regions.len()).collect(), groups })
    }

    /// Returns a note for the report that explains how this control was measured.
    pub(super) fn note(&self) -> &'static str {
        match (&self.groups, &self.target.local) {
            (Some(_), _) => {
                "Without --admin, round-trip times between regions are estimated from \
                 Hearth's own reads. The control excludes the store's disk time."
            }
            (None, None) => "The control excludes the store's disk time.",
            (None, Some(_)) => {
                "The control combines pings to the edges, QUIC's round-trip estimates \
                 between regions, and a raw fdatasync on the same disk."
            }
        }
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
        let link = match &self.groups {
            Some(groups) => estimate_links(self.target.tenant(), groups).await?,
            None => reported_links(self.target).await?,
        };
        let sync = match &self.target.local {
            Some(local) => measure_fdatasync(&local.dir).await?,
            None => 0.0,
        };
        Some(Path { edge, link, sync })
    }
}

impl Path {
    /// Returns the one-way time between two clients through region `via`. For an ack, `to` is the
    /// sender's region.
    pub(super) fn one_way(&self, from: usize, via: usize, to: usize) -> f64 {
        (self.edge[from] + self.link[from][via] + self.link[via][to] + self.edge[to]) / 2.0
    }

    /// Returns the one-way time between two clients, directly from edge to edge.
    pub(super) fn direct(&self, from: usize, to: usize) -> f64 {
        let between = if from == to { 0.0 } else { self.link[from][to] };
        (self.edge[from] + between + self.edge[to]) / 2.0
    }

    pub(super) fn round_trip(&self, from: usize, to: usize) -> f64 {
        self.link[from][to]
    }

    /// Returns the time of a commit: an append to the quorum that `durability` requires, plus a
    /// fence read from that quorum unless the owner holds a lease.
    pub(super) fn commit(&self, home: usize, durability: Durability, is_leased: bool) -> f64 {
        let quorum = match durability {
            Durability::Region => 0.0,
            Durability::MultiRegion => {
                let mut round_trips = self.link[home].clone();
                round_trips[home] = 0.0;
                round_trips.sort_by(f64::total_cmp);
                round_trips[round_trips.len() / 2]
            }
        };
        self.sync + quorum * if is_leased { 1.0 } else { 2.0 }
    }

    /// Returns the lower of two measurements for each component, so that noise can only make a
    /// ratio worse.
    pub(super) fn min(&self, other: &Self) -> Self {
        let lower =
            |(a, b): (&Vec<f64>, &Vec<f64>)| a.iter().zip(b).map(|(a, b)| a.min(*b)).collect();
        Self {
            edge: lower((&self.edge, &other.edge)),
            link: self.link.iter().zip(&other.link).map(lower).collect(),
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
            let total: f64 = routes.map(|(from, to)| path.one_way(from, to, from)).sum();
            total / path.edge.len().pow(2) as f64 + path.sync
        };
        (mean(self) - mean(other)).abs() / mean(self).max(2.0)
    }
}

async fn reported_links(target: &Target) -> Option<Vec<Vec<f64>>> {
    let (round_trips, regions) = (target.admins.round_trips().await, &target.tenant().regions);
    let from = |a: &String| {
        regions.iter().map(|b| round_trips.get(&(a.clone(), b.name.clone())).copied()).collect()
    };
    regions.iter().map(|a| from(&a.name)).collect()
}

/// Estimates round-trip times from how much longer an edge takes to read a group in another region
/// than a group in its own.
async fn estimate_links(tenant: &Tenant, groups: &[ConversationId]) -> Option<Vec<Vec<f64>>> {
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
    Some(links)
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
        let link = vec![vec![2.0, 68.0, 124.0], vec![68.0, 2.0, 190.0], vec![124.0, 190.0, 2.0]];
        Path { edge: vec![4.0, 6.0, 8.0], link, sync: 1.0 }
    }

    #[test]
    fn a_commit_waits_for_the_nearest_majority_twice_or_with_a_lease_once() {
        let path = three_regions();
        assert_eq!(path.commit(2, Durability::MultiRegion, false), 1.0 + 2.0 * 124.0);
        assert_eq!(path.commit(1, Durability::MultiRegion, true), 1.0 + 68.0);
        assert_eq!(path.commit(1, Durability::Region, false), 1.0);
    }

    #[test]
    fn one_way_time_is_half_of_each_round_trip_on_the_route() {
        assert_eq!(three_regions().one_way(2, 0, 1), 4.0 + 62.0 + 34.0 + 3.0);
    }

    #[test]
    fn a_slow_second_measurement_raises_the_spread_but_not_the_control() {
        let (before, after) = (three_regions(), Path { sync: 50.0, ..three_regions() });
        assert_eq!(before.min(&after), before);
        assert!(before.spread(&after) > 0.5 && before.spread(&before) == 0.0);
    }
}
