//! The control of a latency: what the way itself takes. It is put together from bare round trips
//! and a bare `fdatasync`, measured before the load and after it.

use std::io::Write as _;
use std::time::{Duration, Instant};

use wire::{ConversationId, Durability};

use super::Run;
use super::load::{BODY, Flow, Load, Pace, Sends};
use super::samples::{Samples, median};
use super::sessions::Sessions;
use super::target::{Group, Target, Tenant};

/// A second and region; below a user's limit of frames.
const PING_RATE: f64 = 25.0;
const PING_TIME: Duration = Duration::from_millis(1_200);
const SYNCS: usize = 60;
/// A disk that was idle takes longer, and under a light load it is.
const SYNC_PAUSE: Duration = Duration::from_millis(5);
const READS: usize = 5;

/// Milliseconds. Regions are numbered as the tenant's.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Path {
    /// The round trip from the generator to an edge of each region.
    edge: Vec<f64>,
    /// The round trip from one region to another, or between two nodes of one.
    link: Vec<Vec<f64>>,
    /// One `fdatasync` on the disk of the mesh; zero for a deployment, whose disks are elsewhere.
    sync: f64,
}

/// Measures the path again and again.
pub(super) struct PathProbe<'a> {
    target: &'a Target,
    pings: Vec<Flow>,
    /// Where no admin listener knows the round trips: a group at home in each region.
    groups: Option<Vec<ConversationId>>,
}

impl<'a> PathProbe<'a> {
    /// `sessions`: one in each region, in their order.
    pub(super) async fn new(
        target: &'a Target,
        sessions: impl Iterator<Item = usize>,
    ) -> anyhow::Result<Self> {
        let tenant = target.tenant();
        let pings = sessions.map(|session| Flow { session, sends: Sends::Pings, receivers: 0 });
        let mut groups = None;
        if target.local.is_none() && told_links(target).await.is_none() {
            let homes = 0..tenant.regions.len();
            let group =
                |home| Group { home, durability: Durability::Region, owner: 0, members: 0..1 };
            groups = Some(tenant.groups(&homes.map(group).collect::<Vec<_>>()).await?);
        }
        Ok(Self { target, pings: pings.take(tenant.regions.len()).collect(), groups })
    }

    /// What a reader must know about this control.
    pub(super) fn note(&self) -> &'static str {
        match (&self.groups, &self.target.local) {
            (Some(_), _) => {
                "Without --admin the round trips between regions are those of Hearth's own reads. \
                 The control leaves out the time of the store's disks."
            }
            (None, None) => "The control leaves out the time of the store's disks.",
            (None, Some(_)) => {
                "The control is made of pings of the edges, the round trips that QUIC measures \
                 between regions, and a bare fdatasync on the same disk."
            }
        }
    }

    /// None when the run is stopped, or a part of the mesh does not answer.
    pub(super) async fn measure(&self, run: &Run<'_>, sessions: &mut Sessions) -> Option<Path> {
        let mut pongs = vec![Samples::default(); self.pings.len()];
        let load = Load {
            name: "control: round trips",
            flows: &self.pings,
            pace: Pace::Open { rate: PING_RATE * self.pings.len() as f64 },
            warm_up: Duration::ZERO,
            duration: PING_TIME,
        };
        load.run(run, sessions, |sample| pongs[sample.flow].record(sample.took)).await;
        let edge = pongs.iter().map(Samples::p50).collect::<Option<Vec<_>>>()?;
        let link = match &self.groups {
            Some(groups) => read_links(self.target.tenant(), groups).await?,
            None => told_links(self.target).await?,
        };
        let sync = match &self.target.local {
            Some(local) => bare_sync(&local.dir).await?,
            None => 0.0,
        };
        Some(Path { edge, link, sync })
    }
}

impl Path {
    /// From a client to another, past a region. A sender's ack goes to their own.
    pub(super) fn one_way(&self, from: usize, via: usize, to: usize) -> f64 {
        (self.edge[from] + self.link[from][via] + self.link[via][to] + self.edge[to]) / 2.0
    }

