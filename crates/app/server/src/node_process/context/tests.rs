use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use mesh::MeshCa;

use super::super::config::CoreConfig;
use super::*;

/// A directory with a valid configuration for a core.
struct ConfigDir {
    dir: tempfile::TempDir,
    ca: MeshCa,
}

impl ConfigDir {
    fn new() -> Self {
        let dir = Self { dir: tempfile::tempdir().unwrap(), ca: MeshCa::create().unwrap() };
        dir.write(
            "world.toml",
            World::shipped("one-region").map(|_| topology::world::SHIPPED[2].1).unwrap(),
        );
        dir.write("nodes.toml", "[[node]]\nid = \"eu-west/core/1\"\nmesh = \"127.0.0.1:7400\"\n");
        dir.write(
            "core.toml",
            "node = \"eu-west/core/1\"\n[store]\ncontact_points = [\"c\"]\ndatacenters = { eu-west = \"d\" }\n",
        );
        dir.issue("r1/core/1");
        dir
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        auth::private::replace(&path, text.as_bytes()).unwrap();
        path
    }

    fn issue(&self, node: &str) {
        let pem = self.ca.issue_pem(&node.parse().unwrap(), 90).unwrap();
        self.write("node.pem", &pem.cert);
        self.write("node.key.pem", &pem.key);
        self.write("ca.pem", self.ca.cert_pem());
    }

    fn context(&self, role: NodeRole) -> Result<NodeContext, String> {
        let config = CoreConfig::read(&self.dir.path().join("core.toml")).unwrap();
        NodeContext::read(&config.common, role).map_err(|error| format!("{error:#}"))
    }

    fn error(&self) -> String {
        self.context(NodeRole::Core).err().expect("a refusal")
    }
}

#[test]
fn the_context_has_the_identity_and_address_of_the_node() {
    let dir = ConfigDir::new();
    let context = dir.context(NodeRole::Core).unwrap();
    assert_eq!(
        (context.node.to_string().as_str(), context.name.as_str(), context.region.as_str()),
        ("r1/core/1", "eu-west/core/1", "eu-west")
    );
    let config = CoreConfig::read(&dir.dir.path().join("core.toml")).unwrap();
    assert_eq!(context.mesh_bind(&config.common.mesh).to_string(), "0.0.0.0:7400");
    let bound = MeshSection { bind: Some("[::1]:9".parse().unwrap()), ..config.common.mesh };
    assert_eq!(context.mesh_bind(&bound).to_string(), "[::1]:9");
}

#[test]
fn every_startup_error_has_a_hint() {
    let dir = ConfigDir::new();
    let edge = dir.context(NodeRole::Edge).err().expect("a refusal");
    assert!(edge.contains("is a core: start it with `hearth core --config"), "{edge}");

    dir.write("nodes.toml", "");
    assert!(
        dir.error().contains("has no address for eu-west/core/1: add [[node]]"),
        "{}",
        dir.error()
    );
    dir.write("nodes.toml", "[[node]]\nid = \"eu-west/core/1\"\nmesh = \"nowhere\"\n");
    assert!(dir.error().contains("nodes.toml, line 3: "), "{}", dir.error());

    let dir = ConfigDir::new();
    dir.issue("r1/core/2");
    assert!(
        dir.error().contains("belongs to eu-west/core/2, not to eu-west/core/1: issue one"),
        "{}",
        dir.error()
    );
    dir.write("node.pem", "rubbish");
    assert!(dir.error().contains("[mesh] ") && dir.error().contains("not PEM"), "{}", dir.error());
    fs::remove_file(dir.dir.path().join("ca.pem")).unwrap();
    assert!(
        dir.error().contains("[mesh] ca: cannot read")
            && dir.error().contains("hearth admin ca issue")
    );

    let dir = ConfigDir::new();
    let key = dir.dir.path().join("node.key.pem");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(dir.error().contains("run chmod 600"), "{}", dir.error());

    let dir = ConfigDir::new();
    dir.write("world.toml", "name = 7");
    assert!(dir.error().contains("world.toml: line 1: "), "{}", dir.error());
    fs::remove_file(dir.dir.path().join("world.toml")).unwrap();
    assert!(dir.error().contains("cannot read the world"), "{}", dir.error());
}

#[test]
fn a_secret_must_be_long_enough_and_private() {
    let dir = ConfigDir::new();
    let path = dir.write("token", "0123456789abcdef\n");
    assert_eq!(read_secret(&path).unwrap(), "0123456789abcdef");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(read_secret(&path).unwrap_err().to_string().contains("chmod 600"));
    let short = dir.write("token", "short");
    assert!(read_secret(&short).unwrap_err().to_string().contains("at least 16"));
    assert!(read_secret(&dir.dir.path().join("none")).is_err());
}
