//! A minimal MLS device that uses the HTTP API directly.

use data_encoding::BASE64;
use hearth_stories::http::HttpResponse;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use mls_rs::client_builder::{BaseConfig, ClientBuilder, WithCryptoProvider, WithIdentityProvider};
use mls_rs::group::ReceivedMessage;
use mls_rs::identity::SigningIdentity;
use mls_rs::identity::basic::{BasicCredential, BasicIdentityProvider};
use mls_rs::{CipherSuite, CipherSuiteProvider as _, Client, CryptoProvider as _, MlsMessage};
use mls_rs_crypto_rustcrypto::RustCryptoProvider;
use serde_json::{Value, json};

use crate::text;
use crate::user::sign_in;

pub(crate) type Config =
    WithIdentityProvider<BasicIdentityProvider, WithCryptoProvider<RustCryptoProvider, BaseConfig>>;
pub(crate) type Group = mls_rs::Group<Config>;

pub(crate) struct Device {
    pub(crate) user: User,
    pub(crate) name: String,
    pub(crate) id: &'static str,
    pub(crate) client: Client<Config>,
}

/// A request body for a commit, and the group after it.
pub(crate) struct Commit {
    pub(crate) body: Value,
    pub(crate) after: Group,
}

pub(crate) fn encode(message: &MlsMessage) -> Value {
    BASE64.encode(&message.to_bytes().unwrap()).into()
}

pub(crate) fn decode(value: &Value) -> MlsMessage {
    MlsMessage::from_bytes(&BASE64.decode(text(value).as_bytes()).unwrap()).unwrap()
}

pub(crate) fn unique_id() -> String {
    format!("{:x}", rand::random::<u64>())
}

impl Commit {
    pub(crate) fn new(group: &Group, add: &[Value], remove: &[&Device]) -> Self {
        Self::padded(group, add, remove, 0)
    }

    pub(crate) fn padded(group: &Group, add: &[Value], remove: &[&Device], padding: usize) -> Self {
        let mut after = group.clone();
        let mut builder = after.commit_builder().authenticated_data(vec![7; padding]);
        for device in remove {
            let identity = format!("{}\0{}", device.name, device.id);
            let index = group.member_with_identity(identity.as_bytes()).unwrap().index;
            builder = builder.remove_member(index).unwrap();
        }
        for package in add {
            builder = builder.add_member(decode(package)).unwrap();
        }
        let output = builder.build().unwrap();
        after.apply_pending_commit().unwrap();
        let mut commit = Self::of(&output.commit_message, after);
        commit.body["welcome"] = output.welcome_messages.first().map(encode).into();
        commit
    }

    pub(crate) fn of(commit: &MlsMessage, after: Group) -> Self {
        let group_info = encode(&after.group_info_message_allowing_ext_commit(true).unwrap());
        let body = json!({"client_msg_id": unique_id(), "commit": encode(commit), "group_info": group_info});
        Self { body, after }
    }
}

impl Device {
    pub(crate) fn new(mesh: &Mesh, region: usize, name: &str, id: &'static str) -> Self {
        Self::configured(mesh, region, name, id, |builder| builder)
    }

    pub(crate) fn configured(
        mesh: &Mesh,
        region: usize,
        name: &str,
        id: &'static str,
        configure: impl FnOnce(ClientBuilder<Config>) -> ClientBuilder<Config>,
    ) -> Self {
        let (crypto, suite) = (RustCryptoProvider::new(), CipherSuite::CURVE25519_AES128);
        let keys = crypto.cipher_suite_provider(suite).unwrap().signature_key_generate().unwrap();
        let credential = BasicCredential::new(format!("{name}\0{id}").into()).into_credential();
        let builder =
            Client::builder().crypto_provider(crypto).identity_provider(BasicIdentityProvider);
        let client = configure(builder)
            .signing_identity(SigningIdentity::new(credential, keys.1), keys.0, suite)
            .build();
        Self { user: sign_in(mesh, region, name), name: name.to_owned(), id, client }
    }

    pub(crate) fn key_package(&self) -> Value {
        let package =
            self.client.generate_key_package_message(Default::default(), Default::default(), None);
        encode(&package.unwrap())
    }

