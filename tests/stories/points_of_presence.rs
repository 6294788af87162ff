//! Tests of regions that have edges only.

use futures_util::future::join_all;
use hearth_stories::mesh::{Mesh, assert_fails, small_world};
use hearth_stories::mqtt::{Connect, Mqtt};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};

const CITY: &str = "sao-paulo";

/// Returns [`small_world`] with two edges in the city, and one in another.
fn world_with_two_cities() -> String {
    let city = |id: u16, name: &str, edges: u16| {
        format!(
            "[[region]]\nid = {id}\nname = '{name}'\nlat = -23\nlon = -46\ncores = 0\nedges = {edges}\n"
        )
    };
    [small_world(), city(4, CITY, 2), city(5, "rio", 1)].join("\n")
}

fn set_links(mesh: &Mesh, verb: &str, others: &[&str]) {
    for other in others {
        mesh.run_ok(&["link", verb, CITY, other]);
    }
}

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
    let mut mesh = Mesh::in_world(&world_with_two_cities());
    let ann = User::new(&mesh, CITY, "demo", "ann");
    let group = ann.group(&[]).await;
    for (seq, verb) in [(1, "kill"), (2, "drain")] {
        mesh.run_ok(&["region", verb, CITY]);
        until_readiness(&mesh, CITY, 503).await;
        mesh.run_ok(&["region", "restore", CITY]);
        until_readiness(&mesh, CITY, 200).await;
        assert_eq!(ann.send(&group, verb).await, seq);
    }
    assert_fails(mesh.command(&["region", "failover", CITY]), "is a point of presence").await;
    mesh.stop();
    std::fs::write(mesh.dir().join("world.toml"), small_world()).unwrap();
    mesh.start();
    assert_eq!(ann.in_region(&mesh, "us-east").history(&group, 0).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_without_a_route_to_any_core_sends_its_clients_elsewhere() {
    let mesh = Mesh::in_world(&world_with_two_cities());
    let ann = User::new(&mesh, CITY, "demo", "ann");
    let group = ann.group(&[]).await;
    let mut socket = ann.connect().await;

    // The other point of presence relays.
    set_links(&mesh, "cut", &["eu-west", "us-east", "ap-south"]);
    assert_eq!(ann.send(&group, "relayed").await, 1);

    set_links(&mesh, "cut", &["rio"]);
    let goaway = socket.next_of("goaway").await;
    let elsewhere = ["rio", "us-east", "eu-west", "ap-south"].map(|region| mesh.edge(region));
    assert_eq!(goaway["payload"]["alternatives"], json!(elsewhere));
    assert_eq!(socket.until_closed().await, Some(1001));
    let refused = Socket::open(&ann.edge, &ann.token).await.err().unwrap();
    assert_eq!((refused.status, &refused.body["code"]), (503, &json!("draining")));
    assert_eq!(refused.body["alternatives"], json!(elsewhere));
    let readiness = until_readiness(&mesh, CITY, 503).await;
    assert!(readiness.to_string().contains("no core is up"), "{readiness}");
    let console = http::get(&mesh.admin("eu-west"), "/v1/mesh", "").await.body;
    assert_eq!(console["regions"][3]["state"], "isolated");
    assert_eq!(console["store"].as_array().unwrap().len(), 3);
    assert_eq!(console["tenants"][0]["impact"], json!([]));

    set_links(&mesh, "heal", &["us-east"]);
    until_readiness(&mesh, CITY, 200).await;
    assert_eq!(ann.send(&group, "back").await, 2);

    // An edge that has never had a link to a core knows the services too.
    let features = ann.get("/v1/config").await["features"].take();
    assert!(features.as_array().unwrap().contains(&json!("search")), "{features}");
    set_links(&mesh, "heal", &["rio"]);
    set_links(&mesh, "cut", &["us-east"]);
    for verb in ["kill", "restore"] {
        mesh.run_ok(&["node", verb, &format!("{CITY}/edge/1")]);
    }
    eventually("the services of the cores", || async {
        (ann.get("/v1/config").await["features"] == features).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_stay_open_if_no_other_edge_reaches_a_core_either() {
    let mesh = Mesh::in_world(&world_with_two_cities());
    let ann = User::new(&mesh, CITY, "demo", "ann");
    let group = ann.group(&[]).await;
    let mut socket = ann.connect().await;
    let cores = ["eu-west/core/1", "us-east/core/1", "ap-south/core/1"];
    for (verb, status) in [("kill", 503), ("restore", 200)] {
        for core in cores {
            mesh.run_ok(&["node", verb, core]);
        }
        until_readiness(&mesh, CITY, status).await;
    }
    ann.send(&group, "still here").await;
    assert_eq!(socket.next_of("message.new").await["payload"]["body"], "still here");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_crosses_once_for_each_edge_and_reads_use_a_replica() {
    const MESSAGES: u64 = 3;
    let mesh = Mesh::in_world_with(&world_with_two_cities(), &["--wan", "--no-services"]);
    let ann = User::new(&mesh, "ap-south", "demo", "ann");
    let edges = mesh.ready["regions"][3]["edges"].as_array().unwrap().iter().cycle().take(4);
    let readers: Vec<_> =
        edges.map(|edge| User::with_token(crate::text(edge), mesh.token("bob"))).collect();
    let mut sessions = join_all(readers.iter().map(User::connect)).await;
    let sent_by = async |region: &str| {
        let name = "hearth_feed_cross_region_changes_total{kind=\"conversations\"}";
        http::counter(&mesh.admin(region), name).await
    };
    // With votes, the home sends one copy to the relay in eu-west, which sends one to each edge.
    for (durability, copies) in [("region", [2, 0]), ("multi-region", [1, 2])] {
        let request = json!({"name": "g", "members": ["bob"], "durability": durability});
        let group = ann.create_group(request).await;
        for session in &mut sessions {
            session.next_of("conversation.joined").await;
        }
        // The edges receive both feeds while they switch to the relay.
        for attempt in 1.. {
            let before = [sent_by("ap-south").await, sent_by("eu-west").await];
            for _ in 0..MESSAGES {
                let seq = ann.send(&group, "ola").await;
                for session in &mut sessions {
                    assert_eq!(session.next_of("message.new").await["payload"]["seq"], seq);
                }
            }
            let sent =
                [sent_by("ap-south").await - before[0], sent_by("eu-west").await - before[1]];
            if sent == copies.map(|count| count * MESSAGES) {
                break;
            }
            assert!(attempt < 20, "{durability}: {sent:?} copies of {MESSAGES} messages");
        }
        let (admin, reads) = (mesh.admin(CITY), "hearth_edge_reads_total{source=\"replica\"}");
        eventually("a read from a replica", || async {
            let before = http::counter(&admin, reads).await;
            readers[0].history(&group, 0).await;
            (http::counter(&admin, reads).await > before).then_some(())
        })
        .await;
    }
}
