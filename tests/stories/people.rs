//! Tests of profiles, blocks and per-user conversation settings.

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use crate::{group, text};

async fn call(method: &str, edge: &str, path: &str, token: &str, body: Value) -> HttpResponse {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    http::request(method, edge, path, Some(token), body).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_is_visible_in_every_region_and_its_settings_only_to_its_user() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let mut tablet = Socket::session(&far, &ann).await;
    let nothing = http::get(&near, "/v1/users/me", &ann).await;
    assert_eq!((nothing.status, &nothing.body["display_name"]), (200, &Value::Null));
    assert_eq!(nothing.body["settings"]["read_receipts"], true);

    let patch = json!({"display_name": "Ann Ström", "settings": {"read_receipts": false}});
    let changed = call("PATCH", &near, "/v1/users/me", &ann, patch).await;
    assert_eq!(changed.status, 200, "{}", changed.body);
    assert_eq!(http::get(&far, "/v1/users/me", &ann).await.body, changed.body);
    assert_eq!(tablet.next_of("user.updated").await["payload"], changed.body);
    let seen = http::get(&far, "/v1/users/ann", &bob).await;
    let expected = json!({"user_id": "ann", "display_name": "Ann Ström", "avatar_media_id": null,
                          "status_text": null});
    assert_eq!(seen.body, expected);
    let several = http::get(&far, "/v1/users?ids=bob,ann", &bob).await;
    assert_eq!(several.body["users"][1], expected);
    assert_eq!(several.body["users"][0]["user_id"], "bob");

    let long = json!({"display_name": "x".repeat(129)});
    assert_eq!(call("PATCH", &near, "/v1/users/me", &ann, long).await.code(), "too_large");
    let none = json!({"display_name": null});
    let changed = call("PATCH", &near, "/v1/users/me", &ann, none).await;
    assert_eq!(changed.body["display_name"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_enforced_even_after_a_region_is_lost() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let [ann, bob, cem] = ["ann", "bob", "cem"].map(|user| mesh.token(user));
    let open = |with: &str| json!({"kind": "direct", "user_id": with});
    let opened = http::post(&near, "/v1/conversations", &bob, open("ann")).await;
    let conversation = text(&opened.body["conversation_id"]);
    let send =
        |id: &str| json!({"conversation_id": conversation, "client_msg_id": id, "body": "x"});
    assert_eq!(http::post(&far, "/v1/messages", &bob, send("1")).await.status, 201);

    for other in ["bob", "cem"] {
        let path = format!("/v1/blocks/{other}");
        let blocked = call("PUT", &near, &path, &ann, Value::Null).await;
        assert_eq!(blocked.status, 204, "{}", blocked.body);
    }
    // The block takes effect immediately, at every edge.
    let refused = http::post(&far, "/v1/messages", &bob, send("2")).await;
    assert_eq!((refused.status, refused.code()), (403, "blocked"));
    assert_eq!(http::post(&far, "/v1/messages", &bob, send("1")).await.status, 200, "a retry");
    let refused = http::post(&far, "/v1/conversations", &cem, open("ann")).await;
    assert_eq!(
        (refused.status, refused.code()),
        (403, "blocked"),
        "a conversation that was never opened"
    );
    let list = http::get(&far, "/v1/blocks", &ann).await;
    assert_eq!(list.body, json!({"user_ids": ["bob", "cem"]}));

    mesh.must(&["region", "kill", &regions[0]]);
    let refused = http::post(&far, "/v1/messages", &bob, send("2")).await;
    assert_eq!(refused.code(), "blocked", "{}", refused.body);
    let free = call("DELETE", &far, "/v1/blocks/bob", &ann, Value::Null).await;
    assert_eq!(free.status, 204, "{}", free.body);
    assert_eq!(http::post(&far, "/v1/messages", &bob, send("2")).await.status, 201);
    let refused = http::post(&far, "/v1/conversations", &cem, open("ann")).await;
    assert_eq!(refused.code(), "blocked");
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_conversations_come_first_and_other_devices_are_notified() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[1]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let mut groups = Vec::new();
    for name in ["one", "two", "three"] {
        groups.push(group(&near, &ann, name, &[]).await);
    }
    let mut tablet = Socket::session(&far, &ann).await;
    let path = format!("/v1/conversations/{}/settings", groups[0]);
    let patch = json!({"pinned": true, "muted_until_ms": 4_000_000_000_000_u64});
    let set = call("PATCH", &near, &path, &ann, patch).await;
    let expected = json!({"muted_until_ms": 4_000_000_000_000_u64, "notify": "all",
                          "archived": false, "pinned": true});
    assert_eq!((set.status, &set.body), (200, &expected), "{}", set.body);
    let told = tablet.next_of("conversation.settings").await;
    assert_eq!((&told["conversation_id"], &told["payload"]), (&json!(groups[0]), &expected));

    let mut seen = Vec::new();
    let mut cursor = String::new();
    loop {
        let inbox = http::get(&far, &format!("/v1/inbox?limit=1{cursor}"), &ann).await;
        let entry = &inbox.body["conversations"][0];
        seen.push((text(&entry["conversation_id"]), entry["settings"]["pinned"] == true));
        let Some(next) = inbox.body["next"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    let expected = [(0, true), (2, false), (1, false)].map(|(n, pin)| (groups[n].clone(), pin));
    assert_eq!(seen, expected);
    let theirs = call("PATCH", &near, &path, &bob, json!({"pinned": true})).await;
    assert_eq!((theirs.status, theirs.code()), (403, "not_a_member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_found_by_name_prefix_if_the_tenant_allows_it() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let call_me = async |name: &str| {
        let named = call("PATCH", &near, "/v1/users/me", &ann, json!({"display_name": name})).await;
        assert_eq!(named.status, 200, "{}", named.body);
    };
    let find = async |begins: &str, found: bool| {
        let path = format!("/v1/users?query={begins}");
        eventually(&format!("{begins}: {found}"), || async {
            let answer = http::get(&far, &path, &bob).await;
            assert_eq!(answer.status, 200, "{}", answer.body);
            let users = answer.body["users"].as_array().unwrap().clone();
            (users.iter().any(|user| user["user_id"] == "ann") == found).then_some(())
        })
        .await;
    };
    call_me("Zora Ström").await;
    find("zora%20s", true).await;
    find("ANN", true).await;
    call_me("Yrsa").await;
    find("yr", true).await;
    find("zora", false).await;
    let eve = mesh.token_of("demo-eu", "eve");
    let closed = http::get(&mesh.edge("eu-west"), "/v1/users?query=a", &eve).await;
    assert_eq!((closed.status, closed.code()), (403, "forbidden"));
    mesh.must(&["region", "kill", &regions[0]]);
    find("yr", true).await;
}
