//! Abstracts over the differences between the console of a deployed node and that of `hearth up`.

use async_trait::async_trait;
use serde::Serialize;
use serde_json::Value;
use wire::{NodeId, RegionId};

use super::report::{Cursor, Report};
use crate::command::{AdminCommand, CommandHandler};

/// A console's access to the nodes of a mesh. Errors are messages for the operator.
#[async_trait]
pub trait Deployment: CommandHandler {
    /// Returns all nodes that are expected to run.
    fn nodes(&self) -> Vec<NodeId>;

    /// Requests a report from a node. Must be cancel safe, because the console applies a short
    /// timeout.
    async fn report(&self, node: &NodeId, cursor: Cursor) -> Result<Report, NoReport>;

    /// Returns whether a simulated fault has cut the direct link between two regions.
    fn is_cut(&self, a: RegionId, b: RegionId) -> bool;

    /// Returns the supported kinds of admin commands.
    fn supported_commands(&self) -> &'static [&'static str];

    /// Validates a command without executing it. For a failover, returns the possible data loss.
    async fn dry_run(&self, command: &AdminCommand) -> Result<Option<Value>, String>;
}

/// The reason why a node has no report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NoReport {
    /// The node did not respond in time, or its response was not a valid report.
    Silent,
    /// The node was killed by a simulated fault.
    Killed,
    /// The node is alive, but its version does not support reports.
    Older,
}
