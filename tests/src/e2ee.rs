//! A device with keys, which uses the Rust SDK.

mod driver;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::e2ee::{Device, Keys, Status};
use client::{Client, Event, Events, Http, Options, Pending};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tempfile::TempDir;
use wire::client::MessageContent;
use wire::client::event::MessagePayload;
use wire::client::http::{ChangeMembers, CreateGroup};
use wire::client::mls::Encryption;
use wire::{ConversationId, UserId};

pub use self::driver::Driver;
use crate::HANG_TIMEOUT;
use crate::mesh::Mesh;
use crate::user::User;

/// A device that is offline. Clones share the key directory.
#[derive(Clone)]
pub struct Offline {
    pub user: String,
    pub token: String,
    pub edges: Vec<String>,
    dir: Arc<TempDir>,
}

/// A connected device.
pub struct Online {
    pub client: Client,
    pub events: Events,
    pub offline: Offline,
}

impl Offline {
    /// Creates a device that has no keys yet.
    #[must_use]
    pub fn new(mesh: &Mesh, user: &str) -> Self {
        let edges = mesh.regions().iter().map(|region| mesh.edge(region)).collect();
        Self::with_token(edges, user, mesh.token(user))
    }

    #[must_use]
    pub fn with_token(edges: Vec<String>, user: &str, token: String) -> Self {
        Self { user: user.to_owned(), token, edges, dir: Arc::new(tempfile::tempdir().unwrap()) }
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the same device with a copy of its key directory, as a backup tool would make it.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::with_token(self.edges.clone(), &self.user, self.token.clone());
        let mut command = std::process::Command::new("cp");
        command.arg("-a").arg(self.dir().join(".")).arg(copy.dir());
        // The last write of a closed client may still rename a file.
        assert!((0..10).any(|_| command.status().unwrap().success()));
        copy
    }

    /// Returns the options of a client without keys.
    #[must_use]
    pub fn options(&self) -> Options {
        let (edges, token) =
            (client::fixed(self.edges.clone()), client::fixed_token(self.token.clone()));
        Options {
            discovery: false,
            dial_timeout: Duration::from_secs(30),
            http_timeout: HANG_TIMEOUT,
            ..Options::new(Arc::new(net::OsNet), edges, token)
        }
    }

    /// Starts a client, which connects in the background.
    pub async fn start(&self) -> Online {
        let keys = Keys::open(self.dir(), &UserId::new(&self.user).unwrap()).await.unwrap();
        let (client, events) = Client::connect(Options { keys: Some(keys), ..self.options() });
        Online { client, events, offline: self.clone() }
    }

    /// Connects, and waits until the device has published key packages or requested approval.
    pub fn connect(&self) -> BoxFuture<'_, Online> {
        Box::pin(async {
            let online = self.start().await;
            online.client.ready().await.unwrap();
            online.device().publish_key_packages().await.unwrap();
            online
        })
    }
}

impl Online {
    /// Connects a new device of `user`.
    pub async fn new(mesh: &Mesh, user: &str) -> Self {
        Offline::new(mesh, user).connect().await
    }

    #[must_use]
    pub fn device(&self) -> &Device {
        self.client.device().unwrap()
    }

    #[must_use]
    pub fn http(&self) -> &Http {
        self.client.http()
    }

    #[must_use]
    pub fn device_id(&self) -> String {
        self.device().keys().device().to_string()
    }

    /// Approves another device of the user, and waits until that has imported the history.
    pub async fn approve(&self, other: &Self) {
        let code = other.device().account().await.unwrap().approval_code.unwrap();
        assert_eq!(self.device().approve(&code).await.unwrap().history_error, None);
        assert_eq!(other.device().account().await.unwrap().status, Status::Approved);
        other.device().import_history().await.unwrap();
    }

    pub async fn close(self) -> Offline {
        self.client.close().await;
        self.offline
    }

    /// Creates an encrypted group.
    pub async fn group(&self, members: &[&str]) -> ConversationId {
        self.create(CreateGroup { members: strings(members), ..CreateGroup::default() }).await
    }

