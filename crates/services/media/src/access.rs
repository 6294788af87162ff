//! Read access to a file. Its owner may read it, as may any user who can see a message or an avatar
//! that uses it.
//!
//! The conversation is queried on behalf of the reader. A commit therefore grants access
//! immediately, deleting the message or removing the member revokes it immediately, and a failed
//! send grants nothing.

use futures_util::{StreamExt as _, stream};
use smol_str::SmolStr;
use wire::change::{Recorded, Setting};
use wire::command::{Actor, Answer, Query, Refusal};
use wire::limits::HISTORY_PAGE_MAX;
use wire::{ConversationId, ErrorCode};

use crate::record::{Record, Reference};
use crate::shared::{File, cutoff_ms, not_found};

const CONCURRENT_QUERIES_MAX: usize = 8;
/// Maximum number of history pages searched for the message of a pending send.
const PAGES_MAX: usize = 10;

/// # Errors
/// `not_found`, or a retryable error if a conversation that might grant access does not respond.
pub(crate) async fn authorize_read(
    file: &File,
    reader: &Actor,
    roles: &[SmolStr],
) -> Result<Record, Refusal> {
    let record = file.record().await?.ok_or_else(not_found)?;
    if record.owner == reader.user {
        return check_not_hidden(file, &record).await.map(|()| record);
    }
    record.content().ok_or_else(not_found)?;
    let references: Vec<Reference> = record.references.values().copied().collect();
    let mut results = stream::iter(references)
        .map(|reference| is_visible(file, reference, Some(reader.clone())))
        .buffer_unordered(CONCURRENT_QUERIES_MAX);
    let mut refusal = not_found();
    while let Some(result) = results.next().await {
        match result {
            Ok(true) => return Ok(record),
            Ok(false) => {}
            Err(error) => refusal = error,
        }
    }
    let profile =
        service::profiles::read(&file.shared.context, reader, roles, &record.owner).await?;
    if profile.avatar_media_id == file.id.to_string() { Ok(record) } else { Err(refusal) }
}

/// Returns `not_found` for a former avatar or a deleted attachment that is still stored, either as
/// evidence or until the next sweep or purge.
pub(crate) async fn check_not_hidden(file: &File, record: &Record) -> Result<(), Refusal> {
    if (record.was_avatar || record.was_detached)
        && Box::pin(is_unused(file, record.clone())).await?
    {
        return Err(not_found());
    }
    Ok(())
}

pub(crate) async fn is_unused(file: &File, mut record: Record) -> Result<bool, Refusal> {
    let cutoff_ms = cutoff_ms(file.shared.config.orphan_ttl_s);
    for reference in std::mem::take(&mut record.references).into_values() {
        let is_certain = match reference {
            Reference::Posted { .. } => true,
            Reference::Pending { at_ms, .. } => at_ms > cutoff_ms && !record.owner.is_erased(),
            Reference::Avatar { .. } => false,
        };
        if is_certain || is_visible(file, reference, None).await? {
            return Ok(false);
        }
    }
    if !record.is_orphan(cutoff_ms) {
        return Ok(false);
    }
    Ok(record.content().is_none() || !is_owners_avatar(file, &record).await?)
}

/// Returns whether the file is its owner's avatar. Other users' profiles are ignored, because
/// otherwise any user who knows the id could publish the file.
async fn is_owners_avatar(file: &File, record: &Record) -> Result<bool, Refusal> {
    if record.owner.is_erased() {
        return Ok(false);
    }
    let user = record.owner.clone();
    let stream =
        file.shared.context.world.user_stream_id(&file.tenant, &user).ok_or_else(not_found)?;
    let actor = Actor { tenant: file.tenant.clone(), user: user.clone(), device: None };
    let answer = query_as_reader(file, stream, Some(actor), Query::Person { user }).await?;
    Ok(
        matches!(answer, Some(Answer::Person(it)) if it.profile.avatar_media_id == file.id.to_string()),
    )
}

/// Returns whether `reader` can currently see the file through this reference. Without a reader,
/// returns whether the file is still used there.
async fn is_visible(
    file: &File,
    reference: Reference,
    reader: Option<Actor>,
) -> Result<bool, Refusal> {
    match reference {
        Reference::Posted { conversation, seq } => {
            in_history(file, conversation, reader, seq.saturating_sub(1), &[1]).await
        }
        Reference::Pending { conversation, after_seq, .. } => {
            in_history(file, conversation, reader, after_seq, &[HISTORY_PAGE_MAX; PAGES_MAX]).await
        }
        Reference::Avatar { conversation } => {
            let answer =
                query_as_reader(file, conversation, reader, Query::View { members_after: None })
                    .await?;
            let avatar = Setting::AvatarMediaId(file.id.to_string().into());
            Ok(matches!(answer, Some(Answer::View { view, .. }) if view.settings.contains(&avatar)))
        }
    }
}

/// Returns whether the conversation no longer has a message with the file at `seq`.
pub(crate) async fn is_gone(
    file: &File,
    conversation: ConversationId,
    seq: u64,
) -> Result<bool, Refusal> {
    let after = Some(seq.saturating_sub(1));
    let query = Query::History { before: None, after, limit: 1, notes: false };
    match file.shared.context.query(conversation, None, query).await {
        Ok(Answer::History { messages, .. }) => {
            let id = file.id.to_string();
            let messages = messages.iter().filter_map(|change| change.event.message());
            let mut attached =
                messages.filter(|it| it.seq == seq).flat_map(|it| &it.draft.attachments);
            Ok(!attached.any(|attachment| attachment.media_id == id))
        }
        Err(refusal) if refusal.code == ErrorCode::NotFound => Ok(true),
        // The erasure of a conversation removes its files.
        Err(refusal) if refusal.code != ErrorCode::Erased => Err(refusal),
        Ok(_) | Err(_) => Ok(false),
    }
}

/// Searches history for the file, in pages of the given sizes.
async fn in_history(
    file: &File,
    conversation: ConversationId,
    reader: Option<Actor>,
    mut after_seq: u64,
    pages: &[u16],
) -> Result<bool, Refusal> {
    let id = file.id.to_string();
    for &limit in pages {
        let query = Query::History { before: None, after: Some(after_seq), limit, notes: false };
        let answer = query_as_reader(file, conversation, reader.clone(), query).await?;
        let Some(Answer::History { messages, has_more, .. }) = answer else { break };
        for message in messages.iter().filter_map(|change: &Recorded| change.event.message()) {
            if message.draft.attachments.iter().any(|attachment| attachment.media_id == id) {
                let context = &file.shared.context;
                let is_hidden = reader.is_some()
                    && context.awaits_erasure(&file.tenant, conversation, &message.sender).await;
                return Ok(!is_hidden);
            }
            after_seq = message.seq;
        }
        if !has_more {
            break;
        }
    }
    Ok(false)
}

/// Queries the conversation on behalf of `reader`. Returns `None` if the reader has no access to
/// it.
async fn query_as_reader(
    file: &File,
    conversation: ConversationId,
    reader: Option<Actor>,
    query: Query,
) -> Result<Option<Answer>, Refusal> {
    match file.shared.context.query(conversation, reader, query).await {
        Err(Refusal {
            code:
                ErrorCode::NotFound | ErrorCode::NotAMember | ErrorCode::Erased | ErrorCode::Forbidden,
            ..
        }) => Ok(None),
        answer => answer.map(Some),
    }
}
