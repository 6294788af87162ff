//! End-to-end tests of moderation.

mod classifier;
mod files;
mod reports;
mod rules;
mod suspensions;

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

const REPORTS: &str = "/v1/moderation/reports";
const RULES: &str = "/v1/moderation/rules";
const AUDIT: &str = "/v1/moderation/audit";

/// A user at an edge.
struct User {
    edge: String,
    token: String,
}

impl User {
    fn new(mesh: &Mesh, tenant: &str, name: &str, roles: &[&str]) -> Self {
        Self { edge: mesh.edge("eu-west"), token: mesh.token_with_roles(tenant, name, roles) }
    }

    fn in_region(&self, mesh: &Mesh, region: &str) -> Self {
        Self { edge: mesh.edge(region), token: self.token.clone() }
    }

    /// Sends a request, and retries on 503 as a client would.
    async fn request(&self, method: &str, path: &str, body: Value) -> HttpResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        eventually(path, || async {
            let response = http::request(method, &self.edge, path, Some(&self.token), body.clone());
            response.await.ok().filter(|response| response.status != 503)
        })
        .await
    }

    async fn request_ok(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.request(method, path, body).await;
        assert!(response.status < 300, "{method} {path}: {}", response.body);
        response.body
    }

    async fn group(&self, members: &[&str]) -> String {
        let group =
            self.request_ok("POST", "/v1/groups", json!({"name": "g", "members": members})).await;
        text(&group["conversation_id"])
    }

    async fn send_as(&self, group: &str, id: &str, body: &str) -> HttpResponse {
        let message = json!({"conversation_id": group, "client_msg_id": id, "body": body});
        self.request("POST", "/v1/messages", message).await
    }

    /// Sends a message and returns its seq.
    async fn send(&self, group: &str, body: &str) -> u64 {
        let ack = self.send_as(group, &rand::random::<u64>().to_string(), body).await.body;
        ack["seq"].as_u64().unwrap_or_else(|| panic!("{ack}"))
    }

    async fn edit(&self, group: &str, seq: u64, body: &str) {
        let edit = json!({"client_msg_id": rand::random::<u64>().to_string(), "body": body});
        self.request_ok("PATCH", &format!("/v1/conversations/{group}/messages/{seq}"), edit).await;
    }

    async fn message(&self, group: &str, seq: u64) -> Value {
        let path = format!("/v1/conversations/{group}/messages?after={}&limit=1", seq - 1);
        self.request_ok("GET", &path, Value::Null).await["messages"][0].clone()
    }

    async fn until_deleted(&self, group: &str, seq: u64) -> Value {
        eventually(&format!("the removal of {seq}"), || async {
            Some(self.message(group, seq).await).filter(|message| message["deleted"] == true)
        })
        .await
    }

    async fn report(&self, group: &str, seq: u64) -> HttpResponse {
        let report = json!({"conversation_id": group, "seq": seq, "reason": "abuse", "note": "hm"});
        self.request("POST", "/v1/reports", report).await
    }

    async fn resolve(&self, report: &Value, action: &str) -> HttpResponse {
        let path = format!("{REPORTS}/{}", text(&report["report_id"]));
        self.request("POST", &path, json!({"action": action})).await
    }

    /// Fetches all pages of a list.
    async fn list(&self, path_and_query: &str, field: &str) -> Vec<Value> {
        let (mut all, mut cursor) = (Vec::new(), String::new());
        loop {
            let page =
                self.request_ok("GET", &format!("{path_and_query}{cursor}"), Value::Null).await;
            all.extend(page[field].as_array().unwrap().iter().cloned());
            let Some(next) = page["next"].as_str() else { return all };
            cursor = format!("&cursor={next}");
        }
    }

    async fn reports(&self, query: &str) -> Vec<Value> {
        self.list(&format!("{REPORTS}?{query}"), "reports").await
    }

    /// Waits until the audit stream contains each of `actions`.
    async fn until_audited(&self, actions: &[&str]) -> Vec<Value> {
        eventually(&format!("{actions:?} in the audit stream"), || async {
            let entries = self.list(&format!("{AUDIT}?limit=4"), "entries").await;
            let has = |action: &&str| entries.iter().any(|entry| entry["action"] == *action);
            actions.iter().all(has).then_some(entries)
        })
        .await
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}
