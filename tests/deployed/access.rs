//! Tests that a wrong password, certificate or datacenter setting produces an error that identifies
//! the field to change, and that `hearth admin schema test` works.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use hearth_stories::deployment::{Deployment, NodeRole, Servers, world};
use hearth_stories::mesh::hearth;
use hearth_stories::{eventually, http};
use test_cluster::{Access, Cluster};

use crate::cql::session;

/// Returns a valid `[store]` section, with one field per line.
fn store(cluster: &Cluster, access: &Access) -> String {
    let file = |name: &str| access.file(name).display().to_string();
    format!(
        "contact_points = [\"{}\"]\ndatacenters = {{ eu-west = \"dc1\", us-east = \"dc2\", ap-south = \"dc3\" }}\nreplication_factor = 1\n\
         prefix = \"nobody_\"\nuser = \"{}\"\npassword_file = {:?}\ntls_ca = {:?}\ntls_cert = {:?}\ntls_key = {:?}\n",
        cluster.nodes[0].address,
        access.user(),
        file("password"),
        file("ca.pem"),
        file("client.pem"),
        file("client.key.pem")
    )
}

/// Returns `store` with the fields in `without` removed and the lines in `with` appended.
fn edit_section(store: &str, without: &[&str], with: &str) -> String {
    let is_removed =
        |line: &str| without.iter().any(|field| line.starts_with(&format!("{field} =")));
    let remaining = store.lines().filter(|line| !is_removed(line)).map(|line| format!("{line}\n"));
    remaining.collect::<String>() + with
}

