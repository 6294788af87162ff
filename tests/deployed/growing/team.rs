//! Two people who use every kind of data, and compare it after each stage.

use std::collections::BTreeMap;

use client::Event;
use client::e2ee::Keys;
use futures_util::{StreamExt as _, stream};
use hearth_stories::e2ee::{self, Offline, Online};
use hearth_stories::media::fetch;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{Retry, User, text};
use hearth_stories::{eventually, http};
use serde_json::{Value, json};
use wire::{ConversationId, UserId};

use crate::regions::unzipped;

const PASSWORD: &str = "a lantern by the window";
const HELD: &str = "deleted under a legal hold";
/// More than a bucket of history, and than the CQL store keeps under a sender's name.
const MANY: usize = 2_100;

/// Calls a route that needs no token.
async fn post(edge: &str, path: &str, body: Value) -> Value {
    let attempt = || async {
        let response = http::request("POST", edge, path, None, body.to_string()).await;
        response.ok().filter(|response| response.status != 503)
    };
    let response = eventually(path, attempt).await;
    assert!(response.status < 300, "{path}: {response:?}");
    response.body
}

async fn log_in(edge: &str, name: &str, device: &str) -> Value {
    let body = json!({"username": name, "password": PASSWORD, "device_id": device});
    post(edge, "/v1/login", body).await
}

struct Person {
    name: &'static str,
    id: String,
    /// Keeps the token of the first login.
    user: User,
    refresh_token: Value,
    /// Runs throughout, and reconnects by itself.
    device: Online,
}

impl Person {
    async fn register(edges: &[String], name: &'static str, code: &Value) -> Self {
        let edge = &edges[0];
        let account = json!({"code": code, "username": name, "password": PASSWORD});
        let id = text(&post(edge, "/v1/accounts", account).await["user_id"]);
        let mut offline = Offline::with_token(edges.to_vec(), &id, String::new());
        let keys = Keys::open(offline.dir(), &UserId::new(&id).unwrap()).await.unwrap();
        let login = log_in(edge, name, keys.device().as_str()).await;
        drop(keys);
        offline.token = text(&login["token"]);
        let user = User::with_token(edge.clone(), offline.token.clone());
        Self {
            name,
            id,
            user: user.retrying(Retry::RateLimited),
            refresh_token: login["refresh_token"].clone(),
            device: offline.connect().await,
        }
    }

    async fn assert_logins(&mut self) {
        let edge = &self.user.edge;
        let body = json!({"refresh_token": self.refresh_token});
        let refreshed = post(edge, "/v1/login/refresh", body).await;
        assert_eq!(refreshed["user_id"], self.id);
        self.refresh_token = refreshed["refresh_token"].clone();
        assert_eq!(log_in(edge, self.name, "phone").await["user_id"], self.id);
    }
}

pub(super) struct Team {
    ann: Person,
    bob: Person,
    /// The unencrypted conversations, starting with the held one.
    chats: Vec<String>,
    secret: ConversationId,
    /// The path of the legal hold.
    hold: String,
    /// One for each call of [`Team::work`].
    files: Vec<String>,
    /// The seq of each message of [`Team::send_many`].
    sent: BTreeMap<String, Value>,
    expected: BTreeMap<String, Value>,
}

impl Team {
    pub(super) async fn found(server: &Mesh, edges: Vec<String>) -> Self {
        let ann = Box::pin(Person::register(&edges, "ann", &server.ready["setup_code"])).await;
        let invitation = ann.user.request_ok("POST", "/v1/invitations", json!({})).await;
        let bob = Box::pin(Person::register(&edges, "bob", &invitation["code"])).await;
        let group = ann.user.group(&[&bob.id]).await;
        let seq = ann.user.send(&group, HELD).await;
        let hold = json!({"name": "case", "conversation_ids": [group]});
        let hold = ann.user.start_job("legal_hold", hold).await;
        ann.user.until_job(&hold, "active").await;
        ann.user.unsend(&group, seq).await;
        let channel = ann.user.create("channel", &[&bob.id]).await;
        let mut team = Self {
            chats: vec![group, channel, ann.user.direct(&bob.id).await],
            secret: ann.device.group(&[&bob.id]).await,
            ann,
            bob,
            hold,
            files: Vec::new(),
            sent: BTreeMap::new(),
            expected: BTreeMap::new(),
        };
        Box::pin(team.work("region")).await;
        team
    }

    pub(super) async fn send_many(&mut self) {
        let (ann, channel) = (&self.ann.user, &self.chats[1]);
        let send = |n: usize| async move {
            let id = format!("m{n:04}");
            let ack = ann.send_as(channel, &id, "x").await;
            assert!(ack.status < 300, "{ack:?}");
            (id, ack.body["seq"].clone())
        };
        self.sent = stream::iter(0..MANY).map(send).buffer_unordered(16).collect().await;
    }

