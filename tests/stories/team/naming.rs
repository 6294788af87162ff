//! Requests that name a user on a team server, where every person has an account.

use hearth_stories::user::User;
use serde_json::{Value, json};

use super::server::{Server, free_address};
use super::{log_in, register};
use crate::text;

/// Starts a server with the admin Ann and the member Bob, and returns both and Bob's ID.
async fn team(server: &mut Server) -> (User, User, String) {
    let url = format!("http://{}", free_address().await);
    let ready = server.start(&format!("--url {url} --no-backups")).await;
    register(&url, &ready["setup_code"], "ann").await;
    let ann = log_in(&url, "ann").await;
    let invitation = ann.request_ok("POST", "/v1/invitations", json!({})).await;
    let id = register(&url, &invitation["code"], "bob").await;
    (ann, log_in(&url, "bob").await, id)
}

/// Returns the codes of the requests that would make a user a member.
async fn try_to_add(by: &User, group: &str, user: &str) -> [String; 3] {
    [
        by.try_change_members(group, json!({"add": [user]})).await,
        by.code("POST", "/v1/groups", json!({"name": "new", "members": [user]})).await,
        by.code("POST", "/v1/conversations", json!({"kind": "direct", "user_id": user})).await,
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_is_not_an_account_is_not_found() {
    let mut server = Server::new();
    let (ann, _, bob) = team(&mut server).await;
    let group = ann.group(&[]).await;
    let misspelt = format!("{}00000000", &bob[..bob.len() - 8]);
    for id in ["bob", &misspelt, "bot:0123456789abcdef"] {
        for (method, path, body) in [
            ("POST", "/v1/erasures".to_owned(), json!({"user_id": id})),
            ("POST", "/v1/takeouts".to_owned(), json!({"user_id": id})),
            ("POST", "/v1/legal-holds".to_owned(), json!({"name": "n", "user_ids": [bob, id]})),
            ("PUT", format!("/v1/moderation/suspensions/{id}"), json!({"reason": "spam"})),
            ("POST", format!("/v1/users/{id}/sign-out"), Value::Null),
            ("PUT", format!("/v1/groups/{group}/bans/{id}"), json!({"kind": "ban"})),
            ("PUT", format!("/v1/blocks/{id}"), Value::Null),
            ("DELETE", format!("/v1/moderation/suspensions/{id}"), Value::Null),
            ("DELETE", format!("/v1/groups/{group}/bans/{id}"), Value::Null),
            ("DELETE", format!("/v1/blocks/{id}"), Value::Null),
            ("POST", format!("/v1/groups/{group}/members"), json!({"remove": [id]})),
        ] {
            let response = ann.request(method, &path, body).await;
            assert_eq!(response.code(), "not_found", "{path} for {id}");
            let detail = text(&response.body["detail"]);
            assert!(detail.starts_with(id) && detail.contains("username"), "{detail}");
        }
        assert_eq!(try_to_add(&ann, &group, id).await, ["not_found"; 3]);
    }
    let spam = json!({"reason": "spam"});
    assert_eq!(ann.code("PUT", "/v1/moderation/suspensions/hook:CI", spam).await, "not_found");
    assert_eq!(ann.code("PUT", "/v1/blocks/hook:CI", Value::Null).await, "not_found");
    // Undoing nothing succeeds for an account.
    for path in ["moderation/suspensions", "blocks", &format!("groups/{group}/bans")] {
        ann.delete(&format!("/v1/{path}/{bob}")).await;
    }
    ann.change_members(&group, json!({"remove": [bob]})).await;
    assert_eq!(ann.get("/v1/erasures").await["erasures"], json!([]));
    assert_eq!(ann.get("/v1/legal-holds").await["legal_holds"], json!([]));

    let bot = text(&ann.request_ok("POST", "/v1/bots", json!({})).await["user_id"]);
    ann.change_members(&group, json!({"add": [bob, bot]})).await;
    ann.start_job("legal_hold", json!({"name": "case", "user_ids": [bob, bot]})).await;
    for id in [bob, bot] {
        ann.start_job("takeout", json!({"user_id": id})).await;
        ann.start_job("erasure", json!({"user_id": id})).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_who_erases_their_account_is_out_of_reach_until_that_is_cancelled() {
    let mut server = Server::new();
    let (ann, bob, id) = team(&mut server).await;
    let erasure = bob.request_ok("DELETE", "/v1/users/me", Value::Null).await;
    let erasure = format!("/v1/erasures/{}", text(&erasure["erasure_id"]));
    let group = ann.group(&[]).await;
    assert_eq!(try_to_add(&ann, &group, &id).await, ["forbidden"; 3]);

    ann.delete(&erasure).await;
    let direct = ann.direct(&id).await;
    ann.send(&direct, "welcome back").await;
    ann.start_job("erasure", json!({"user_id": id})).await;
    assert_eq!(ann.try_send(&direct).await, "forbidden");
    let mut socket = ann.connect().await;
    socket.send_message(&direct, "m", "are you there?").await.unwrap();
    assert_eq!(socket.next_of("error").await["payload"]["code"], "forbidden");
    assert_eq!(ann.direct(&id).await, direct, "the history stays readable");
}
