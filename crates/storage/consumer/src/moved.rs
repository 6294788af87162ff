//! Finds a conversation that has moved out of a lost region. Nothing takes over a single-region
//! shard by itself, so that shard cannot redirect a request.

use std::time::Duration;

use shard_client::{Response, ShardClient};
use store::Store;
use wire::{ConversationId, Durability, ShardId};

const BOUNCE_PAUSE: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits for the response to a request to `shard`. If that shard's region is lost, and this region's
/// replica shows that the conversation has left it, responds with the redirect itself. A request
/// that has not been polled by then is never sent.
pub async fn or_redirect(
    client: &ShardClient,
    store: &dyn Store,
    conversation: ConversationId,
    shard: ShardId,
    request: impl Future<Output = Option<Response>>,
) -> Option<Response> {
    let lookup = async {
        while client.has_serving_core(shard.home) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let outline = store.local().outline(conversation).await.ok()?;
        outline.arrived_home().filter(|home| home.shard != shard)
    };
    if !conversation.kind.is_chat() || shard.durability != Durability::Region {
        return request.await;
    }
    if client.has_serving_core(shard.home) {
        tokio::select! {
            biased;
            response = request => response,
            Some(home) = Box::pin(lookup) => Some(Response::Moved(home)),
        }
    } else if let Some(home) = Box::pin(lookup).await {
        // The replica may be behind, and the other shard may then redirect back.
        tokio::time::sleep(BOUNCE_PAUSE).await;
        Some(Response::Moved(home))
    } else {
        request.await
    }
}