    /// Adds to all data, and records the result.
    pub(super) async fn work(&mut self, durability: &str) {
        let words = format!("round{}", self.files.len());
        Box::pin(self.exchange_secrets(&words)).await;
        let (ann, bob) = (&self.ann.user, &self.bob.user);
        self.chats.push(ann.group(&[&self.bob.id]).await);
        let file = ann.upload(words.as_bytes()).await;
        ann.post(&self.chats[0], &words, &[&file]).await;
        self.files.push(file);
        for chat in &self.chats {
            let root = ann.mention(chat, "question", &[&self.bob.id]).await;
            let ack = ann.send_fields(chat, json!({"body": "reply", "thread": root})).await;
            assert_eq!(ack["durability"], durability);
            let reaction =
                format!("/v1/conversations/{chat}/messages/{root}/reactions/%F0%9F%91%8D");
            bob.request_ok("PUT", &format!("{reaction}?client_msg_id={words}"), Value::Null).await;
            // A restore that repeated this edit would replace its text.
            let last = ann.send(chat, "draft").await;
            ann.edit(chat, last, "edited").await;
            bob.until_joined(chat).await;
            eventually("Bob's replica and lists to have the changes", || async {
                let is_root = |it: &Value| it["conversation_id"] == *chat && it["seq"] == root;
                let threads = bob.get("/v1/threads").await;
                threads["threads"]
                    .as_array()?
                    .iter()
                    .find(|it| is_root(it) && it["unread"] == 1)?;
                let mentions = bob.get("/v1/mentions").await;
                mentions["mentions"].as_array()?.iter().find(|it| is_root(it))?;
                (bob.message(chat, last).await["body"] == "edited").then_some(())
            })
            .await;
        }
        self.expected = self.observe().await;
    }

    async fn exchange_secrets(&mut self, words: &str) {
        self.ann.device.send(self.secret, words).await;
        let secret = self.secret;
        let is_received = |event: Event| match event {
            Event::Rewound { .. } => panic!("a client had to discard messages"),
            Event::Message { conversation, message, .. } => {
                (conversation == secret && e2ee::text(&message) == words).then_some(())
            }
            _ => None,
        };
        self.bob.device.until(is_received).await;
        self.bob.device.send(secret, "answer").await;
        assert_eq!(self.ann.device.read(secret).await.last().unwrap(), "answer");
        // This needs a key package of Bob's.
        let new = self.ann.device.group(&[&self.bob.id]).await;
        self.ann.device.send(new, words).await;
        self.bob.device.prepare(new).await;
        assert_eq!(self.bob.device.read(new).await, [words]);
    }

    async fn observe(&self) -> BTreeMap<String, Value> {
        let (ann, bob) = (&self.ann.user, &self.bob.user);
        let mut seen = BTreeMap::new();
        for path in ["/v1/accounts", "/v1/users", "/v1/groups", "/v1/push/vapid"] {
            seen.insert(path.to_owned(), ann.get(path).await);
        }
        for path in ["/v1/unread", "/v1/threads", "/v1/mentions"] {
            seen.insert(path.to_owned(), bob.get(path).await);
        }
        for row in bob.list("/v1/inbox?limit=50", "conversations").await {
            seen.insert(format!("inbox row of {}", row["conversation_id"]), row);
        }
        for chat in &self.chats {
            let path = format!("/v1/conversations/{chat}/messages?limit=100");
            seen.insert(path.clone(), bob.get(&path).await["messages"].clone());
        }
        for file in &self.files {
            let response = bob.download(file).await;
            let headers = ["content-type", "content-disposition"].map(|it| &response.headers()[it]);
            seen.insert(file.clone(), json!(format!("{headers:?} {:?}", response.body())));
        }
        seen.insert("hold".to_owned(), ann.get(&self.hold).await["name"].clone());
        seen
    }

    /// Uses another edge from now on, and compares everything with the last [`Team::work`].
    pub(super) async fn assert_unchanged_at(&mut self, edge: &str) {
        println!("comparing the data at {edge}");
        for person in [&mut self.ann, &mut self.bob] {
            edge.clone_into(&mut person.user.edge);
            person.assert_logins().await;
        }
        let ann = &self.ann.user;
        for (id, seq) in self.sent.iter().step_by(41) {
            assert_eq!(ann.send_as(&self.chats[1], id, "x").await.body["seq"], *seq, "retry {id}");
        }
        let seen = self.observe().await;
        assert!(seen.keys().eq(self.expected.keys()), "{:?}", seen.keys());
        for (name, value) in &seen {
            assert_eq!(value.to_string(), self.expected[name].to_string(), "{name}");
        }
        let mut secrets = Vec::new();
        for words in (0..self.files.len()).map(|round| format!("round{round}")) {
            ann.expect_hits(&words, &[&words]).await;
            secrets.extend([words, "answer".to_owned()]);
        }
        for person in [&self.ann, &self.bob] {
            assert_eq!(person.device.read(self.secret).await, secrets);
        }
        let hold = ann.until_job(&self.hold, "active").await;
        let takeout =
            ann.start_job("takeout", json!({"legal_hold_id": hold["legal_hold_id"]})).await;
        let archive = fetch("GET", &ann.until_job(&takeout, "ready").await["url"], &[], b"").await;
        assert!(unzipped(archive.body()).contains(HELD));
    }
}
