//! Runs one scenario with one driver. The client connects through the fault proxy. Its peer uses
//! raw HTTP, so that no SDK is used to verify itself.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use hearth_stories::mesh::Mesh;
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use wire::{ConversationId, UserId};

use crate::driver::Driver;
use crate::ledger::{Ledger, Sent};
use crate::proxy::Proxy;
use crate::scenario::{LaneStep, MAIN, Messages, PEER_REGION, Scenario};
use crate::trace::fits;
use crate::{Verdict, run_ok};

const TOKEN_TTL_S: u64 = 3_600;
/// Maximum number of concurrent requests when a step repeats a request.
const REQUESTS_MAX: usize = 48;

pub(crate) struct Lane<'a> {
    pub(crate) driver: &'a mut Driver,
    mesh: &'a Mesh,
    proxy: Proxy,
    tenant: &'a str,
    user: String,
    token: String,
    peer: Peer,
    groups: BTreeMap<String, ConversationId>,
    ledger: Ledger,
}

struct Peer {
    user: String,
    token: String,
    edge: String,
}

impl<'a> Lane<'a> {
    pub(crate) async fn new(
        mesh: &'a Mesh,
        name: &str,
        scenario: &'a Scenario,
        driver: &'a mut Driver,
    ) -> Self {
        let tenant = scenario.tenant.as_deref().unwrap_or("demo");
        let [user, peer] =
            ["user", "peer"].map(|it| format!("{name}.{}.{it}", driver.runtime.name()));
        let peer = Peer {
            token: token(mesh, tenant, &peer, TOKEN_TTL_S).await,
            user: peer,
            edge: mesh.edge(scenario.peer_at.as_deref().unwrap_or(PEER_REGION)),
        };
        let mut groups = BTreeMap::new();
        for (name, fields) in &scenario.groups {
            groups.insert(name.clone(), peer.create_group(name, &user, fields.clone()).await);
        }
        driver.trace.clear();
        let proxy = Proxy::start(mesh, driver.trace.clone()).await;
        let token = token(mesh, tenant, &user, TOKEN_TTL_S).await;
        Self { driver, mesh, proxy, tenant, user, token, peer, groups, ledger: Ledger::default() }
    }

    pub(crate) async fn run(&mut self, step: &LaneStep) -> Verdict {
        match step {
            LaneStep::Connect { edges, silence_ms, after } => {
                self.connect(edges, *silence_ms, *after).await;
            }
            LaneStep::Continue(region) => self.continue_at(region).await,
            LaneStep::Create(name) => {
                let group = self.peer.create_group(name, &self.user, json!({})).await;
                self.groups.insert(name.clone(), group);
                self.wait_until_in_inbox(group).await;
            }
            LaneStep::Token { ttl_s } => {
                self.token = token(self.mesh, self.tenant, &self.user, *ttl_s).await;
                self.command(json!({"do": "token", "token": self.token})).await;
            }
            LaneStep::Send(messages) => self.send(messages).await?,
            LaneStep::Post(messages) => self.post(messages).await,
            LaneStep::Request { method, path, body, times } => {
                let path = path.replace("{id}", &self.groups[MAIN].to_string());
                let body = body.as_ref().map(Value::to_string).unwrap_or_default();
                let body = body.replace("{user}", &self.user);
                let all = (0..times.unwrap_or(1)).map(|_| self.peer.request(method, &path, &body));
                stream::iter(all).buffer_unordered(REQUESTS_MAX).count().await;
            }
            LaneStep::Call(command) => self.call(command).await?,
            LaneStep::Line(line) => self.proxy.set(*line).await,
            LaneStep::Fault(fault) => self.proxy.add(fault.clone()),
            LaneStep::Reload => self.driver.reload().await,
            LaneStep::Expect(count, pattern) => self.driver.trace.expect(*count, pattern).await?,
            LaneStep::Count(count, pattern) => self.expect_count(*count, pattern)?,
            LaneStep::Shown(changes) => self.expect_changes(changes).await?,
            LaneStep::Check => self.check().await?,
        }
        Ok(())
    }

    async fn connect(&mut self, regions: &[String], silence_ms: Option<u64>, after: u64) {
        let edges: Vec<_> = regions.iter().map(|region| self.proxy.url(region)).collect();
        let cursors: Value =
            self.groups.values().map(|id| (id.to_string(), json!({"seq": after}))).collect();
        let connect = json!({
            "do": "connect", "user": self.user, "edges": edges, "cursors": cursors,
            "silence_ms": silence_ms,
        });
        self.command(json!({"do": "token", "token": self.token})).await;
        self.command(connect).await;
    }

    async fn continue_at(&mut self, region: &str) {
        self.wait_until_in_inbox(self.groups[MAIN]).await;
        let reported = self.driver.trace.find(&json!({"event": "position"})).pop();
        let connect = json!({
            "do": "connect", "user": self.user, "edges": [self.proxy.url(region)], "cursors": {},
            "position": reported.unwrap_or_default()["payload"],
        });
        self.command(json!({"do": "token", "token": self.token})).await;
        self.command(connect).await;
    }

