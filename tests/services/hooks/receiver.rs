//! The receiver of outgoing webhooks, which runs `receiver.cjs` in Node.

use std::collections::HashSet;
use std::process::Stdio;

use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::{User, text};

/// Pseudo status code that makes the receiver drop the connection.
pub(super) const DOWN: u16 = 0;

pub(super) struct Receiver {
    pub(super) url: String,
    _process: Child,
}

/// A subscription with its own path on the receiver.
pub(super) struct Subscriber {
    receiver: String,
    pub(super) path: String,
    /// The subscription's resource path in the edge's API.
    pub(super) resource: String,
}

impl Receiver {
    pub(super) async fn start() -> Option<Self> {
        if !hearth_stories::has_node() {
            return None;
        }
        let mut node = Command::new("node");
        node.args(["--eval", include_str!("receiver.cjs")]).current_dir(env!("CARGO_MANIFEST_DIR"));
        let mut process = node.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let port = BufReader::new(process.stdout.take().unwrap()).lines().next_line().await;
        let url =
            format!("http://127.0.0.1:{}", port.unwrap().expect("the receiver prints its port"));
        Some(Self { url, _process: process })
    }

    /// Subscribes to new messages.
    pub(super) async fn subscribe(&self, user: &User, conversation: Option<&str>) -> Subscriber {
        self.subscribe_to(user, conversation, &["message.new"]).await
    }

    pub(super) async fn subscribe_to(
        &self,
        user: &User,
        conversation: Option<&str>,
        events: &[&str],
    ) -> Subscriber {
        let path = format!("/{:032x}", rand::random::<u128>());
        let url = format!("{}{path}", self.url);
        let request = json!({"url": url, "events": events, "conversation_id": conversation});
        let created = user.request_ok("POST", "/v1/subscriptions", request).await;
        let resource = format!("/v1/subscriptions/{}", text(&created["subscription_id"]));
        let subscriber = Subscriber { receiver: self.url.clone(), path, resource };
        subscriber.set(json!({"secret": created["secret"]})).await;
        subscriber
    }
}

impl Subscriber {
    pub(super) async fn set(&self, settings: Value) {
        http::request("PUT", &self.receiver, &self.path, None, settings.to_string()).await.unwrap();
    }

    pub(super) async fn set_status(&self, status: u16) {
        self.set(json!({"status": status})).await;
    }

    /// Waits for an attempt with this message body.
    pub(super) async fn until_attempted(&self, body: &str) {
        eventually(&format!("an attempt of {body}"), || async {
            self.attempts().await.into_iter().find(|it| it["event"]["payload"]["body"] == body)
        })
        .await;
    }

    /// Calls `skip` or `resend`.
    pub(super) async fn post(&self, user: &User, action: &str) {
        user.request_ok("POST", &format!("{}/{action}", self.resource), Value::Null).await;
    }

    pub(super) async fn attempts(&self) -> Vec<Value> {
        let attempts = http::get(&self.receiver, &self.path, "").await.body;
        let attempts = attempts.as_array().unwrap().clone();
        assert!(attempts.iter().all(|it| it["event"].is_object()), "invalid webhook signature");
        attempts
    }

    /// Waits for at least `count` accepted events, and returns them deduplicated by `webhook-id`.
    pub(super) async fn events(&self, count: usize) -> Vec<Value> {
        eventually(&format!("{count} webhooks"), || async {
            let (mut attempts, mut seen) = (self.attempts().await, HashSet::new());
            attempts.retain(|it| it["status"] == 204 && seen.insert(text(&it["id"])));
            let events: Vec<Value> = attempts.iter().map(|it| it["event"].clone()).collect();
            (events.len() >= count).then_some(events)
        })
        .await
    }

    pub(super) async fn bodies(&self, count: usize) -> Vec<String> {
        self.events(count).await.iter().map(|event| text(&event["payload"]["body"])).collect()
    }

    /// Returns the subscription's state as listed for `user`, or `None` if it is not listed.
    pub(super) async fn state(&self, user: &User) -> Option<String> {
        let listed = user.get("/v1/subscriptions").await;
        let mut listed = listed["subscriptions"].as_array().unwrap().iter();
        let entry = listed.find(|it| self.resource.ends_with(&text(&it["subscription_id"])))?;
        assert!(entry["secret"].is_null(), "the secret is only returned on creation");
        Some(text(&entry["state"]))
    }

    pub(super) async fn until_state(&self, user: &User, state: &str) {
        eventually(state, || async { self.state(user).await.filter(|current| current == state) })
            .await;
    }
}
