//! Tests of webhooks and bots. Every delivery is verified with the Standard Webhooks reference
//! library.

mod bots;
mod creators;
mod erasures;
mod incoming;
mod outages;
mod outgoing;
mod previews;
mod receiver;

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

/// A user at an edge.
#[derive(Clone)]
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

    /// Sends a request, and retries while the mesh is overloaded or failing over.
    async fn request(&self, method: &str, path: &str, body: Value) -> HttpResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        eventually(path, || async {
            let response = http::request(method, &self.edge, path, Some(&self.token), body.clone());
            response.await.ok().filter(|response| ![429, 503].contains(&response.status))
        })
        .await
    }

    async fn request_ok(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.request(method, path, body).await;
        assert!(response.status < 300, "{method} {path}: {response:?}");
        response.body
    }

    async fn get(&self, path: &str) -> Value {
        self.request_ok("GET", path, Value::Null).await
    }

    async fn group(&self, members: &[&str]) -> String {
        let group =
            self.request_ok("POST", "/v1/groups", json!({"name": "g", "members": members})).await;
        text(&group["conversation_id"])
    }

    async fn send(&self, conversation: &str, body: &str) {
        let id = rand::random::<u64>().to_string();
        let message = json!({"conversation_id": conversation, "client_msg_id": id, "body": body});
        self.request_ok("POST", "/v1/messages", message).await;
    }

    /// Returns the newest page of history, as of version `ver` or later.
    async fn history(&self, conversation: &str, ver: u64) -> Vec<Value> {
        let path = format!("/v1/conversations/{conversation}/messages?at_least_ver={ver}");
        self.get(&path).await["messages"].as_array().unwrap().clone()
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_and_bots_work_without_any_configuration() {
    let Some(receiver) = receiver::Receiver::start().await else { return };
    let mesh = Mesh::up();
    tokio::join!(
        Box::pin(incoming::a_hook_posts_until_it_is_deleted(&mesh)),
        Box::pin(incoming::a_large_alert_is_split_once_or_truncated_visibly(&mesh)),
        Box::pin(outages::errors_and_lag_are_listed_and_a_rejected_event_is_skipped(
            &mesh, &receiver
        )),
        Box::pin(previews::links_are_previewed_within_the_egress_rules(&mesh, &receiver)),
    );
    outgoing::a_subscriber_gets_what_a_session_gets(&mesh, &receiver).await;
    outgoing::subscribers_receive_only_authorized_events(&mesh, &receiver).await;
    outgoing::private_addresses_and_invalid_input_are_rejected(&mesh).await;
    bots::a_bot_works_at_every_edge_until_it_is_deleted(&mesh, &receiver).await;
    bots::the_example_bot_of_each_sdk_replies(&mesh).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_respect_their_limits_and_their_zone() {
    let Some(receiver) = receiver::Receiver::start().await else { return };
    let mut mesh = Mesh::with_services(
        "hooks = { posts_per_minute = 5, retry_window_s = 0 }\negress.zones.eu = ['127.0.0.1']",
    );
    outgoing::a_suspension_stops_hooks_and_pauses_subscriptions(&mesh, &receiver).await;
    incoming::a_flood_is_rate_limited(&mesh).await;
    outages::given_up_events_are_listed_and_410_disables(&mesh, &receiver).await;
    outgoing::a_pinned_tenant_leaves_nothing_outside_its_zone(&mut mesh, &receiver).await;
}
