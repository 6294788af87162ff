//! The result of a dry run. Applies the cores' placement rules to the state that the mesh would
//! have after the command.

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
    /// Number of sessions that would have to reconnect to another edge.
    sessions: u64,
    /// The possible data loss, if the command is a failover.
    failover: Option<Value>,
}

/// A shard whose owner would change. For a conversation move, the destination shard.
#[derive(Serialize)]
struct Move {
    shard: String,
    from: Option<String>,
    /// The new owner, or `None` if no other core may serve the shard.
    to: Option<String>,
}

impl Plan {
    pub(super) fn new(view: &View<'_>, command: &AdminCommand, failover: Option<Value>) -> Self {
        let mut sessions = 0;
        if let AdminCommand::Drain(target) | AdminCommand::Kill(target) = command {
            let leaving = view.node_reports.responsive().filter(|(node, _)| target.contains(node));
            sessions =
                leaving.filter_map(|(_, observed)| observed.sessions).fold(0, u64::saturating_add);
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
    let moved = shards.filter(|it| after.get(it) != before.get(it) && after.get(it) != owner(it));
    let moves = moved.map(|shard| Move {
        shard: shard.to_string(),
        from: name(owner(&shard)),
        to: name(after.get(&shard)),
    });
    moves.collect()
}

/// Computes the intended owner of each shard, either now or after `command`.
fn placement(view: &View<'_>, command: Option<&AdminCommand>) -> Owners {
    let staying =
        view.node_reports.responsive().filter(|(_, observed)| !observed.state.is_leaving());
    let mut nodes: BTreeSet<&NodeId> = staying.map(|(node, _)| node).collect();
    let mut failed_over = view.failed_over.clone();
    match command {
        Some(AdminCommand::Drain(target) | AdminCommand::Kill(target)) => {
            nodes.retain(|node| !target.contains(node));
        }
        Some(AdminCommand::Undrain(target) | AdminCommand::Restore(target)) => {
            nodes.extend(view.node_reports.nodes.keys().filter(|node| target.contains(node)));
        }
        Some(AdminCommand::Failover { region, .. }) => {
            let shared = view.world.zones_of(*region).filter(|zone| zone.regions.len() > 1);
            failed_over.extend(shared.map(|zone| (zone.id, *region)));
        }
        Some(AdminCommand::Failback(region)) => failed_over.retain(|(_, home)| home != region),
        Some(
            AdminCommand::Move { .. }
            | AdminCommand::Residency
            | AdminCommand::EndSessions { .. }
            | AdminCommand::Compliance { .. }
            | AdminCommand::Cut(..)
            | AdminCommand::Heal(..),
        )
        | None => {}
    }
    let live = LiveNodes::new(nodes.into_iter().cloned()).with_failed_over(failed_over);
    Owners::compute(view.world, &live)
}
