//! The MLS delivery service, as the device uses it.

use ::http::Method;
use wire::client::MessageContent;
use wire::client::http::{ChangesResponse, EditMessage, PostMessage};
use wire::client::mls::{
    Base64, ClaimKeyPackages, ClaimedKeyPackage, ClaimedKeyPackages, CommitAck, HandshakeResponse,
    KeyPackageCount, MlsGroupResponse, PostCommit, PostJoin, PostUnprocessable, PutKeyPackages,
};
use wire::{ConversationId, DeviceId};

use super::{Http, HttpError, encode, json_body};
use crate::Ack;

impl Http {
    pub(crate) async fn key_package_count(
        &self,
        device: &DeviceId,
    ) -> Result<KeyPackageCount, HttpError> {
        self.get(&key_packages_path(device)).await
    }

    pub(crate) async fn put_key_packages(
        &self,
        device: &DeviceId,
        packages: &PutKeyPackages,
    ) -> Result<KeyPackageCount, HttpError> {
        self.request(Method::PUT, &key_packages_path(device), Some(json_body(packages))).await
    }

    pub(crate) async fn claim_key_packages(
        &self,
        users: &[String],
    ) -> Result<Vec<ClaimedKeyPackage>, HttpError> {
        let claim = ClaimKeyPackages { user_ids: users.to_vec() };
        Ok(self.post::<ClaimedKeyPackages>("/v1/key-packages/claim", &claim).await?.key_packages)
    }

    pub(crate) async fn changes(
        &self,
        id: ConversationId,
        after_ver: u64,
        at_least_ver: u64,
        limit: u16,
    ) -> Result<ChangesResponse, HttpError> {
        let query = format!("after_ver={after_ver}&at_least_ver={at_least_ver}&limit={limit}");
        self.get(&format!("/v1/conversations/{id}/changes?{query}")).await
    }

    pub(crate) async fn mls_group(
        &self,
        id: ConversationId,
        device: &DeviceId,
    ) -> Result<MlsGroupResponse, HttpError> {
        self.get(&path(id, "mls", device)).await
    }

    pub(crate) async fn mls_handshake(
        &self,
        id: ConversationId,
        ver: u64,
    ) -> Result<HandshakeResponse, HttpError> {
        self.get(&format!("/v1/conversations/{id}/mls/commits/{ver}")).await
    }

    pub(crate) async fn mls_commit(
        &self,
        id: ConversationId,
        device: &DeviceId,
        commit: &PostCommit,
    ) -> Result<CommitAck, HttpError> {
        self.post(&path(id, "mls", device), commit).await
    }

    pub(crate) async fn mls_join(
        &self,
        id: ConversationId,
        device: &DeviceId,
        join: &PostJoin,
    ) -> Result<Ack, HttpError> {
        self.post(&path(id, "mls/join", device), join).await
    }

    pub(crate) async fn mls_unprocessable(
        &self,
        id: ConversationId,
        report: &PostUnprocessable,
    ) -> Result<(), HttpError> {
        let path = format!("/v1/conversations/{id}/mls/unprocessable");
        self.request_raw(Method::POST, &path, Some(json_body(report))).await.map(drop)
    }

    /// Sends a message for the current epoch, with the unencrypted fields of `clear`.
    pub(crate) async fn send_ciphertext(
        &self,
        id: ConversationId,
        client_msg_id: &str,
        device: &DeviceId,
        ciphertext: Base64,
        clear: MessageContent,
    ) -> Result<Ack, HttpError> {
        let message = PostMessage {
            conversation_id: id.to_string(),
            client_msg_id: client_msg_id.to_owned(),
            content: MessageContent {
                ciphertext: Some(ciphertext),
                require_current_epoch: true,
                ..clear
            },
        };
        self.post(&format!("/v1/messages?device_id={}", encode(device.as_str())), &message).await
    }

    pub(crate) async fn edit_ciphertext(
        &self,
        id: ConversationId,
        seq: u64,
        client_msg_id: &str,
        device: &DeviceId,
        ciphertext: Base64,
    ) -> Result<Ack, HttpError> {
        let edit = EditMessage {
            client_msg_id: client_msg_id.to_owned(),
            body: String::new(),
            mentions: None,
            meta: None,
            ciphertext: Some(ciphertext),
            require_current_epoch: true,
        };
        let path = path(id, &format!("messages/{seq}"), device);
        self.request(Method::PATCH, &path, Some(json_body(&edit))).await
    }
}

fn key_packages_path(device: &DeviceId) -> String {
    format!("/v1/devices/{}/key-packages", encode(device.as_str()))
}

fn path(id: ConversationId, route: &str, device: &DeviceId) -> String {
    format!("/v1/conversations/{id}/{route}?device_id={}", encode(device.as_str()))
}
