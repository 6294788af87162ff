//! Resolves a draft's attachments through the media service before the draft is sent to its home.

use shard_client::calls;
use wire::client::AttachmentPayload;
use wire::command::{Actor, Draft, Refusal};
use wire::limits::HTTP_BODY_BYTES;
use wire::service::{CallHead, Caller};
use wire::{ConversationId, MessageId};

use crate::env::Env;
use crate::problem::internal;

/// Fills in the metadata of the attachments. Returns immediately if there are none.
///
/// # Errors
/// The service's error if a file is not ready or the sender may not read it. The message has not
/// been sent.
pub(crate) async fn resolve(
    env: &Env,
    sender: &Actor,
    conversation: ConversationId,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    if draft.attachments.is_empty() {
        return Ok(());
    }
    let message_id = MessageId::derive(&conversation, &sender.user, &draft.client_msg_id);
    let mut head = CallHead::new("media", "attach", sender.tenant.clone());
    head.caller = Some(Caller { actor: sender.clone(), roles: Vec::new() });
    head.path = vec![conversation.to_string(), message_id.to_string()];
    head.path.extend(draft.attachments.iter().map(|attachment| attachment.media_id.to_string()));
    let mut reply = Box::pin(calls::call(&env.world, &env.mesh, head, calls::body(""))).await?;
    let body = calls::read(&mut reply.body, HTTP_BODY_BYTES).await?;
    let payloads: Vec<AttachmentPayload> = serde_json::from_slice(&body).map_err(|_| internal())?;
    let resolved: Option<_> =
        payloads.into_iter().map(AttachmentPayload::into_attachment).collect();
    draft.attachments = resolved.ok_or_else(internal)?;
    Ok(())
}
