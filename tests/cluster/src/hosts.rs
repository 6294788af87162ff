//! The hosts of each region, and the networks between them.
//!
//! With root privileges and `ip`, each region is a network namespace on a shared bridge. The route
//! between two regions can then be cut, separately for the mesh and the store. Packets are dropped
//! silently, as in a real partition. Without privileges, all regions use distinct addresses on the
//! loopback interface, and no route can be cut.
//!
//! ```text
//! 198.18.(16 slot + region).1 ..     the region's nodes
//! 198.18.(16 slot + region).129      the region's store server
//! 198.18.(16 slot).1                 the test process
//! 198.18.(16 slot).9                 black hole for packets on a cut route
//! ```
//! This address block is reserved for network benchmarks (RFC 2544), so it does not conflict with
//! real networks.

use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio};
use std::sync::Arc;

use crate::reaper::Reaper;

/// Number of address ranges. Each concurrent test process uses its own.
const SLOTS: u8 = 16;
/// Maximum number of regions per slot.
const REGIONS_MAX: usize = 14;
/// A MAC address that no interface has.
const BLACK_HOLE_MAC: &str = "02:00:5e:00:00:09";

/// A network between two regions that can be cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// Traffic between Hearth nodes.
    Mesh,
    /// Traffic from a node or store server to the other region's store server.
    Store,
}

/// The hosts of a set of regions, which are numbered from 1.
#[derive(Debug)]
pub struct Hosts {
    regions: usize,
    slot: u8,
    has_namespaces: bool,
    /// Deletes the namespaces when dropped.
    reaper: Arc<Reaper>,
}

impl Hosts {
    /// Creates network namespaces if possible, and falls back to loopback addresses.
    #[must_use]
    pub fn allocate(regions: usize, reaper: &Arc<Reaper>) -> Self {
        assert!((1..=REGIONS_MAX).contains(&regions), "1 to {REGIONS_MAX} regions");
        let reaper = Arc::clone(reaper);
        for slot in 0..SLOTS {
            // The process that succeeds in creating the bridge owns the slot.
            if try_ip(&format!("link add hearth{slot} type bridge")) {
                let hosts = Self { regions, slot, has_namespaces: true, reaper };
                hosts.build();
                return hosts;
            }
        }
        Self::loopback(regions, reaper)
    }

    /// Uses loopback addresses, from which servers on 127.0.0.1 are reachable.
    #[must_use]
    pub fn loopback(regions: usize, reaper: Arc<Reaper>) -> Self {
        let slot = u8::try_from(std::process::id() % u32::from(SLOTS)).unwrap_or_default();
        Self { regions, slot, has_namespaces: false, reaper }
    }

    /// Returns one region on loopback, whose addresses differ from those of [`Hosts::loopback`].
    #[must_use]
    pub fn single(reaper: Arc<Reaper>) -> Self {
        let hosts = Self::loopback(1, reaper);
        Self { slot: (hosts.slot + SLOTS / 2) % SLOTS, ..hosts }
    }

    /// Returns the number of regions.
    #[must_use]
    pub fn regions(&self) -> usize {
        self.regions
    }

    /// Returns whether each region has its own network namespace.
    #[must_use]
    pub fn has_namespaces(&self) -> bool {
        self.has_namespaces
    }

    /// Returns whether routes can be cut. Reports a skipped test if not.
    #[must_use]
    pub fn can_partition(&self) -> bool {
        if !self.has_namespaces {
            crate::skip("network partitions require root and `ip` (iproute2)");
        }
        self.has_namespaces
    }

    /// Returns the address of a region's n-th node, starting at 1.
    #[must_use]
    pub fn node(&self, region: usize, n: u8) -> IpAddr {
        assert!((1..128).contains(&n), "1 to 127 nodes");
        self.address(region, n)
    }

    /// Returns the address of the region's store server.
    #[must_use]
    pub fn store(&self, region: usize) -> IpAddr {
        self.nth_store(region, 0)
    }

