//! Tests that nobody but its two users can tell whether a direct conversation exists.

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use wire::{TenantId, UserId};

use crate::text;

/// Lists the paths of the API. `tests/tidy` checks that it covers every route.
const OPENAPI: &str = include_str!("../../docs/reference/openapi.yaml");
/// An MLS commit whose framing is valid.
const UNSIGNED_COMMIT: &str = "AAEAAQFnAAAAAAAAAAABAAAAAAADAAAAAAA=";

/// Returns every method and path that names a conversation, with `ID` in place of its id.
fn conversation_routes() -> Vec<(String, String)> {
    let (mut routes, mut path) = (Vec::new(), "");
    for line in OPENAPI.lines().take_while(|line| *line != "components:") {
        if line.starts_with("  /") {
            path = line.trim().trim_end_matches(':');
        }
        let method = line.strip_prefix("    ").and_then(|line| line.strip_suffix(':'));
        let method = method.filter(|it| ["get", "post", "put", "patch", "delete"].contains(it));
        let is_relevant =
            path.starts_with("/v1/conversations/{") || path.starts_with("/v1/groups/{");
        if let Some(method) = method.filter(|_| is_relevant) {
            let parts = path.split('/').enumerate().map(|(index, part)| match part {
                _ if index == 3 => "ID",
                "{emoji}" => "%F0%9F%91%8D",
                _ if part.starts_with('{') => "1",
                _ => part,
            });
            routes.push((method.to_uppercase(), parts.collect::<Vec<_>>().join("/")));
        }
    }
    assert!(routes.len() >= 20, "{routes:?}");
    routes
}

/// Returns valid requests for all routes that take a conversation id.
fn requests() -> Vec<(String, String, Value)> {
    let mut requests = Vec::new();
    for (method, path) in conversation_routes() {
        let (query, body) = match (method.as_str(), path.as_str()) {
            ("PATCH", "/v1/conversations/ID/messages/1") => {
                ("", json!({"client_msg_id": "e", "body": "x"}))
            }
            ("DELETE", "/v1/conversations/ID/messages/1") => ("?client_msg_id=d", Value::Null),
            ("GET", "/v1/conversations/ID/changes") => ("?after_ver=0", Value::Null),
            ("POST", "/v1/conversations/ID/receipts") => ("", json!({"kind": "read", "seq": 1})),
            ("POST", "/v1/conversations/ID/typing") => ("", json!({"state": "start"})),
            ("PATCH", "/v1/conversations/ID/settings") => ("", json!({"archived": true})),
            ("POST", "/v1/conversations/ID/mls") => {
                ("", json!({"client_msg_id": "c", "commit": UNSIGNED_COMMIT, "group_info": ""}))
            }
            ("POST", "/v1/conversations/ID/mls/join") => {
                ("", json!({"client_msg_id": "j", "key_package": ""}))
            }
            ("POST", "/v1/conversations/ID/mls/unprocessable") => {
                ("", json!({"generation": 0, "mls_epoch": 1, "device_id": "phone"}))
            }
            ("POST", "/v1/conversations/ID/mls/reset") => ("", json!({"generation": 0})),
            ("POST", "/v1/conversations/ID/mls/unreadable") => {
                ("", json!({"device_id": "phone", "from_seq": 1, "to_seq": 1}))
            }
            ("PATCH", "/v1/groups/ID") => ("", json!({"topic": "x"})),
            ("POST", "/v1/groups/ID/members") => ("", json!({"add": ["eve"]})),
            ("PUT", "/v1/groups/ID/bans/1") => ("", json!({"kind": "ban"})),
            ("POST", "/v1/conversations/ID/hooks" | "/v1/groups/ID/invites") => ("", json!({})),
            _ => ("", Value::Null),
        };
        requests.push((method, format!("{path}{query}"), body));
    }
    for query in ["at_least_ver=1", "at_least_ver=99", "after=99", "around=1", "at_ms=1"] {
        let path = format!("/v1/conversations/ID/messages?{query}");
        requests.push(("GET".into(), path, Value::Null));
    }
    let send = json!({"conversation_id": "ID", "client_msg_id": "m", "body": "x"});
    let empty = json!({"conversation_id": "ID", "client_msg_id": "m", "body": "x", "thread": 9});
    let report = json!({"conversation_id": "ID", "seq": 1, "reason": "spam"});
    let subscription =
        json!({"conversation_id": "ID", "url": "https://example.org/", "events": ["message.new"]});
    for (path, body) in [
        ("/v1/messages", send),
        ("/v1/messages", empty),
        ("/v1/reports", report),
        ("/v1/subscriptions", subscription),
    ] {
        requests.push(("POST".into(), path.into(), body));
    }
    requests.push(("GET".into(), "/v1/search?q=secret&conversation_id=ID".into(), Value::Null));
    requests
}

