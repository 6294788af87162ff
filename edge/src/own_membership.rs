//! Delays the response to a user's own create, join or leave until their stream has recorded it and
//! every region knows the stream's new head, so that their next inbox read shows it at any edge.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::stream::ToReplica;
use wire::{ConversationId, NodeId};

use crate::delivery::dispatcher::Dispatcher;
pub(crate) use crate::delivery::effects::Membership;
use crate::route::Route;

/// After this time the request succeeds anyway, because the change itself is committed.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The first pause between two queries. It then doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Runs a command that adds or removes the actor, and waits for their inbox.
pub(crate) async fn change(
    route: &Arc<Route<Dispatcher>>,
    id: ConversationId,
    actor: &Actor,
    command: UserCommand,
    expected: Membership,
) -> Result<Answer, Refusal> {
    let answer = route.command(id, actor.clone(), command).await?;
    wait_for_inbox(route, actor, &answer, expected).await;
    Ok(answer)
}

/// Waits until the actor's inbox is consistent with the view in `answer`, or newer.
pub(crate) async fn wait_for_inbox(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    answer: &Answer,
    expected: Membership,
) {
    // The backend is never a member.
    if actor.is_app() {
        return;
    }
    let Answer::View { view, .. } = answer else { return };
    let Some(stream) = route.env.world.user_stream_id(&actor.tenant, &actor.user) else { return };
    let recorded = async {
        let mut pause = PAUSE_MIN;
        loop {
            let query = Query::InboxEntry { candidates: vec![view.conversation] };
            match route.query(stream, Some(actor.clone()), query).await {
                Ok(Answer::InboxEntry { conversation: Some(_), is_member, at_ver, head_ver })
                    if at_ver >= view.head_ver || is_member == (expected == Membership::Joined) =>
                {
                    let replicas = route.all_replicas(&route.homes.shard_of(&stream));
                    let mut waits = Vec::new();
                    for replica in replicas {
                        waits.push(wait_for_replica(route, replica, actor, stream, head_ver));
                    }
                    join_all(waits).await;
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

/// Waits until a replica knows that the actor's stream has reached `ver`, after which it serves no
/// older inbox. Returns early if the replica is down, or cut off from the stream's owner.
async fn wait_for_replica(
    route: &Arc<Route<Dispatcher>>,
    replica: NodeId,
    actor: &Actor,
    stream: ConversationId,
    ver: u64,
) {
    let mut pause = PAUSE_MIN;
    loop {
        let read = ToReplica::ReadLatest {
            rid: 1,
            reader: actor.clone(),
            conversation: stream,
            shard: route.homes.shard_of(&stream),
            query: Query::InboxEntry { candidates: Vec::new() },
            at_least_ver: 0,
        };
        let mut members = route.env.mesh.membership();
        let down = async { members.wait_for(|it| !it.is_alive(&replica)).await.is_ok() };
        let answer = tokio::select! {
            biased;
            answer = route.query_replica(&replica, read) => answer,
            _ = down => None,
        };
        if !matches!(answer, Some(Answer::InboxEntry { head_ver, .. }) if head_ver < ver) {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}
