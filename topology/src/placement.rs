//! Maps each shard to the core that serves it. Placement is a pure function of the world and the
//! live cores, so edges and cores agree on it without coordination.
//!
//! Within a region, consistent hashing spreads the shards over the live cores. When a core joins,
//! shards move only to it. When a core leaves, only its shards move. If the home region has no live
//! core, a multi-region shard moves to the first region in its successor order that has one. A
//! single-region shard waits for its home region, because its data may exist nowhere else. If the
//! home region is failed over, the shard moves to a successor too and stays there until the
//! failback. The first successor of a retired region acts as the home of its shards.
//!
//! A draining core is chosen only if none of those regions has another core.
//!
//! The hash is SHA-256 over explicit bytes, because placement must be the same in every process of
//! every build. `hashring`'s own hasher has fixed keys, but the bytes that `#[derive(Hash)]` feeds
//! it depend on the machine's word size and byte order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, Hash, Hasher};
use std::rc::Rc;

use hashring::HashRing;
use sha2::{Digest, Sha256};
use wire::{Durability, NodeId, NodeRole, RegionId, ShardId, ZoneId};

use crate::world::World;

/// Number of virtual nodes per core on its region's hash ring. More points spread the shards more
/// evenly but make the ring slower to build.
const POINTS_PER_CORE: u16 = 64;
/// Number of rings that a thread caches. A full cache is cleared.
const RINGS_CACHED_MAX: usize = 64;

/// One node's view of the dynamic inputs to placement: the cores that are alive and not draining,
/// the draining cores, and the regions that are failed over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveNodes {
    cores: BTreeSet<NodeId>,
    draining: BTreeSet<NodeId>,
    failed_over: FailedOver,
}

/// The failed-over regions, each with the zone that the failover applies to.
pub type FailedOver = BTreeSet<(ZoneId, RegionId)>;

impl LiveNodes {
    /// Creates a view from live nodes, ignoring those that are not cores.
    pub fn new(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let cores = nodes.into_iter().filter(|node| node.role == NodeRole::Core).collect();
        Self { cores, ..Self::default() }
    }

    /// Creates a view from pairs of a live node and whether it is draining.
    pub fn from_view<'a>(nodes: impl IntoIterator<Item = (&'a NodeId, bool)>) -> Self {
        let mut live = Self::default();
        for (node, is_draining) in nodes {
            if node.role == NodeRole::Core {
                let cores = if is_draining { &mut live.draining } else { &mut live.cores };
                cores.insert(node.clone());
            }
        }
        live
    }

    /// Sets the regions that are failed over.
    #[must_use]
    pub fn with_failed_over(self, failed_over: FailedOver) -> Self {
        Self { failed_over, ..self }
    }

    /// Returns whether `node` is a live core that is not draining.
    #[must_use]
    pub fn contains(&self, node: &NodeId) -> bool {
        self.cores.contains(node)
    }

    /// Returns all live cores, ordered by region and name.
    pub fn cores(&self) -> impl Iterator<Item = &NodeId> {
        self.cores.iter()
    }

    /// Returns the live cores of one region.
    pub fn in_region(&self, region: RegionId) -> impl Iterator<Item = &NodeId> {
        self.cores.iter().filter(move |node| node.region == region)
    }

    /// Returns the cores among which a shard is placed: those of the first region in `order` that
    /// has live cores, or else those of the first that has draining cores.
    fn preferred(&self, order: &[RegionId]) -> Vec<&NodeId> {
        for cores in [&self.cores, &self.draining] {
            for region in order {
                let found: Vec<_> = cores.iter().filter(|core| core.region == *region).collect();
                if !found.is_empty() {
                    return found;
                }
            }
        }
        Vec::new()
    }
}

/// Returns the cores that may serve the shard in order of preference: the live cores of the home
/// region in ring order, then, for a multi-region shard, those of the zone's other regions in
/// successor order. The list is empty if no core is eligible or the shard is not in the world.
#[must_use]
pub fn candidates(world: &World, shard: &ShardId, live: &LiveNodes) -> Vec<NodeId> {
    Rings::new(live).candidates(&region_order(world, shard, live), shard)
}

/// Returns the core that should serve the shard, which is the first of its [`candidates`]. Without
/// a candidate it is a draining core, which should claim the shard only if no other core serves it.
#[must_use]
pub fn owner(world: &World, shard: &ShardId, live: &LiveNodes) -> Option<NodeId> {
    owner_in(&region_order(world, shard, live), shard, live)
}

/// Returns the core to contact for a shard, for callers that do not know which regions are failed
/// over. This is the [`owner`], except that for a single-region shard whose home has no live core,
/// it is the core that would serve the shard after a failover.
#[must_use]
pub fn request_target(world: &World, shard: &ShardId, live: &LiveNodes) -> Option<NodeId> {
    owner_in(&home_and_others(world, shard), shard, live)
}

