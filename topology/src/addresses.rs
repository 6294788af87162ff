//! The network addresses of a mesh's nodes, read from `nodes.toml`, which is the same on every
//! node. The world defines which nodes exist, and this file defines where to reach them. It changes
//! more often than the world and can be reloaded while a node runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use config::{ConfigErrors, Field, LoadError, Located, Section as _, Table};
use serde::{Deserialize, Deserializer};
use wire::{NodeId, NodeRole, RegionId};

use crate::World;

config::section! {
    /// One node, or the edge pool of one region. Repeat the section for each.
    struct NodeEntry {
        /// The node's identity as region/role/name, where role is core, edge or worker. Must match
        /// its certificate. "region/edge/*" admits every edge with a certificate for that region.
        id: String = required(r#""eu-west/core/1""#),
        /// UDP host:port at which other nodes reach it. Host names are resolved periodically.
        /// Required, except for "region/edge/*", whose edges announce their own addresses.
        mesh: Option<HostPort> = optional(r#""10.0.0.1:7400""#),
        /// Public URL for clients, without a trailing slash. Required for edges and not allowed for
        /// other roles. For "region/edge/*", the URL of the load balancer.
        url: Option<String> = optional(r#""https://eu-west.chat.example.org""#),
    }
    validate NodeEntry::validate;
}

impl NodeEntry {
    fn validate(&self, table: &Table<'_>) {
        if !table.contains("mesh") && !self.id.ends_with("/*") {
            table.error("missing key \"mesh\" in [[node]]", "example: mesh = \"10.0.0.1:7400\"");
        }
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
pub struct Addresses {
    listed: BTreeMap<NodeId, Address>,
    /// The client URL of each region that admits unlisted edges.
    pools: BTreeMap<RegionId, String>,
}

impl Addresses {
    /// Reads `nodes.toml`. The file may list nodes beyond the world's initial ones, because regions
    /// can grow.
    ///
    /// # Errors
    /// Returns all errors in the file.
    pub fn read(path: &Path, world: &World) -> Result<Self, LoadError> {
        config::load(path, |root| Self::check(root, world))
    }

    /// Returns the region and client URL of every listed edge and of every pool.
    pub fn edge_urls(&self) -> impl Iterator<Item = (RegionId, &str)> {
        let listed = self.iter().filter_map(|(node, it)| Some((node.region, it.url.as_deref()?)));
        listed.chain(self.pools.iter().map(|(region, url)| (*region, url.as_str())))
    }

    /// Returns every region that has a listed node or a pool.
    #[must_use]
    pub fn regions(&self) -> BTreeSet<RegionId> {
        self.listed.keys().map(|node| node.region).chain(self.pools()).collect()
    }

    /// Parses the text of `nodes.toml`, like [`Addresses::read`].
    ///
    /// # Errors
    /// Returns all errors in the text.
    pub fn parse(text: &str, world: &World) -> Result<Self, ConfigErrors> {
        config::parse(text, |root| Self::check(root, world))
    }

    fn check(root: &Table<'_>, world: &World) -> Option<Self> {
        let mut addresses = Self::default();
        for Located { value: entry, line } in root.read::<NodesFile>()?.nodes {
            if let Err((problem, hint)) = addresses.insert(entry, world) {
                root.errors().add(line, problem, hint);
            }
        }
        Some(addresses)
    }

    /// Adds an entry. On failure, returns the problem and a hint.
    fn insert(&mut self, entry: NodeEntry, world: &World) -> Result<(), (String, &'static str)> {
        let NodeEntry { id, mesh, url } = entry;
        let pattern = world
            .parse_node_pattern(&id)
            .map_err(|error| (error.to_string(), "example: id = \"eu-west/core/1\""))?;
        let invalid = |problem: &str, hint: &'static str| Err((format!("{id}: {problem}"), hint));
        if let Some((problem, hint)) = url_error(pattern.role, url.as_deref()) {
            return invalid(problem, hint);
        }
        let is_duplicate = match (pattern.node(), mesh) {
            (Some(node), Some(mesh)) => {
                if let Some((other, _)) = self.iter().find(|(_, other)| other.mesh == mesh) {
                    let problem = format!("{} and {id} both use {mesh}", world.name_of(other));
                    return Err((problem, "give each node a unique address"));
                }
                self.listed.insert(node, Address { mesh, url }).is_some()
            }
            // The missing or invalid address has already been reported.
            (Some(_), None) => false,
            (None, _) if pattern.role != NodeRole::Edge => {
                return invalid("only edges can join by pattern", "list each core and worker");
            }
            (None, Some(_)) => return invalid("each edge announces its address", "remove mesh"),
            (None, None) => self.pools.insert(pattern.region, url.unwrap_or_default()).is_some(),
        };
        if is_duplicate {
            return Err((format!("{id} is listed twice"), "remove one of the entries"));
        }
        Ok(())
    }

    /// Returns the addresses of a node that is listed by name.
    #[must_use]
    pub fn get(&self, node: &NodeId) -> Option<&Address> {
        self.listed.get(node)
    }

    /// Returns the nodes that are listed by name and their addresses, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &Address)> {
        self.listed.iter()
    }

    /// Returns the regions that admit unlisted edges.
    pub fn pools(&self) -> impl Iterator<Item = RegionId> {
        self.pools.keys().copied()
    }

    /// Returns the client URL of an edge: that of its own entry, or else that of its region's pool.
    #[must_use]
    pub fn url_of(&self, node: &NodeId) -> Option<&str> {
        let pool = self.pools.get(&node.region).filter(|_| node.role == NodeRole::Edge);
        self.get(node).map_or(pool, |address| address.url.as_ref()).map(String::as_str)
    }

    /// Returns a client URL, preferably one of this region.
    #[must_use]
    pub fn url_near(&self, region: RegionId) -> Option<&str> {
        let mut listed = self.listed.iter().filter(|(node, _)| node.region == region);
        let own = self.pools.get(&region).or_else(|| listed.find_map(|(_, it)| it.url.as_ref()));
        own.map(String::as_str).or_else(|| self.urls().next())
    }

    /// Returns the client URLs of all listed edges and pools.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        let listed = self.listed.values().filter_map(|address| address.url.as_ref());
        listed.chain(self.pools.values()).map(String::as_str)
    }
}

fn url_error(role: NodeRole, url: Option<&str>) -> Option<(&'static str, &'static str)> {
    match (role, url) {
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
                 A running node applies changes automatically, except changes to its own entry.";
    config::example(intro, FIELDS)
        .replace("#mesh = \"10.0.0.1:7400\"  # optional", "mesh = \"10.0.0.1:7400\"")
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
        assert_eq!(addresses.urls().collect::<Vec<_>>(), ["http://e:80"]);
        assert_eq!(addresses.iter().count(), 2);
    }

    #[test]
    fn a_pool_covers_only_the_unlisted_edges_of_its_region() {
        let pool = "[[node]]\nid = 'eu-west/edge/*'\nurl = 'http://pool'\n";
        let listed = "[[node]]\nid = 'eu-west/edge/1'\nmesh = 'a:1'\nurl = 'http://own'\n";
        let addresses = read(&format!("{pool}{listed}")).unwrap();
        let urls = ["r1/edge/1", "r1/edge/x", "r2/edge/x", "r1/core/x"]
            .map(|node| addresses.url_of(&node.parse().unwrap()));
        assert_eq!(urls, [Some("http://own"), Some("http://pool"), None, None]);
        assert!(read(&pool.repeat(2)).unwrap_err().contains("listed twice"));
        assert!(read(&format!("{pool}mesh = 'a:1'")).unwrap_err().contains("remove mesh"));
        assert!(read("[[node]]\nid = 'eu-west/core/*'").unwrap_err().contains("only edges"));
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
        assert_eq!(read(&edge).unwrap().urls().count(), 1);
    }
}
