//! The HTTP API.

use serde_json::{Value, json};
use wire::ConversationId;
use wire::command::Query;

use crate::harness::{Harness, tenant, user};
use crate::socket::{HttpResponse, http};

impl Harness {
    async fn get(&self, user: &str, path: &str) -> HttpResponse {
        http(self.edge.local_addr(), "GET", path, Some(&self.token(user)), "").await
    }

    async fn post(&self, user: &str, path: &str, body: Value) -> HttpResponse {
        http(self.edge.local_addr(), "POST", path, Some(&self.token(user)), &body.to_string()).await
    }
}

#[tokio::test]
async fn a_group_can_be_created_read_and_changed() {
    let harness = Harness::start().await;
    let created =
        harness.post("ann", "/v1/groups", json!({"name": "tea", "members": ["bob"]})).await;
    assert_eq!(created.status, 201, "{created:?}");
    let id = created.body["conversation_id"].as_str().unwrap().to_owned();
    for (field, value) in [
        ("kind", json!("group")),
        ("name", json!("tea")),
        ("zone", json!("open")),
        ("home_region", json!("here")),
        ("acting_region", json!("here")),
        ("durability", json!("region")),
        ("head_seq", json!(0)),
        (
            "members",
            json!([{"user_id": "ann", "role": "owner", "joined_seq": 1}, {"user_id": "bob", "role": "member", "joined_seq": 1}]),
        ),
    ] {
        assert_eq!(created.body[field], value, "{field}");
    }
    let path = format!("/v1/groups/{id}");
    assert_eq!(harness.get("bob", &path).await.body, created.body);
    assert_eq!(
        harness.get("bob", &format!("{path}?members_after=ann")).await.body["members"][0]["user_id"],
        "bob"
    );
    let denied = harness.post("bob", &format!("{path}/members"), json!({"add": ["eve"]})).await;
    assert_eq!((denied.status, &denied.body["code"]), (403, &json!("forbidden")));
    let body = json!({"add": ["cid"], "remove": ["bob"], "roles": {}});
    let changed = harness.post("ann", &format!("{path}/members"), body).await;
    assert_eq!((changed.status, &changed.body["members"][1]["user_id"]), (200, &json!("cid")));
    assert_eq!(harness.get("bob", &path).await.body["code"], "not_a_member");
}

#[tokio::test]
async fn both_users_get_the_same_direct_conversation() {
    let harness = Harness::start().await;
    let first =
        harness.post("ann", "/v1/conversations", json!({"kind": "direct", "user_id": "bob"})).await;
    let second =
        harness.post("bob", "/v1/conversations", json!({"kind": "direct", "user_id": "ann"})).await;
    assert_eq!((first.status, second.status), (201, 200));
    assert_eq!(first.body["conversation_id"], second.body["conversation_id"]);
    assert_eq!(first.body["name"], Value::Null);
    let group =
        harness.post("ann", "/v1/conversations", json!({"kind": "group", "user_id": "bob"})).await;
    assert_eq!((group.status, &group.body["code"]), (400, &json!("bad_request")));
}

#[tokio::test]
async fn messages_are_deduplicated_and_read_in_pages() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let body = json!({"conversation_id": group, "client_msg_id": "m1", "body": "hi", "mentions": ["bob"], "meta": {"a": 1}});
    let sent = harness.post("ann", "/v1/messages", body.clone()).await;
    assert_eq!(
        (sent.status, &sent.body["seq"], &sent.body["duplicate"]),
        (201, &json!(1), &json!(false))
    );
    let again = harness.post("ann", "/v1/messages", body).await;
    assert_eq!((again.status, &again.body["duplicate"]), (200, &json!(true)));
    let other = json!({"conversation_id": group, "client_msg_id": "m1", "body": "else"});
    assert_eq!(harness.post("ann", "/v1/messages", other).await.status, 409);
    for n in 2..=60 {
        harness.send_message("bob", group, &format!("m{n}"), "more");
    }
    let path = format!("/v1/conversations/{group}/messages");
    let seqs = |response: &HttpResponse| -> Vec<u64> {
        response.body["messages"]
            .as_array()
            .unwrap()
            .iter()
            .map(|m| m["seq"].as_u64().unwrap())
            .collect()
    };
    let newest = harness.get("bob", &path).await;
    assert_eq!((seqs(&newest), &newest.body["has_more"]), ((11..=60).collect(), &json!(true)));
    let first = harness.get("bob", &format!("{path}?after=0&limit=1")).await;
    assert_eq!(first.body["messages"][0]["client_msg_id"], "m1");
    assert_eq!(first.body["messages"][0]["meta"], json!({"a": 1}));
    assert_eq!((seqs(&first), &first.body["head_seq"]), (vec![1], &json!(60)));
    assert_eq!(seqs(&harness.get("bob", &format!("{path}?before=4&limit=2")).await), [2, 3]);
    for bad in
        ["limit=0", "limit=201", "limit=x", "before=-1", "before=1&after=1", "after=1&after=2"]
    {
        let refused = harness.get("bob", &format!("{path}?{bad}")).await;
        assert_eq!((refused.status, &refused.body["code"]), (400, &json!("bad_request")), "{bad}");
    }
    assert_eq!(harness.get("eve", &path).await.body["code"], "not_a_member");
}

