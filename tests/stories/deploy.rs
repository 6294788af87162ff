//! Tests that the program accepts the files in `deploy/`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use hearth_stories::mesh::hearth;
use serde_json::Value;

fn deploy_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy")
}

/// Runs the command of the Compose service `prepare` on `config_dir`. Runs it twice, as a second
/// `up` would.
fn prepare(config_dir: &Path) {
    let plan = deploy_dir().join("compose/trial/plan.toml");
    for _ in 0..2 {
        let run = Command::new(hearth())
            .arg("init")
            .arg(&plan)
            .arg("--out")
            .arg(config_dir)
            .output()
            .unwrap();
        assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    }
}

#[test]
fn every_node_in_the_compose_file_has_a_config_a_certificate_and_an_address() {
    let dir = tempfile::tempdir().unwrap();
    let config_dir = dir.path().join("config");
    prepare(&config_dir);
    let compose = std::fs::read_to_string(deploy_dir().join("compose/compose.yaml")).unwrap();
    let compose: Value = serde_saphyr::from_str(&compose).unwrap();
    let services = compose["services"].as_object().unwrap();
    let nodes: toml::Table =
        std::fs::read_to_string(config_dir.join("eu-west-edge/edge/nodes.toml"))
            .unwrap()
            .parse()
            .unwrap();
    let targets = std::fs::read_to_string(deploy_dir().join("compose/targets/hearth.yml")).unwrap();
    let (mut configured, mut in_compose) = (BTreeSet::new(), BTreeSet::new());
    for node in nodes["node"].as_array().unwrap() {
        let (host, _) = node["mesh"].as_str().unwrap().split_once(':').unwrap();
        let service = &services[host];
        let role = node["id"].as_str().unwrap().split('/').nth(1).unwrap();
        let config = format!("{host}/{role}.toml");
        assert_eq!(service["command"][0], role, "{host}");
        assert_eq!(service["environment"]["HEARTH_CONFIG"], format!("/config/hosts/{config}"));
        assert!(config_dir.join(config).exists(), "{host}");
        for file in ["node.pem", "node.key.pem", "ca.pem"] {
            assert!(config_dir.join(host).join(role).join(file).exists(), "{host}/{role}/{file}");
        }
        if let Some(url) = node.get("url") {
            let published = service["ports"][0].as_str().unwrap().rsplit_once(':').unwrap().0;
            assert_eq!(url.as_str().unwrap(), format!("http://{published}"));
        }
        assert!(targets.contains(&format!("{host}:9400")), "Prometheus does not scrape {host}");
        configured.insert(host.to_owned());
    }
    for (name, service) in services {
        if matches!(service["command"][0].as_str(), Some("core" | "edge" | "worker")) {
            in_compose.insert(name.clone());
        }
        for other in service["depends_on"].as_object().into_iter().flatten() {
            assert!(services.contains_key(other.0), "{name} waits for {}", other.0);
        }
    }
    assert_eq!(configured, in_compose);
}

#[test]
fn a_core_reads_its_config_and_connects_to_the_configured_store() {
    let dir = tempfile::tempdir().unwrap();
    let config_dir = dir.path().join("config");
    prepare(&config_dir);
    let config = config_dir.join("us-east-core-2/core.toml");
    let run = Command::new(hearth())
        .args(["admin", "schema", "plan", "--config"])
        .arg(config)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&run.stderr);
    assert!(stderr.contains("us-east-store:9042"), "{stderr}");
    assert!(!run.status.success());
}

#[test]
fn the_compose_trial_has_accounts_and_no_development_key() {
    let dir = tempfile::tempdir().unwrap();
    prepare(dir.path());
    let world = std::fs::read_to_string(dir.path().join("eu-west-edge/edge/world.toml")).unwrap();
    assert!(topology::World::parse(&world).unwrap().tenants[0].accounts);
    assert!(!dir.path().join("eu-west-edge/edge/dev.pem").exists());
}
