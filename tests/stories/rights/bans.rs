//! Blocks in groups, bans and mutes.

use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::{Retry, User};
use serde_json::{Value, json};

use super::users;
use crate::text;

const NONE: Value = Value::Null;

pub(super) async fn a_blocked_user_cannot_add_the_blocker(mesh: &Mesh) {
    let uuid = "3f2b8c1e-9d4a-4e6f-8a7b-5c0d1e2f3a4b";
    let [pest, blocker, friend] = users(mesh, ["pest", uuid, "friend"]);
    let group = pest.create("group", &[]).await;
    blocker.request_ok("PUT", "/v1/blocks/pest", NONE).await;
    for kind in ["group", "channel"] {
        let request = json!({"name": "g", "kind": kind, "members": ["friend", uuid]});
        assert_eq!(pest.code("POST", "/v1/groups", request).await, "blocked");
    }
    assert_eq!(pest.try_change_members(&group, json!({"add": ["friend", uuid]})).await, "blocked");
    assert_eq!(pest.get(&format!("/v1/groups/{group}")).await["member_count"], 1);
    friend.create("group", &["pest", uuid]).await;
    blocker.create("group", &["pest"]).await;
    blocker.request_ok("DELETE", "/v1/blocks/pest", NONE).await;
    assert_eq!(pest.try_change_members(&group, json!({"add": [uuid]})).await, "ok");
}

pub(super) async fn a_ban_removes_and_keeps_out(mesh: &Mesh, kind: &str) {
    let [ann, adm, bob, eve] = users(mesh, ["ann", "adm", "bob", "eve"]);
    let group = ann.create(kind, &["adm", "bob"]).await;
    ann.try_change_members(&group, json!({"roles": {"adm": "admin"}})).await;
    let (link, bans) = (ann.invite(&group).await, format!("/v1/groups/{group}/bans"));
    let ban = || json!({"kind": "ban"});
    assert_eq!(adm.code("PUT", &format!("{bans}/ann"), ban()).await, "forbidden");
    assert_eq!(bob.code("PUT", &format!("{bans}/eve"), ban()).await, "forbidden");
    assert_eq!(bob.code("GET", &bans, NONE).await, "forbidden");
    assert_eq!(eve.code("GET", &bans, NONE).await, "not_a_member");
    for body in [json!({}), json!({"kind": "kick"}), json!({"kind": "ban", "until_ms": 1})] {
        assert_eq!(adm.code("PUT", &format!("{bans}/bob"), body).await, "bad_request");
    }

    let until_ms = 4_000_000_000_000_u64;
    adm.request_ok("PUT", &format!("{bans}/bob"), ban()).await;
    adm.request_ok("PUT", &format!("{bans}/eve"), json!({"kind": "ban", "until_ms": until_ms}))
        .await;
    assert_eq!(bob.code("GET", &format!("/v1/groups/{group}"), NONE).await, "not_a_member");
    let newer = ann.invite(&group).await;
    for (name, user) in [("bob", &bob), ("eve", &eve)] {
        assert_eq!([user.join(&link).await, user.join(&newer).await], ["forbidden"; 2]);
        assert_eq!(user.code("GET", &link, NONE).await, "forbidden");
        assert_eq!(ann.try_change_members(&group, json!({"add": [name]})).await, "forbidden");
    }
    let first = json!({"bans": [{"user_id": "bob", "kind": "ban", "by": "adm"}], "next": "bob"});
    assert_eq!(ann.get(&format!("{bans}?limit=1")).await, first);
    let second = ann.get(&format!("{bans}?cursor=bob")).await;
    assert_eq!((&second["bans"][0]["until_ms"], &second["next"]), (&json!(until_ms), &NONE));

    for _ in 0..2 {
        ann.request_ok("DELETE", &format!("{bans}/bob"), NONE).await;
    }
    assert_eq!(bob.join(&link).await, "ok");
}

