mod console;
mod scrape;
mod watching;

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
struct ConfigDir {
    dir: tempfile::TempDir,
    ca: MeshCa,
}

impl ConfigDir {
    fn new() -> Self {
        let dir = Self { dir: tempfile::tempdir().unwrap(), ca: MeshCa::create().unwrap() };
        dir.write("world.toml", &world(""));
        dir.write("nodes.toml", &format!("{CORE}{EDGE}"));
        let edge = "node = \"eu-west/edge/1\"\n[mesh]\nbind = \"127.0.0.1:0\"\n[edge]\nbind = \"127.0.0.1:0\"\n\
                    drain_window_s = 0\nshutdown_delay_s = 0\n[shutdown]\ndrain_timeout_s = 20\n[admin]\nbind = \"127.0.0.1:0\"\n";
        dir.write("edge.toml", edge);
        dir.issue("r1/edge/1");
        StreamKey::load_or_create(&dir.path("keys")).unwrap();
        dir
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
        Process::new(Role::Edge(EdgeConfig::read_as(&self.path("edge.toml"), None)?))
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

async fn wait_for_state(process: &Process, state: State) {
    wait_until(|| process.shared.lifecycle.state() == state).await;
}

async fn wait_until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap();
}

#[tokio::test]
async fn a_node_reports_why_it_is_not_ready() {
    let dir = ConfigDir::new();
    let process = dir.process().unwrap();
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
    process.shutdown().await;
    assert!(process.readiness().reasons.contains(&"the node is shutting down".to_owned()));
    assert!(process.undrain().unwrap_err().contains("shutting down"));
}

#[tokio::test]
async fn an_isolated_edge_stops_being_ready_before_it_has_declared_the_cores_dead() {
    let dir = ConfigDir::new();
    let world = world("").replace("cores = 1", "cores = 2");
    dir.write("world.toml", &world);
    let mut nodes = EDGE.to_owned();
    let cores = [1, 2].map(|n| {
        let id = format!("r1/core/{n}").parse().unwrap();
        let (identity, bind) = (dir.ca.issue(&id).unwrap(), ([127, 0, 0, 1], 0).into());
        let core =
            mesh::Mesh::start(MeshOptions::new(id, identity, bind, Arc::new(OsNet))).unwrap();
        nodes +=
            &format!("[[node]]\nid = \"eu-west/core/{n}\"\nmesh = \"{}\"\n", core.local_addr());
        core
    });
    dir.write("nodes.toml", &nodes);
    let process = dir.started().await;
    let node = process.shared.node.get().unwrap();
    wait_until(|| node.peers_up() == 2 && process.readiness().ready).await;
    cores.iter().for_each(mesh::Mesh::crash);
    wait_until(|| !process.readiness().ready).await;
    assert_eq!(process.readiness().reasons[0], "mesh: no core is up");
    assert!(node.peers_up() > 0);
    process.shutdown().await;
}

#[tokio::test]
async fn an_edge_without_a_core_redirects_to_the_edges_that_it_cannot_see() {
    let dir = ConfigDir::new();
    let region = "[[region]]\nid = 2\nname = 'rio'\nlat = -23\nlon = -43\ncores = 0";
    dir.write("world.toml", &world(region));
    let pool = "[[node]]\nid = 'rio/edge/*'\nurl = 'http://rio'\n";
    dir.write("nodes.toml", &format!("{CORE}{EDGE}{pool}"));
    let process = dir.started().await;
    let addresses = process.shared.addresses.borrow().clone();
    let targets = peers::redirect_targets(&process.node().unwrap().mesh, &addresses);
    let urls: Vec<_> = targets.iter().map(|(region, url)| (region.0, url.as_str())).collect();
    assert_eq!(urls, [(1, "http://edge"), (2, "http://rio")]);
    process.shutdown().await;
}

#[tokio::test]
async fn a_node_with_a_task_that_has_panicked_is_not_ready_and_names_the_task() {
    let dir = ConfigDir::new();
    let process = dir.started().await;
    let admin = process.start_admin().await.unwrap();
    let get_readyz = || async {
        let http = client::http::Plain::new(Arc::new(OsNet));
        let url = format!("http://{}", admin.local_addr());
        http.call(http::Method::GET, &url, "/readyz", "").await.unwrap()
    };
    process.shared.tasks.spawn("unlucky", async { panic!("as planned") }).await.unwrap();
    let (status, body) = get_readyz().await;
    let body = String::from_utf8_lossy(&body).into_owned();
    assert_eq!(status, http::StatusCode::SERVICE_UNAVAILABLE);
    assert!(body.contains("task unlucky has panicked; restart the node"), "{body}");
    admin.stop(TIMEOUT).await;
    process.shutdown().await;
}

#[tokio::test]
async fn a_drain_is_reported_and_can_be_cancelled() {
    let dir = ConfigDir::new();
    let process = dir.started().await;
    process.drain().unwrap();
    process.drain().unwrap();
    wait_for_state(&process, State::Drained).await;
    assert!(process.readiness().reasons.contains(&"the node is drained".to_owned()));
    assert_eq!(process.status()["draining"], true);
    process.undrain().unwrap();
    assert_eq!(
        (process.shared.lifecycle.state(), &process.status()["draining"]),
        (State::Serving, &false.into())
    );
    process.shutdown().await;
}

#[tokio::test]
async fn a_reload_applies_allowed_changes_and_rejects_others_with_a_reason() {
    let dir = ConfigDir::new();
    let process = dir.started().await;
    let reload = || process.reload_all();
    let applied = reload();
    assert!(applied.refused.is_empty() && applied.taken.len() == 4, "{applied:?}");

    dir.write("nodes.toml", EDGE);
    let applied = reload();
    assert!(
        applied.taken.iter().any(|line| line.contains("eu-west/core/1 is no longer listed")),
        "{applied:?}"
    );
    assert_eq!(process.readiness().reasons, ["mesh: no core is up"]);

    dir.write("nodes.toml", &EDGE.replace("7400", "7500"));
    dir.write("world.toml", &world("").replace("cores = 1", "cores = 2"));
    dir.issue("r1/edge/2");
    let ReloadOutcome { taken: applied, refused } = reload();
    assert!(applied.is_empty(), "{applied:?}");
    for (error, expected) in refused.iter().zip([
        "not of r1/edge/1",
        "cannot change while a node is running",
        "has changed: restart it",
    ]) {
        assert!(error.contains(expected) && !error.contains('\n'), "{error}");
    }

    dir.write("nodes.toml", "[[node]]\nid = 3\n");
    dir.write("world.toml", "name = 1");
    fs::remove_file(dir.path("node.pem")).unwrap();
    let refused = reload().refused;
    for (error, expected) in
        refused.iter().zip(["node.pem", "world.toml: line 1", "nodes.toml, line "])
    {
        assert!(error.contains(expected) && !error.contains('\n'), "{error}");
    }
    assert_eq!(refused.len(), 3);
    process.shutdown().await;
}

#[tokio::test]
async fn the_client_facing_certificate_is_read_at_startup_and_on_reload() {
    let dir = ConfigDir::new();
    let edge = fs::read_to_string(dir.path("edge.toml")).unwrap();
    let error = || format!("{:#}", dir.process().err().unwrap());
    let assert_error =
        |expected: &str| assert!(error().contains(expected), "{} is not {expected}", error());
    dir.write("edge.toml", &edge.replace("[edge]\n", "[edge]\ntls_cert = \"edge.pem\"\n"));
    assert_error("tls_cert requires tls_key");
    let tls =
        "[edge]\ntls_cert = \"edge.pem\"\ntls_key = \"edge.key.pem\"\ntls_tickets = \"tickets\"\n";
    dir.write("edge.toml", &edge.replace("[edge]\n", tls));
    assert_error("[edge] tls_cert: cannot read");
    let issue = || {
        let generated = rcgen::generate_simple_self_signed(["edge".to_owned()]).unwrap();
        dir.write("edge.pem", &generated.cert.pem());
        dir.write("edge.key.pem", &generated.signing_key.serialize_pem());
    };
    issue();
    assert_error("[edge] tls_tickets: cannot read");
    dir.write("tickets", "too short\n");
    assert_error("its url in");
    dir.write("nodes.toml", &format!("{CORE}{EDGE}").replace("http://", "https://"));
    assert_error("session tickets need 1 to 4 secrets");
    dir.write("tickets", &"0123456789abcdef".repeat(2));

    let process = dir.started().await;
    issue();
    let ReloadOutcome { taken, refused } = process.reload_all();
    assert!(
        refused.is_empty() && taken[1].contains("edge.pem: new client connections"),
        "{taken:?}"
    );
    dir.write("edge.key.pem", "no key");
    let ReloadOutcome { taken, refused } = process.reload_all();
    assert!(taken.len() == 4 && refused[0].contains("edge.pem: no private key"), "{refused:?}");
    process.shutdown().await;
}

#[tokio::test]
async fn a_reload_can_add_tenants_but_not_remove_them() {
    let dir = ConfigDir::new();
    let process = dir.started().await;
    let (context, node) = (&process.shared.context, process.node().unwrap());
    let digest = || process.status()["world"].as_str().unwrap().to_owned();
    let before = digest();
    let new = wire::TenantId::new("new").unwrap();
    assert_eq!(context.world.tenancy(&new), None);
    let add_tenant = |zone: &str| {
        let tenant =
            format!("\n[[tenant]]\nname = \"new\"\nzone = \"{zone}\"\ndurability = \"region\"\n");
        dir.write("world.toml", &format!("{}{tenant}", world("")));
    };
    let zone = context.world.zones[0].name.clone();
    add_tenant(&zone);
    let ReloadOutcome { taken, refused } = process.reload_all();
    assert!(refused.is_empty() && taken.iter().any(|line| line.contains("tenants")), "{taken:?}");
    assert_eq!(context.world.tenancy(&new).unwrap().zone, context.world.zones[0].id);
    assert_ne!(digest(), before, "the node advertises the new world digest");
    assert_eq!(format!("{:016x}", node.mesh.world().digest), digest());
    dir.write(
        "world.toml",
        &fs::read_to_string(dir.path("world.toml"))
            .unwrap()
            .replace("durability = \"region\"\n", "durability = \"multi-region\"\n"),
    );
    let refused = process.reload_all().refused;
    assert!(refused.len() == 1, "{refused:?}");
    dir.write("world.toml", &world(""));
    let refused = process.reload_all().refused;
    assert!(refused.len() == 1 && refused[0].contains("tenant new: `name`"), "{refused:?}");
    assert!(context.world.tenancy(&new).is_some());
    process.shutdown().await;
}

#[tokio::test]
async fn a_reload_rereads_identity_provider_keys() {
    let dir = ConfigDir::new();
    let process = dir.started().await;
    let provider = "issuer = \"https://id\"\njwks_file = \"id.json\"";
    dir.write("world.toml", &world(provider));
    let error = process.reload_all().refused;
    assert!(
        error.len() == 1 && error[0].contains("cannot read") && error[0].contains("id.json"),
        "{error:?}"
    );
    let key = "{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"kid\":\"1\",\"x\":\"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo\"}";
    dir.write("id.json", &format!("{{\"keys\":[{key}]}}"));
    let ReloadOutcome { taken, refused } = process.reload_all();
    assert!(
        refused.is_empty() && taken[2].ends_with("the keys of 1 identity providers"),
        "{taken:?} {refused:?}"
    );
    process.shutdown().await;
}

#[test]
fn an_edge_never_creates_keys_and_trusts_the_development_key_only_if_configured() {
    let dir = ConfigDir::new();
    let edge = fs::read_to_string(dir.path("edge.toml")).unwrap();
    let error = || format!("{:#}", dir.process().err().unwrap());
    dir.write("edge.toml", &format!("{edge}[auth]\ndev_tokens = true\n"));
    assert!(
        error().contains("hearth admin keys init") && error().contains(" --dev"),
        "{}",
        error()
    );
    DevIssuer::load_or_create(&dir.path("keys")).unwrap();
    dir.process().unwrap();
    fs::remove_dir_all(dir.path("keys")).unwrap();
    assert!(
        error().contains("all edges share one key") && error().contains("stream.pem"),
        "{}",
        error()
    );
    assert!(!Path::new(&dir.path("keys")).exists());
}

#[tokio::test]
async fn an_edge_that_joins_by_pattern_announces_its_own_address() {
    let dir = ConfigDir::new();
    dir.write("nodes.toml", &format!("{CORE}[[node]]\nid = 'eu-west/edge/*'\nurl = 'http://pool'"));
    dir.issue("r1/edge/*");
    let process = dir.started().await;
    assert_ne!(process.node().unwrap().mesh.local_addr().port(), 0);
    assert!(
        process.node().unwrap().mesh.has_edge_pool() && process.reload_all().refused.is_empty()
    );
    process.shutdown().await;
    for (mesh, expected) in [
        ("", "pass --advertise"),
        ("advertise = '0.0.0.0'", "cannot connect to"),
        ("advertise = 'fd00::7'", "[fd00::7]:7400 on [::]:7400"),
        ("advertise = 'pod:9'", "pod:9 on 0.0.0.0:9"),
    ] {
        dir.write("edge.toml", &format!("node = 'eu-west/edge/a'\n[mesh]\n{mesh}"));
        let outcome = dir.process().map(|process| {
            let context = &process.shared.context;
            format!("{} on {}", context.advertised, context.mesh_bind(&context.common.mesh))
        });
        let outcome = outcome.unwrap_or_else(|error| error.to_string());
        assert!(outcome.contains(expected), "{outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_for_its_own_name_to_resolve() {
    let dir = ConfigDir::new();
    // This host has no address in the family of `bind`, and its lookup needs no DNS server.
    dir.write("nodes.toml", &EDGE.replace("127.0.0.1", "[::1]"));
    let process = dir.process().unwrap();
    assert!(tokio::time::timeout(TIMEOUT, Box::pin(process.start())).await.is_err());
    assert_eq!(process.readiness().reasons[1], "mesh: waiting for [::1]:7400 to resolve");
}

#[tokio::test]
async fn an_edge_serves_during_its_shutdown_delay() {
    let dir = ConfigDir::new();
    let edge = fs::read_to_string(dir.path("edge.toml")).unwrap();
    dir.write("edge.toml", &edge.replace("delay_s = 0", "delay_s = 3600"));
    let process = dir.started().await;
    let Component::Edge(edge) = &process.node().unwrap().component else { panic!("not an edge") };
    let (http, url) =
        (client::http::Plain::new(Arc::new(OsNet)), format!("http://{}", edge.local_addr()));
    let request = http::Request::get(format!("{url}/v1/config")).body(bytes::Bytes::new()).unwrap();
    tokio::select! {
        biased;
        () = process.shutdown() => panic!("the edge did not wait"),
        response = http.send(request) => {
            let response = response.unwrap();
            assert_eq!(response.status(), http::StatusCode::OK);
            assert_eq!(response.headers()["connection"], "close");
        }
    }
    assert_eq!(process.readiness().reasons[0], "the node is shutting down");
    assert!(!edge.status().draining);
}