/// Returns the core of `region` that relays the feed of a shard served in another region to the
/// local edges. This is the region's first live core in ring order.
#[must_use]
pub fn follower(shard: &ShardId, region: RegionId, live: &LiveNodes) -> Option<NodeId> {
    voter(shard, region, live).filter(|core| live.contains(core))
}

/// Returns the core of `region` that votes for the shard, follows its log and serves reads from the
/// region's replica. This is the [`follower`], or a draining core if the region has no other.
#[must_use]
pub fn voter(shard: &ShardId, region: RegionId, live: &LiveNodes) -> Option<NodeId> {
    owner_in(&[region], shard, live)
}

/// Divides the numbers below `slots` among some nodes, and returns for each the index of its node.
/// `nodes` must be sorted. The result is empty without nodes.
#[must_use]
pub fn spread(nodes: &[NodeId], slots: usize) -> Vec<usize> {
    if nodes.len() == 1 {
        return vec![0; slots];
    }
    let ring = ring(nodes.iter());
    let index = |slot: usize| nodes.binary_search(&ring.get(&Key(&slot))?.node).ok();
    (0..slots).filter_map(index).collect()
}

fn owner_in(order: &[RegionId], shard: &ShardId, live: &LiveNodes) -> Option<NodeId> {
    ring(live.preferred(order).into_iter()).get(&Key(shard)).map(|point| point.node.clone())
}

/// Returns whether `me` may claim the shard. It must be the [`owner`]. Outside the home
/// region, it must also see live or draining cores in a majority of the zone's regions, including its own, so a
/// partitioned region claims nothing. If both sides of a partition claimed, the conditional write
/// would let only one win each time, but they would keep taking the shard from each other.
#[must_use]
pub fn may_claim(world: &World, shard: &ShardId, me: &NodeId, live: &LiveNodes) -> bool {
    owner(world, shard, live).as_ref() == Some(me)
        && (me.region == world.serving_home(shard)
            || has_majority(world, shard.zone, live.cores().chain(&live.draining)))
}

/// Returns whether `nodes` include a core in a majority of the zone's active regions.
pub fn has_majority<'a>(
    world: &World,
    zone: ZoneId,
    nodes: impl Iterator<Item = &'a NodeId>,
) -> bool {
    let cores = nodes.filter(|node| node.role == NodeRole::Core);
    let seen: BTreeSet<RegionId> = cores.map(|core| core.region).collect();
    world.zone(zone).is_some_and(|zone| {
        zone.active_regions().filter(|region| seen.contains(region)).count() >= zone.majority()
    })
}

/// Returns whether `me` sees enough of a zone to conclude that an unreachable owner has failed. It
/// must see at least one other node, and nodes in a majority of the zone's regions. This is always
/// true for the only node of a zone.
///
/// Edges count too, because reaching one shows that this core is not isolated. After the loss of a
/// region, or of all other cores in a region, the survivors can therefore decide immediately.
pub fn is_connected_to_zone<'a>(
    world: &World,
    zone: ZoneId,
    me: &NodeId,
    others: impl IntoIterator<Item = &'a NodeId>,
) -> bool {
    let Some(zone) = world.zone(zone) else { return false };
    let is_active = |region: RegionId| zone.active_regions().any(|active| active == region);
    let inside = |node: &NodeId| node != me && is_active(node.region);
    if !world.nodes().iter().any(inside) {
        return true;
    }
    let seen: BTreeSet<RegionId> =
        others.into_iter().filter(|node| inside(node)).map(|node| node.region).collect();
    let own = usize::from(is_active(me.region) && !seen.contains(&me.region));
    !seen.is_empty() && seen.len() + own >= zone.majority()
}

/// Returns the regions that may serve the shard in order of preference: the home region, its
/// configured successors, and the rest of the zone, nearest first. For a single-region shard,
/// returns only the home region, or all other active regions if the home is failed over.
#[must_use]
pub fn region_order(world: &World, shard: &ShardId, live: &LiveNodes) -> Vec<RegionId> {
    let mut order = home_and_others(world, shard);
    if shard.durability == Durability::Region {
        let is_failed_over = |region: RegionId| live.failed_over.contains(&(shard.zone, region));
        // Once a leaving region is failed over, its shards are placed as if it were retired.
        order.retain(|region| !(world.is_leaving(*region) && is_failed_over(*region)));
        if let Some(home) = order.first().copied().filter(|home| is_failed_over(*home)) {
            let standby = world.zone(shard.zone).and_then(|zone| zone.standby);
            order.retain(|region| *region != home && Some(*region) != standby);
        } else {
            order.truncate(1);
        }
    }
    order
}

