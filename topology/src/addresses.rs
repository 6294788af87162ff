//! The network addresses of a mesh's nodes, read from `nodes.toml`, which is the same on every
//! node. The world defines which nodes exist, and this file defines where to reach them. It changes
//! more often than the world and can be reloaded while a node runs.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use config::{ConfigErrors, Field, LoadError, Located, Section as _, Table};
use serde::{Deserialize, Deserializer};
use wire::{NodeId, NodeRole, RegionId};

use crate::World;

config::section! {
    /// One node. Repeat the section for each node.
    struct NodeEntry {
        /// The node's identity as region/role/name, where role is core, edge or worker. Must match
        /// its certificate.
        id: String = required(r#""eu-west/core/1""#),
        /// UDP host:port at which other nodes reach it. Host names are resolved periodically.
        mesh: HostPort = required(r#""10.0.0.1:7400""#),
        /// Public URL for clients, without a trailing slash. Required for edges and not allowed for
        /// other roles.
        url: Option<String> = optional(r#""https://eu-west.chat.example.org""#),
    }
}

config::section! {
    /// The contents of `nodes.toml`.
    struct NodesFile {
        nodes as "node": Vec<Located<NodeEntry>> = nested(),
    }
}

/// The keys of `nodes.toml`.
pub const FIELDS: &[Field] = NodesFile::FIELDS;

/// A host name or IP address with a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// The host, without the brackets of an IPv6 address.
    pub host: String,
    /// The port, which is never 0.
    pub port: u16,
}

/// The error for text that is not of the form `host:port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not of the form host:port, with a port from 1 to 65535")]
pub struct InvalidHostPort;

impl FromStr for HostPort {
    type Err = InvalidHostPort;

    fn from_str(text: &str) -> Result<Self, InvalidHostPort> {
        let (host, port) = text.rsplit_once(':').ok_or(InvalidHostPort)?;
        let ipv6_host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        // Reject a sign as in `+80`, which `parse` accepts.
        let is_all_digits = port.bytes().all(|byte| byte.is_ascii_digit());
        let port =
            port.parse().ok().filter(|port| *port != 0 && is_all_digits).ok_or(InvalidHostPort)?;
        let host = ipv6_host.unwrap_or(host);
        if host.is_empty()
            || host.contains(char::is_whitespace)
            || (ipv6_host.is_none() && host.contains(':'))
        {
            return Err(InvalidHostPort);
        }
        Ok(Self { host: host.to_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl<'de> Deserialize<'de> for HostPort {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The addresses of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The address that other nodes connect to.
    pub mesh: HostPort,
    /// The URL that clients connect to. Only edges have one.
    pub url: Option<String>,
}

/// The addresses of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses(BTreeMap<NodeId, Address>);

impl Addresses {
    /// Reads `nodes.toml`. The file may list nodes beyond the world's initial ones, because regions
    /// can grow.
    ///
    /// # Errors
    /// Returns all errors in the file.
    pub fn read(path: &Path, world: &World) -> Result<Self, LoadError> {
        config::load(path, |root| Self::check(root, world))
    }

    /// Parses the text of `nodes.toml`, like [`Addresses::read`].
    ///
    /// # Errors
    /// Returns all errors in the text.
    pub fn parse(text: &str, world: &World) -> Result<Self, ConfigErrors> {
        config::parse(text, |root| Self::check(root, world))
    }

    fn check(root: &Table<'_>, world: &World) -> Option<Self> {
        let (mut addresses, errors) = (BTreeMap::new(), root.errors());
        for Located { value: NodeEntry { id, mesh, url }, line } in root.read::<NodesFile>()?.nodes
        {
            let node = match world.parse_node_name(&id) {
                Ok(node) => node,
                Err(error) => {
                    errors.add(line, error.to_string(), "example: id = \"eu-west/core/1\"");
                    continue;
                }
            };
            if let Some((problem, hint)) = url_error(&node, url.as_deref()) {
                errors.add(line, format!("{id}: {problem}"), hint);
            }
            if let Some((other, _)) =
                addresses.iter().find(|(_, it): &(_, &Address)| it.mesh == mesh)
            {
                let problem = format!("{} and {id} both use {mesh}", world.name_of(other));
                errors.add(line, problem, "give each node a unique address");
            } else if addresses.insert(node, Address { mesh, url }).is_some() {
                errors.add(line, format!("{id} is listed twice"), "remove one of the entries");
            }
        }
        Some(Self(addresses))
    }

    /// Returns the addresses of `node`.
    #[must_use]
    pub fn get(&self, node: &NodeId) -> Option<&Address> {
        self.0.get(node)
    }

    /// Returns all nodes and their addresses, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &Address)> {
        self.0.iter()
    }

    /// Returns each edge with its region and client URL.
    pub fn edges(&self) -> impl Iterator<Item = (&NodeId, RegionId, &str)> {
        self.0
            .iter()
            .filter_map(|(node, address)| Some((node, node.region, address.url.as_deref()?)))
    }
}

fn url_error(node: &NodeId, url: Option<&str>) -> Option<(&'static str, &'static str)> {
    match (node.role, url) {
        (NodeRole::Core | NodeRole::Worker, None) => None,
        (NodeRole::Core | NodeRole::Worker, Some(_)) => {
            Some(("only edges have a url", "remove it"))
        }
        (NodeRole::Edge, None) => {
            Some(("an edge needs a url", "example: url = \"http://10.0.0.2:8080\""))
        }
        (NodeRole::Edge, Some(url)) => {
            let host = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
            let is_valid =
                host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '?', '#', ' ']));
            (!is_valid).then_some((
                "the url is not of the form http://host:port or https://host",
                "remove anything after the host and port",
            ))
        }
    }
}

/// Returns a commented example of `nodes.toml`.
#[must_use]
pub fn example() -> String {
    let intro = "The addresses of all nodes in the mesh. Every node reads the same nodes.toml.\n\
                 A running node applies changes on SIGHUP, except changes to its own entry.";
    config::example(intro, FIELDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Addresses, String> {
        let world = World::shipped("three-regions").unwrap();
        Addresses::parse(text, &world).map_err(|errors| errors.to_string())
    }

    #[test]
    fn nodes_are_looked_up_by_id_and_edges_have_urls() {
        let text = "[[node]]\nid = \"eu-west/core/1\"\nmesh = \"[::1]:7400\"\n\
                    [[node]]\nid = \"eu-west/edge/spare\"\nmesh = \"edge.eu:7400\"\nurl = \"http://e:80\"\n";
        let addresses = read(text).unwrap();
        let core = addresses.get(&"r1/core/1".parse().unwrap()).unwrap();
        assert_eq!(
            (core.mesh.host.as_str(), core.mesh.to_string().as_str()),
            ("::1", "[::1]:7400")
        );
        let edges: Vec<_> = addresses
            .edges()
            .map(|(node, region, url)| (node.to_string(), region.0, url))
            .collect();
        assert_eq!(edges, [("r1/edge/spare".to_owned(), 1, "http://e:80")]);
        assert_eq!(addresses.iter().count(), 2);
    }

    #[test]
    fn every_invalid_entry_is_reported_with_its_line() {
        let entry = |id: &str, rest: &str| format!("[[node]]\nid = \"{id}\"\n{rest}\n");
        let error_of = |text: String| read(&text).unwrap_err();
        for (text, expected) in [
            (
                entry("atlantis/core/1", "mesh = \"a:1\""),
                "line 1: the world has no region \"atlantis\"",
            ),
            (entry("eu-west/king/1", "mesh = \"a:1\""), "is not of the form region/core/name"),
            (entry("eu-west/core/1", ""), "missing key \"mesh\""),
            (
                entry("eu-west/core/1", "mesh = \"a\""),
                "line 3: invalid value for \"mesh\": not of the form host:port",
            ),
            (entry("eu-west/core/1", "mesh = \"a:0\""), "not of the form host:port"),
            (entry("eu-west/core/1", "mesh = \"a:+7\""), "not of the form host:port"),
            (entry("eu-west/core/1", "mesh = \"::1:7\""), "not of the form host:port"),
            (
                entry("eu-west/core/1", "mesh = \"a:1\"\nurl = \"http://a\""),
                "only edges have a url",
            ),
            (entry("eu-west/edge/1", "mesh = \"a:1\""), "an edge needs a url"),
            (
                entry("eu-west/edge/1", "mesh = \"a:1\"\nurl = \"a:80\""),
                "the url is not of the form",
            ),
            (
                entry("eu-west/edge/1", "mesh = \"a:1\"\nurl = \"http://a/\""),
                "remove anything after the host and port",
            ),
            (
                entry("eu-west/core/1", "mesh = \"a:1\"\nport = 3"),
                "unknown key \"port\" in [[node]]",
            ),
        ] {
            let error = error_of(text);
            assert!(error.contains(expected) && error.lines().count() == 1, "{expected}: {error}");
        }
        let core = entry("eu-west/core/1", "mesh = \"a:1\"");
        assert!(
            error_of(core.clone() + &entry("eu-west/core/1", "mesh = \"a:2\""))
                .contains("line 4: eu-west/core/1 is listed twice")
        );
        assert!(
            error_of(core + &entry("eu-west/core/2", "mesh = \"a:1\"")).contains("both use a:1")
        );
    }

    #[test]
    fn the_example_file_parses() {
        assert_eq!(read(&example()).unwrap().iter().count(), 1);
        let edge = example().replace("eu-west/core/1", "eu-west/edge/1").replace("#url", "url");
        assert_eq!(read(&edge).unwrap().edges().count(), 1);
    }
}
