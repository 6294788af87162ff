use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use mesh::MeshCa;

use super::super::config::CoreConfig;
use super::*;

/// A directory with a valid configuration for a core.
struct Folder {
    dir: tempfile::TempDir,
    ca: MeshCa,
}

impl Folder {
    fn new() -> Self {
        let folder = Self { dir: tempfile::tempdir().unwrap(), ca: MeshCa::create().unwrap() };
        folder.write(
            "world.toml",
            World::shipped("one-region").map(|_| topology::world::SHIPPED[2].1).unwrap(),
        );
        folder
            .write("nodes.toml", "[[node]]\nid = \"eu-west/core/1\"\nmesh = \"127.0.0.1:7400\"\n");
        folder.write(
            "core.toml",
            "node = \"eu-west/core/1\"\n[store]\ncontact_points = [\"c\"]\ndatacenters = { eu-west = \"d\" }\n",
        );
        folder.issue("r1/core/1");
        folder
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

    fn why(&self) -> String {
        self.context(NodeRole::Core).err().expect("a refusal")
    }
}

#[test]
fn the_context_has_the_identity_and_address_of_the_node() {
    let folder = Folder::new();
    let context = folder.context(NodeRole::Core).unwrap();
    assert_eq!(
        (context.node.to_string().as_str(), context.name.as_str(), context.region.as_str()),
        ("r1/core/1", "eu-west/core/1", "eu-west")
    );
    let config = CoreConfig::read(&folder.dir.path().join("core.toml")).unwrap();
    assert_eq!(context.mesh_bind(&config.common.mesh).to_string(), "0.0.0.0:7400");
    let bound = MeshSection { bind: Some("[::1]:9".parse().unwrap()), ..config.common.mesh };
    assert_eq!(context.mesh_bind(&bound).to_string(), "[::1]:9");
}

#[test]
fn every_startup_error_has_a_hint() {
    let folder = Folder::new();
    let edge = folder.context(NodeRole::Edge).err().expect("a refusal");
    assert!(edge.contains("is a core: start it with `hearth core --config"), "{edge}");

    folder.write("nodes.toml", "");
    assert!(
        folder.why().contains("has no address for eu-west/core/1: add [[node]]"),
        "{}",
        folder.why()
    );
    folder.write("nodes.toml", "[[node]]\nid = \"eu-west/core/1\"\nmesh = \"nowhere\"\n");
    assert!(folder.why().contains("nodes.toml, line 3: "), "{}", folder.why());

    let folder = Folder::new();
    folder.issue("r1/core/2");
    assert!(
        folder.why().contains("belongs to eu-west/core/2, not to eu-west/core/1: issue one"),
        "{}",
        folder.why()
    );
    folder.write("node.pem", "rubbish");
    assert!(
        folder.why().contains("[mesh] ") && folder.why().contains("not PEM"),
        "{}",
        folder.why()
    );
    fs::remove_file(folder.dir.path().join("ca.pem")).unwrap();
    assert!(
        folder.why().contains("[mesh] ca: cannot read")
            && folder.why().contains("hearth admin ca issue")
    );

    let folder = Folder::new();
    let key = folder.dir.path().join("node.key.pem");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(folder.why().contains("run chmod 600"), "{}", folder.why());

    let folder = Folder::new();
    folder.write("world.toml", "name = 7");
    assert!(folder.why().contains("world.toml: line 1: "), "{}", folder.why());
    fs::remove_file(folder.dir.path().join("world.toml")).unwrap();
    assert!(folder.why().contains("cannot read the world"), "{}", folder.why());
}

#[test]
fn a_secret_must_be_long_enough_and_private() {
    let folder = Folder::new();
    let path = folder.write("token", "0123456789abcdef\n");
    assert_eq!(secret(&path).unwrap(), "0123456789abcdef");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(secret(&path).unwrap_err().to_string().contains("chmod 600"));
    let short = folder.write("token", "short");
    assert!(secret(&short).unwrap_err().to_string().contains("at least 16"));
    assert!(secret(&folder.dir.path().join("none")).is_err());
}