    /// Only loopback has more than one server in a region.
    pub(crate) fn nth_store(&self, region: usize, n: u8) -> IpAddr {
        self.address(region, 129 + n)
    }

    /// Returns the address for a server that replaces another.
    pub(crate) fn spare_store(&self) -> IpAddr {
        self.address(1, 254)
    }

    fn address(&self, region: usize, last: u8) -> IpAddr {
        let third =
            self.slot * 16 + u8::try_from(region).expect("the region number fits in a byte");
        IpAddr::V4(if self.has_namespaces {
            Ipv4Addr::new(198, 18, third, last)
        } else {
            Ipv4Addr::new(127, 18, third, last)
        })
    }

    /// Returns a command that runs `program` in the region. The child's process id is that of the
    /// program itself.
    #[must_use]
    pub fn command(&self, region: usize, program: impl AsRef<std::ffi::OsStr>) -> Command {
        if !self.has_namespaces {
            return Command::new(program);
        }
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(region)]).arg(program);
        command
    }

    /// Silently drops all traffic between the two regions on `network`.
    pub fn cut(&self, a: usize, b: usize, network: Network) {
        let via = format!("via 198.18.{}.9", self.slot * 16);
        self.set_route(a, b, network, &via);
        self.set_route(b, a, network, &via);
    }

    /// Restores traffic between the two regions on `network`.
    pub fn heal(&self, a: usize, b: usize, network: Network) {
        self.set_route(a, b, network, "");
        self.set_route(b, a, network, "");
    }

    fn set_route(&self, from: usize, to: usize, network: Network, via: &str) {
        assert!(self.has_namespaces, "cutting a route requires network namespaces");
        // The source address determines which network the replies use.
        let (first, source) = match network {
            Network::Mesh => (0, self.address(from, 1)),
            Network::Store => (128, self.store(from)),
        };
        let target = self.slot * 16 + u8::try_from(to).expect("the region number fits in a byte");
        let namespace = self.namespace(from);
        ip(&format!(
            "-n {namespace} route replace 198.18.{target}.{first}/25 {via} dev eth0 src {source}"
        ));
    }

    fn namespace(&self, region: usize) -> String {
        format!("hearth{}r{region}", self.slot)
    }

    fn build(&self) {
        let slot = self.slot;
        let bridge = format!("hearth{slot}");
        self.reaper.add_link(&bridge);
        let network = slot * 16;
        ip(&format!("addr add 198.18.{network}.1/20 dev {bridge}"));
        ip(&format!("link set {bridge} up"));
        for region in 1..=self.regions {
            let name = self.namespace(region);
            ip(&format!("netns add {name}"));
            self.reaper.add_namespace(&name);
            ip(&format!("link add {name} type veth peer name eth0 netns {name}"));
            // A namespace and its link persist until the last process in it exits.
            self.reaper.add_link(&name);
            ip(&format!("link set {name} master {bridge} up"));
            for n in 1..8 {
                ip(&format!("-n {name} addr add {}/20 dev eth0", self.node(region, n)));
            }
            ip(&format!("-n {name} addr add {}/32 dev eth0", self.store(region)));
            ip(&format!("-n {name} link set lo up"));
            ip(&format!("-n {name} link set eth0 up"));
            ip(&format!(
                "-n {name} neigh add 198.18.{network}.9 lladdr {BLACK_HOLE_MAC} nud permanent dev eth0"
            ));
        }
        for from in 1..=self.regions {
            for to in (1..=self.regions).filter(|&to| to != from) {
                self.set_route(from, to, Network::Mesh, "");
                self.set_route(from, to, Network::Store, "");
            }
        }
    }
}

fn try_ip(args: &str) -> bool {
    let result = Command::new("ip")
        .args(args.split_whitespace())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    result.is_ok_and(|status| status.success())
}

fn ip(args: &str) {
    let result =
        Command::new("ip").args(args.split_whitespace()).output().expect("failed to run ip");
    assert!(result.status.success(), "ip {args}: {}", String::from_utf8_lossy(&result.stderr));
}
