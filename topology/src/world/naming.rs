//! Converts between human-readable node names such as `eu-west/core/1` and node IDs such as
//! `r1/core/1`.

use wire::{NodeId, NodePattern};

use super::World;

/// An error in parsing a node name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeNameError {
    /// The text is not of the form `region/role/name`.
    #[error("\"{0}\" is not of the form region/core/name, region/edge/name or region/worker/name")]
    Form(String),
    /// The region does not exist.
    #[error("the world has no region \"{region}\"; it has: {known}")]
    Region { region: String, known: String },
    /// The region has edges only.
    #[error("{0} is a point of presence (cores = 0), which has only edges")]
    PointOfPresence(String),
}

impl World {
    /// Parses a node name such as `eu-west/core/1`. The node need not be one of the world's initial
    /// nodes.
    ///
    /// # Errors
    /// Fails if the text is malformed, or the world cannot have such a node.
    pub fn parse_node_name(&self, text: &str) -> Result<NodeId, NodeNameError> {
        self.parse_node_pattern(text)?.node().ok_or_else(|| NodeNameError::Form(text.to_owned()))
    }

    /// Like [`World::parse_node_name`], but also accepts a wildcard such as `eu-west/edge/*`.
    ///
    /// # Errors
    /// Fails if the text is malformed, or the world cannot have such a node.
    pub fn parse_node_pattern(&self, text: &str) -> Result<NodePattern, NodeNameError> {
        let malformed = || NodeNameError::Form(text.to_owned());
        let (name, rest) = text.split_once('/').ok_or_else(malformed)?;
        let Some(region) = self.region_by_name(name) else {
            let known: Vec<_> = self.regions.iter().map(|region| region.name.as_str()).collect();
            return Err(NodeNameError::Region { region: name.to_owned(), known: known.join(", ") });
        };
        let pattern: NodePattern =
            format!("r{}/{rest}", region.id.0).parse().map_err(|_| malformed())?;
        if region.is_point_of_presence() && !rest.starts_with("edge/") {
            return Err(NodeNameError::PointOfPresence(name.to_owned()));
        }
        Ok(pattern)
    }

    /// Returns the human-readable name of a node, such as `eu-west/core/1`.
    #[must_use]
    pub fn name_of(&self, node: &NodeId) -> String {
        self.name_of_pattern(&node.into())
    }

    /// Returns the human-readable form of a pattern, such as `eu-west/edge/*`.
    #[must_use]
    pub fn name_of_pattern(&self, pattern: &NodePattern) -> String {
        let id = pattern.to_string();
        let rest = id.split_once('/').map_or("", |(_, rest)| rest);
        format!("{}/{rest}", self.region_name(pattern.region))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_round_trip() {
        let world = World::default_world();
        for node in world.nodes() {
            assert_eq!(world.parse_node_name(&world.name_of(&node)), Ok(node));
        }
        let west = world.regions[0].name.clone();
        assert_eq!(
            world.parse_node_name(&format!("{west}/edge/spare")).unwrap().to_string(),
            "r1/edge/spare"
        );
    }

    #[test]
    fn invalid_node_names_are_rejected_with_a_reason() {
        let world = World::default_world();
        let error_of = |text: &str| world.parse_node_name(text).unwrap_err().to_string();
        assert!(
            error_of("atlantis/core/1").contains("it has: "),
            "{}",
            error_of("atlantis/core/1")
        );
        let west = &world.regions[0].name;
        for wrong in [
            "",
            "core",
            west,
            &format!("{west}/king/1"),
            &format!("{west}/core"),
            &format!("{west}/core/1/2"),
        ] {
            assert!(error_of(wrong).contains("region/core/name"), "{wrong}: {}", error_of(wrong));
        }
    }
}
