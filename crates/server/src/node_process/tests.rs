mod console;

use std::fs;
use std::path::{Path, PathBuf};

use admin::ReloadOutcome;
use auth::{DevIssuer, StreamKey};
use mesh::MeshCa;
use serde_json::Value;

use super::lifecycle::State;
use super::*;

/// Guards against hangs. These tests make no assertions about timing.
const TIMEOUT: Duration = Duration::from_secs(30);
const CORE: &str = "[[node]]\nid = \"eu-west/core/1\"\nmesh = \"127.0.0.1:1\"\n";
const EDGE: &str =
    "[[node]]\nid = \"eu-west/edge/1\"\nmesh = \"127.0.0.1:7400\"\nurl = \"http://edge\"\n";

/// The configuration directory of an edge that listens on ephemeral ports.
struct Folder {
    dir: tempfile::TempDir,
    ca: MeshCa,
}

impl Folder {
    fn new() -> Self {
        let folder = Self { dir: tempfile::tempdir().unwrap(), ca: MeshCa::create().unwrap() };
        folder.write("world.toml", &world(""));
        folder.write("nodes.toml", &format!("{CORE}{EDGE}"));
        let edge = "node = \"eu-west/edge/1\"\n[mesh]\nbind = \"127.0.0.1:0\"\n[edge]\nbind = \"127.0.0.1:0\"\n\
                    spread_seconds = 0\n[shutdown]\ndrain_seconds = 20\n[admin]\nbind = \"127.0.0.1:0\"\n";
        folder.write("edge.toml", edge);
        folder.issue("r1/edge/1");
        StreamKey::load_or_create(&folder.path("keys")).unwrap();
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        auth::private::replace(&self.path(name), text.as_bytes()).unwrap();
    }

    fn issue(&self, node: &str) {
        let pem = self.ca.issue_pem(&node.parse().unwrap(), 90).unwrap();
        self.write("node.pem", &pem.cert);
        self.write("node.key.pem", &pem.key);
        self.write("ca.pem", self.ca.cert_pem());
    }

    fn process(&self) -> anyhow::Result<Process> {
        Process::new(Role::Edge(EdgeConfig::read(&self.path("edge.toml"))?))
    }

    async fn started(&self) -> Process {
        let process = self.process().unwrap();
        process.start().await.unwrap();
        process
    }
}

/// Returns a world file with these extra keys in its tenant.
fn world(tenant: &str) -> String {
    let text = topology::world::SHIPPED.iter().find(|(name, _)| *name == "one-region").unwrap().1;
    format!("{text}\n{tenant}\n")
}

