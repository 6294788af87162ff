//! Tests of direct conversations.

use hearth_stories::http;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use serde_json::json;

use crate::text;

#[tokio::test(flavor = "multi_thread")]
async fn two_users_who_open_a_direct_conversation_concurrently_get_the_same_one() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    for n in 0..10 {
        let [a, b] = [format!("a{n}"), format!("b{n}")];
        let (token_a, token_b) = (mesh.token(&a), mesh.token(&b));
        let request = |with: &str| json!({"kind": "direct", "user_id": with});
        let (one, two) = tokio::join!(
            http::post(&near, "/v1/conversations", &token_a, request(&b)),
            http::post(&far, "/v1/conversations", &token_b, request(&a)),
        );
        assert!(one.status < 300 && two.status < 300, "{} {}", one.body, two.body);
        assert_eq!(one.body["conversation_id"], two.body["conversation_id"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_conversation_delivers_to_both_users_and_rejects_everyone_else() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[1]));
    let (ann, bob, eve) = (mesh.token("ann"), mesh.token("bob"), mesh.token("eve"));
    let mut bob_socket = Socket::session(&far, &bob).await;
    let mut ann_socket = Socket::session(&near, &ann).await;
    let opened =
        http::post(&near, "/v1/conversations", &ann, json!({"kind": "direct", "user_id": "bob"}))
            .await;
    let conversation = text(&opened.body["conversation_id"]);
    assert_eq!(
        (&opened.body["kind"], &opened.body["name"]),
        (&json!("direct"), &json!(null)),
        "{}",
        opened.body
    );
    assert_eq!(bob_socket.next_of("conversation.joined").await["conversation_id"], conversation);
    bob_socket.send_message(&conversation, "1", "hello ann").await.unwrap();
    assert_eq!(ann_socket.next_of("message.new").await["payload"]["body"], "hello ann");

    let path = format!("/v1/conversations/{conversation}/messages");
    let read_by_eve = http::get(&near, &path, &eve).await;
    assert_eq!((read_by_eve.status, read_by_eve.code()), (404, "not_found"));
    let add_eve = json!({"add": ["eve"]});
    let added =
        http::post(&near, &format!("/v1/groups/{conversation}/members"), &ann, add_eve).await;
    assert!(added.status == 400 || added.status == 403, "{}", added.body);
    let with_self =
        http::post(&near, "/v1/conversations", &ann, json!({"kind": "direct", "user_id": "ann"}))
            .await;
    assert_eq!((with_self.status, with_self.code()), (400, "bad_request"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_direct_conversation_is_placed_like_a_group_and_keeps_its_blocks() {
    let mut mesh = Mesh::in_world(&small_world().replace("zone = \"eu\"", "zone = \"global\""));
    let (regions, mut opened) = (mesh.regions(), Vec::new());
    let cases = ["demo", "demo-eu"].into_iter().flat_map(|it| [(it, None), (it, Some("mls"))]);
    for ((tenant, encryption), n) in cases.flat_map(|case| (0..3).map(move |n| (case, n))) {
        let [a, b] = ["a", "b"].map(|name| format!("{name}{}", opened.len()));
        let region = |n: usize| &regions[n % 3];
        let ann = User::new(&mesh, region(n), tenant, &a);
        let bob = User::new(&mesh, region(n + 1), tenant, &b);
        let open =
            |with: &str| json!({"kind": "direct", "user_id": with, "encryption": encryption});
        let block = format!("/v1/blocks/{b}");
        let is_blocked = async |id: &str| {
            let key = format!("m{}", rand::random::<u64>());
            let message = json!({"conversation_id": id, "client_msg_id": key, "body": "hi"});
            bob.request("POST", "/v1/messages", message).await.body["code"] == "blocked"
        };

        // The block precedes the conversation.
        assert_eq!(ann.status("PUT", &block, json!(null)).await, 204);
        let neighbour = bob.in_region(&mesh, region(n));
        assert_eq!(neighbour.code("POST", "/v1/conversations", open(&a)).await, "blocked");
        let direct = ann.request_ok("POST", "/v1/conversations", open(&b)).await;
        let group = ann.request_ok("POST", "/v1/groups", json!({"name": "g", "members": []})).await;
        for field in ["home_region", "durability"] {
            assert_eq!(direct[field], group[field], "{tenant} {encryption:?} {n}");
        }
        let id = text(&direct["conversation_id"]);
        assert!(is_blocked(&id).await);
        ann.delete(&block).await;
        assert!(!is_blocked(&id).await);
        assert_eq!(ann.status("PUT", &block, json!(null)).await, 204);
        assert!(is_blocked(&id).await);
        opened.push((tenant, region(n + 2).clone(), b, open(&a), id));
    }
    mesh.stop();
    mesh.start();
    for (tenant, region, name, request, id) in opened {
        let again = User::new(&mesh, &region, tenant, &name);
        let again = again.request("POST", "/v1/conversations", request).await;
        assert_eq!((again.status, text(&again.body["conversation_id"])), (200, id));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_opening_above_the_rate_limit_does_not_place_the_conversation() {
    let world = small_world()
        .replace("conversations_per_minute = 65535", "conversations_per_minute = 1")
        .replace("conversations_burst = 65535", "conversations_burst = 1");
    let mesh = Mesh::in_world(&world);
    let open = |with: &str| json!({"kind": "direct", "user_id": with});
    let ann = User::new(&mesh, "us-east", "demo", "ann");
    let first = ann.direct("bob").await;
    for name in ["cem", "dan", "eve", "fay"] {
        assert_eq!(ann.code("POST", "/v1/conversations", open(name)).await, "rate_limited");
        let peer = User::new(&mesh, "ap-south", "demo", name);
        let opened = peer.request_ok("POST", "/v1/conversations", open("ann")).await;
        assert_eq!(opened["home_region"], "ap-south", "{name}");
    }
    assert_eq!(ann.direct("bob").await, first);

    // Opening an existing conversation uses up only the early placements.
    let bob = User::new(&mesh, "ap-south", "demo", "bob");
    assert_eq!(bob.direct("ann").await, first);
    let opened = bob.request_ok("POST", "/v1/conversations", open("cem")).await;
    assert_eq!(opened["home_region"], "ap-south");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_contact_between_distant_regions_arrives_once_and_is_in_the_inbox_at_once() {
    let mesh = Mesh::up_with(&["--wan", "--no-services"]);
    let ann = User::new(&mesh, "us-east", "demo", "ann");
    let edges = ["us-east", "eu-west", "ap-south"].map(|it| User::new(&mesh, it, "demo", "ann"));
    for region in ["us-east", "ap-south"] {
        let other = User::new(&mesh, region, "demo", region);
        let mut socket = other.connect().await;
        let id = ann.direct(region).await;
        let inboxes = futures_util::future::join_all(edges.iter().map(|it| it.get("/v1/inbox")));
        let (inboxes, _) = tokio::join!(inboxes, ann.send(&id, "first"));
        assert!(inboxes.iter().all(|it| it.to_string().contains(&id)), "{inboxes:?}");
        other.until_joined(&id).await;
        ann.send(&id, "second").await;
        for expected in ["conversation.joined", "message.new", "message.new"] {
            let event = socket.next_where("an event", |it| it["conversation_id"] == id).await;
            assert_eq!(event["type"], expected);
        }
    }
}
