//! Injects a sequence of random faults (kills, pauses and partitions) into a deployment under load.
//!
//! The seed determines the faults but not the timing of the system. Reusing a seed is a good start
//! for reproducing a failure, but does not guarantee the same outcome.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use test_cluster::Network;

use crate::deployment::{Deployment, REGIONS};
use crate::load::{Load, Outcome, Pace};

/// Range of fault durations. It covers faults that are shorter and longer than the failure
/// detection time.
const FAULT_MS: std::ops::Range<u64> = 500..9_000;
/// Range of pauses between two faults.
const GAP_MS: std::ops::Range<u64> = 500..4_000;
/// After this many faults, the deployment must recover fully before the next one.
const REPAIR_EVERY: usize = 10;

/// The stop condition.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    /// Stop after this many faults.
    Faults(usize),
    /// Stop after the fault during which this time elapses.
    Elapsed(Duration),
}

/// A temporary fault.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Fault {
    /// Sends SIGKILL to the node with this index.
    Kill(usize),
    /// Sends SIGSTOP to a node.
    Pause(usize),
    /// Sends SIGTERM to a node.
    Terminate(usize),
    /// Sends SIGKILL to all nodes of a region.
    KillRegion(usize),
    /// Sends SIGSTOP to all nodes of a region.
    PauseRegion(usize),
    /// Sends SIGKILL to a region's store server.
    KillServer(usize),
    /// Sends SIGSTOP to a region's store server.
    PauseServer(usize),
    /// Partitions two regions from each other.
    Cut(usize, usize, Network),
    /// Partitions a region from all others.
    Isolate(usize),
}

/// The number of faults of each kind.
#[derive(Debug, Default)]
pub struct FaultCounts(BTreeMap<&'static str, usize>);

impl fmt::Display for FaultCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total: usize = self.0.values().sum();
        write!(f, "{total} faults")?;
        for (n, (kind, times)) in self.0.iter().enumerate() {
            write!(f, "{} {times} {kind}", if n == 0 { ":" } else { "," })?;
        }
        Ok(())
    }
}

/// Injects faults until the stop condition is met, repairs the deployment, and returns the fault
/// counts and the outcome of the load. Prints each fault to stdout.
///
/// # Panics
/// Panics if the deployment does not recover, or if a message is never acknowledged.
pub async fn run(deployment: &Deployment, seed: u64, until: Until) -> (FaultCounts, Outcome) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let load = Load::start(deployment, Pace::default()).await;
    let (started, mut counts, mut n) = (Instant::now(), FaultCounts::default(), 0);
    let should_stop = |n| match until {
        Until::Faults(faults) => n >= faults,
        Until::Elapsed(time) => started.elapsed() >= time,
    };
    while !should_stop(n) {
        n += 1;
        let fault = random_fault(&mut rng, deployment);
        let duration = Duration::from_millis(rng.random_range(FAULT_MS));
        let gap = Duration::from_millis(rng.random_range(GAP_MS));
        println!(
            "{:>7.1} s  {n:>4}  {} for {duration:.1?}",
            started.elapsed().as_secs_f64(),
            fault.describe(deployment)
        );
        fault.inject(deployment);
        tokio::time::sleep(duration).await;
        fault.revert(deployment);
        *counts.0.entry(fault.kind()).or_default() += 1;
        tokio::time::sleep(gap).await;
        if n.is_multiple_of(REPAIR_EVERY) {
            deployment.repair().await;
            println!(
                "{:>7.1} s        recovered; {} messages acknowledged",
                started.elapsed().as_secs_f64(),
                load.acked()
            );
        }
    }
    deployment.repair().await;
    (counts, load.finish().await)
}

fn random_fault(rng: &mut SmallRng, deployment: &Deployment) -> Fault {
    let node = rng.random_range(0..deployment.nodes.len());
    let region = rng.random_range(1..=REGIONS.len());
    let other = (region + rng.random_range(0..REGIONS.len() - 1)) % REGIONS.len() + 1;
    let network = *[Network::Mesh, Network::Store].choose(rng).expect("two");
    loop {
        // The ranges are percentages.
        let fault = match rng.random_range(0..100) {
            0..30 => Fault::Kill(node),
            30..55 => Fault::Pause(node),
            55..65 => Fault::Terminate(node),
            65..73 => Fault::KillRegion(region),
            73..79 => Fault::PauseRegion(region),
            79..82 => Fault::KillServer(region),
            82..88 => Fault::PauseServer(region),
            88..95 => Fault::Cut(region, other, network),
            _ => Fault::Isolate(region),
        };
        if fault.is_possible(deployment) {
            return fault;
        }
    }
}

