//! The `/readyz` and `/status` responses of a deployed node.

use std::sync::atomic::Ordering;

use admin::Readiness;
use wire::{NodeId, NodeRole};

use super::Process;
use super::lifecycle::State;
use crate::assembly::{Component, NO_CORE, Node, panic_problem};
use crate::status::Status;

impl Process {
    /// Returns whether this node should receive work. A missing peer is a warning and does not make
    /// the node unready.
    pub(super) fn readiness(&self) -> Readiness {
        let shared = &self.shared;
        let mut reasons = Vec::new();
        match shared.lifecycle.state() {
            State::Serving => {}
            State::Starting => reasons.push("the node is starting".to_owned()),
            State::Draining => reasons.push("the node is draining".to_owned()),
            State::Drained => reasons.push(self.drained_reason()),
            State::Ending => reasons.push("the node is shutting down".to_owned()),
        }
        if shared.context.node.role != NodeRole::Edge {
            reasons.extend(shared.health.problems());
        }
        if shared.is_resolving.load(Ordering::Relaxed) {
            reasons.push(format!("mesh: waiting for {} to resolve", shared.context.advertised));
        }
        reasons.extend(shared.expiries.problems());
        let panicked = shared.tasks.panicked();
        reasons.extend(panicked.into_iter().map(panic_problem));
        let Some(node) = shared.node.get() else { return Readiness::from_reasons(reasons) };
        reasons.extend(node.problems());
        let isolation = self.isolation(node).filter(|reason| !reasons.contains(reason));
        reasons.extend(isolation);
        let ready = reasons.is_empty();
        reasons.extend(shared.outages.warnings());
        reasons.extend(
            self.peers_missing(node).iter().map(|name| format!("mesh: peer {name} is missing")),
        );
        reasons.extend(node.mesh.world_mismatches().iter().map(|id| {
            let name = shared.context.world.name_of(id);
            format!("mesh: {name} uses a different world file than this node")
        }));
        reasons.extend(shared.expiries.warnings());
        Readiness { ready, reasons }
    }

    fn drained_reason(&self) -> String {
        match self.shared.node.get().map_or(0, |node| node.served_shards().len()) {
            0 => "the node is drained".to_owned(),
            remaining => {
                format!(
                    "the node is drained, except for {remaining} shards that no other core can \
                 currently serve"
                )
            }
        }
    }

    /// Returns a reason if the node is isolated. An edge or worker needs a live core. A core that
    /// sees no other is ready once it serves their shards. If they still hold their leases, it is
    /// the one that is partitioned.
    fn isolation(&self, node: &Node) -> Option<String> {
        let membership = node.mesh.membership();
        let members = membership.borrow();
        let core = |id: &&NodeId| id.role == NodeRole::Core && **id != node.id;
        let addresses = self.shared.addresses.borrow();
        let configured = addresses.iter().map(|(id, _)| id).filter(core).count();
        // A node that hears no peer at all takes several seconds to declare each of them dead.
        let none_up =
            node.mesh.active_peers().is_empty() || !members.nodes.keys().any(|id| core(&id));
        match &node.component {
            Component::Edge(_) | Component::Worker(_) => none_up.then(|| NO_CORE.to_owned()),
            Component::Core(own) => {
                let serves_alone = || {
                    let status = own.status();
                    let mut owners = status.shards.iter().filter_map(|shard| shard.owner.as_ref());
                    status.serving().next().is_some() && owners.all(|owner| *owner == node.id)
                };
                (configured > 0 && none_up && !serves_alone())
                    .then(|| format!("mesh: none of {configured} other cores is up"))
            }
        }
    }

    fn peers_missing(&self, node: &Node) -> Vec<String> {
        let membership = node.mesh.membership();
        let members = membership.borrow();
        let addresses = self.shared.addresses.borrow();
        let missing = addresses.iter().filter(|(id, _)| **id != node.id && !members.is_alive(id));
        missing.map(|(id, _)| self.shared.context.world.name_of(id)).collect()
    }

    pub(super) fn status(&self) -> serde_json::Value {
        let (shared, node) = (&self.shared, self.shared.node.get());
        let health = (shared.lifecycle.state(), self.readiness());
        let mut status = Status::new(&shared.context.world, &shared.context.node, node, health);
        status.peers_missing = node.map(|node| self.peers_missing(node)).unwrap_or_default();
        status.store_troubles =
            (shared.context.node.role != NodeRole::Edge).then(|| shared.health.problems());
        serde_json::json!(status)
    }
}
