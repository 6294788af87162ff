//! A gossip receiver for `tests/fuzz`.

use std::net::SocketAddr;

use bytes::Bytes;
use wire::{NodeId, RegionId};

use super::Member;
use super::filter::LocalView;
use super::pool::{Pool, Scope};
use crate::options::Timings;

/// The node `r1/core/1`, whose only peer is `r1/core/2`.
pub struct Listener(Pool);

/// A view without healthy links, so that every plausible update is accepted.
struct NoLinksView;

impl LocalView for NoLinksView {
    fn admits(&self, node: &NodeId) -> bool {
        node.region == RegionId(1)
    }

    fn has_healthy_link(&self, _node: &NodeId) -> bool {
        false
    }

    fn latest_incarnation(&self) -> u64 {
        1 << 42
    }
}

fn node(name: u8) -> NodeId {
    format!("r1/core/{name}").parse().expect("a valid node id")
}

fn pool(name: u8) -> Pool {
    let addr = SocketAddr::from(([127, 0, 0, 1], name.into()));
    let me = Member { incarnation: 1, ..Member::unknown(node(name), addr) };
    Pool::new(Scope::Region(RegionId(1)), me, &Timings::default().region, name.into())
}

impl Listener {
    /// Creates a listener that has not received any gossip.
    #[must_use]
    pub fn new() -> Self {
        Self(pool(1))
    }

    /// Processes a datagram from the peer and returns whether it was accepted.
    pub fn receive_datagram(&mut self, datagram: &[u8]) -> bool {
        self.0.receive(&node(2), datagram, &NoLinksView).is_ok()
    }

    /// Returns the datagrams queued since the last call.
    pub fn outgoing(&mut self) -> Vec<(NodeId, Bytes)> {
        self.0.outgoing().collect()
    }

    /// Returns the members considered alive.
    pub fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.0.members().map(|member| &member.node)
    }
}

impl Default for Listener {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the datagrams that the peer sends while it joins, starts draining and leaves.
#[must_use]
pub fn sample_datagrams() -> Vec<Bytes> {
    let (mut listener, mut neighbour, mut samples) = (Listener::new(), pool(2), Vec::new());
    let steps: [fn(&mut Pool); 3] = [
        |pool| pool.announce(&node(1), SocketAddr::from(([127, 0, 0, 1], 1))),
        |pool| pool.set_draining(true),
        Pool::leave,
    ];
    for step in steps {
        step(&mut neighbour);
        loop {
            let datagrams: Vec<Bytes> =
                neighbour.outgoing().map(|(_, datagram)| datagram.slice(1..)).collect();
            if datagrams.is_empty() {
                break;
            }
            for datagram in datagrams {
                listener.receive_datagram(&datagram);
                samples.push(datagram);
            }
            for (_, reply) in listener.outgoing() {
                // The peer's pool may accept or drop the datagram, as in a real mesh.
                let _ = neighbour.receive(&node(1), &reply[1..], &NoLinksView);
            }
        }
    }
    samples
}
