//! Tests erasure at the edges: sessions, requests, presence, events and Redis.

use hearth_stories::events::Events;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use hearth_stories::{eventually, http, markers};
use serde_json::{Value, json};

const ERASED: &str = "mallory-7c3f";

struct Scene {
    edge: String,
    admin: String,
    erased: String,
    group: String,
}

impl Scene {
    async fn new(mesh: &Mesh) -> Self {
        let [admin, erased] =
            ["ann", ERASED].map(|user| mesh.token_with_roles("demo", user, &["tenant_admin"]));
        let edge = mesh.edge("eu-west");
        let group = json!({"name": "g", "members": [ERASED]});
        let group = http::post(&edge, "/v1/groups", &admin, group).await.body;
        let group =
            group["conversation_id"].as_str().unwrap_or_else(|| panic!("{group}")).to_owned();
        let message = json!({"conversation_id": group, "client_msg_id": "1", "body": "secret"});
        assert_eq!(http::post(&edge, "/v1/messages", &erased, message).await.body["seq"], 1);
        Self { edge, admin, erased, group }
    }

    async fn get(&self, path: &str) -> Value {
        http::get(&self.edge, path, &self.admin).await.body
    }

    /// Returns the path of the erasure once it is hidden.
    async fn erase(&self, target: Value) -> String {
        let erasure = http::post(&self.edge, "/v1/erasures", &self.admin, target).await.body;
        let path = format!("/v1/erasures/{}", erasure["erasure_id"].as_str().unwrap());
        let is_hidden = || async { (self.get(&path).await["state"] == "hidden").then_some(()) };
        eventually("the erasure to be hidden", is_hidden).await;
        path
    }

    async fn until_presence(&self, matches: impl Fn(&Value) -> bool) {
        eventually("the user's presence", || async {
            matches(&self.get(&format!("/v1/presence?ids={ERASED}")).await["presence"][0])
                .then_some(())
        })
        .await;
    }