    /// Creates an encrypted group with other settings.
    pub async fn create(&self, group: CreateGroup) -> ConversationId {
        let group =
            CreateGroup { name: "secret".into(), encryption: Some(Encryption::Mls), ..group };
        let id = self.http().create_group(&group).await.unwrap().conversation_id;
        self.prepare(id).await;
        id
    }

    /// Waits until the device is in the group and has committed all outstanding changes.
    pub async fn prepare(&self, id: ConversationId) -> Vec<String> {
        self.device().prepare(id).boxed().await.unwrap()
    }

    pub async fn change_members(&self, id: ConversationId, add: &[&str], remove: &[&str]) {
        let change =
            ChangeMembers { add: strings(add), remove: strings(remove), ..Default::default() };
        self.http().change_members(id, &change).await.unwrap();
    }

    /// Sends a message and returns its `seq`.
    pub async fn send(&self, id: ConversationId, body: &str) -> u64 {
        let sent = tokio::time::timeout(2 * HANG_TIMEOUT, self.client.send(id, body)).await;
        sent.expect("an outcome in time").unwrap().seq
    }

    pub fn queue(&self, id: ConversationId, body: &str) -> Pending {
        self.client.try_queue(id, self.client.new_message_id(), MessageContent::text(body)).unwrap()
    }

    /// Returns the [`text`] of every message in the history.
    pub async fn read(&self, id: ConversationId) -> Vec<String> {
        // A replica may lag behind an acknowledgement, but the home does not.
        let head_seq = self.http().group(id).await.unwrap().head_seq;
        let complete = || async {
            let history = self.http().history_after(id, 0).await.unwrap();
            (history.len() as u64 >= head_seq).then(|| history.iter().map(text).collect())
        };
        crate::eventually("the history", complete).boxed().await
    }

    /// Skips events until `pick` returns a value.
    pub async fn until<T>(&mut self, mut pick: impl FnMut(Event) -> Option<T>) -> T {
        let picked = async {
            loop {
                if let Some(value) = pick(self.events.next().await.expect("an event")) {
                    return value;
                }
            }
        };
        tokio::time::timeout(HANG_TIMEOUT, picked).await.expect("the expected event")
    }

    /// Skips events up to this one.
    pub async fn expect(&mut self, expected: Event) {
        self.until(|event| (event == expected).then_some(())).await;
    }

    pub async fn next_message(&mut self) -> Box<MessagePayload> {
        self.until(|event| match event {
            Event::Message { message, .. } => Some(message),
            _ => None,
        })
        .await
    }
}

/// Uses every kind of row that the server stores for encryption: an identity, an approval, key
/// packages, commits with their sealed copies, and messages. `device` returns a new device of the
/// first or the second of two new users.
pub async fn approve_commit_and_send(device: impl Fn(usize) -> Offline) {
    let (ann, bob) = (device(0).connect().await, device(1).connect().await);
    let laptop = device(0).connect().await;
    ann.approve(&laptop).await;
    let id = ann.group(&[]).await;
    laptop.change_members(id, &[&bob.offline.user], &[]).await;
    ann.send(id, "from ann").await;
    bob.send(id, "from bob").await;
    for reader in [&ann, &laptop, &bob] {
        assert_eq!(reader.read(id).await, ["from ann", "from bob"]);
    }
    let reader = User::with_token(ann.offline.edges[0].clone(), ann.offline.token.clone());
    let page = reader.get(&format!("/v1/conversations/{id}/changes?after_ver=0")).await;
    let commit = page["changes"].as_array().unwrap().iter().rfind(|it| it["type"] == "mls.commit");
    let ver = &commit.unwrap()["payload"]["ver"];
    let sealed = reader.get(&format!("/v1/conversations/{id}/mls/commits/{ver}/sealed")).await;
    assert!(sealed["sealed_commit"].is_string(), "{sealed}");
}

/// Returns a message's body, or its `body_kind` in angle brackets.
#[must_use]
pub fn text(message: &MessagePayload) -> String {
    message.body_kind.as_ref().map_or_else(|| message.content.body.clone(), |it| format!("<{it}>"))
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}