#[tokio::test]
async fn the_inbox_lists_the_users_conversations() {
    let harness = Harness::start().await;
    let (group, _) = (harness.group("ann", &["bob"]), harness.group("ann", &[]));
    let inbox = harness.get("bob", "/v1/inbox").await;
    assert_eq!(inbox.body["conversations"].as_array().unwrap().len(), 1);
    assert_eq!(inbox.body["conversations"][0]["conversation_id"], json!(group));
    assert_eq!(inbox.body["next"], Value::Null);
    assert_eq!(
        harness.get("ann", "/v1/inbox?limit=1").await.body["conversations"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    for bad in ["limit=0", "limit=1000", "cursor=x"] {
        assert_eq!(harness.get("bob", &format!("/v1/inbox?{bad}")).await.status, 400, "{bad}");
    }
}

#[tokio::test]
async fn the_inbox_is_paged_by_most_recent_activity() {
    let harness = Harness::start().await;
    let created: Vec<_> = (0..5).map(|_| harness.group("ann", &[])).collect();
    let (mut seen, mut path) = (Vec::new(), "/v1/inbox?limit=2".to_owned());
    loop {
        let page = harness.get("ann", &path).await;
        let lines = page.body["conversations"].as_array().unwrap();
        seen.extend(lines.iter().map(|line| {
            let id: ConversationId = line["conversation_id"].as_str().unwrap().parse().unwrap();
            (line["last_ts_ms"].as_u64().unwrap(), id)
        }));
        let Some(next) = page.body["next"].as_str() else { break };
        path = format!("/v1/inbox?limit=2&cursor={next}");
    }
    assert!(seen.len() == 5, "{seen:?}");
    let queries = harness.owner.homes().queries.clone();
    assert!(
        matches!(queries[..], [.., Query::Recent { after: Some(_), limit: 2, .. }]),
        "{queries:?}"
    );
    // Conversations active in the same millisecond are ordered by ID.
    assert!(seen.is_sorted_by(|a, b| a > b), "{seen:?}");
    assert!(created.iter().all(|id| seen.iter().any(|(_, listed)| listed == id)), "{seen:?}");
    let id = &created[0];
    for bad in [format!("1.{id}"), format!("1.2.{id}.3"), format!("-1.2.{id}"), "1.2.".to_owned()] {
        let refused = harness.get("ann", &format!("/v1/inbox?cursor={bad}")).await;
        assert_eq!((refused.status, &refused.body["code"]), (400, &json!("bad_request")), "{bad}");
    }
}

#[tokio::test]
async fn a_user_at_the_conversation_limit_cannot_create_more() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let (ann, bob) =
        (harness.tenant_token("small", "ann", 60), harness.tenant_token("small", "bob", 60));
    let post = async |token: &str, path: &str, body: Value| {
        let response = http(edge, "POST", path, Some(token), &body.to_string()).await;
        (response.status, response.body["code"].as_str().unwrap_or_default().to_owned())
    };
    let direct = |user: &str| json!({"kind": "direct", "user_id": user});
    let group = |members: &[&str]| json!({"name": "tea", "members": members});
    let (created, existing) = ((201, String::new()), (200, String::new()));
    let full = (403, "quota_exceeded".to_owned());
    assert_eq!(post(&ann, "/v1/conversations", direct("bob")).await, created);
    assert_eq!(post(&ann, "/v1/groups", group(&[])).await, created);
    assert_eq!(post(&ann, "/v1/groups", group(&[])).await, full);
    assert_eq!(post(&ann, "/v1/conversations", direct("cem")).await, full);
    assert_eq!(
        post(&ann, "/v1/conversations", direct("bob")).await,
        existing,
        "an existing conversation can still be opened"
    );
    assert_eq!(
        post(&bob, "/v1/groups", group(&["ann"])).await,
        created,
        "other users can still add them"
    );
    let inbox = http(edge, "GET", "/v1/inbox", Some(&ann), "").await;
    assert_eq!(inbox.body["conversations"].as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn another_tenant_cannot_access_a_conversation_by_its_id() {
    let harness = Harness::start().await;
    let group = harness.group("ann", &["bob"]);
    let token = harness.tenant_token("other", "ann", 60);
    let edge = harness.edge.local_addr();
    let send = json!({"conversation_id": group, "client_msg_id": "m", "body": "x"}).to_string();
    for (method, path, body) in [
        ("GET", format!("/v1/groups/{group}"), ""),
        ("GET", format!("/v1/conversations/{group}/messages"), ""),
        ("POST", format!("/v1/groups/{group}/members"), r#"{"add":["ann"]}"#),
        ("POST", "/v1/messages".to_owned(), &send),
    ] {
        let refused = http(edge, method, &path, Some(&token), body).await;
        assert_eq!(
            (refused.status, &refused.body["code"]),
            (404, &json!("not_found")),
            "{method} {path}"
        );
    }
    let mut ann = crate::socket::Client::open(edge, &token).await.unwrap();
    ann.sync(group, 0).await;
    assert_eq!(ann.next_of("error").await["payload"]["code"], "not_found");
    harness.send_message("ann", group, "m1", "secret");
    ann.send(json!({"type": "ping"})).await;
    ann.next_of("pong").await;
    assert!(!harness.edge.status().links.is_empty());
}

#[tokio::test]
async fn a_home_outside_the_zone_and_an_unsupported_durability_are_rejected() {
    let harness = Harness::start().await;
    for (body, status, code) in [
        (json!({"name": "x", "home_region": "there"}), 403, "residency_denied"),
        (json!({"name": "x", "home_region": "atlantis"}), 400, "bad_request"),
        (json!({"name": "x", "durability": "multi-region"}), 400, "bad_request"),
        (json!({"name": "x", "durability": "eternal"}), 400, "bad_request"),
        (json!({"name": "x", "members": [""]}), 400, "bad_request"),
        (json!({"name": "x", "members": ["x".repeat(129)]}), 400, "bad_request"),
        (json!({"name": "", "members": []}), 400, "bad_request"),
        (json!({"name": 7}), 400, "bad_request"),
        (json!({"name": "x", "color": "red"}), 400, "bad_request"),
        (json!({"members": []}), 400, "bad_request"),
        (json!([]), 400, "bad_request"),
    ] {
        let refused = harness.post("ann", "/v1/groups", body.clone()).await;
        assert_eq!((refused.status, &refused.body["code"]), (status, &json!(code)), "{body}");
    }
}

#[tokio::test]
async fn every_error_is_a_problem_document_with_a_code() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let token = harness.token("ann");
    let deep = format!("{}{}", "[".repeat(10_000), "]".repeat(10_000));
    let huge = format!(r#"{{"name":"{}"}}"#, "x".repeat(2 * 1024 * 1024));
    let long = json!({"conversation_id": harness.group("ann", &[]), "client_msg_id": "m", "body": "x".repeat(16_385)})
        .to_string();
    for (method, path, body, status, code) in [
        ("GET", "/missing.js", "", 404, "not_found"),
        ("GET", "/v1/media/1", "", 404, "not_found"),
        ("GET", "/v1/poll?cursor=nonsense", "", 400, "bad_request"),
        ("DELETE", "/v1/inbox", "", 405, "bad_request"),
        ("GET", "/v1/messages", "", 405, "bad_request"),
        ("POST", "/v1/groups", "", 400, "bad_request"),
        ("POST", "/v1/groups", "{", 400, "bad_request"),
        ("POST", "/v1/groups", &deep, 400, "bad_request"),
        ("POST", "/v1/groups", &huge, 413, "too_large"),
        ("POST", "/v1/messages", &long, 413, "too_large"),
        ("GET", "/v1/groups/nonsense", "", 400, "bad_request"),
        ("GET", "/v1/groups/%FF", "", 400, "bad_request"),
        ("GET", "/v1/groups/cnv_7777777777777777777777777777777777777", "", 404, "not_found"),
        (
            "GET",
            "/v1/inbox?cursor=1.2.cnv_7777777777777777777777777777777777777",
            "",
            404,
            "not_found",
        ),
        ("GET", "/v1/groups/cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", "", 404, "not_found"),
        ("POST", "/v1/conversations", r#"{"kind":"direct","user_id":""}"#, 400, "bad_request"),
        ("POST", "/v1/conversations", r#"{"kind":"direct","user_id":"ann"}"#, 400, "bad_request"),
    ] {
        let response = http(edge, method, path, Some(&token), body).await;
        assert_eq!(
            (response.status, &response.body["code"]),
            (status, &json!(code)),
            "{method} {path} {response:?}"
        );
        assert_eq!(
            (&response.body["status"], &response.body["type"]),
            (&json!(status), &json!("about:blank"))
        );
        assert!(
            response.head.to_lowercase().contains("content-type: application/problem+json"),
            "{}",
            response.head
        );
        assert!(!response.body["detail"].as_str().unwrap().contains("xxxx"));
    }
    let anonymous = http(edge, "GET", "/v1/inbox", None, "").await;
    assert_eq!(anonymous.status, 401);
    assert!(anonymous.head.to_lowercase().contains("www-authenticate: bearer"));
}

#[tokio::test]
async fn the_config_endpoint_lists_the_edges_without_authentication() {
    let harness = Harness::start().await;
    let config = http(harness.edge.local_addr(), "GET", "/v1/config", None, "").await;
    let remote_edge = json!({"region": "there", "url": "http://there"});
    assert_eq!((config.status, &config.body["edges"][0]), (200, &remote_edge));
    assert_eq!((&config.body["region"], &config.body["dev_login"]), (&json!("here"), &json!(true)));
    assert!(config.body["dev_tenants"][0].is_string());
    let config = http(harness.edge.local_addr(), "GET", "/v1/config?all=1", None, "").await;
    assert_eq!(config.status, 400);
}

#[tokio::test]
async fn a_local_mesh_issues_development_tokens_to_local_clients() {
    let harness = Harness::start().await;
    let post = async |body: Value| {
        http(harness.edge.local_addr(), "POST", "/v1/dev/token", None, &body.to_string()).await
    };
    let issued = post(json!({"user": "ann", "tenant": "demo"})).await;
    let token = issued.body["token"].as_str().unwrap().to_owned();
    let inbox = http(harness.edge.local_addr(), "GET", "/v1/inbox", Some(&token), "").await;
    assert_eq!(inbox.status, 200);
    assert_eq!(post(json!({"user": "ann"})).await.status, 200);
    assert_eq!(post(json!({"user": "ann", "tenant": "nobody"})).await.status, 404);
    assert_eq!(post(json!({"user": ""})).await.status, 400);
}

#[tokio::test]
async fn a_replaced_owners_page_that_lacks_a_delivered_message_is_read_again() {
    let harness = Harness::with_three_regions().await;
    let is_served = |name: &String| {
        let stream = harness.world.user_stream_id(&tenant("demo"), &user(name)).unwrap();
        stream.shard.home == wire::RegionId(1)
    };
    let name = (0..).map(|n| format!("user-{n}")).find(is_served).unwrap();
    let group = harness.group_with(wire::Durability::MultiRegion, "ann", &[&name]);
    let mut reader = harness.session(&name).await;
    harness.send_message("ann", group, "m1", "hi");
    reader.next_of("message.new").await;
    harness.owner.homes().stale_pages = 2;
    let page = harness.get(&name, &format!("/v1/conversations/{group}/messages")).await;
    assert_eq!(page.body["messages"][0]["seq"], 1);
    assert_eq!(harness.owner.homes().stale_pages, 0);
}
