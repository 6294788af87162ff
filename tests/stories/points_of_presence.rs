//! Tests of regions that have edges only.

use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

const CITY: &str = "sao-paulo";

async fn until_readiness(mesh: &Mesh, region: &str, status: u16) -> Value {
    eventually(&format!("/readyz of {region} to return {status}"), || async {
        let response = http::get(&mesh.admin(region), "/readyz", "").await;
        (response.status == status).then_some(response.body)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_of_presence_serves_transit_tenants_and_stores_nothing() {
    let mesh = Mesh::up_with(&["--world", "worldwide"]);
    let regions = mesh.ready["regions"].as_array().unwrap();
    let without_zone: Vec<_> = regions.iter().filter(|it| it["zones"] == json!([])).collect();
    assert_eq!((regions.len(), without_zone.len()), (9, 6));

    let ann = User::new(&mesh, CITY, "demo", "ann");
    let bob = User::new(&mesh, "tokyo", "demo", "bob");
    let group = ann.group(&["bob"]).await;
    assert_eq!(ann.get(&format!("/v1/groups/{group}")).await["home_region"], "us-east");
    bob.until_joined(&group).await;
    let mut socket = bob.connect().await;
    let address = without_zone[0]["mqtt"].as_str().unwrap();
    let (mut mqtt, _) = Mqtt::session(address, &Connect::new(5, "sensor", &bob.token)).await;
    mqtt.subscribe(&[("c/+", 1)]).await;
    ann.send(&group, "bom dia").await;
    assert_eq!(socket.next_of("message.new").await["payload"]["body"], "bom dia");
    assert_eq!(mqtt.receive().await, (1, "bom dia".to_owned()));

    ann.expect_hits("bom", &["bom dia"]).await;
    let file = ann.upload(b"a file").await;
    assert_eq!(ann.download(&file).await.body().as_ref(), b"a file");
    bob.show_presence("everyone").await;
    ann.wait_until_sees("bob", "online").await;
    http::post(&mesh.edge(CITY), "/v1/users/me/sign-out", &bob.token, json!({})).await;
    assert_eq!(socket.until_closed().await, Some(4003));

    let pinned = mesh.tenant_token("demo-eu", "eva");
    let refused = Socket::open(&mesh.edge("frankfurt"), &pinned).await.err().unwrap();
    assert_eq!(refused.body["code"], "wrong_zone");
    assert_eq!(refused.body["alternatives"], json!([mesh.edge("eu-west")]));

    mesh.run_ok(&["admin", "residency"]);
    for region in without_zone {
        assert!(!mesh.dir().join(region["name"].as_str().unwrap()).exists(), "{region}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_of_presence_can_be_killed_drained_and_removed() {
    let mut mesh = Mesh::in_world(&load_world("worldwide"));
    let ann = User::new(&mesh, CITY, "demo", "ann");
    let group = ann.group(&[]).await;
    for (seq, verb) in [(1, "kill"), (2, "drain")] {
        mesh.run_ok(&["region", verb, CITY]);
        until_readiness(&mesh, CITY, 503).await;
        mesh.run_ok(&["region", "restore", CITY]);
        until_readiness(&mesh, CITY, 200).await;
        assert_eq!(ann.send(&group, verb).await, seq);
    }
    mesh.stop();
    mesh.start_adding(&["--world", "three-regions"]);
    assert_eq!(ann.in_region(&mesh, "us-east").history(&group, 0).await.len(), 2);
}