fn home_and_others(world: &World, shard: &ShardId) -> Vec<RegionId> {
    let (Some(zone), Some(home)) = (world.zone(shard.zone), world.any_region(shard.home)) else {
        return Vec::new();
    };
    if !world.has_shard(shard) {
        return Vec::new();
    }
    let mut order = vec![world.serving_home(shard)];
    let listed = home.successors.iter().copied().filter(|region| zone.regions.contains(region));
    for region in listed.chain(world.nearest_first(home.id, &zone.regions)) {
        if !order.contains(&region) {
            order.push(region);
        }
    }
    order
}

/// A precomputed table of every shard's owner for one view of the live cores, for callers that look
/// up an owner for each message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owners(HashMap<ShardId, NodeId>);

impl Owners {
    /// Computes the [`owner`] of every shard in the world.
    #[must_use]
    pub fn compute(world: &World, live: &LiveNodes) -> Self {
        Self::with_order(world, live, |shard| region_order(world, shard, live))
    }

    /// Computes [`request_target`] for every shard in the world.
    #[must_use]
    pub fn request_targets(world: &World, live: &LiveNodes) -> Self {
        Self::with_order(world, live, |shard| home_and_others(world, shard))
    }

    fn with_order(
        world: &World,
        live: &LiveNodes,
        order: impl Fn(&ShardId) -> Vec<RegionId>,
    ) -> Self {
        let owner = |shard: ShardId| Some((shard, owner_in(&order(&shard), &shard, live)?));
        Self(world.all_shards().into_iter().filter_map(owner).collect())
    }

    /// Returns the core that the table assigns to `shard`.
    #[must_use]
    pub fn get(&self, shard: &ShardId) -> Option<&NodeId> {
        self.0.get(shard)
    }
}

/// One hash ring per region.
struct Rings(BTreeMap<RegionId, Rc<Ring>>);

type Ring = HashRing<Point, StableBuildHasher>;

/// Returns the hash ring for the cores of one region. Rings are cached, because every shard needs
/// them after each change of the membership, and building one takes hundreds of hashes.
fn ring<'a>(cores: impl Iterator<Item = &'a NodeId>) -> Rc<Ring> {
    thread_local! {
        static RINGS: RefCell<BTreeMap<Vec<NodeId>, Rc<Ring>>> = RefCell::default();
    }
    let cores = cores.cloned().collect();
    RINGS.with_borrow_mut(|rings| {
        if rings.len() >= RINGS_CACHED_MAX {
            rings.clear();
        }
        Rc::clone(rings.entry(cores).or_insert_with_key(|cores| Rc::new(build_ring(cores))))
    })
}

fn build_ring(cores: &[NodeId]) -> Ring {
    let mut ring = HashRing::with_hasher(StableBuildHasher);
    ring.batch_add(
        cores
            .iter()
            .flat_map(|core| (0..POINTS_PER_CORE).map(|n| Point { node: core.clone(), n }))
            .collect(),
    );
    ring
}

impl Rings {
    fn new(live: &LiveNodes) -> Self {
        let regions: BTreeSet<RegionId> = live.cores().map(|core| core.region).collect();
        Self(regions.into_iter().map(|region| (region, ring(live.in_region(region)))).collect())
    }

    fn candidates(&self, order: &[RegionId], shard: &ShardId) -> Vec<NodeId> {
        let mut found: Vec<NodeId> = Vec::new();
        for region in order {
            let Some(ring) = self.0.get(region) else { continue };
            for point in ring.get_with_replicas(&Key(shard), ring.len()).unwrap_or_default() {
                if !found.contains(&point.node) {
                    found.push(point.node);
                }
            }
        }
        found
    }
}

#[derive(Clone, Debug)]
struct Point {
    node: NodeId,
    n: u16,
}

impl Hash for Point {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(format!("{}#{}", self.node, self.n).as_bytes());
    }
}

struct Key<'a, T>(&'a T);

impl<T: ToString> Hash for Key<'_, T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.0.to_string().as_bytes());
    }
}

/// A platform-independent hasher: SHA-256 truncated to 8 bytes.
struct StableBuildHasher;

impl BuildHasher for StableBuildHasher {
    type Hasher = StableHasher;
    fn build_hasher(&self) -> StableHasher {
        StableHasher(Sha256::new())
    }
}

struct StableHasher(Sha256);

impl Hasher for StableHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let digest = self.0.clone().finalize();
        u64::from_be_bytes(digest[..8].try_into().expect("a digest has 32 bytes"))
    }
}

#[cfg(test)]
mod tests;