    async fn wait_until_in_inbox(&self, group: ConversationId) {
        let (edge, token) = (&self.peer.edge, self.token.as_str());
        eventually("the group is in the inbox", || async {
            let inbox = http::request("GET", edge, "/v1/inbox", Some(token), String::new()).await;
            inbox.ok().filter(|inbox| inbox.body.to_string().contains(&group.to_string()))
        })
        .await;
    }

    /// Sends a command and waits until it completes. The event of a change can arrive before the
    /// response to its request, which would be lost if the scenario then ended and closed the proxy.
    async fn call(&mut self, command: &Value) -> Verdict {
        let completed = json!({"event": "completed", "do": command["do"]});
        let earlier = self.driver.trace.find(&completed).len();
        self.command(command.clone()).await;
        self.driver.trace.expect(earlier + 1, &completed).await
    }

    async fn command(&mut self, mut command: Value) {
        command["conversation"] = json!(self.groups[MAIN]);
        command["peer"] = json!(self.peer.user);
        self.driver.send(&command).await;
    }

    async fn send(&mut self, messages: &Messages) -> Verdict {
        for _ in 0..messages.count {
            let sent = self.next_message(messages, &self.user);
            let Sent { conversation, id, body, .. } = &sent;
            let send = json!({"do": "send", "conversation": conversation, "id": id, "body": body});
            self.driver.send(&send).await;
            let event = if messages.fails.is_some() { "failed" } else { "queued" };
            let outcome = json!({"event": event, "id": id, "code": messages.fails});
            self.driver.trace.expect(1, &outcome).await?;
            if messages.fails.is_none() {
                self.ledger.push(sent);
            }
        }
        Ok(())
    }

    async fn post(&mut self, messages: &Messages) {
        for _ in 0..messages.count {
            let sent = self.next_message(messages, &self.peer.user);
            let Sent { conversation, id, body, .. } = &sent;
            let post = json!({"conversation_id": conversation, "client_msg_id": id, "body": body});
            let ack = self.peer.request("POST", "/v1/messages", &post.to_string()).await;
            self.ledger.push(Sent { ack: Some(ack), ..sent });
        }
    }

    fn next_message(&self, messages: &Messages, sender: &str) -> Sent {
        let id = messages.id.clone().unwrap_or_else(|| self.ledger.next_id());
        let body = messages.body.clone().unwrap_or_else(|| format!("{id}: grüße 🔥"));
        Sent {
            conversation: self.groups[messages.group.as_deref().unwrap_or(MAIN)],
            sender: UserId::new(sender).unwrap(),
            body: body.repeat(messages.repeat.unwrap_or(1)),
            id,
            ack: None,
        }
    }

    fn expect_count(&self, expected: usize, pattern: &Value) -> Verdict {
        let found = self.driver.trace.find(pattern).len();
        if found == expected {
            Ok(())
        } else {
            Err(format!("found {found} records matching {pattern}, expected {expected}"))
        }
    }

    async fn expect_changes(&self, expected: &[Value]) -> Verdict {
        let change = json!({"event": ["message", "edited", "deleted", "reaction", "updated"]});
        self.driver.trace.expect(expected.len(), &change).await?;
        let emitted = self.driver.trace.find(&change);
        match emitted.iter().zip(expected).find(|(emitted, expected)| !fits(emitted, expected)) {
            Some((emitted, expected)) => Err(format!("got {emitted}, expected {expected}")),
            None => self.expect_count(expected.len(), &change),
        }
    }

    async fn check(&self) -> Verdict {
        let (trace, Peer { edge, token, .. }) = (&self.driver.trace, &self.peer);
        self.ledger.until_acked(trace).await?;
        for conversation in self.groups.values() {
            // The peer reads in its own region, which can lag behind the home.
            let ver = self.ledger.acked_ver(*conversation, trace);
            let history = http::history_as_of(edge, &conversation.to_string(), token, ver).await;
            let last = history.last().expect("a check needs a message");
            let last = json!({"seq": last["seq"], "epoch": last["epoch"]});
            let last = json!({"event": "message", "conversation": conversation, "payload": last});
            trace.expect(1, &last).await?;
            self.ledger.check(*conversation, &history, trace)?;
        }
        self.expect_count(
            0,
            &json!([{"event": ["error", "closed"]}, {"state": {"storeFailed": true}}]),
        )
    }
}

impl Peer {
    async fn create_group(&self, name: &str, member: &str, mut fields: Value) -> ConversationId {
        (fields["name"], fields["members"]) = (json!(name), json!([member]));
        let group = self.request("POST", "/v1/groups", &fields.to_string()).await;
        group["conversation_id"].as_str().unwrap().parse().unwrap()
    }

    /// Sends a request, and retries while the response is 429 or 503.
    async fn request(&self, method: &str, path: &str, body: &str) -> Value {
        let response = eventually(path, || async {
            let response =
                http::request(method, &self.edge, path, Some(&self.token), body.to_owned());
            response.await.ok().filter(|response| !matches!(response.status, 429 | 503))
        })
        .await;
        assert!(response.status < 300, "{method} {path}: {}", response.body);
        response.body
    }
}

async fn token(mesh: &Mesh, tenant: &str, user: &str, ttl_s: u64) -> String {
    let args = ["token", "--tenant", tenant, "--user", user, "--ttl", &ttl_s.to_string()];
    run_ok(&mut mesh.command(&args).into()).await.trim().to_owned()
}
