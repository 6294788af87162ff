//! Repeats the deletion of a device and the replacement of an identity. The ledger has only a hash
//! of a device, which is compared with each device of the user in the restored data.

use boxed_async::boxed_async;
use wire::client::mls::Base64;
use wire::command::{Answer, MlsCommand, Query, Refusal, UserCommand};
use wire::mls::device_hash;
use wire::mqtt::SESSION_PREFIX;
use wire::{ConversationId, DeviceId, UserId};

use super::conversations::incomplete;
use super::{Replay, is_final};
use crate::{erasure, history};

#[boxed_async]
impl Replay<'_> {
    pub(super) async fn delete_device(
        &self,
        stream: ConversationId,
        hash: &str,
    ) -> Result<(), Refusal> {
        let &Self { shared, tenant } = self;
        let Some(user) = erasure::user_of(shared, tenant, stream).await? else { return Ok(()) };
        let is_deleted = |device: &str| device_hash(stream, device.as_bytes()) == hash;
        self.send(
            stream,
            user.clone(),
            UserCommand::Mls(MlsCommand::RepeatDeletion(hash.to_owned())),
        )
        .await?;
        for id in self.encrypted_conversations(stream).await? {
            let devices = self.devices_in(id, &user).await?;
            let Some(device) = devices.into_iter().find(|it| is_deleted(it.as_str())) else {
                continue;
            };
            self.revoke_leaves(id, &user, MlsCommand::DeleteDevice(device)).await?;
        }
        let mut after = None;
        loop {
            let query = Query::Entries { prefix: SESSION_PREFIX.into(), after, limit: u16::MAX };
            let answer =
                shared.context.query(stream, Some(self.actor(user.clone())), query).await?;
            let Answer::Entries { entries, has_more, .. } = answer else {
                return Err(incomplete());
            };
            for entry in &entries {
                if entry.key.strip_prefix(SESSION_PREFIX).is_some_and(is_deleted) {
                    shared.context.user_table(tenant, &user).delete(&entry.key).await?;
                }
            }
            if !has_more {
                return Ok(());
            }
            after = entries.last().map(|it| it.key.clone());
        }
    }

    pub(super) async fn replace_identity(
        &self,
        stream: ConversationId,
        key: Base64,
        replacements: u64,
    ) -> Result<(), Refusal> {
        let &Self { shared, tenant } = self;
        let Some(user) = erasure::user_of(shared, tenant, stream).await? else { return Ok(()) };
        let query = Query::DeviceKeys { user: user.clone() };
        let answer = shared.context.query(stream, Some(self.actor(user.clone())), query).await?;
        let Answer::DeviceKeys(keys) = answer else { return Err(incomplete()) };
        if keys.identity.is_some_and(|it| it.replacements >= replacements) {
            return Ok(());
        }
        // The key changes last, so that an interrupted replay passes the check above again.
        if replacements > 0 {
            for id in self.encrypted_conversations(stream).await? {
                self.revoke_leaves(id, &user, MlsCommand::RemoveLeaves).await?;
            }
        }
        let command = MlsCommand::RepeatReplacement { key: key.0, replacements };
        self.send(stream, user, UserCommand::Mls(command)).await
    }

    async fn encrypted_conversations(
        &self,
        stream: ConversationId,
    ) -> Result<Vec<ConversationId>, Refusal> {
        let mut conversations = history::conversations_of(self.shared, stream).await?;
        conversations.retain(|id| id.is_encrypted());
        Ok(conversations)
    }

    async fn revoke_leaves(
        &self,
        id: ConversationId,
        user: &UserId,
        command: MlsCommand,
    ) -> Result<(), Refusal> {
        match self.send(id, user.clone(), UserCommand::Mls(command)).await {
            // The user has left the conversation, or their removal is being repeated concurrently.
            Err(error) if is_final(&error) => Ok(()),
            outcome => outcome,
        }
    }

    /// Returns the user's devices in an encrypted conversation.
    async fn devices_in(
        &self,
        id: ConversationId,
        user: &UserId,
    ) -> Result<Vec<DeviceId>, Refusal> {
        match self.shared.context.query(id, Some(self.actor(user.clone())), Query::MlsGroup).await {
            Ok(Answer::MlsGroup { devices, .. }) => {
                Ok(devices.into_iter().filter(|it| it.user == *user).map(|it| it.device).collect())
            }
            Ok(_) => Err(incomplete()),
            // The user has left the conversation, or it was erased.
            Err(error) if is_final(&error) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}
