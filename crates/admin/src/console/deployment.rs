//! All that differs between the console of a real node and that of `hearth up`.

use async_trait::async_trait;
use serde::Serialize;
use serde_json::Value;
use wire::{NodeId, RegionId};

use super::report::{Cursor, Report};
use crate::command::{AdminCommand, CommandHandler};

/// The nodes of a mesh, as one console reaches them. Errors are sentences for the operator.
#[async_trait]
pub trait Deployment: CommandHandler {
    /// Every node that should run.
    fn nodes(&self) -> Vec<NodeId>;

    /// Asks one of them. Must be cancel safe: the console does not wait long.
    async fn report(&self, node: &NodeId, cursor: Cursor) -> Result<Report, NoReport>;

    /// Whether a rehearsal has cut the direct way between two regions.
    fn is_cut(&self, a: RegionId, b: RegionId) -> bool;

    /// The kinds of orders that it takes.
    fn can(&self) -> &'static [&'static str];

    /// Checks an order and changes nothing. Of a failover it returns what would be missing.
    async fn dry_run(&self, command: &AdminCommand) -> Result<Option<Value>, String>;
}

/// Why there is no report of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NoReport {
    /// It has not answered in time, or not with a report.
    Silent,
    /// A rehearsal has killed it.
    Killed,
    /// It lives, but its program makes no reports.
    Older,
}
