//! Membership and failure detection with SWIM (the foca crate), over QUIC datagrams on the links.
//!
//! Every node is in two pools: its region's pool, which detects failures quickly, and the mesh-wide
//! pool. Each datagram starts with its pool's tag. A node's statements about itself must arrive
//! over its own link. The draining flag is part of a member's identity, so it spreads as fast as
//! any other update.
//!
//! SWIM probes one node at a time, so it is slow to detect many simultaneous failures. Link health
//! reveals them sooner: if the link to a node goes silent and no peer reports a working link to it,
//! the node is suspected without a probe. It then has a short grace period to recover.
//! While all links are active, a probe would reveal nothing, so the pools probe only rarely.
//!
//! A node that is cut off declares all others dead, and only a direct link lets them refute that.
//! When the links return one by one, it would act on those stale verdicts. A node therefore counts
//! as alive while a connected core reports a link to it, unless it has left on purpose.
//!
//! SWIM trusts every sender, but a certificate can be stolen, so `filter` decides which updates to
//! accept.
//!
//! Membership is only a hint. It never decides ownership.

mod filter;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod member;
mod pool;
mod view;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use wire::NodeId;

use crate::context::NodeContext;
use crate::dial;
use crate::edge_pool;
use crate::gossip_handle::Event;
use crate::incarnation;
use crate::membership::Membership;
use crate::mutants;
use filter::LocalView;
pub(crate) use member::Member;
use pool::{DropReason, Pool, Scope};

/// Interval between announcements to known nodes that are not members.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// A node's gossip task.
pub(crate) struct Gossip {
    ctx: Arc<NodeContext>,
    pools: [Pool; 2],
    /// Whether every peer and member had an active link at the last check.
    is_fully_linked: bool,
    /// For each pool, the members that it has declared dead but that another core is linked to.
    vouched: [Vec<Member>; 2],
    membership: watch::Sender<Arc<Membership>>,
}

