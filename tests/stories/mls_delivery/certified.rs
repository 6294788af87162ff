//! A device whose leaves carry the certificate of an identity key.

use data_encoding::BASE64;
use hearth_stories::http::HttpResponse;
use hearth_stories::mesh::Mesh;
use mls_member::{Commit, Group, Identity, IdentityKey};
use serde_json::{Value, json};

use super::device::{Device, unique_id};
use crate::text;

pub(super) struct Certified {
    /// Makes the requests. Its own MLS client has no certificate.
    pub(super) device: Device,
    pub(super) identity: Identity,
}

pub(super) fn base64(bytes: &[u8]) -> Value {
    BASE64.encode(bytes).into()
}

pub(super) fn bytes(value: &Value) -> Vec<u8> {
    BASE64.decode(text(value).as_bytes()).unwrap()
}

fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1_000
}

/// Returns the request body that sets a first identity.
pub(super) fn identity(key: &IdentityKey, recovery: &[u8]) -> Value {
    let recovery = key.sign_backup(recovery).unwrap();
    json!({"identity_key": base64(&key.public), "recovery": base64(&recovery)})
}

/// Returns the request body that replaces an identity.
pub(super) fn replacement(old: &IdentityKey, new: &IdentityKey) -> Value {
    json!({"identity_key": base64(&new.public), "replaces": base64(&old.public)})
}

impl Certified {
    pub(super) fn new(mesh: &Mesh, name: &str, id: &'static str, key: &IdentityKey) -> Self {
        let mut identity = Identity::generate(format!("{name}\0{id}").into());
        identity.certificate = key.certify(&identity.credential, &identity.public_key).unwrap();
        Self { device: Device::new(mesh, 0, name, id), identity }
    }

    /// Publishes a user's identity and their phone.
    pub(super) async fn first(mesh: &Mesh, name: &str, key: &IdentityKey) -> Self {
        let phone = Self::new(mesh, name, "phone", key);
        let identity = identity(key, b"backup");
        phone.device.user.request_ok("PUT", "/v1/identity", identity).await;
        phone.publish().await;
        phone
    }

    pub(super) fn key_package(&self) -> Value {
        base64(&self.identity.key_package(now_ms()).unwrap().message)
    }

    pub(super) async fn publish(&self) {
        assert_eq!(self.device.put(json!({"last_resort": self.key_package()})).await.status, 200);
    }

    /// Creates an encrypted group in which only this device has a leaf.
    pub(super) async fn create(&self, members: &[&str]) -> (String, Group) {
        let id = self.device.open(members).await;
        let mut group = Group::create(&self.identity, id.clone().into(), now_ms()).unwrap();
        let commit = group.commit(&[], &[], now_ms()).unwrap();
        assert_eq!(self.post(&id, &commit).await.status, 201);
        (id, commit.next)
    }

    pub(super) async fn join_externally(&self, id: &str) -> HttpResponse {
        let group_info = bytes(&self.device.state(id).await["group_info"]);
        self.post(id, &Group::join_externally(&self.identity, &group_info).unwrap()).await
    }

    async fn post(&self, id: &str, commit: &Commit) -> HttpResponse {
        let (message, group_info) = (base64(&commit.message), base64(&commit.group_info));
        let body =
            json!({"client_msg_id": unique_id(), "commit": message, "group_info": group_info});
        self.device.post(id, "", &body).await
    }
}
