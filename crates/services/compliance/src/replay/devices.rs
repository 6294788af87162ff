//! Repeats the deletion of a device. The ledger has only a hash, which is compared with each device
//! of the user in the restored data.

use boxed_async::boxed_async;
use wire::command::{Answer, MlsCommand, Query, Refusal, UserCommand};
use wire::mqtt::SESSION_PREFIX;
use wire::{ConversationId, DeviceId, UserId};

use super::conversations::incomplete;
use super::{Replay, is_final};
use crate::decisions::device_hash;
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
        let mut places = history::conversations_of(shared, stream).await?;
        places.retain(|id| id.is_encrypted());
        places.push(stream);
        for id in places {
            let devices = self.devices_in(id, &user).await?;
            let Some(device) = devices.into_iter().find(|it| is_deleted(it.as_str())) else {
                continue;
            };
            match self
                .send(id, user.clone(), UserCommand::Mls(MlsCommand::DeleteDevice(device)))
                .await
            {
                // The user's removal from the conversation is being repeated concurrently.
                Err(error) if is_final(&error) && id != stream => {}
                outcome => outcome?,
            }
        }
        let mut after = None;
        loop {
            let query = Query::Entries { prefix: SESSION_PREFIX.into(), after, limit: u16::MAX };
            let answer =
                shared.context.query(stream, Some(self.actor(user.clone())), query).await?;
            let Answer::Entries { entries, has_more } = answer else { return Err(incomplete()) };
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

    /// Returns the user's devices in an encrypted conversation, or those with keys in their stream.
    async fn devices_in(
        &self,
        id: ConversationId,
        user: &UserId,
    ) -> Result<Vec<DeviceId>, Refusal> {
        let query = if id.kind.is_chat() {
            Query::MlsGroup
        } else {
            Query::DeviceKeys { user: user.clone() }
        };
        match self.shared.context.query(id, Some(self.actor(user.clone())), query).await {
            Ok(Answer::MlsGroup { devices, .. }) => {
                Ok(devices.into_iter().filter(|it| it.user == *user).map(|it| it.device).collect())
            }
            Ok(Answer::DeviceKeys(keys)) => Ok(keys.into_iter().map(|it| it.device).collect()),
            Ok(_) => Err(incomplete()),
            // The user has left the conversation, or it was erased.
            Err(error) if is_final(&error) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}
