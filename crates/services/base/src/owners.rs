//! Sends requests to the owners of conversations, with a timeout. Follows redirects for
//! conversations that have moved.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use consumer::or_redirect;
use mesh::Mesh;
use parking_lot::Mutex;
use shard_client::{Response, ShardClient};
use store::Store;
use tasks::{Backoff, Tasks};
use telemetry::queue;
use tokio::sync::oneshot;
use topology::World;
use wire::command::{Actor, Answer, Command, Query, Refusal};
use wire::stream::ToOwner;
use wire::{ConversationId, ErrorCode, ShardId, TenantId, UserId};

use crate::pools::FairSemaphore;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of outstanding requests per shard. Further requests wait until their timeout,
/// and are served in turn across tenants and users.
const IN_FLIGHT_MAX: usize = 256;

/// Serves tenants and users in turn. A service's own requests have neither.
type Turns = FairSemaphore<Option<TenantId>, Option<UserId>>;

pub(crate) struct Owners {
    client: ShardClient,
    store: Arc<dyn Store>,
    permits: Mutex<HashMap<ShardId, Turns>>,
}

impl Owners {
    pub(crate) fn new(world: Arc<World>, mesh: Mesh, store: Arc<dyn Store>, tasks: Tasks) -> Self {
        let client = ShardClient::without_retries(world, mesh, tasks);
        Self { client, store, permits: Mutex::default() }
    }

    #[boxed_async]
    pub(crate) async fn command(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: Command,
    ) -> Result<Answer, Refusal> {
        let holder = actor.clone();
        let frame = move |rid| ToOwner::Command { rid, actor, conversation, command, trace: None };
        self.request(conversation, Some(&holder), frame).await
    }

    #[boxed_async]
    pub(crate) async fn query(
        &self,
        conversation: ConversationId,
        actor: Option<Actor>,
        query: Query,
    ) -> Result<Answer, Refusal> {
        let holder = actor.clone();
        let frame = move |rid| ToOwner::Query { rid, actor, conversation, query };
        self.request(conversation, holder.as_ref(), frame).await
    }

    async fn request(
        &self,
        conversation: ConversationId,
        actor: Option<&Actor>,
        frame: impl FnOnce(u64) -> ToOwner + Clone + Send + Sync + 'static,
    ) -> Result<Answer, Refusal> {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let mut shard = conversation.shard;
        let answer = async {
            loop {
                let request = self.request_in(shard, conversation, actor, frame.clone());
                match or_redirect(&self.client, &*self.store, conversation, shard, request).await? {
                    Response::Moved(home) => shard = home.shard,
                    Response::Answered(Err(refusal)) if refusal.code.is_retryable() => {
                        backoff.pause().await
                    }
                    Response::Answered(answer) => return Some(answer),
                }
            }
        };
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, answer).await;
        answer.ok().flatten().unwrap_or_else(|| Err(unavailable()))
    }

    /// Sends the request to one shard. Returns `None` if the node is shutting down.
    async fn request_in(
        &self,
        shard: ShardId,
        conversation: ConversationId,
        actor: Option<&Actor>,
        frame: impl FnOnce(u64) -> ToOwner + Send + Sync + 'static,
    ) -> Option<Response> {
        let permits = {
            let mut permits = self.permits.lock();
            permits
                .entry(shard)
                .or_insert_with(|| queue::fair_semaphore("service_shard_requests", IN_FLIGHT_MAX))
                .clone()
        };
        let (tenant, user) = actor.map(|it| (it.tenant.clone(), it.user.clone())).unzip();
        let permit = permits.acquire(tenant, user).await;
        let (tx, rx) = oneshot::channel();
        let respond = Box::new(move |response| {
            drop(permit);
            // The caller may have timed out.
            let _ = tx.send(response);
        });
        self.client.send_frame(shard, conversation, frame, respond);
        rx.await.ok()
    }
}

pub(crate) fn unavailable() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the home region is not responding; try again")
}
