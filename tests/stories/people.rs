//! Tests of profiles, blocks and per-user conversation settings.

use hearth_stories::eventually;
use hearth_stories::http::{self, call};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use crate::{group, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_is_visible_in_every_region_and_its_settings_only_to_its_user() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let mut tablet = Socket::session(&far, &ann).await;
    let empty = http::get(&near, "/v1/users/me", &ann).await;
    assert_eq!((empty.status, &empty.body["display_name"]), (200, &Value::Null));
    assert_eq!(empty.body["settings"]["read_receipts"], true);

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
    let longest: Vec<_> = (0..200).map(|n| format!("{n:0>128}")).collect();
    let most = http::get(&far, &format!("/v1/users?ids={}", longest.join("%2C")), &bob).await;
    assert_eq!(most.status, 200);

    let long = json!({"display_name": "x".repeat(129)});
    assert_eq!(call("PATCH", &near, "/v1/users/me", &ann, long).await.code(), "too_large");
    let clear_name = json!({"display_name": null, "settings": {"read_receipts": null}});
    let changed = call("PATCH", &near, "/v1/users/me", &ann, clear_name).await;
    assert_eq!(changed.body["display_name"], Value::Null);
    assert_eq!(changed.body["settings"]["read_receipts"], false);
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

    mesh.run_ok(&["region", "kill", &regions[0]]);
    let refused = http::post(&far, "/v1/messages", &bob, send("2")).await;
    assert_eq!(refused.code(), "blocked", "{}", refused.body);
    let unblocked = call("DELETE", &far, "/v1/blocks/bob", &ann, Value::Null).await;
    assert_eq!(unblocked.status, 204, "{}", unblocked.body);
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
                          "archived": false, "pinned": true, "marked_unread": false});
    assert_eq!((set.status, &set.body), (200, &expected), "{}", set.body);
    let event = tablet.next_of("conversation.settings").await;
    assert_eq!((&event["conversation_id"], &event["payload"]), (&json!(groups[0]), &expected));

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
    let non_member = call("PATCH", &near, &path, &bob, json!({"pinned": true})).await;
    assert_eq!((non_member.status, non_member.code()), (403, "not_a_member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_found_by_name_prefix_if_the_tenant_allows_it() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let set_name = async |name: &str| {
        let named = call("PATCH", &near, "/v1/users/me", &ann, json!({"display_name": name})).await;
        assert_eq!(named.status, 200, "{}", named.body);
    };
    let find = async |prefix: &str, found: bool| {
        let path = format!("/v1/users?query={prefix}");
        eventually(&format!("{prefix}: {found}"), || async {
            let response = http::get(&far, &path, &bob).await;
            assert_eq!(response.status, 200, "{}", response.body);
            let users = response.body["users"].as_array().unwrap().clone();
            (users.iter().any(|user| user["user_id"] == "ann") == found).then_some(())
        })
        .await;
    };
    set_name("Zora Ström").await;
    find("zora%20s", true).await;
    find("ANN", true).await;
    set_name("Yrsa").await;
    find("yr", true).await;
    find("zora", false).await;
    let eve = mesh.tenant_token("demo-eu", "eve");
    let forbidden = http::get(&mesh.edge("eu-west"), "/v1/users?query=a", &eve).await;
    assert_eq!((forbidden.status, forbidden.code()), (403, "forbidden"));
    mesh.run_ok(&["region", "kill", &regions[0]]);
    find("yr", true).await;
}
