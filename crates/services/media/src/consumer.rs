//! Follows the log and keeps the references to files up to date. A message without attachments
//! causes no read. Every step is idempotent. Readers do not have to wait for this consumer, except
//! to see a group's avatar.

use std::sync::Arc;

use async_trait::async_trait;
use conversation::log::LogFrame;
use futures_util::future::try_join_all;
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use wire::change::{Change, Event, Setting};
use wire::command::{Refusal, message_id};
use wire::{ErrorCode, UserId};

use crate::id::MediaId;
use crate::record::{Record, Reference};
use crate::shared::{File, Shared};
use crate::sweeper;

pub(crate) struct References(pub(crate) Arc<Shared>);

#[async_trait]
impl Consumer for References {
    fn name(&self) -> &'static str {
        "media"
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        for change in &frame.changes {
            let Some((ids, effect)) = effect(change) else { continue };
            let tenant = self.0.context.tenant_of(change).await?;
            let mut applying = Vec::new();
            for id in ids {
                applying.extend(self.0.file(&tenant, id).map(|file| apply(file, &effect)));
            }
            try_join_all(applying).await?;
        }
        Ok(Done::Now)
    }
}

enum Effect<'a> {
    /// Adds a reference. If `owner` is set, it is added only if that user owns the file.
    Add {
        name: String,
        reference: Reference,
        owner: Option<&'a UserId>,
    },
    Remove {
        name: String,
    },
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
        let name = message_id(&conversation, &revised.message).to_string();
        return Some((
            revised.detached.iter().map(|id| id.as_str()).collect(),
            Effect::Remove { name },
        ));
    }
    let Event::SettingsChanged(changed) = &change.event else { return None };
    changed.settings.iter().find_map(|setting| {
        let Setting::AvatarMediaId(id) = setting else { return None };
        MediaId::parse(id)?;
        let (name, reference) = (conversation.to_string(), Reference::Avatar { conversation });
        Some((vec![id.as_str()], Effect::Add { name, reference, owner: Some(&changed.by) }))
    })
}

async fn apply(file: File, effect: &Effect<'_>) -> Result<(), Refusal> {
    let change = |record: &mut Record| match effect {
        Effect::Add { owner: Some(user), .. } if **user != record.owner => Ok(()),
        Effect::Add { name, reference, .. } => record.add_reference(name, *reference),
        Effect::Remove { name } => {
            record.references.remove(name);
            record.was_detached = true;
            Ok(())
        }
    };
    match file.update(change).await {
        Ok(Some(record)) if record.was_detached && !record.is_posted() => {
            sweeper::request_review(&file).await
        }
        Err(error) if error.code == ErrorCode::QuotaExceeded => {
            tracing::warn!(%error, media = %file.id, "no room for another media reference, skipping it");
            Ok(())
        }
        changed => changed.map(drop),
    }
}