/// Runs `hearth admin schema VERB` with this `[store]` section.
fn schema(dir: &Path, verb: &str, store: &str) -> Output {
    let config = format!("node = \"eu-west/core/1\"\n[store]\n{store}");
    fs::write(dir.join("core.toml"), config).unwrap();
    Command::new(hearth())
        .args(["admin", "schema", verb, "--config", "core.toml"])
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Runs `hearth admin schema VERB`, which must fail, and returns its error output.
fn schema_error(dir: &Path, verb: &str, store: &str) -> String {
    let output = schema(dir, verb, store);
    assert!(!output.status.success(), "{store}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: cassandra"]
async fn each_store_config_error_identifies_the_field_to_change() {
    let Some((cluster, _guard)) = Servers::healthy().await else { return };
    let (Some(access), Some(plain)) = (&cluster.access, cluster.nodes[0].plaintext_address())
    else {
        test_cluster::skip("the servers in HEARTH_CQL may not require authentication");
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("world.toml"), world()).unwrap();
    let good = store(&cluster, access);
    let untrusted = Access::generate(&dir.path().join("stranger"), &[]);
    let untrusted_file = |name: &str| untrusted.file(name).display().to_string();
    untrusted.write("password", "a guess");
    let plain = format!("contact_points = [\"{plain}\"]\n");
    let tls = ["tls_ca", "tls_cert", "tls_key"];
    let certificate = format!(
        "tls_cert = {:?}\ntls_key = {:?}\n",
        untrusted_file("client.pem"),
        untrusted_file("client.key.pem")
    );
    for (without, with, expected) in [
        (
            &["password_file"][..],
            format!("password_file = {:?}\n", untrusted_file("password")),
            "[store] user, password_file: the cluster rejected user \"hearth\"",
        ),
        (&["user"], "user = \"nobody\"\n".to_owned(), "rejected user \"nobody\""),
        (&["user", "password_file"], String::new(), "requires authentication"),
        (
            &["tls_ca"],
            format!("tls_ca = {:?}\n", untrusted_file("ca.pem")),
            "[store] tls_ca: the server's certificate was not issued by any CA",
        ),
        (&[], "tls_name = \"store.example.org\"\n".to_owned(), "[store] tls_name: "),
        (
            &tls[1..],
            String::new(),
            "[store] tls_cert, tls_key: the server requires a client certificate",
        ),
        (
            &tls[1..],
            certificate,
            "[store] tls_cert, tls_key: the server requires a client certificate",
        ),
        (&tls, String::new(), "[store] tls_ca: the server requires TLS"),
        (&["contact_points"], plain, "[store] tls_ca: the server does not support TLS"),
        (
            &["datacenters"],
            "datacenters = { eu-west = \"dc1\", us-east = \"dc9\", ap-south = \"dc3\" }\n"
                .to_owned(),
            "the cluster has no datacenter dc9; it has dc1, dc2, dc3",
        ),
        (
            &["replication_factor"],
            "replication_factor = 3\n".to_owned(),
            "[store] replication_factor = 3 exceeds the number of servers in datacenter dc1 (1): set replication_factor = 1",
        ),
    ] {
        let message = schema_error(dir.path(), "apply", &edit_section(&good, without, &with));
        let lines: Vec<_> = message.lines().filter(|line| line.starts_with("hearth: ")).collect();
        assert!(
            lines.len() == 1 && lines[0].contains(expected),
            "{without:?}, {with:?}: {message}"
        );
        assert!(!message.contains("ALTER"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn cores_reload_a_changed_store_password_without_a_restart() {
    let Some(deployment) = Deployment::healthy().await else { return };
    let (Some(access), true) =
        (&deployment.cluster.access, deployment.cluster.nodes[0].is_managed())
    else {
        test_cluster::skip("cannot change the password of the cluster in HEARTH_CQL");
        return;
    };
    let reload = async |admin: String| {
        let token = Some("what operators show");
        let response = http::request("POST", &admin, "/reload", token, "").await.unwrap();
        (response.status, response.body.to_string())
    };
    let cores: Vec<_> = deployment.nodes_with(NodeRole::Core).collect();
    let old = access.read("password");
    access.write("password", "not yet");
    let (status, message) = reload(cores[0].admin()).await;
    assert!(status == 409 && message.contains("[store] user, password_file"), "{message}");
    access.write("password", &old);

    let next = format!("{old}, and a new one");
    let change = format!("ALTER ROLE {} WITH PASSWORD = '{next}'", access.user());
    session(&deployment.cluster).await.query_unpaged(change, ()).await.unwrap();
    access.write("password", &next);
    for core in cores {
        // The servers cache the old password briefly.
        let is_accepted = || async { (reload(core.admin()).await.0 == 200).then_some(()) };
        eventually("the new password to be accepted", is_accepted).await;
    }
    // A core that still used the old password could not reconnect to a restarted server.
    deployment.cluster.nodes[0].kill();
    deployment.repair().await;
    for core in deployment.nodes_with(NodeRole::Core) {
        let reachable = "hearth_store_datacenter_reachable{datacenter=\"dc1\"} 1";
        eventually("every core to reconnect", || async {
            core.metrics().await.contains(reachable).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cassandra"]
async fn schema_test_runs_the_conformance_suite_and_drops_its_keyspaces() {
    let Some((cluster, _guard)) = Servers::healthy().await else { return };
    let Some(access) = &cluster.access else {
        test_cluster::skip("the servers in HEARTH_CQL may not require authentication");
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("world.toml"), world()).unwrap();
    // Two regions share a datacenter, as on a cluster that has fewer than three.
    let section = store(&cluster, access).replace("ap-south = \"dc3\"", "ap-south = \"dc1\"");
    let output = schema(dir.path(), "test", &section);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    assert_eq!(output.stdout, b"the cluster passed the conformance suite\n");
    assert!(stderr.contains("hearth_test_"), "{stderr}");

    let query = "SELECT keyspace_name FROM system_schema.keyspaces";
    let rows = session(&cluster).await.query_unpaged(query, ()).await.unwrap();
    for keyspace in rows.into_rows_result().unwrap().rows::<(String,)>().unwrap() {
        let (name,) = keyspace.unwrap();
        assert!(!name.starts_with("hearth_test_") && !name.starts_with("nobody_"), "{name}");
    }
}
