//! A user who sends messages and searches at one edge.

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

pub(super) struct User {
    pub(super) edge: String,
    pub(super) token: String,
}

impl User {
    pub(super) fn in_region(mesh: &Mesh, region: &str, tenant: &str, name: &str) -> Self {
        Self { edge: mesh.edge(region), token: mesh.tenant_token(tenant, name) }
    }

    pub(super) async fn request(&self, method: &str, path: &str, body: &Value) -> HttpResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        http::request(method, &self.edge, path, Some(&self.token), body).await.unwrap()
    }

    /// Sends a request that must succeed, and retries on 503.
    pub(super) async fn request_ok(&self, method: &str, path: &str, body: Value) -> Value {
        let attempt = || async {
            Some(self.request(method, path, &body).await).filter(|it| it.status != 503)
        };
        let response = eventually(path, attempt).await;
        assert!(response.status < 300, "{method} {path}: {}", response.body);
        response.body
    }

    pub(super) async fn create(&self, path: &str, request: Value) -> String {
        self.request_ok("POST", path, request).await["conversation_id"].as_str().unwrap().to_owned()
    }

    pub(super) async fn group(&self, members: &[&str]) -> String {
        self.create("/v1/groups", json!({"name": "talk", "members": members})).await
    }

    /// Sends a message and returns its ack. Waits for the clock to advance, so that the next
    /// message has a later timestamp.
    pub(super) async fn send(&self, to: &str, text: &str) -> Value {
        let now_ms = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let message = json!({"conversation_id": to, "client_msg_id": random_id(), "body": text});
        let ack = self.request_ok("POST", "/v1/messages", message).await;
        let sent_ms = u128::from(ack["ts_ms"].as_u64().unwrap());
        eventually("the next millisecond", || async { (now_ms() > sent_ms + 1).then_some(()) })
            .await;
        ack
    }

    pub(super) async fn edit(&self, group: &str, ack: &Value, text: &str) {
        let path = format!("/v1/conversations/{group}/messages/{}", ack["seq"]);
        self.request_ok("PATCH", &path, json!({"client_msg_id": random_id(), "body": text})).await;
    }

    pub(super) async fn delete(&self, group: &str, ack: &Value) {
        let path = format!("/v1/conversations/{group}/messages/{}", ack["seq"]);
        self.request_ok("DELETE", &format!("{path}?client_msg_id={}", random_id()), Value::Null)
            .await;
    }

    /// Searches for `q`. Anything after the first `&` is passed as additional query parameters.
    pub(super) async fn search(&self, q: &str) -> HttpResponse {
        let (q, rest) = q.split_at(q.find('&').unwrap_or(q.len()));
        let q: String = q.bytes().map(|byte| format!("%{byte:02X}")).collect();
        http::get(&self.edge, &format!("/v1/search?q={q}{rest}"), &self.token).await
    }

    /// Repeats a search until the response is marked complete.
    pub(super) async fn page(&self, q: &str) -> Value {
        eventually(&format!("a complete response for {q}"), || async {
            let response = self.search(q).await;
            assert!([200, 503].contains(&response.status), "{q}: {}", response.body);
            (response.body["complete"] == true).then_some(response.body)
        })
        .await
    }

    /// Waits until a search returns exactly `expected`, in this order. Fails immediately on any
    /// other hit.
    pub(super) async fn expect_hits(&self, q: &str, expected: &[&str]) -> Value {
        eventually(&format!("{expected:?} for {q}"), || async {
            let page = self.page(q).await;
            assert!(snippets(&page).iter().all(|it| expected.contains(it)), "{q}: {page}");
            assert!(page["next"].is_null(), "{q}: {page}");
            (snippets(&page) == expected).then_some(page)
        })
        .await
    }
}

pub(super) fn snippets(page: &Value) -> Vec<&str> {
    let hits = page["hits"].as_array().into_iter().flatten();
    hits.map(|hit| hit["snippet"].as_str().unwrap()).collect()
}

fn random_id() -> String {
    rand::random::<u64>().to_string()
}