    /// From a client to another, from edge to edge.
    pub(super) fn direct(&self, from: usize, to: usize) -> f64 {
        let between = if from == to { 0.0 } else { self.link[from][to] };
        (self.edge[from] + between + self.edge[to]) / 2.0
    }

    pub(super) fn round_trip(&self, from: usize, to: usize) -> f64 {
        self.link[from][to]
    }

    /// An append at the quorum of the class, and a read of the fence there unless a lease holds.
    pub(super) fn commit(&self, home: usize, durability: Durability, is_leased: bool) -> f64 {
        let quorum = match durability {
            Durability::Region => 0.0,
            Durability::MultiRegion => {
                let mut trips = self.link[home].clone();
                trips[home] = 0.0;
                trips.sort_by(f64::total_cmp);
                trips[trips.len() / 2]
            }
        };
        self.sync + quorum * if is_leased { 1.0 } else { 2.0 }
    }

    /// The lower of two measurements in each part: noise then makes a ratio worse, never better.
    pub(super) fn min(&self, other: &Self) -> Self {
        let lower =
            |(a, b): (&Vec<f64>, &Vec<f64>)| a.iter().zip(b).map(|(a, b)| a.min(*b)).collect();
        Self {
            edge: lower((&self.edge, &other.edge)),
            link: self.link.iter().zip(&other.link).map(lower).collect(),
            sync: self.sync.min(other.sync),
        }
    }

    /// How much two measurements differ, as a share of the mean way. On loopback a tenth of a
    /// millisecond is no instability, so the way counts as two milliseconds at least.
    pub(super) fn spread(&self, other: &Self) -> f64 {
        let mean = |path: &Self| {
            let regions = 0..path.edge.len();
            let ways = regions.clone().flat_map(|a| regions.clone().map(move |b| (a, b)));
            let all: f64 = ways.map(|(from, to)| path.one_way(from, to, from)).sum();
            all / path.edge.len().pow(2) as f64 + path.sync
        };
        (mean(self) - mean(other)).abs() / mean(self).max(2.0)
    }
}

async fn told_links(target: &Target) -> Option<Vec<Vec<f64>>> {
    let (trips, regions) = (target.admins.round_trips().await, &target.tenant().regions);
    let from = |a: &String| {
        regions.iter().map(|b| trips.get(&(a.clone(), b.name.clone())).copied()).collect()
    };
    regions.iter().map(|a| from(&a.name)).collect()
}

/// How much longer an edge takes to read a group of another region than one of its own.
async fn read_links(tenant: &Tenant, groups: &[ConversationId]) -> Option<Vec<Vec<f64>>> {
    let mut links = Vec::new();
    for from in 0..groups.len() {
        let (http, mut fastest) = (tenant.http(0, from), vec![f64::INFINITY; groups.len()]);
        for (group, fastest) in groups.iter().zip(&mut fastest) {
            for _ in 0..READS {
                let asked = Instant::now();
                http.group(*group).await.ok()?;
                *fastest = fastest.min(asked.elapsed().as_secs_f64() * 1e3);
            }
        }
        links.push(fastest.iter().map(|ms| (ms - fastest[from]).max(0.0)).collect());
    }
    Some(links)
}

async fn bare_sync(dir: &std::path::Path) -> Option<f64> {
    let mut file = tempfile::tempfile_in(dir).ok()?;
    let mut times = Vec::new();
    for _ in 0..SYNCS {
        tokio::time::sleep(SYNC_PAUSE).await;
        let begun = Instant::now();
        file.write_all(BODY.as_bytes()).and_then(|()| file.sync_data()).ok()?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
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
    fn a_way_is_half_of_each_round_trip_on_it() {
        assert_eq!(three_regions().one_way(2, 0, 1), 4.0 + 62.0 + 34.0 + 3.0);
    }

    #[test]
    fn a_slow_second_measurement_shows_as_spread_and_leaves_the_control_alone() {
        let (before, after) = (three_regions(), Path { sync: 50.0, ..three_regions() });
        assert_eq!(before.min(&after), before);
        assert!(before.spread(&after) > 0.5 && before.spread(&before) == 0.0);
    }
}
