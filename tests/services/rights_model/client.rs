//! One user's devices: a phone with HTTP, a WebSocket and push, and a sensor with MQTT.

use std::collections::{BTreeMap, BTreeSet};

use hearth_stories::mqtt::{Connect, Mqtt, PUBLISH};
use hearth_stories::socket::Socket;
use hearth_stories::{app, eventually};
use serde_json::{Value, json};
use wire::{DeviceId, TenantId, UserId};

use super::facts::Stream;
use super::operation::Via;
use super::parse::{self, Ids};
use super::session::Session;
use super::state::{APP, BOT, TENANT_ADMIN, User};
use super::testbed::{Caller, FOREIGN_TENANT, REGIONS, Reply, Testbed};

const MQTT_NOT_AUTHORIZED: u8 = 0x87;

pub(super) struct Client<'a> {
    pub(super) testbed: &'a Testbed<'a>,
    pub(super) user: User,
    pub(super) region: usize,
    /// The phone's token. A bot has the same token on all devices.
    pub(super) token: String,
    /// The latest `presence` event of each watched user.
    pub(super) presence: BTreeMap<String, Value>,
    /// The credential of the current operation.
    pub(super) via: Via,
    app_token: String,
    foreign_token: String,
    tenant: String,
    /// The number of phones that the user has removed.
    removed_phones: usize,
    socket: Option<Session>,
    mqtt: Option<Mqtt>,
    /// WebSocket events that have not been converted to facts yet.
    events: Vec<Value>,
    webhook_ids: BTreeSet<String>,
    received: BTreeMap<Stream, Vec<String>>,
}

impl<'a> Client<'a> {
    pub(super) fn new(testbed: &'a Testbed<'a>, tenant: String, user: User, region: usize) -> Self {
        Self {
            testbed,
            user,
            region,
            token: String::new(),
            presence: BTreeMap::new(),
            via: Via::OwnToken,
            app_token: app::token(&tenant, APP),
            foreign_token: app::token(FOREIGN_TENANT, APP),
            tenant,
            removed_phones: 0,
            socket: None,
            mqtt: None,
            events: Vec::new(),
            webhook_ids: BTreeSet::new(),
            received: BTreeMap::new(),
        }
    }

    pub(super) fn phone(&self) -> String {
        format!("phone-{}", self.removed_phones)
    }

    /// Returns the user's path at the webhook receiver.
    pub(super) fn address(&self) -> String {
        format!("{}-{}", self.tenant, self.user.trim_end_matches(':'))
    }

    fn push_address(&self, phone: usize) -> String {
        format!("{}-{phone}", self.address())
    }

    pub(super) fn issue_token(&self, device: &str) -> String {
        if self.user == BOT {
            return self.token.clone();
        }
        if self.user == APP {
            return self.app_token.clone();
        }
        let tenant = TenantId::new(self.tenant.as_str()).unwrap();
        let user = UserId::new(self.user).unwrap();
        let device: DeviceId = device.parse().unwrap();
        let roles = Vec::from_iter((self.user == TENANT_ADMIN).then(|| "tenant_admin".to_owned()));
        let now_ms = tasks::clock::unix_ms();
        self.testbed.issuer.issue_with_roles(&tenant, &user, Some(&device), &roles, 3_600, now_ms)
    }

    pub(super) async fn call(&self, line: &str, body: Value) -> Reply {
        self.call_via(self.via, line, &body).await
    }

    pub(super) async fn call_via(&self, via: Via, line: &str, body: &Value) -> Reply {
        self.testbed.call(self.region, self.caller(via), line, body).await
    }

