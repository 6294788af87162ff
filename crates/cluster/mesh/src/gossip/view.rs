//! Merges the two pools into one membership view.

use std::collections::BTreeMap;

use wire::NodeId;
use wire::offers::Offers;

use super::member::Member;
use crate::membership::{Membership, NodeState};

impl Membership {
    /// Builds the published view from the members of both pools.
    ///
    /// A node that is repeatedly declared dead raises its incarnation, but only in the pool where
    /// that happened. The view therefore takes incarnations from the mesh-wide pool, so that nodes
    /// in the same region see the same value as all others.
    pub(super) fn from_pools<'a>(
        me: &'a Member,
        region: impl Iterator<Item = &'a Member>,
        wide: impl Iterator<Item = &'a Member>,
    ) -> Self {
        let wide: BTreeMap<&NodeId, &Member> =
            wide.chain([me]).map(|member| (&member.node, member)).collect();
        let local = region.filter(|member| member.node != me.node);
        let remote = wide.values().copied();
        let remote = remote.filter(|member| member.node.region != me.node.region);
        let state = |member: &Member| NodeState {
            draining: member.draining,
            addr: member.addr,
            offers: Offers::from_bits(member.offers),
            incarnation: wide.get(&member.node).map_or(member.incarnation, |it| it.incarnation),
        };
        let living = local.chain(remote).chain([me]);
        Self { nodes: living.map(|member| (member.node.clone(), state(member))).collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn member(node: &str, incarnation: u64) -> Member {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        Member { incarnation, ..Member::unknown(node.parse().unwrap(), addr) }
    }

    /// Regression test for simulator seeds 6 and 23, with two edges per region: each edge
    /// considered the other to be the longest-running one.
    #[test]
    fn all_nodes_see_the_same_incarnation_after_it_was_raised_in_one_pool() {
        let region = [member("r1/edge/1", 10), member("r1/edge/2", 11)];
        let wide = [member("r1/edge/1", 20), member("r1/edge/2", 21), member("r2/edge/1", 5)];
        let seen_by = |me: usize| {
            let others = |all: &'static [usize]| all.iter().copied().filter(move |n| *n != me);
            let local = others(&[0, 1]).filter(|_| me < 2).map(|n| &region[n]);
            Membership::from_pools(&wide[me], local, others(&[0, 1, 2]).map(|n| &wide[n]))
        };
        let numbers = |view: &Membership| {
            view.nodes.values().map(|state| state.incarnation).collect::<Vec<_>>()
        };
        for (me, member) in wide.iter().enumerate() {
            assert_eq!(numbers(&seen_by(me)), [20, 21, 5], "{}", member.node);
        }
    }

    #[test]
    fn the_region_pool_decides_liveness_within_the_region() {
        let (me, neighbor, dead) =
            (member("r1/core/1", 1), member("r1/core/2", 2), member("r1/core/3", 3));
        let far = member("r2/core/1", 4);
        let view = Membership::from_pools(&me, [&neighbor].into_iter(), [&dead, &far].into_iter());
        let is_alive = |member: &Member| view.is_alive(&member.node);
        assert_eq!([&me, &neighbor, &dead, &far].map(is_alive), [true, true, false, true]);
    }
}