pub(super) async fn a_mute_silences_a_member_and_their_hooks(mesh: &Mesh) {
    let [owner, loud, quiet] = users(mesh, ["owner", "loud", "quiet"]);
    let group = owner.create("group", &["loud", "quiet"]).await;
    owner.try_change_members(&group, json!({"roles": {"loud": "admin"}})).await;
    let base = format!("/v1/conversations/{group}");
    let hook = loud.request_ok("POST", &format!("{base}/hooks"), json!({"name": "CI"})).await;
    let hook = text(&hook["url"]).strip_prefix(&loud.edge).unwrap().to_owned();
    let post = async || {
        let body = json!({"body": "x"}).to_string();
        http::request("POST", &loud.edge, &hook, None, body).await.unwrap().status
    };
    let reaction = format!("{base}/messages/1/reactions/%F0%9F%91%8D");
    assert_eq!(loud.try_send(&group).await, "ok");
    loud.request_ok("PUT", &reaction, NONE).await;
    let earlier_link = loud.invite(&group).await;

    let mute = format!("/v1/groups/{group}/bans/loud");
    let permissions = format!("/v1/groups/{group}/permissions");
    let until_ms = tasks::clock::unix_ms() + 600_000;
    owner.request_ok("PUT", &mute, json!({"kind": "mute", "until_ms": until_ms})).await;
    let left_ms = loud.get(&permissions).await["muted_for_ms"].as_u64().expect("a timed mute");
    assert!((1..=600_000).contains(&left_ms), "{left_ms}");
    owner.request_ok("PUT", &mute, json!({"kind": "mute"})).await;
    assert_eq!(loud.get(&permissions).await, json!({"may_post": false}));
    assert_eq!(quiet.get(&permissions).await["may_post"], true);
    let edit = json!({"client_msg_id": "e", "body": "louder"});
    let subscription =
        json!({"url": "http://127.0.0.1:9/", "events": ["message.new"], "conversation_id": group});
    assert_eq!(quiet.try_send(&group).await, "ok");
    let codes = [
        loud.try_send(&group).await,
        loud.code("PATCH", &format!("{base}/messages/1"), edit).await,
        loud.code("PUT", &reaction, NONE).await,
        loud.code("PUT", &format!("{base}/pins/1"), NONE).await,
        loud.code("DELETE", &mute, NONE).await,
        loud.code("POST", &format!("/v1/groups/{group}/invites"), NONE).await,
        loud.code("PATCH", &format!("/v1/groups/{group}"), json!({"topic": "louder"})).await,
        loud.try_change_members(&group, json!({"add": ["accomplice"]})).await,
        loud.try_change_members(&group, json!({"remove": ["quiet"]})).await,
        loud.code("PUT", &format!("/v1/groups/{group}/bans/quiet"), json!({"kind": "ban"})).await,
        loud.code("DELETE", &format!("/v1/groups/{group}/invites"), NONE).await,
        loud.code("DELETE", &format!("{base}/messages/2"), NONE).await,
        loud.code("POST", &format!("{base}/hooks"), json!({"name": "CI"})).await,
        loud.code("POST", "/v1/subscriptions", subscription).await,
    ];
    assert_eq!(codes, ["forbidden"; 14]);
    assert_eq!(quiet.code("GET", &earlier_link, NONE).await, "not_found");
    assert_eq!(post().await, 403);
    loud.get(&format!("{base}/messages")).await;
    for whose in ["", "?user_id=quiet", "?all=true"] {
        let path = format!("{reaction}{whose}");
        assert_eq!(loud.code("DELETE", &path, NONE).await, "forbidden", "{path}");
    }
    loud.request_ok("DELETE", &format!("{base}/messages/1"), NONE).await;

    // Signals from one edge arrive in order, so the owner's marks the end of the muted user's.
    let mut watcher = Socket::session(&quiet.edge, &quiet.token).await;
    let owner_nearby =
        User::with_token(loud.edge.clone(), owner.token.clone()).retrying(Retry::RateLimited);
    let typing = async {
        loop {
            for user in [&loud, &owner_nearby] {
                user.request("POST", &format!("{base}/typing"), json!({"state": "start"})).await;
            }
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let watch = async {
        for _ in 0..2 {
            assert_eq!(watcher.next_of("typing").await["payload"]["user_id"], "owner");
        }
    };
    tokio::select! { () = typing => {}, () = watch => {} }

    let link = owner.invite(&group).await;
    loud.request_ok("POST", &format!("/v1/groups/{group}/leave"), NONE).await;
    assert_eq!(loud.join(&link).await, "ok");
    assert_eq!(loud.try_send(&group).await, "forbidden", "the mute outlasts the membership");
    owner.request_ok("DELETE", &mute, NONE).await;
    assert_eq!(loud.try_send(&group).await, "ok");
}