impl Fault {
    fn is_possible(&self, deployment: &Deployment) -> bool {
        match self {
            Self::KillServer(region) | Self::PauseServer(region) => {
                deployment.cluster.nodes[region - 1].is_managed()
            }
            Self::Cut(..) | Self::Isolate(_) => deployment.hosts.has_namespaces(),
            _ => true,
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::Kill(_) => "kills of a node",
            Self::Pause(_) => "pauses of a node",
            Self::Terminate(_) => "graceful restarts",
            Self::KillRegion(_) => "kills of a region's nodes",
            Self::PauseRegion(_) => "pauses of a region's nodes",
            Self::KillServer(_) => "kills of a store server",
            Self::PauseServer(_) => "pauses of a store server",
            Self::Cut(..) => "partitions between two regions",
            Self::Isolate(_) => "isolated regions",
        }
    }

    fn describe(&self, deployment: &Deployment) -> String {
        let node = |n: &usize| &deployment.nodes[*n].name;
        let region = |n: &usize| REGIONS[n - 1];
        match self {
            Self::Kill(n) => format!("SIGKILL {}", node(n)),
            Self::Pause(n) => format!("SIGSTOP {}", node(n)),
            Self::Terminate(n) => format!("SIGTERM {}", node(n)),
            Self::KillRegion(n) => format!("SIGKILL all nodes of {}", region(n)),
            Self::PauseRegion(n) => format!("SIGSTOP all nodes of {}", region(n)),
            Self::KillServer(n) => format!("SIGKILL the store's server of {}", region(n)),
            Self::PauseServer(n) => format!("SIGSTOP the store's server of {}", region(n)),
            Self::Cut(a, b, network) => {
                format!("partition of {network:?} between {} and {}", region(a), region(b))
            }
            Self::Isolate(n) => format!("{} is cut off", region(n)),
        }
    }

    fn inject(&self, deployment: &Deployment) {
        match *self {
            // A node that was just restarted may have exited again.
            Self::Kill(n) if deployment.nodes[n].is_alive() => deployment.nodes[n].kill(),
            Self::Pause(n) if deployment.nodes[n].is_alive() => deployment.nodes[n].pause(),
            Self::Terminate(n) if deployment.nodes[n].is_alive() => deployment.nodes[n].stop(),
            Self::Kill(_) | Self::Pause(_) | Self::Terminate(_) => {}
            Self::KillRegion(region) => {
                deployment
                    .nodes_of(region)
                    .filter(|node| node.is_alive())
                    .for_each(|node| node.kill());
            }
            Self::PauseRegion(region) => {
                deployment
                    .nodes_of(region)
                    .filter(|node| node.is_alive())
                    .for_each(|node| node.pause());
            }
            Self::KillServer(region) => deployment.cluster.nodes[region - 1].kill(),
            Self::PauseServer(region) => deployment.cluster.nodes[region - 1].pause(),
            Self::Cut(a, b, network) => deployment.hosts.cut(a, b, network),
            Self::Isolate(region) => {
                for other in other_regions(region) {
                    deployment.hosts.cut(region, other, Network::Mesh);
                    deployment.hosts.cut(region, other, Network::Store);
                }
            }
        }
    }

    fn revert(&self, deployment: &Deployment) {
        let revive = |region| {
            for node in deployment.nodes_of(region).filter(|node| !node.is_alive()) {
                node.start();
            }
        };
        match *self {
            Self::Kill(n) | Self::Terminate(n) if !deployment.nodes[n].is_alive() => {
                deployment.nodes[n].start()
            }
            Self::Kill(_) | Self::Terminate(_) => {}
            Self::Pause(n) => deployment.nodes[n].resume(),
            Self::KillRegion(region) => revive(region),
            Self::PauseRegion(region) => deployment.nodes_of(region).for_each(|node| node.resume()),
            Self::KillServer(region) => {
                deployment.cluster.nodes[region - 1].start();
                deployment.cluster.wait_ready();
            }
            Self::PauseServer(region) => deployment.cluster.nodes[region - 1].resume(),
            Self::Cut(a, b, network) => deployment.hosts.heal(a, b, network),
            Self::Isolate(region) => {
                for other in other_regions(region) {
                    deployment.hosts.heal(region, other, Network::Mesh);
                    deployment.hosts.heal(region, other, Network::Store);
                }
            }
        }
    }
}

fn other_regions(region: usize) -> impl Iterator<Item = usize> {
    (1..=REGIONS.len()).filter(move |&other| other != region)
}
