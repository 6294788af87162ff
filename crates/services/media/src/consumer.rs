//! Follows the log and keeps the references to files up to date. A message without attachments
//! causes no read. Every step is idempotent. Readers do not have to wait for this consumer, except
//! to see a group's avatar.

use std::ops::Range;
use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::future::try_join_all;
use service::evidence::wait_until_checked;
use service::legal_holds::{self, wait_until_copied};
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use wire::change::{Change, Event, Setting, UserEvent};
use wire::command::{Refusal, message_id};
use wire::{ConversationId, ErrorCode, UserId, ZoneId};

use crate::id::MediaId;
use crate::index::{self, Entry};
use crate::record::{Record, Reference};
use crate::removal;
use crate::shared::{File, Shared};

pub(crate) const NAME: &str = "media";

pub(crate) struct References(pub(crate) Arc<Shared>);

#[boxed_async]
impl Consumer for References {
    fn name(&self) -> &'static str {
        NAME
    }

    /// A file that waits for a moderation rule delays no other.
    fn may_run_ahead(&self) -> bool {
        true
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let (mut copied_for, mut detached) = (None, Vec::new());
        for change in &frame.changes {
            let Some((ids, effect)) = effect(change) else { continue };
            let tenant = self.0.context.tenant_of(change).await?;
            if matches!(effect, Effect::Remove { .. }) && copied_for.as_ref() != Some(&tenant) {
                wait_until_copied(&self.0.context, context, &tenant, frame.at()).await?;
                copied_for = Some(tenant.clone());
            }
            let mut applying = Vec::new();
            for id in ids {
                applying.extend(self.0.file(&tenant, id).map(|file| apply(file, &effect)));
            }
            detached.extend(try_join_all(applying).await?.into_iter().flatten());
        }
        if detached.is_empty() {
            return Ok(Done::Now);
        }
        // The files are hidden already, but a rule may still keep them as evidence.
        let (context, at) = (context.clone(), frame.at());
        let review = move |(file, record): (File, Record)| {
            let context = context.clone();
            async move {
                wait_until_checked(&file.shared.context, &context, &file.tenant, at).await?;
                Ok::<_, ConsumerError>(removal::request_reviews(&file, &record).await?)
            }
        };
        let reviews: Vec<_> = detached.into_iter().map(review).collect();
        Ok(Done::When(Box::pin(async move { try_join_all(reviews).await.map(drop) })))
    }
}

enum Effect<'a> {
    /// Adds a reference. If `owner` is set, it is added only if that user owns the file.
    Add { name: String, reference: Reference, owner: Option<&'a UserId> },
    /// Removes the references of these messages. `name` also matches one that is still pending.
    Remove { name: Option<String>, conversation: ConversationId, seqs: Range<u64> },
    /// The file has become this user's avatar.
    Profile(&'a UserId),
}

/// Returns the media ids that a change affects, and the effect on their references.
fn effect(change: &Change) -> Option<(Vec<&str>, Effect<'_>)> {
    let conversation = change.conversation;
    if let Event::Message(message) = &change.event
        && !message.draft.attachments.is_empty()
    {
        let ids = message.draft.attachments.iter().map(|it| it.media_id.as_str()).collect();
        let name = message_id(&conversation, message).to_string();
        let reference = Reference::Posted { conversation, seq: message.seq };
        return Some((ids, Effect::Add { name, reference, owner: None }));
    }
    if let Event::Revised(revised) = &change.event
        && !revised.detached.is_empty()
    {
        let name = Some(message_id(&conversation, &revised.message).to_string());
        let seq = revised.message.seq;
        return Some((
            revised.detached.iter().map(|id| id.as_str()).collect(),
            Effect::Remove { name, conversation, seqs: seq..seq + 1 },
        ));
    }
    if let Event::Expired(expired) = &change.event
        && !expired.detached.is_empty()
    {
        let ids = expired.detached.iter().map(|id| id.as_str()).collect();
        return Some((
            ids,
            Effect::Remove { name: None, conversation, seqs: 0..expired.first_seq },
        ));
    }
    if let Event::User(UserEvent::ProfileChanged(changed)) = &change.event {
        let id = changed.requested.avatar_media_id.as_deref()?;
        return MediaId::parse(id).map(|_| (vec![id], Effect::Profile(&changed.by)));
    }
    let Event::SettingsChanged(changed) = &change.event else { return None };
    changed.settings.iter().find_map(|setting| {
        let Setting::AvatarMediaId(id) = setting else { return None };
        MediaId::parse(id)?;
        let (name, reference) = (conversation.to_string(), Reference::Avatar { conversation });
        Some((vec![id.as_str()], Effect::Add { name, reference, owner: Some(&changed.by) }))
    })
}

/// Removes the reference of a message that no change has deleted.
pub(crate) async fn detach(
    file: File,
    conversation: ConversationId,
    seq: u64,
) -> Result<(), Refusal> {
    let effect = Effect::Remove { name: None, conversation, seqs: seq..seq + 1 };
    let Some((file, record)) = apply(file, &effect).await? else { return Ok(()) };
    removal::request_reviews(&file, &record).await
}

/// Waits until the records reflect the log, and legal holds have copied the files that they need.
pub(crate) async fn wait_for_references(shared: &Shared, zone: ZoneId) -> Result<(), Refusal> {
    shared.context.wait_for_consumers(zone, &[NAME, legal_holds::CONSUMER]).await
}

/// Updates the record and the index. Returns the file if its last message is gone, so that it needs
/// a review.
async fn apply(file: File, effect: &Effect<'_>) -> Result<Option<(File, Record)>, Refusal> {
    let update = Box::pin(update(&file, effect));
    let record = match effect {
        Effect::Add { reference, .. } => {
            let entry = Entry::of_reference(&file, *reference).expect("the change is committed");
            entry.write().await?;
            let record = update.await?;
            if !record.iter().flat_map(|it| it.references.values()).any(|it| it == reference) {
                entry.delete().await?;
            }
            record
        }
        Effect::Remove { conversation, seqs, .. } => {
            let record = update.await?;
            index::detach(&file, *conversation, seqs).await?;
            record
        }
        Effect::Profile(_) => update.await?,
    };
    Ok(record.filter(|it| it.was_detached && !it.is_posted()).map(|record| (file, record)))
}

/// Applies the effect to the record, and returns the record if it exists.
async fn update(file: &File, effect: &Effect<'_>) -> Result<Option<Record>, Refusal> {
    let change = |record: &mut Record| match effect {
        Effect::Add { owner: Some(user), .. } if **user != record.owner => Ok(()),
        Effect::Add { name, reference, .. } => {
            record.was_avatar |= matches!(reference, Reference::Avatar { .. });
            record.add_reference(name, *reference)
        }
        Effect::Profile(user) => {
            record.was_avatar |= **user == record.owner;
            Ok(())
        }
        Effect::Remove { name, conversation, seqs } => {
            record.references.retain(|other, _| Some(other) != name.as_ref());
            record.detach(*conversation, seqs);
            Ok(())
        }
    };
    match file.update(change).await {
        Err(error) if error.code == ErrorCode::QuotaExceeded => {
            tracing::warn!(%error, media = %file.id, "no room for another media reference, skipping it");
            file.record().await
        }
        changed => changed,
    }
}
