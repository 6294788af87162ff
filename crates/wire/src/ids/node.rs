//! Node identities, as stated in their certificates.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{IdError, RegionId, label, name};

name! {
    /// The name of a node within its region and role, such as `1`.
    NodeName, "node name", label
}

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// Terminates client connections and holds no durable state.
    Edge,
    /// Orders, persists and distributes changes.
    Core,
    /// Runs services from the log in the store and owns no shards.
    Worker,
}

/// A node's region, role and name, authenticated by its certificate. Formatted as `r1/core/2`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeId {
    /// The node's region.
    pub region: RegionId,
    /// The node's role.
    pub role: NodeRole,
    /// The node's name within its region and role.
    pub name: NodeName,
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = match self.role {
            NodeRole::Edge => "edge",
            NodeRole::Core => "core",
            NodeRole::Worker => "worker",
        };
        write!(f, "r{}/{role}/{}", self.region.0, self.name)
    }
}

impl FromStr for NodeId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let err = |why| IdError { what: "node id", why };
        let mut parts = text.split('/');
        let (Some(region), Some(role), Some(name), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(err("expected the form r1/core/2"));
        };
        let region = region
            .strip_prefix('r')
            .and_then(parse_canonical)
            .ok_or(err("invalid region number"))?;
        let role = match role {
            "edge" => NodeRole::Edge,
            "core" => NodeRole::Core,
            "worker" => NodeRole::Worker,
            _ => return Err(err("role must be edge, core or worker")),
        };
        Ok(Self { region: RegionId(region), role, name: NodeName::new(name)? })
    }
}

/// Parses a number in canonical form (no sign, no leading zeros), so that each node has one
/// spelling.
fn parse_canonical(text: &str) -> Option<u16> {
    let is_canonical = text == "0" || text.starts_with(|first| matches!(first, '1'..='9'));
    text.parse().ok().filter(|_| is_canonical)
}
