//! Delays the response to a user's own create, join or leave until their stream has recorded it, so
//! that their next inbox read shows it at any edge.

use std::time::Duration;

use wire::ConversationId;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};

use crate::shared::Shared;

/// After this time the request succeeds anyway, because the change itself is committed.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The first pause between two queries. It then doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The actor's membership after a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Membership {
    Joined,
    Left,
}

/// Runs a command that adds or removes the actor, and waits for their inbox.
pub(super) async fn change(
    shared: &Shared,
    id: ConversationId,
    actor: &Actor,
    command: UserCommand,
    expected: Membership,
) -> Result<Answer, Refusal> {
    let answer = shared.route.command(id, actor.clone(), command).await?;
    wait_for_inbox(shared, actor, &answer, expected).await;
    Ok(answer)
}

/// Waits until the actor's inbox is consistent with the view in `answer`, or newer.
pub(super) async fn wait_for_inbox(
    shared: &Shared,
    actor: &Actor,
    answer: &Answer,
    expected: Membership,
) {
    let Answer::View { view, .. } = answer else { return };
    let Some(stream) = shared.env.world.user_stream_id(&actor.tenant, &actor.user) else { return };
    let recorded = async {
        let mut pause = PAUSE_MIN;
        loop {
            let query = Query::InboxEntry { candidates: vec![view.conversation] };
            match shared.route.query(stream, Some(actor.clone()), query).await {
                Ok(Answer::InboxEntry { conversation: Some(_), is_member, at_ver, .. })
                    if at_ver >= view.head_ver || is_member == (expected == Membership::Joined) =>
                {
                    return;
                }
                Err(refusal) if !refusal.code.is_retryable() => return,
                Ok(_) | Err(_) => {}
            }
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    };
    if tokio::time::timeout(WAIT_MAX, Box::pin(recorded)).await.is_err() {
        tracing::info!(conversation = %view.conversation, "responding before the inbox is updated");
    }
}