    pub(super) fn caller(&self, via: Via) -> Caller<'_> {
        match via {
            Via::OwnToken => Caller { token: &self.token, acting_user: None },
            Via::App => Caller { token: &self.app_token, acting_user: Some(self.user) },
            Via::ForeignApp => Caller {
                token: &self.foreign_token,
                acting_user: Some(self.user).filter(|user| *user != APP),
            },
        }
    }

    pub(super) async fn get(&self, path: &str) -> Reply {
        self.call(&format!("GET {path}"), Value::Null).await
    }

    async fn all_edges_return(&self, code: Option<&str>) -> bool {
        for region in 0..REGIONS {
            let reply = self
                .testbed
                .call(region, self.caller(Via::OwnToken), "GET /v1/limits", &Value::Null)
                .await;
            if reply.err().as_deref() != code {
                return false;
            }
        }
        true
    }

    /// Obtains a token that all edges accept, and connects the devices that are not connected.
    pub(super) async fn sign_in(&mut self, ids: &Ids) {
        self.token = self.issue_token(&self.phone());
        let this = &*self;
        let accepted = || async move { this.all_edges_return(None).await.then_some(()) };
        eventually("a new token to be accepted", accepted).await;
        if self.user == APP {
            return;
        }
        if self.user != BOT {
            let browser = self.testbed.pushes.browser(&self.push_address(self.removed_phones));
            self.call(&format!("PUT /v1/devices/{}/push", self.phone()), browser).await.unwrap();
        }

        let edge = self.testbed.address(self.region, "edge");
        let token = self.token.as_str();
        let open = || async move { Socket::open(edge, token).await.ok() };
        let mut socket = eventually("a WebSocket session", open).await;
        socket.next_of("hello").await;
        let online = json!({"type": "presence.set", "payload": {"state": "online"}});
        let watch = json!({"type": "presence.watch", "payload": {"user_ids": ids.users()}});
        socket.send_together(vec![online, watch]).await.unwrap();
        self.socket = Some(Session::new(socket));

        if self.mqtt.is_none() {
            // Version 3.1.1 delivers envelopes, and QoS 0 sends no receipt that would cancel a push.
            let connect = Connect::new(4, "sensor", &self.issue_token("sensor"));
            let address = self.testbed.address((self.region + 1) % REGIONS, "mqtt");
            let (mut mqtt, _) = Mqtt::session(address, &connect).await;
            assert_eq!(mqtt.subscribe(&[("c/+", 0)]).await, [0]);
            self.mqtt = Some(mqtt);
        }
    }

    /// Waits until the phone is disconnected, and its token is refused on every transport.
    async fn until_phone_is_refused(&mut self, code: &str) {
        let this = &*self;
        let refused = || async move { this.all_edges_return(Some(code)).await.then_some(()) };
        eventually(&format!("{code} for the token of {}", self.user), refused).await;
        if let Some(mut socket) = self.socket.take() {
            while socket.next_frame().await.is_some() {}
        }
        self.presence.clear();

        let upgrade = Socket::open(self.testbed.address(self.region, "edge"), &self.token).await;
        assert!(upgrade.is_err(), "a refused token of {} opened a WebSocket", self.user);
        let connect = Connect::new(5, &self.phone(), &self.token);
        let (_, connack) = Mqtt::open(self.testbed.address(self.region, "mqtt"), &connect).await;
        assert_eq!(connack.reason, MQTT_NOT_AUTHORIZED, "a refused token of {}", self.user);
    }

    /// Waits until all devices have lost their access.
    pub(super) async fn until_refused(&mut self, code: &str) {
        self.until_phone_is_refused(code).await;
        if let Some(mut mqtt) = self.mqtt.take() {
            mqtt.until_closed().await;
        }
    }

    /// Continues on a new phone after the removal of the old one. The sensor must stay connected.
    pub(super) async fn replace_phone(&mut self, ids: &Ids) {
        self.until_phone_is_refused("unauthenticated").await;
        self.receive(Stream::Push, ids).await;
        self.removed_phones += 1;
        self.sign_in(ids).await;
    }

    /// Resumes the user's subscription, which a revocation must have paused.
    pub(super) async fn resume_subscription(&self) {
        let page = self.get("/v1/subscriptions").await.unwrap();
        for listed in page["subscriptions"].as_array().unwrap() {
            let is_own = listed["url"].as_str().unwrap().ends_with(&self.address());
            if is_own && listed["state"] != "left" {
                assert_eq!(listed["state"], "revoked");
                let id = listed["subscription_id"].as_str().unwrap();
                self.call(&format!("POST /v1/subscriptions/{id}/resume"), Value::Null)
                    .await
                    .unwrap();
            }
        }
    }

    /// A last-seen time is checked in the step in which it arrives. No event takes it back.
    pub(super) fn forget_offline_users(&mut self) {
        self.presence.retain(|_, presence| presence["state"] != "offline");
    }

    pub(super) fn is_connected(&self) -> bool {
        self.socket.is_some()
    }

    /// Sends a frame, and returns the frames up to and including the first of a type in `last`.
    pub(super) async fn exchange(&mut self, frame: Value, last: &[&str]) -> Vec<Value> {
        let socket = self.socket.as_mut().expect("the user is connected");
        socket.send(frame).await;
        let mut frames = Vec::new();
        loop {
            let Some(mut frame) = socket.next_frame().await else {
                panic!("{} lost the session after {frames:?}", self.user)
            };
            if frame["type"] == "presence" {
                let payload = frame["payload"].take();
                self.presence.insert(payload["user_id"].to_string(), payload);
                continue;
            }
            let is_last = last.iter().any(|kind| frame["type"] == *kind);
            frames.push(frame);
            if is_last {
                return frames;
            }
        }
    }

    /// Sends a frame and returns its response.
    pub(super) async fn request(&mut self, frame: Value) -> Reply {
        loop {
            let mut frames = self.exchange(frame.clone(), &["message.ack", "error"]).await;
            let payload = frames.pop().unwrap()["payload"].take();
            self.events.append(&mut frames);
            match payload["code"].as_str() {
                Some("overloaded") => {}
                Some(code) => return Err(code.to_owned()),
                None => return Ok(payload),
            }
        }
    }

    /// Reads the events that have arrived on the WebSocket.
    pub(super) async fn ping(&mut self) {
        if self.is_connected() {
            let mut frames = self.exchange(json!({"type": "ping"}), &["pong"]).await;
            frames.pop();
            self.events.append(&mut frames);
        }
    }

    /// Sends a message over MQTT 5, whose acknowledgement has the error code.
    pub(super) async fn publish(&self, conversation: &str, text: &str) -> Reply {
        let connect = Connect::new(5, "button", &self.issue_token("button"));
        let (mut mqtt, _) =
            Mqtt::session(self.testbed.address(self.region, "mqtt"), &connect).await;
        let mut ack = mqtt.send(&format!("c/{conversation}"), &[], text.as_bytes()).await;
        mqtt.disconnect().await;
        match ack.reason {
            0 => Ok(Value::Null),
            _ => Err(ack.properties.remove("code").unwrap_or_default()),
        }
    }

    /// Returns the facts of everything that the user has ever received on a stream.
    pub(super) async fn receive(&mut self, stream: Stream, ids: &Ids) -> Vec<String> {
        let convert = |events: Vec<Value>| -> Vec<String> {
            events.iter().flat_map(|event| parse::delivery(ids, event)).collect()
        };
        let facts = match stream {
            Stream::Live => {
                self.ping().await;
                convert(std::mem::take(&mut self.events))
            }
            Stream::Mqtt => convert(self.mqtt_events().await),
            Stream::Webhooks => {
                let mut events = self.testbed.take_webhooks(&self.address());
                events.retain(|event| self.webhook_ids.insert(event["id"].to_string()));
                convert(events)
            }
            Stream::Push => self.pushes(ids),
        };
        let received = self.received.entry(stream).or_default();
        received.extend(facts);
        received.clone()
    }

    async fn mqtt_events(&mut self) -> Vec<Value> {
        let mut events = Vec::new();
        if let Some(mqtt) = &mut self.mqtt {
            for _ in 0..mqtt.ping().await {
                events.push(serde_json::from_slice(&mqtt.next_of(PUBLISH).await.payload).unwrap());
            }
        }
        events
    }

    fn pushes(&self, ids: &Ids) -> Vec<String> {
        let mut facts = Vec::new();
        for phone in 0..=self.removed_phones {
            let suffix = if phone < self.removed_phones { " on a removed phone" } else { "" };
            for push in self.testbed.pushes.take(&self.push_address(phone)) {
                facts.extend(parse::push(ids, &push["payload"]).map(|fact| fact + suffix));
            }
        }
        facts
    }
}
