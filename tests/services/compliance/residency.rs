//! Residency evidence: closed egress, audited refusals, and the search for foreign data.

use std::fs;
use std::time::Duration;

use hearth_stories::media::servers::Server;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::opensearch::OpenSearch;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use store::embedded::{Embedded, EmbeddedOptions};
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

/// Returns whether the command succeeded, and the line of the pinned tenant.
fn inspect(mesh: &Mesh) -> (bool, Value) {
    let output = mesh.run(&["admin", "residency", "--json"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [open, pinned] = &lines[..] else { panic!("{text}") };
    assert_eq!([&open["egress"], &open["foreign"]], [&json!(["*"]), &json!([])]);
    (output.status.success(), pinned.clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_are_audited_and_planted_data_is_found() {
    let mut mesh = Mesh::in_world(&small_world());
    egress_is_closed_for_the_pinned_tenant(&mesh).await;
    write_pinned_files(&mesh).await;
    refusals_are_counted_per_edge(&mesh).await;
    let clean = json!({
        "tenant": "demo-eu", "zone": "eu", "regions": ["eu-west"], "egress": [], "foreign": [],
    });
    assert_eq!(inspect(&mesh), (true, clean));
    mesh.run_ok(&["region", "kill", "ap-south"]);
    let (is_ok, line) = inspect(&mesh);
    assert!(!is_ok && line["unchecked"][0]["region"] == "ap-south", "{line}");

    mesh.stop();
    plant_row(&mesh).await;
    // Move what the services have really written, so that a change of layout cannot go unnoticed.
    let moved = ["services/media/due/demo-eu", "services/search/r1-core-1/z2"];
    for dir in moved {
        let target = mesh.dir().join("ap-south").join(dir);
        fs::create_dir_all(&target).unwrap();
        fs::rename(mesh.dir().join("eu-west").join(dir), target).unwrap();
    }
    let history = format!("services/{}", cold_history::object::zone_directory(ZoneId(2)));
    fs::create_dir_all(mesh.dir().join("ap-south").join(&history)).unwrap();
    fs::write(mesh.dir().join("ap-south").join(&history).join("rows"), "").unwrap();
    let ledger = mesh.dir().join("ap-south/ledger/demo-eu");
    fs::create_dir_all(&ledger).unwrap();
    fs::write(ledger.join("entry"), "").unwrap();
    fs::write(ledger.with_file_name("hearth.format"), wire::version::FORMAT.to_string()).unwrap();
    mesh.start();
    let (is_ok, line) = inspect(&mesh);
    let foreign = line["foreign"].as_array().unwrap();
    assert!(!is_ok && foreign.len() == 5, "{line}");
    assert_eq!(foreign[0], json!({"region": "us-east", "place": "store table log"}));
    for (found, dir) in foreign[1..].iter().zip(["ledger/demo-eu", &history, moved[0], moved[1]]) {
        assert!(found["region"] == "ap-south" && found["place"].as_str().unwrap().ends_with(dir));
    }
}

async fn egress_is_closed_for_the_pinned_tenant(mesh: &Mesh) {
    let edge = mesh.edge("eu-west");
    for (tenant, url, code) in [
        ("demo", "https://93.184.216.34/", ""),
        ("demo-eu", "https://93.184.216.34/", "residency_denied"),
        ("demo-eu", "http://127.0.0.1:1/", ""),
    ] {
        let token = mesh.token_with_roles(tenant, "ann", &["tenant_admin"]);
        let body = json!({"url": url, "events": ["message.new"]});
        let response = http::post(&edge, "/v1/subscriptions", &token, body).await;
        assert_eq!(response.code(), code, "{}", response.body);
        assert_eq!(response.body.to_string().contains("[egress.zones] eu"), !code.is_empty());
    }
}

async fn write_pinned_files(mesh: &Mesh) {
    let (edge, token) = (mesh.edge("eu-west"), mesh.tenant_token("demo-eu", "ann"));
    let group = http::post(&edge, "/v1/groups", &token, json!({"name": "g", "members": []})).await;
    let id = &group.body["conversation_id"];
    let message = json!({"conversation_id": id, "client_msg_id": "1", "body": "crown jewels"});
    assert_eq!(http::post(&edge, "/v1/messages", &token, message).await.body["seq"], 1);
    eventually("the message to be indexed", || async {
        let found = http::get(&edge, "/v1/search?q=crown", &token).await.body;
        found.to_string().contains("jewels").then_some(())
    })
    .await;
    let file = hearth_stories::media::announcement(5);
    let upload = http::post(&edge, "/v1/media", &token, file).await;
    assert!(upload.status < 300, "{}", upload.body);
}

async fn refusals_are_counted_per_edge(mesh: &Mesh) {
    let token = mesh.token_with_roles("demo-eu", "dpo", &["compliance"]);
    let refuse = async |region| {
        assert_eq!(http::get(&mesh.edge(region), "/v1/limits", &token).await.code(), "wrong_zone");
    };
    let until_entries = async |count: usize| {
        eventually("the refusals in the audit log", || async {
            let page = http::get(&mesh.edge("eu-west"), "/v1/audit", &token).await.body;
            let lines = page["entries"].as_array()?.iter().map(|it| it["line"].as_str().unwrap());
            let lines = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
            let found: Vec<_> = lines
                .filter(|line| line["action"] == "residency.refuse")
                .map(|line| json!([line["detail"]["region"], line["detail"]["count"]]))
                .collect();
            (found.len() >= count).then_some(found)
        })
        .await
    };
    tokio::join!(refuse("us-east"), refuse("us-east"), refuse("us-east"));
    until_entries(1).await;
    // This edge has already written its entry for the minute.
    refuse("us-east").await;
    refuse("ap-south").await;
    assert_eq!(until_entries(2).await, [json!(["us-east", 3]), json!(["ap-south", 1])]);
}

/// Writes a frame of the pinned zone to us-east, as a store with a wrong world file would.
async fn plant_row(mesh: &Mesh) {
    let (zone, home) = (ZoneId(2), RegionId(2));
    let regions = vec![(home, "us-east".to_owned())];
    let options = EmbeddedOptions::new(mesh.dir(), regions, vec![(zone, vec![home])]);
    let (replicas, _) = Embedded::open(options).unwrap();
    let shard = ShardId { zone, home, durability: Durability::Region, n: 0 };
    let at = Position { epoch: Epoch(1), slot: Slot(0) };
    replicas.store(home).append(shard, at, "frame".into()).await.unwrap();
    replicas.close();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: s3-clamd"]
async fn objects_in_the_bucket_of_another_region_are_found() {
    let Some(s3) = Server::s3(&["american"]).await else { return };
    let mesh = Mesh::with_services(&s3.bucket_config("global", "us-east", "american"));
    let found = json!([{"region": "us-east", "place": "s3://american/m/demo-eu"}]);
    for (tenant, foreign) in [("demo", json!([])), ("demo-eu", found)] {
        let dir = s3.bucket_dir("american").join("m").join(tenant);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("full"), "content").unwrap();
        let (is_ok, line) = inspect(&mesh);
        assert_eq!((is_ok, &line["foreign"]), (tenant == "demo", &foreign), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_index_in_the_opensearch_cluster_of_another_zone_is_found() {
    let Some(server) = OpenSearch::start().await else { return };
    let url = server.url.clone();
    let mesh = Mesh::with_services(&format!("[search.opensearch.global]\nurl = '{url}'"));
    let (is_ok, line) = inspect(&mesh);
    assert!(is_ok, "{line}");

    assert_eq!(http::request("PUT", &url, "/hearth-z2-1", None, "").await.unwrap().status, 200);
    let place = format!("{url}/hearth-z2-1");
    let found = ["us-east", "ap-south"].map(|region| json!({"region": region, "place": place}));
    let (is_ok, line) = inspect(&mesh);
    assert_eq!((is_ok, &line["foreign"]), (false, &json!(found)), "{line}");

    drop(server);
    let (is_ok, line) = inspect(&mesh);
    assert!(!is_ok && line["unchecked"].to_string().contains("OpenSearch"), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_edge_outside_the_zone_forgets_a_user_within_two_minutes() {
    let mesh = Mesh::in_world(&small_world().replace(r#"transit = "deny""#, ""));
    let edge = mesh.edge("us-east");
    let tokens = ["demo", "demo-eu"].map(|tenant| mesh.tenant_token(tenant, "ann"));
    let presence = async |token| {
        http::get(&edge, "/v1/presence?ids=ann", token).await.body["presence"][0].take()
    };
    let known = async |token| {
        let devices = http::get(&edge, "/v1/devices", token).await.body;
        [devices["devices"] != json!([]), presence(token).await["last_seen_ms"].is_u64()]
    };
    for token in &tokens {
        let issued = http::post(&edge, "/v1/ws/token", token, json!({"device_id": "phone"})).await;
        let session = Socket::session(&edge, issued.body["token"].as_str().unwrap()).await;
        eventually("online", || async {
            (presence(token).await["state"] == "online").then_some(())
        })
        .await;
        drop(session);
        eventually("offline", || async { (known(token).await == [true; 2]).then_some(()) }).await;
    }
    tokio::time::sleep(Duration::from_secs(115)).await;
    assert_eq!([known(&tokens[0]).await, known(&tokens[1]).await], [[true; 2], [false; 2]]);
}
