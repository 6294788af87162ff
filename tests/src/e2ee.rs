//! A device with keys, which uses the Rust SDK.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::e2ee::{Device, Keys};
use client::{Client, Event, Events, Http, Options};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tempfile::TempDir;
use wire::client::event::MessagePayload;
use wire::client::http::{ChangeMembers, CreateGroup};
use wire::client::mls::Encryption;
use wire::{ConversationId, UserId};

use crate::HANG_TIMEOUT;
use crate::mesh::Mesh;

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

    /// Connects, and waits until the device has published key packages.
    pub fn connect(&self) -> BoxFuture<'_, Online> {
        let connect = async {
            let keys = Keys::open(self.dir(), &UserId::new(&self.user).unwrap()).await.unwrap();
            let (edges, token) = (self.edges.clone(), self.token.clone());
            let (client, events) = Client::connect(Options {
                keys: Some(keys),
                dial_timeout: Duration::from_secs(30),
                http_timeout: HANG_TIMEOUT,
                ..Options::new(
                    Arc::new(net::OsNet),
                    client::fixed(edges),
                    client::fixed_token(token),
                )
            });
            client.ready().await.unwrap();
            client.device().unwrap().publish_key_packages().await.unwrap();
            Online { client, events, offline: self.clone() }
        };
        connect.boxed()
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
        self.client.send(id, body).await.unwrap().seq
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

    pub async fn next_message(&mut self) -> Box<MessagePayload> {
        self.until(|event| match event {
            Event::Message { message, .. } => Some(message),
            _ => None,
        })
        .await
    }
}

/// Returns a message's body, or its `body_kind` in angle brackets.
#[must_use]
pub fn text(message: &MessagePayload) -> String {
    message.body_kind.as_ref().map_or_else(|| message.content.body.clone(), |it| format!("<{it}>"))
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}
