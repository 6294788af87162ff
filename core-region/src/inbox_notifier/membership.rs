//! Sends a membership note to a user stream. The stream of an erased user rejects a join, which is
//! then queued for the compliance service.

use consumer::ConsumerContext;
use wire::command::{Actor, MeshCommand};
use wire::service::LateJoin;
use wire::{ErrorCode, UserId};

use super::Note;
use super::order::QueuedNote;

/// Sends the note in its order. The future resolves when the note has been handled.
pub(super) fn request(
    context: &ConsumerContext,
    note: QueuedNote,
) -> impl Future<Output = ()> + Send + use<> {
    let context = context.clone();
    note.send(move |note| send(&context, note))
}

fn send(
    context: &ConsumerContext,
    (stream, actor, command): Note,
) -> impl Future<Output = ()> + Send + use<> {
    let join = if let MeshCommand::NoteJoined { conversation, since, .. } = &command {
        Some((LateJoin { user: actor.user.clone(), conversation: *conversation }, *since))
    } else {
        None
    };
    let (tenant, context) = (actor.tenant.clone(), context.clone());
    let response = context.request(stream, actor, command);
    async move {
        let Err(refusal) = response.await else { return };
        let join = join.filter(|_| refusal.code == ErrorCode::Erased);
        let Some(((join, since), queue)) = join.zip(context.table(&tenant, LateJoin::TABLE)) else {
            return tracing::error!(?refusal, %stream, "notification rejected, skipping it");
        };
        let write = MeshCommand::Write(join.write(&tenant, since));
        let actor = Actor { tenant, user: UserId::erased(), device: None };
        if let Err(refusal) = Box::pin(context.request_with_retry(queue, actor, write)).await {
            let conversation = join.conversation;
            tracing::error!(?refusal, %conversation, "failed to queue the removal of an erased user");
        }
    }
}
