//! The result of a dry run: the difference between the [`Model`] before and after a command.

use serde::Serialize;
use serde_json::Value;
use wire::ShardId;

use super::impact::{Quorum, QuorumState, TenantImpact};
use super::model::Model;
use super::view::View;
use crate::command::AdminCommand;

#[derive(Serialize)]
pub(super) struct Plan {
    moves: Vec<Move>,
    /// Number of sessions that would have to reconnect to another edge.
    sessions: u64,
    /// The possible data loss, if the command is a failover.
    failover: Option<Value>,
    /// The zones whose quorum would change or remain lost.
    zones: Vec<Quorum>,
    /// The tenants whose availability would change.
    tenants: Vec<TenantImpact>,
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
        let before = view.model.settled();
        let after = before.after(command);
        let mut zones = after.quorums();
        let unchanged = before.quorums();
        zones.retain(|zone| zone.state == QuorumState::Lost || !unchanged.contains(zone));
        let tenants = after.tenants().into_iter().zip(before.tenants());
        let tenants = tenants.filter(|(after, before)| after != before).map(|(after, _)| after);
        let moves = moves(&before, &after, command);
        Self { moves, sessions, failover, zones, tenants: tenants.collect() }
    }
}

fn moves(before: &Model<'_>, after: &Model<'_>, command: &AdminCommand) -> Vec<Move> {
    let world = before.world;
    let owner = |model: &Model<'_>, shard: &ShardId| {
        model.owners.get(shard).map(|node| world.name_of(node))
    };
    if let AdminCommand::Move { conversation, to } = command {
        let shard = ShardId { home: *to, ..conversation.shard };
        let to = owner(after, &shard).filter(|_| after.is_writable(&shard));
        return vec![Move { shard: shard.to_string(), from: None, to }];
    }
    let moves = world.all_shards().into_iter().map(|shard| Move {
        shard: shard.to_string(),
        from: owner(before, &shard),
        to: owner(after, &shard),
    });
    moves.filter(|it| it.from != it.to).collect()
}