    /// Returns the group's changes after its creation, as a new session receives them.
    async fn sync(&self) -> Vec<Value> {
        let mut socket = Socket::session(&self.edge, &self.admin).await;
        let payload = json!({"after_ver": {&self.group: 1}});
        socket.send(json!({"type": "sync", "payload": payload})).await.unwrap();
        let mut frames = Vec::new();
        loop {
            let frame = socket.next_where("a frame", |_| true).await;
            if frame["type"] == "sync.done" {
                return frames;
            }
            frames.extend(frame["payload"]["ver"].is_u64().then_some(frame));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_wait_for_a_client_lose_the_id_of_an_erased_user() {
    let mesh = Mesh::for_load("one-region");
    let [eve, bob] = ["zq-eve", "bob"].map(|name| User::with_roles(&mesh, "demo", name, &[]));
    let admin = User::with_roles(&mesh, "demo", "ada", &["tenant_admin"]);
    let group = eve.group(&["bob"]).await;
    for body in ["one", "two"] {
        bob.send(&group, body).await;
    }
    let mut live = bob.connect().await;
    let bearer = format!("Bearer {}", bob.token);
    let headers = [("authorization", bearer.as_str())];
    let mut held = Socket::open_with_query(&bob.edge, "?resume=1", &headers).await.unwrap();
    held.next_of("hello").await;
    let conversation = format!("/v1/conversations/{group}");
    eve.request_ok("PUT", &format!("{conversation}/pins/1"), Value::Null).await;
    eve.request_ok("DELETE", &format!("{conversation}/messages/2"), Value::Null).await;
    eve.request_ok("POST", &format!("/v1/groups/{group}/members"), json!({"remove": ["bob"]}))
        .await;
    live.next_of("conversation.left").await;
    admin.start_job("erasure", json!({"user_id": "zq-eve"})).await;
    eventually("the edge to learn of the erasure", || async {
        (eve.code("GET", "/v1/limits", Value::Null).await == "erased").then_some(())
    })
    .await;

    held.send(json!({"type": "sync", "payload": {"after": {}}})).await.unwrap();
    for kind in ["conversation.updated", "message.deleted", "conversation.left"] {
        let event = held.next_of(kind).await.to_string();
        assert!(event.contains("erased:") && !event.contains("zq-eve"), "{event}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_edge_and_transport_rejects_an_erased_user() {
    let mut mesh = Mesh::in_world(&small_world());
    let scene = Scene::new(&mesh).await;
    let mut socket = Socket::session(&mesh.edge("us-east"), &scene.erased).await;
    let mut events = Events::open(&mesh.edge("ap-south"), &scene.erased, None).await;
    scene.until_presence(|it| it["state"] == "online").await;
    let mut member = Socket::session(&scene.edge, &scene.admin).await;
    // This also puts the page into the region cache.
    assert_eq!(scene.sync().await[0]["payload"]["sender"], ERASED);

    let poll = http::get(&scene.edge, "/v1/poll", &scene.erased);
    let (polled, own) = tokio::join!(poll, scene.erase(json!({"user_id": ERASED})));
    assert!(polled.body.to_string().contains(r#""code":"erased""#), "{}", polled.body);
    assert_eq!(socket.next_of("error").await["payload"]["code"], "erased");
    assert_eq!(socket.until_closed().await, Some(4003));
    let mut codes = Vec::new();
    while let Some(event) = events.next().await {
        codes.extend(event["payload"].get("code").cloned());
    }
    assert_eq!(codes, ["erased"]);
    scene.until_presence(|it| *it == json!({"user_id": ERASED, "state": "offline"})).await;
    members_see_dense_versions_without_the_user(&scene, &mut member).await;
    let other = members_leave_an_erased_group(&scene, &mut member).await;
    only_the_own_erasure_opens(&scene.edge, &scene.erased, &own, &other).await;

    // The very first request at a new edge is rejected, although another region is down.
    mesh.kill_9();
    mesh.start();
    let namesake = mesh.tenant_token("demo-eu", ERASED);
    assert_eq!(http::get(&mesh.edge("eu-west"), "/v1/limits", &namesake).await.status, 200);
    mesh.run_ok(&["region", "kill", "eu-west"]);
    for edge in ["us-east", "ap-south"].map(|region| mesh.edge(region)) {
        assert_eq!(http::get(&edge, "/v1/limits", &scene.erased).await.code(), "erased");
        assert_eq!(http::get(&edge, "/v1/limits", &scene.admin).await.status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_new_edge_rejects_erased_and_suspended_users_without_services_or_other_regions() {
    let mut mesh = Mesh::in_world(&small_world());
    let scene = Scene::new(&mesh).await;
    scene.erase(json!({"user_id": ERASED})).await;
    let path = "/v1/moderation/suspensions/rude";
    let suspension =
        http::call("PUT", &scene.edge, path, &scene.admin, json!({"reason": "x"})).await;
    assert_eq!(suspension.status, 200);
    let suspended = mesh.token("rude");
    mesh.stop();
    mesh.start_adding(&["--no-services"]);
    for region in mesh.regions() {
        let edge = mesh.edge(&region);
        assert_eq!(http::get(&edge, "/v1/limits", &scene.erased).await.code(), "erased");
        assert_eq!(http::get(&edge, "/v1/limits", &suspended).await.code(), "forbidden");
        assert_eq!(http::get(&edge, "/v1/limits", &scene.admin).await.status, 200);
        if region != "ap-south" {
            mesh.run_ok(&["region", "kill", &region]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_mention_by_an_edge_that_was_cut_off_is_removed_before_the_attestation() {
    let mesh = Mesh::in_world(&small_world());
    let admin = User::with_roles(&mesh, "demo", "ann", &["tenant_admin"]);
    let far = admin.in_region(&mesh, "ap-south");
    let group = far.create_group(far_group()).await;
    far.send(&group, "zq-control").await;
    set_links(&mesh, "cut");
    let erasure = admin.start_job("erasure", json!({"user_id": ERASED})).await;
    far.mention(&group, "hello", &[ERASED]).await;
    assert_eq!(far.message(&group, 2).await["mentions"], json!([ERASED]));
    set_links(&mesh, "heal");
    admin.until_job(&erasure, "hidden").await;
    mesh.purge("global");
    assert_eq!(admin.get(&erasure).await["state"], "purged");
    markers::assert_absent(mesh.dir(), &[ERASED], "zq-control");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn no_route_returns_a_message_that_a_blocked_erasure_has_not_reached() {
    let mesh = Mesh::in_world(&small_world());
    let admin = User::with_roles(&mesh, "demo", "ann", &["tenant_admin", "compliance"]);
    let user = User::new(&mesh, "eu-west", "demo", ERASED);
    let near = json!({"name": "near", "members": [ERASED], "durability": "region"});
    let group = admin.create_group(near).await;
    let file = user.upload(b"content").await;
    user.post(&group, "secret", &[&file]).await;
    admin.expect_hits("secret", &["secret"]).await;
    let file = format!("/v1/media/{file}");
    admin.get(&file).await;
    // The erasure waits for this hold, which waits for the region.
    let held = admin.create_group(far_group()).await;
    mesh.run_ok(&["region", "kill", "ap-south"]);
    let hold = json!({"name": "case", "conversation_ids": [held]});
    admin.request_ok("POST", "/v1/legal-holds", hold).await;
    admin.start_job("erasure", json!({"user_id": ERASED})).await;

    admin.until_deleted(&group, 1).await;
    assert_eq!(admin.message(&group, 1).await["sender"], "erased:");
    let changes = format!("/v1/conversations/{group}/changes");
    for path in [changes.as_str(), "/v1/inbox", "/v1/search?q=secret"] {
        let body = admin.get(path).await.to_string();
        assert!(!body.contains("secret") && !body.contains("message.deleted"), "{body}");
    }
    eventually("the file to be hidden", || async {
        (admin.status("GET", &file, Value::Null).await == 404).then_some(())
    })
    .await;
    let scene = Scene { edge: admin.edge, admin: admin.token, erased: user.token, group };
    let frames = json!(scene.sync().await).to_string();
    assert!(frames.contains("message.new") && !frames.contains("secret"), "{frames}");
}

fn far_group() -> Value {
    json!({"name": "far", "members": [], "home_region": "ap-south", "durability": "region"})
}

/// Cuts or heals all links of ap-south.
fn set_links(mesh: &Mesh, command: &str) {
    for other in ["eu-west", "us-east"] {
        mesh.run_ok(&["link", command, "ap-south", other]);
    }
}

async fn members_see_dense_versions_without_the_user(scene: &Scene, member: &mut Socket) {
    let mut last_ver = 2;
    loop {
        let payload = member.next_where("a frame", |_| true).await["payload"].take();
        let Some(ver) = payload["ver"].as_u64() else { continue };
        last_ver += 1;
        assert_eq!(ver, last_ver);
        if payload["rewritten"] == true {
            assert_eq!(payload, json!({"ver": ver, "epoch": payload["epoch"], "rewritten": true}));
            break;
        }
    }
    let page = scene.get(&format!("/v1/conversations/{}/changes?after_ver=1", scene.group)).await;
    for frames in [page["changes"].as_array().unwrap(), &scene.sync().await] {
        let text = json!(frames).to_string();
        assert!(
            frames.iter().zip(2..).all(|(frame, ver)| frame["payload"]["ver"] == ver),
            "{text}"
        );
        assert!(text.contains("rewritten") && !text.contains(ERASED), "{text}");
        assert!(!text.contains("secret"), "{text}");
    }
}

async fn members_leave_an_erased_group(scene: &Scene, member: &mut Socket) -> String {
    let cursor = scene.get("/v1/poll?wait_ms=0").await["cursor"].take();
    let erasure = scene.erase(json!({"conversation_id": scene.group})).await;
    assert_eq!(member.next_of("conversation.left").await["payload"]["by"], "erased:");
    let path = format!("/v1/poll?wait_ms=0&cursor={}", cursor.as_str().unwrap());
    eventually("the event for a client between two polls", || async {
        (scene.get(&path).await["events"][0]["type"] == "conversation.left").then_some(())
    })
    .await;
    erasure
}

async fn only_the_own_erasure_opens(edge: &str, token: &str, own: &str, other: &str) {
    for path in [other, "/v1/erasures", "/v1/users/me", "/v1/devices", "/v1/poll", "/v1/events"] {
        let response = http::get(edge, path, token).await;
        assert_eq!((response.status, response.code()), (403, "erased"), "{path}");
    }
    assert_eq!(http::post(edge, "/v1/ws/token", token, json!({})).await.code(), "erased");
    assert_eq!(Socket::open(edge, token).await.err().unwrap().body["code"], "erased");
    let shown = http::get(edge, own, token).await;
    let repeated = http::call("DELETE", edge, "/v1/users/me", token, Value::Null).await;
    assert_eq!((shown.status, repeated.status), (200, 202));
    assert_eq!(shown.body["erasure_id"], repeated.body["erasure_id"]);
    let features = http::get(edge, "/v1/config", token).await.body["features"].take();
    assert!(features.as_array().unwrap().contains(&json!("compliance")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: redis"]
async fn a_purge_removes_an_erased_user_from_redis() {
    let Some(redis) = test_cluster::Redis::start() else { return };
    let mesh = Mesh::up_with(&["--redis", &format!("global={}", redis.address())]);
    let scene = Scene::new(&mesh).await;
    for region in mesh.regions() {
        for token in [&scene.admin, &scene.erased] {
            Socket::session(&mesh.edge(&region), token).await;
        }
    }
    let keys = |pattern: &str| redis.cli(&["keys", pattern]).split_whitespace().count();
    eventually("both users in all regions", || async { (keys("*:seen") == 6).then_some(()) }).await;
    scene.erase(json!({"user_id": ERASED})).await;
    mesh.purge("global");
    assert_eq!([keys(&format!("*{ERASED}*")), keys("*:seen")], [0, 3]);
}
