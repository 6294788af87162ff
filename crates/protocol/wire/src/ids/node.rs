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
        write!(f, "r{}/{}/{}", self.region.0, role_name(self.role), self.name)
    }
}

impl FromStr for NodeId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let (region, role, name) = split(text)?;
        Ok(Self { region, role, name: NodeName::new(name)? })
    }
}

/// One node, such as `r1/edge/2`, or all nodes with one region and role, such as `r1/edge/*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePattern {
    /// The region of the matching nodes.
    pub region: RegionId,
    /// The role of the matching nodes.
    pub role: NodeRole,
    /// The name, or `None` for the wildcard.
    pub name: Option<NodeName>,
}

impl NodePattern {
    /// Returns whether `node` matches.
    #[must_use]
    pub fn matches(&self, node: &NodeId) -> bool {
        (self.region, self.role) == (node.region, node.role)
            && self.name.as_ref().is_none_or(|name| *name == node.name)
    }

    /// Returns the only matching node, or `None` for a wildcard.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        Some(NodeId { region: self.region, role: self.role, name: self.name.clone()? })
    }
}

impl From<&NodeId> for NodePattern {
    fn from(node: &NodeId) -> Self {
        Self { region: node.region, role: node.role, name: Some(node.name.clone()) }
    }
}

impl fmt::Display for NodePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.as_ref().map_or("*", NodeName::as_str);
        write!(f, "r{}/{}/{name}", self.region.0, role_name(self.role))
    }
}

impl FromStr for NodePattern {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let (region, role, name) = split(text)?;
        let name = if name == "*" { None } else { Some(NodeName::new(name)?) };
        Ok(Self { region, role, name })
    }
}

fn role_name(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Edge => "edge",
        NodeRole::Core => "core",
        NodeRole::Worker => "worker",
    }
}

/// Parses the region and role of a node id. The name is not validated.
fn split(text: &str) -> Result<(RegionId, NodeRole, &str), IdError> {
    let err = |why| IdError { what: "node id", why };
    let mut parts = text.split('/');
    let (Some(region), Some(role), Some(name), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(err("expected the form r1/core/2"));
    };
    let region =
        region.strip_prefix('r').and_then(parse_canonical).ok_or(err("invalid region number"))?;
    let role = match role {
        "edge" => NodeRole::Edge,
        "core" => NodeRole::Core,
        "worker" => NodeRole::Worker,
        _ => return Err(err("role must be edge, core or worker")),
    };
    Ok((RegionId(region), role, name))
}

/// Parses a number in canonical form (no sign, no leading zeros), so that each node has one
/// spelling.
fn parse_canonical(text: &str) -> Option<u16> {
    let is_canonical = text == "0" || text.starts_with(|first| matches!(first, '1'..='9'));
    text.parse().ok().filter(|_| is_canonical)
}