impl Gossip {
    pub(crate) fn new(
        ctx: Arc<NodeContext>,
        membership: watch::Sender<Arc<Membership>>,
        seed: u64,
    ) -> Self {
        let me = Member {
            node: ctx.node.clone(),
            addr: ctx.addr,
            incarnation: ctx.incarnation,
            change: 0,
            draining: ctx.draining.borrow().is_announced(),
            offers: ctx.offers.to_bits(),
        };
        let region =
            Pool::new(Scope::Region(ctx.node.region), me.clone(), &ctx.timings.region, seed);
        let wide = Pool::new(Scope::Wide, me, &ctx.timings.wide, seed.wrapping_add(1));
        let pools = [region, wide].map(|pool| pool.aligned_with(ctx.timings.origin));
        let mut gossip =
            Self { ctx, pools, is_fully_linked: false, vouched: Default::default(), membership };
        gossip.publish();
        gossip
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let mut draining = self.ctx.draining.subscribe();
        let mut links = self.ctx.peers.changes();
        let mut announce = self.ctx.timings.interval(ANNOUNCE_INTERVAL);
        let mut suspect_tick = self.ctx.timings.interval(self.ctx.timings.health_check);
        loop {
            let next = self.pools.iter().filter_map(Pool::next_timer).min();
            tokio::select! {
                event = events.recv() => match event {
                    Some(Event::Leave(done)) => {
                        self.leave();
                        let _ = done.send(());
                        // Stop immediately. A member that received news of its own death would
                        // refute it and rejoin.
                        return;
                    }
                    Some(event) => self.on_event(event),
                    None => return,
                },
                () = sleep_until(next) => {
                    let now = Instant::now();
                    self.suspect();
                    for pool in &mut self.pools {
                        pool.fire_timers(now, |node| self.ctx.peers.is_presumed_alive(node));
                    }
                }
                _ = announce.tick() => {
                    self.announce();
                    self.suspect();
                }
                _ = suspect_tick.tick(), if !self.is_fully_linked => self.suspect(),
                Ok(()) = links.changed() => self.suspect(),
                changed = draining.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let draining = draining.borrow_and_update().is_announced();
                    self.pools.iter_mut().for_each(|pool| pool.set_draining(draining));
                }
            }
            self.send_outgoing();
            self.publish();
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Datagram { from, mut datagram } => {
                if datagram.is_empty() {
                    return;
                }
                let body = datagram.split_off(1);
                let Some(pool) = self.pools.iter_mut().find(|pool| pool.tag() == datagram[0])
                else {
                    return;
                };
                match pool.receive(&from, &body, &*self.ctx) {
                    Ok(declares_me_dead) => {
                        if declares_me_dead {
                            self.ctx.peer_feedback.on_declared_dead(&from);
                        }
                    }
                    Err(DropReason::Malformed(error)) => {
                        tracing::debug!(peer = %from, error, "malformed gossip dropped")
                    }
                    Err(DropReason::Claim(claimed)) => {
                        if self.ctx.should_log_refusal() {
                            tracing::warn!(peer = %from, %claimed, "gossip dropped: the sender claimed another node's id or an \
                             incarnation more than a day ahead");
                        }
                    }
                }
            }
            Event::LinkUp(peer) => {
                let addr = self.ctx.peers.address(&peer);
                for pool in &mut self.pools {
                    if let Some(addr) = addr {
                        pool.exchange(&peer, addr);
                    }
                }
            }
            Event::LinkWithdrawn => {
                // If this node was suspended, the response to a probe reveals that it was declared dead.
                self.pools.iter_mut().for_each(Pool::resume_probes);
                self.suspect();
            }
            Event::Left { peer, incarnation } => {
                let left = |member: &Member| {
                    member.node == peer
                        && (member.incarnation < incarnation || member.started_as(incarnation))
                };
                self.pools.iter_mut().for_each(|pool| pool.declare_down(left));
            }
            Event::Leave(_) => self.leave(),
            Event::SendFalseGossip => self.pools.iter_mut().for_each(Pool::send_false_gossip),
        }
    }

    fn leave(&mut self) {
        // Peers tell a departure from a stale verdict by this flag.
        self.pools.iter_mut().for_each(|pool| pool.set_draining(true));
        self.pools.iter_mut().for_each(Pool::leave);
        self.send_outgoing();
    }

    /// Suspects nodes that no peer receives packets from, and declares them down if that persists.
    fn suspect(&mut self) {
        let NodeContext { peers, timings, .. } = &*self.ctx;
        let (now, silent) = (Instant::now(), peers.silent_peers(timings.silence_grace));
        let admission = self.ctx.admission();
        let is_linked = |member: &Member| {
            peers.link(&member.node).is_some_and(|link| member.started_as(link.incarnation))
        };
        self.is_fully_linked =
            peers.are_all_active() && self.pools.iter().flat_map(Pool::members).all(is_linked);
        for pool in &mut self.pools {
            pool.declare_down(|member| !admission.allows(&member.node));
            pool.suspect_silent(&silent, now, |node| {
                timings.silence_grace * peers.grace_factor(node)
            });
            if !self.is_fully_linked {
                pool.resume_probes();
            }
        }
    }

    /// Sends a join request to every known node that is not a member. Nodes that are down are
    /// retried indefinitely.
    fn announce(&mut self) {
        for (node, addr) in self.ctx.peers.addresses() {
            self.pools.iter_mut().for_each(|pool| pool.announce(&node, addr));
        }
    }

    /// Sends the pools' outgoing datagrams. Datagrams for peers without a link are dropped, which
    /// SWIM tolerates as packet loss.
    fn send_outgoing(&mut self) {
        for pool in &mut self.pools {
            for (to, datagram) in pool.outgoing() {
                let Some(link) = self.ctx.peers.link(&to) else { continue };
                if let Err(error) = link.connection.send_datagram(datagram) {
                    tracing::debug!(node = %self.ctx.node, peer = %to, %error, "failed to send gossip");
                }
            }
        }
    }

    /// Publishes the membership if it has changed. A node discovered in one pool is dialed, and is
    /// then sent a join request for the other pool.
    fn publish(&mut self) {
        let changed = self.pools.each_mut().map(Pool::take_changed);
        let vouched = self.pools.each_ref().map(|pool| self.vouched_in(pool));
        if !changed.contains(&true) && vouched == self.vouched {
            return;
        }
        self.vouched = vouched;
        for member in self.pools.iter().flat_map(Pool::members) {
            dial::add_learned(&self.ctx, &member.node, member.incarnation, member.addr);
        }
        let current = self.view();
        self.membership.send_if_modified(|known| {
            if **known == current {
                return false;
            }
            log_changes(&self.ctx.node, known, &current);
            *known = Arc::new(current);
            true
        });
    }

    fn vouched_in(&self, pool: &Pool) -> Vec<Member> {
        if mutants::is_active("returning-region-claims") {
            return Vec::new();
        }
        let is_vouched = |member: &&Member| {
            !member.draining
                && self.ctx.peers.is_linked_to_a_core(&member.node)
                && self.ctx.admission().allows(&member.node)
        };
        pool.dead_members().filter(is_vouched).cloned().collect()
    }

    fn view(&self) -> Membership {
        let [region, wide] = [0, 1].map(|n| self.pools[n].members().chain(&self.vouched[n]));
        Membership::from_pools(self.pools[1].me(), region, wide)
    }
}

impl LocalView for NodeContext {
    fn admits(&self, node: &NodeId) -> bool {
        self.admission().allows(node) && edge_pool::is_confirmed(self, node)
    }

    fn has_healthy_link(&self, node: &NodeId) -> bool {
        self.peers.link(node).is_some_and(|link| link.is_healthy())
    }

    fn latest_incarnation(&self) -> u64 {
        incarnation::max_accepted()
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn log_changes(me: &NodeId, before: &Membership, current: &Membership) {
    for (node, state) in &current.nodes {
        match before.nodes.get(node) {
            Some(known) if known == state => {}
            known => {
                let (incarnation, draining) = (state.incarnation, state.draining);
                let new = known.is_none();
                tracing::info!(node = %me, peer = %node, incarnation, draining, new, "node is alive");
            }
        }
    }
    for node in before.nodes.keys().filter(|node| !current.nodes.contains_key(*node)) {
        tracing::info!(node = %me, peer = %node, "node is down");
    }
}