async fn until(process: &Process, state: State) {
    let wait = async {
        while process.shared.lifecycle.state() != state {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap();
}

#[tokio::test]
async fn a_node_reports_why_it_is_not_ready() {
    let folder = Folder::new();
    let process = folder.process().unwrap();
    assert_eq!(process.readiness().reasons, ["the node is starting"]);
    assert!(process.drain().unwrap_err().contains("starting"));
    process.start().await.unwrap();
    let readiness = process.readiness();
    assert!(!readiness.ready);
    assert_eq!(readiness.reasons, ["mesh: no core is up", "mesh: peer eu-west/core/1 is missing"]);
    let status: Value = process.status();
    assert_eq!((&status["node"], &status["id"]), (&"eu-west/edge/1".into(), &"r1/edge/1".into()));
    assert_eq!(
        (&status["region"], &status["state"], &status["sessions"]),
        (&"eu-west".into(), &"serving".into(), &0.into())
    );
    assert_eq!(
        (&status["draining"], &status["peers_missing"][0]),
        (&false.into(), &"eu-west/core/1".into())
    );
    assert!(status.get("shards").is_none());
    process.end().await;
    assert!(process.readiness().reasons.contains(&"the node is shutting down".to_owned()));
    assert!(process.undrain().unwrap_err().contains("shutting down"));
}

#[tokio::test]
async fn a_node_with_a_task_that_has_panicked_is_not_ready_and_names_the_task() {
    let folder = Folder::new();
    let process = folder.started().await;
    let admin = process.admin().await.unwrap();
    let ask = || async {
        let http = client::http::Plain::new(Arc::new(OsNet));
        let url = format!("http://{}", admin.local_addr());
        http.call(http::Method::GET, &url, "/readyz", "").await.unwrap()
    };
    process.shared.tasks.spawn("unlucky", async { panic!("as planned") }).await.unwrap();
    let (status, body) = ask().await;
    let body = String::from_utf8_lossy(&body).into_owned();
    assert_eq!(status, http::StatusCode::SERVICE_UNAVAILABLE);
    assert!(body.contains("task unlucky has panicked; restart the node"), "{body}");
    admin.stop(TIMEOUT).await;
    process.end().await;
}

#[tokio::test]
async fn a_drain_is_reported_and_can_be_cancelled() {
    let folder = Folder::new();
    let process = folder.started().await;
    process.drain().unwrap();
    process.drain().unwrap();
    until(&process, State::Drained).await;
    assert!(process.readiness().reasons.contains(&"the node is drained".to_owned()));
    assert_eq!(process.status()["draining"], true);
    process.undrain().unwrap();
    assert_eq!(
        (process.shared.lifecycle.state(), &process.status()["draining"]),
        (State::Serving, &false.into())
    );
    process.end().await;
}

#[tokio::test]
async fn a_reload_applies_allowed_changes_and_rejects_others_with_a_reason() {
    let folder = Folder::new();
    let process = folder.started().await;
    let reload = || process.reload();
    let taken = reload();
    assert!(taken.refused.is_empty() && taken.taken.len() == 4, "{taken:?}");

    folder.write("nodes.toml", EDGE);
    let taken = reload();
    assert!(
        taken.taken.iter().any(|what| what.contains("eu-west/core/1 is no longer listed")),
        "{taken:?}"
    );
    assert_eq!(process.readiness().reasons, ["mesh: no core is up"]);

    folder.write("nodes.toml", &EDGE.replace("7400", "7500"));
    folder.write("world.toml", &world("").replace("cores = 1", "cores = 2"));
    folder.issue("r1/edge/2");
    let ReloadOutcome { taken, refused } = reload();
    assert!(taken.is_empty(), "{taken:?}");
    for (why, wanted) in refused.iter().zip([
        "not of r1/edge/1",
        "cannot change while a node is running",
        "has changed: restart it",
    ]) {
        assert!(why.contains(wanted) && !why.contains('\n'), "{why}");
    }

    folder.write("nodes.toml", "[[node]]\nid = 3\n");
    folder.write("world.toml", "name = 1");
    fs::remove_file(folder.path("node.pem")).unwrap();
    let refused = reload().refused;
    for (why, wanted) in refused.iter().zip(["node.pem", "world.toml: line 1", "nodes.toml, line "])
    {
        assert!(why.contains(wanted) && !why.contains('\n'), "{why}");
    }
    assert_eq!(refused.len(), 3);
    process.end().await;
}

#[tokio::test]
async fn the_client_facing_certificate_is_read_at_startup_and_on_reload() {
    let folder = Folder::new();
    let edge = fs::read_to_string(folder.path("edge.toml")).unwrap();
    let why = || format!("{:#}", folder.process().err().unwrap());
    let says = |wanted: &str| assert!(why().contains(wanted), "{} is not {wanted}", why());
    folder.write("edge.toml", &edge.replace("[edge]\n", "[edge]\ntls_cert = \"edge.pem\"\n"));
    says("tls_cert requires tls_key");
    let tls =
        "[edge]\ntls_cert = \"edge.pem\"\ntls_key = \"edge.key.pem\"\ntls_tickets = \"tickets\"\n";
    folder.write("edge.toml", &edge.replace("[edge]\n", tls));
    says("[edge] tls_cert: cannot read");
    let issue = || {
        let made = rcgen::generate_simple_self_signed(["edge".to_owned()]).unwrap();
        folder.write("edge.pem", &made.cert.pem());
        folder.write("edge.key.pem", &made.signing_key.serialize_pem());
    };
    issue();
    says("[edge] tls_tickets: cannot read");
    folder.write("tickets", "too short\n");
    says("its url in");
    folder.write("nodes.toml", &format!("{CORE}{EDGE}").replace("http://", "https://"));
    says("session tickets need 1 to 4 secrets");
    folder.write("tickets", &"0123456789abcdef".repeat(2));

    let process = folder.started().await;
    issue();
    let ReloadOutcome { taken, refused } = process.reload();
    assert!(
        refused.is_empty() && taken[1].contains("edge.pem: new client connections"),
        "{taken:?}"
    );
    folder.write("edge.key.pem", "no key");
    let ReloadOutcome { taken, refused } = process.reload();
    assert!(taken.len() == 4 && refused[0].contains("edge.pem: no private key"), "{refused:?}");
    process.end().await;
}

#[tokio::test]
async fn a_reload_can_add_tenants_but_not_move_them() {
    let folder = Folder::new();
    let process = folder.started().await;
    let (context, node) = (&process.shared.context, process.node().unwrap());
    let digest = || process.status()["world"].as_str().unwrap().to_owned();
    let before = digest();
    let new = wire::TenantId::new("new").unwrap();
    assert_eq!(context.world.tenancy(&new), None);
    let more = |zone: &str| {
        let tenant =
            format!("\n[[tenant]]\nname = \"new\"\nzone = \"{zone}\"\ndurability = \"region\"\n");
        folder.write("world.toml", &format!("{}{tenant}", world("")));
    };
    let zone = context.world.zones[0].name.clone();
    more(&zone);
    let ReloadOutcome { taken, refused } = process.reload();
    assert!(refused.is_empty() && taken.iter().any(|what| what.contains("tenants")), "{taken:?}");
    assert_eq!(context.world.tenancy(&new).unwrap().zone, context.world.zones[0].id);
    assert_ne!(digest(), before, "the node advertises the new world digest");
    assert_eq!(format!("{:016x}", node.mesh.world().digest), digest());
    folder.write(
        "world.toml",
        &fs::read_to_string(folder.path("world.toml"))
            .unwrap()
            .replace("durability = \"region\"\n", "durability = \"multi-region\"\n"),
    );
    let refused = process.reload().refused;
    assert!(refused.len() == 1, "{refused:?}");
    process.end().await;
}

#[tokio::test]
async fn a_reload_rereads_identity_provider_keys() {
    let folder = Folder::new();
    let process = folder.started().await;
    let provider = "issuer = \"https://id\"\njwks_file = \"id.json\"";
    folder.write("world.toml", &world(provider));
    let why = process.reload().refused;
    assert!(
        why.len() == 1 && why[0].contains("cannot read") && why[0].contains("id.json"),
        "{why:?}"
    );
    let key = "{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"kid\":\"1\",\"x\":\"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo\"}";
    folder.write("id.json", &format!("{{\"keys\":[{key}]}}"));
    let ReloadOutcome { taken, refused } = process.reload();
    assert!(
        refused.is_empty() && taken[2].ends_with("the keys of 1 identity providers"),
        "{taken:?} {refused:?}"
    );
    process.end().await;
}

#[test]
fn an_edge_never_creates_keys_and_trusts_the_development_key_only_if_configured() {
    let folder = Folder::new();
    let edge = fs::read_to_string(folder.path("edge.toml")).unwrap();
    let why = || format!("{:#}", folder.process().err().unwrap());
    folder.write("edge.toml", &format!("{edge}[auth]\ndev_tokens = true\n"));
    assert!(why().contains("hearth admin keys init") && why().contains(" --dev"), "{}", why());
    DevIssuer::load_or_create(&folder.path("keys")).unwrap();
    folder.process().unwrap();
    fs::remove_dir_all(folder.path("keys")).unwrap();
    assert!(why().contains("all edges share one key") && why().contains("stream.pem"), "{}", why());
    assert!(!Path::new(&folder.path("keys")).exists());
}