    pub(crate) async fn put(&self, body: Value) -> HttpResponse {
        self.user.request("PUT", &format!("/v1/devices/{}/key-packages", self.id), body).await
    }

    pub(crate) async fn publish(&self) {
        let body = json!({"key_packages": [self.key_package()], "last_resort": self.key_package()});
        assert_eq!(self.put(body).await.status, 200);
    }

    pub(crate) async fn claim(&self, users: &[&str]) -> Vec<Value> {
        let claimed = self
            .user
            .request_ok("POST", "/v1/key-packages/claim", json!({"user_ids": users}))
            .await;
        claimed["key_packages"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["key_package"].clone())
            .collect()
    }

    /// Creates an encrypted conversation without its MLS group.
    pub(crate) async fn open(&self, members: &[&str]) -> String {
        let request = json!({"name": "secret", "members": members, "encryption": "mls"});
        text(&self.user.request_ok("POST", "/v1/groups", request).await["conversation_id"])
    }

    /// Creates an encrypted group with the published devices of `members`.
    pub(crate) async fn create(&self, members: &[&str]) -> (String, Group) {
        let id = self.open(members).await;
        let group = self.start(&id, members).await;
        (id, group)
    }

    pub(crate) async fn start(&self, id: &str, members: &[&str]) -> Group {
        let group = self.client.group_builder().unwrap().build().unwrap();
        self.commit(id, Commit::new(&group, &self.claim(members).await, &[])).await
    }

    pub(crate) async fn post(&self, id: &str, route: &str, body: &Value) -> HttpResponse {
        self.user.request("POST", &format!("/v1/conversations/{id}/mls{route}"), body.clone()).await
    }

    pub(crate) async fn commit(&self, id: &str, commit: Commit) -> Group {
        let response = self.post(id, "", &commit.body).await;
        assert_eq!(response.body["mls_epoch"], commit.after.current_epoch(), "{response:?}");
        assert!(response.status < 300, "{response:?}");
        commit.after
    }

    pub(crate) async fn state(&self, id: &str) -> Value {
        self.user.get(&format!("/v1/conversations/{id}/mls?device_id={}", self.id)).await
    }

    pub(crate) async fn join(&self, id: &str) -> Group {
        let welcome = decode(&self.state(id).await["welcome"]);
        self.client.join_group(None, &welcome, None).unwrap().0
    }

    /// Builds an external commit for the current epoch.
    pub(crate) async fn external_commit(&self, id: &str) -> Commit {
        let group_info = decode(&self.state(id).await["group_info"]);
        let (after, commit) = self.client.commit_external(group_info).unwrap();
        Commit::of(&commit, after)
    }

    /// Waits until a revocation would reach the user's first conversation.
    pub(crate) async fn until_listed(&self) {
        hearth_stories::eventually("the inbox to list the group", || async {
            self.user.get("/v1/inbox").await["conversations"].get(0).map(drop)
        })
        .await;
    }

    pub(crate) async fn send(&self, id: &str, ciphertext: Value) -> HttpResponse {
        let message =
            json!({"conversation_id": id, "client_msg_id": unique_id(), "ciphertext": ciphertext});
        self.user.request("POST", "/v1/messages", message).await
    }

    /// Returns the events of the conversation's changes that have this type.
    pub(crate) async fn events(&self, id: &str, kind: &str) -> Vec<Value> {
        let ver = self.state(id).await["ver"].take();
        let path = format!("/v1/conversations/{id}/changes?limit=200&at_least_ver={ver}");
        let page = self.user.get(&path).await;
        let changes = page["changes"].as_array().unwrap().iter().filter(|it| it["type"] == kind);
        changes.map(|change| change["payload"].clone()).collect()
    }
}

pub(crate) fn encrypt(group: &mut Group, text: &str) -> Value {
    encode(&group.encrypt_application_message(text.as_bytes(), Vec::new()).unwrap())
}

pub(crate) fn decrypt(group: &mut Group, ciphertext: &Value) -> String {
    let received = group.process_incoming_message(decode(ciphertext)).unwrap();
    let ReceivedMessage::ApplicationMessage(message) = received else { panic!("{received:?}") };
    String::from_utf8(message.data().to_vec()).unwrap()
}