fn frames() -> Vec<Value> {
    let frame = |kind: &str, payload: Value| json!({"type": kind, "conversation_id": "ID", "payload": payload});
    let change = |kind: &str, payload: Value| json!({"type": kind, "conversation_id": "ID", "client_msg_id": "f", "payload": payload});
    vec![
        json!({"type": "resume", "payload": {"ticket": "TICKET", "after": {"ID": 0}}}),
        json!({"type": "sync", "payload": {"after": {"ID": 0}}}),
        json!({"type": "sync", "payload": {"after": {"ID": 99}}}),
        json!({"type": "sync", "payload": {"after_ver": {"ID": 0}}}),
        change("message.send", json!({"body": "x"})),
        change("message.edit", json!({"seq": 1, "body": "x"})),
        change("message.delete", json!({"seq": 1})),
        change("reaction.set", json!({"seq": 1, "emoji": "👍", "active": true})),
        frame("typing.send", json!({"state": "start"})),
        frame("receipt.send", json!({"kind": "read", "seq": 1})),
    ]
}

/// Returns the responses to all requests and frames about one conversation, without its id.
async fn probe(edge: &str, token: &str, id: &str) -> Vec<(String, Value)> {
    let mut responses = Vec::new();
    for (method, path, body) in requests() {
        let body = if body.is_null() { String::new() } else { body.to_string().replace("ID", id) };
        let target = path.replace("ID", id);
        let response = eventually("a response that is not shed", || async {
            let response = http::request(&method, edge, &target, Some(token), body.clone()).await;
            Some(response.unwrap()).filter(|response| response.status != 503)
        })
        .await;
        responses.push((format!("{method} {path}"), response.body));
    }
    let mut previous = Socket::open(edge, token).await.unwrap();
    let ticket = text(&previous.next_of("hello").await["payload"]["resume"]);
    let mut socket = Socket::session(edge, token).await;
    for frame in frames() {
        let request = frame.to_string().replace("ID", id).replace("TICKET", &ticket);
        socket.send(serde_json::from_str(&request).unwrap()).await.unwrap();
        responses.push((frame.to_string(), socket.next_of("error").await["payload"].clone()));
    }
    responses
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_conversation_is_not_found_for_others_whether_or_not_it_exists() {
    let mesh = Mesh::for_load("three-regions");
    let edge = mesh.edge(&mesh.regions()[0]);
    let (ann, admin) =
        (mesh.token("ann"), mesh.token_with_roles("demo", "root", &["tenant_admin", "moderator"]));
    let open = json!({"kind": "direct", "user_id": "bob"});
    let existing =
        text(&http::post(&edge, "/v1/conversations", &ann, open).await.body["conversation_id"]);
    // The edge follows the conversation for ann, and has its history in its caches.
    let mut socket = Socket::session(&edge, &ann).await;
    socket.send_message(&existing, "1", "secret").await.unwrap();
    socket.next_of("message.new").await;
    http::history(&edge, &existing, &ann).await;
    let direct_id = |other: &str| {
        let users = ["ann", other].map(|user| UserId::new(user).unwrap());
        let tenant = TenantId::new("demo").unwrap();
        let id = topology::World::default_world().direct_id(&tenant, &users[0], &users[1]);
        id.unwrap().to_string()
    };
    let unique = |id: &str| id.parse::<wire::ConversationId>().unwrap().unique;
    assert_eq!(unique(&direct_id("bob")), unique(&existing));
    let bot = text(&http::post(&edge, "/v1/bots", &admin, json!({})).await.body["token"]);

    for token in [mesh.token("eve"), admin, bot] {
        let found = probe(&edge, &token, &existing).await;
        let missing = probe(&edge, &token, &direct_id("cid")).await;
        let wrong: Vec<_> = found
            .iter()
            .zip(&missing)
            .filter(|(found, missing)| found != missing || found.1["code"] != "not_found")
            .collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}
