//! The answer to a dry run. It applies the cores' own rules of placement to the mesh as it would
//! be after the order.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use topology::placement::{LiveNodes, Owners};
use wire::{NodeId, ShardId};

use super::view::View;
use crate::command::AdminCommand;

#[derive(Serialize)]
pub(super) struct Plan {
    moves: Vec<Move>,
    /// Sessions that would have to go to another edge.
    sessions: u64,
    /// Of a failover: what would be missing.
    failover: Option<Value>,
}

/// A shard that would change hands. Of a conversation: the shard that it would go to.
#[derive(Serialize)]
struct Move {
    shard: String,
    from: Option<String>,
    /// None: no other core may serve it.
    to: Option<String>,
}

impl Plan {
    pub(super) fn new(view: &View<'_>, command: &AdminCommand, failover: Option<Value>) -> Self {
        let mut sessions = 0;
        if let AdminCommand::Drain(target) | AdminCommand::Kill(target) = command {
            let leaving = view.heard.answering().filter(|(node, _)| target.contains(node));
            sessions = leaving.filter_map(|(_, now)| now.sessions).fold(0, u64::saturating_add);
        }
        Self { moves: moves(view, command), sessions, failover }
    }
}

fn moves(view: &View<'_>, command: &AdminCommand) -> Vec<Move> {
    let name = |node: Option<&NodeId>| node.map(|node| view.world.name_of(node));
    let owner = |shard: &ShardId| view.owners.get(shard).map(|(owner, _)| *owner);
    if let AdminCommand::Move { conversation, to } = command {
        let shard = ShardId { home: *to, ..conversation.shard };
        return vec![Move { shard: shard.to_string(), from: None, to: name(owner(&shard)) }];
    }
    let (before, after) = (placement(view, None), placement(view, Some(command)));
    let shards = view.world.all_shards().into_iter();
    let moved = shards.filter(|it| after.of(it) != before.of(it) && after.of(it) != owner(it));
    let moves = moved.map(|shard| Move {
        shard: shard.to_string(),
        from: name(owner(&shard)),
        to: name(after.of(&shard)),
    });
    moves.collect()
}

/// Who should own each shard: now, or after an action.
fn placement(view: &View<'_>, command: Option<&AdminCommand>) -> Owners {
    let staying = view.heard.answering().filter(|(_, now)| !now.state.is_leaving());
    let mut nodes: BTreeSet<&NodeId> = staying.map(|(node, _)| node).collect();
    let mut failed_over = view.failed_over.clone();
    match command {
        Some(AdminCommand::Drain(target) | AdminCommand::Kill(target)) => {
            nodes.retain(|node| !target.contains(node));
        }
        Some(AdminCommand::Undrain(target) | AdminCommand::Restore(target)) => {
            nodes.extend(view.heard.nodes.keys().filter(|node| target.contains(node)));
        }
        Some(AdminCommand::Failover { region, .. }) => {
            let shared = view.world.zones_of(*region).filter(|zone| zone.regions.len() > 1);
            failed_over.extend(shared.map(|zone| (zone.id, *region)));
        }
        Some(AdminCommand::Failback(region)) => failed_over.retain(|(_, home)| home != region),
        Some(
            AdminCommand::Move { .. }
            | AdminCommand::EndSessions { .. }
            | AdminCommand::Cut(..)
            | AdminCommand::Heal(..),
        )
        | None => {}
    }
    let live = LiveNodes::new(nodes.into_iter().cloned()).with_failed_over(failed_over);
    Owners::compute(view.world, &live)
}
