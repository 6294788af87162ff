//! The call that an edge makes before sending a message with attachments. It returns the files'
//! descriptions and records in each file where the message will appear. That reference prevents the
//! file's removal and lets a recipient find the message.

use std::sync::Arc;

use futures_util::future::{try_join, try_join_all};
use service::{Call, Reply};
use tasks::clock::unix_ms;
use wire::ErrorCode;
use wire::client::AttachmentPayload;
use wire::command::{Actor, Answer, Query, Refusal};

use crate::access;
use crate::record::Reference;
use crate::shared::{File, Shared, not_found};

/// The path parameters are the conversation id, the message id and the media ids.
pub(super) async fn attach(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let (sender, message_id) = (&call.actor()?, call.path(1)?);
    let conversation = shared.context.conversation(&sender.tenant, call.path(0)?)?;
    let files = call.head.path[2..].iter().map(|id| shared.file(&sender.tenant, id));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    // This query also rejects a sender who is not a member.
    let head = shared.context.query(conversation, Some(sender.clone()), Query::heads());
    let attachments = try_join_all(files.iter().map(|file| describe(file, sender)));
    let (Answer::History { head_seq, .. }, attachments) = try_join(head, attachments).await? else {
        return Err(service::unexpected_answer());
    };
    let pending = Reference::Pending { conversation, after_seq: head_seq, at_ms: unix_ms() };
    try_join_all(files.iter().map(|file| add_reference(file, message_id, pending))).await?;
    Ok(Reply::json(200, &attachments))
}

async fn describe(file: &File, sender: &Actor) -> Result<AttachmentPayload, Refusal> {
    let record = access::authorize_read(file, sender, &[]).await?;
    let not_ready = || Refusal::new(ErrorCode::BadRequest, "attachments: a file is not ready");
    let content = record.content().ok_or_else(not_ready)?;
    let (width, height) = content.size.unzip();
    Ok(AttachmentPayload {
        media_id: file.id.to_string(),
        name: Some(record.declared.name.clone()),
        content_type: Some(content.content_type.clone()),
        bytes: Some(content.bytes),
        width,
        height,
        duration_ms: content.duration_ms,
    })
}

async fn add_reference(file: &File, message_id: &str, pending: Reference) -> Result<(), Refusal> {
    file.update(|record| record.add_reference(message_id, pending))
        .await?
        .map(drop)
        .ok_or_else(not_found)
}
