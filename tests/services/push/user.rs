//! A user at an edge, using the raw protocol.

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

pub(super) struct User {
    pub(super) edge: String,
    pub(super) token: String,
}

impl User {
    pub(super) fn new(mesh: &Mesh, name: &str) -> Self {
        Self::in_region(mesh, "eu-west", "demo", name)
    }

    pub(super) fn in_region(mesh: &Mesh, region: &str, tenant: &str, name: &str) -> Self {
        Self { edge: mesh.edge(region), token: mesh.tenant_token(tenant, name) }
    }

    /// Creates a user with one registered device.
    pub(super) async fn with_device(mesh: &Mesh, name: &str, registration: Value) -> Self {
        let user = Self::new(mesh, name);
        user.register("phone", registration).await;
        user
    }

    /// Sends a request, and retries on 503.
    pub(super) async fn request(&self, method: &str, path: &str, body: Value) -> HttpResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        eventually(path, || async {
            let response = http::request(method, &self.edge, path, Some(&self.token), body.clone());
            Some(response.await.unwrap()).filter(|response| response.status != 503)
        })
        .await
    }

    pub(super) async fn request_ok(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.request(method, path, body).await;
        assert!(response.status < 300, "{method} {path}: {}", response.body);
        response.body
    }

    pub(super) async fn register(&self, device: &str, registration: Value) {
        self.request_ok("PUT", &format!("/v1/devices/{device}/push"), registration).await;
    }

    /// Returns the push provider of each device, by device id.
    pub(super) async fn devices(&self) -> Value {
        let listed = self.request_ok("GET", "/v1/devices", Value::Null).await;
        let devices = listed["devices"].as_array().unwrap().iter();
        devices.map(|it| (it["device_id"].as_str().unwrap(), it["push"].clone())).collect()
    }

    pub(super) async fn vapid(&self) -> String {
        self.request_ok("GET", "/v1/push/vapid", Value::Null).await["public_key"]
            .as_str()
            .unwrap()
            .into()
    }

    pub(super) async fn group(&self, members: &[&str]) -> String {
        self.create(json!({"name": "tea", "members": members})).await
    }

    pub(super) async fn direct(&self, other: &str) -> String {
        let direct = json!({"kind": "direct", "user_id": other});
        let opened = self.request_ok("POST", "/v1/conversations", direct).await;
        opened["conversation_id"].as_str().unwrap().into()
    }

    pub(super) async fn delete(&self, conversation: &str, seq: u64) {
        let path = format!("/v1/conversations/{conversation}/messages/{seq}");
        self.request_ok("DELETE", &path, Value::Null).await;
    }

    pub(super) async fn create(&self, group: Value) -> String {
        self.request_ok("POST", "/v1/groups", group).await["conversation_id"]
            .as_str()
            .unwrap()
            .into()
    }

    /// Waits until the conversation is in the inbox, which is the source of names, settings and
    /// badge counts.
    pub(super) async fn until_joined(&self, conversation: &str) {
        eventually("an entry in the inbox", || async {
            let inbox = self.request_ok("GET", "/v1/inbox", Value::Null).await;
            inbox.to_string().contains(conversation).then_some(())
        })
        .await;
    }

    pub(super) async fn send(&self, conversation: &str, body: &str, mentions: &[&str]) -> u64 {
        let id = rand::random::<u64>().to_string();
        let message = json!({"conversation_id": conversation, "client_msg_id": id,
                             "body": body, "mentions": mentions});
        self.request_ok("POST", "/v1/messages", message).await["seq"].as_u64().unwrap()
    }

    /// Sends a receipt and waits until it is committed. Receipts can be lost, so it is sent
    /// repeatedly.
    pub(super) async fn send_receipt(&self, name: &str, conversation: &str, kind: &str, seq: u64) {
        let laptop = tokio::sync::Mutex::new(Socket::session(&self.edge, &self.token).await);
        let path = format!("/v1/conversations/{conversation}/receipts");
        eventually("the receipt", || async {
            let frame = json!({"type": "receipt.send", "conversation_id": conversation,
                               "payload": {"kind": kind, "seq": seq}});
            laptop.lock().await.send(frame).await.unwrap();
            let receipts = self.request_ok("GET", &path, Value::Null).await;
            let member = receipts["members"].as_array()?.iter().find(|it| it["user_id"] == name)?;
            (member[format!("{kind}_seq")] == seq).then_some(())
        })
        .await;
    }
}

pub(super) fn android(token: &str) -> Value {
    json!({"provider": "fcm", "token": token})
}

/// Returns a predicate that matches a Web Push or APNs notification for the message `seq`.
pub(super) fn has_seq(seq: u64) -> impl Fn(&Value) -> bool {
    move |push| push["payload"]["seq"] == seq
}
