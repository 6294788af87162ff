//! Asks the owners of conversations, wherever these have moved, within a deadline.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mesh::Mesh;
use shard_client::{Response, ShardClient};
use tasks::{Backoff, Tasks};
use tokio::sync::{Semaphore, oneshot};
use topology::World;
use wire::command::{Actor, Answer, Command, Query, Refusal};
use wire::stream::ToOwner;
use wire::version::{self, Feature};
use wire::{ConversationId, ErrorCode, ShardId};

pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Unanswered requests to one shard. Full: the next one waits, within its deadline.
const OPEN_MAX: usize = 256;

pub(crate) struct Owners {
    mesh: Mesh,
    client: ShardClient,
    open: Mutex<HashMap<ShardId, Arc<Semaphore>>>,
}

impl Owners {
    pub(crate) fn new(world: Arc<World>, mesh: Mesh, tasks: Tasks) -> Self {
        let client = ShardClient::without_retries(world, mesh.clone(), tasks);
        Self { mesh, client, open: Mutex::default() }
    }

    pub(crate) async fn command(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: Command,
    ) -> Result<Answer, Refusal> {
        let frame = move |rid| ToOwner::Command { rid, actor, conversation, command };
        Box::pin(self.ask(conversation, frame)).await
    }

    pub(crate) async fn query(
        &self,
        conversation: ConversationId,
        actor: Option<Actor>,
        query: Query,
    ) -> Result<Answer, Refusal> {
        let frame = move |rid| ToOwner::Query { rid, actor, conversation, query };
        Box::pin(self.ask(conversation, frame)).await
    }

    async fn ask(
        &self,
        conversation: ConversationId,
        frame: impl FnOnce(u64) -> ToOwner + Clone + Send + Sync + 'static,
    ) -> Result<Answer, Refusal> {
        // An older core could not read a log that holds the id of a table.
        if self.mesh.lacking(Feature::Services).is_some() {
            return Err(version::missing_feature(Feature::Services));
        }
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let mut shard = conversation.shard;
        let answer = async {
            loop {
                match self.ask_in(shard, conversation, frame.clone()).await? {
                    Response::Moved(home) => shard = home.shard,
                    Response::Answered(Err(refusal)) if refusal.code.is_retryable() => {
                        backoff.pause().await
                    }
                    Response::Answered(answer) => return Some(answer),
                }
            }
        };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
        answer.ok().flatten().unwrap_or_else(|| Err(unavailable()))
    }

    /// None when the node stops.
    async fn ask_in(
        &self,
        shard: ShardId,
        conversation: ConversationId,
        frame: impl FnOnce(u64) -> ToOwner + Send + Sync + 'static,
    ) -> Option<Response> {
        let open = {
            let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
            open.entry(shard).or_insert_with(|| Arc::new(Semaphore::new(OPEN_MAX))).clone()
        };
        let permit = open.acquire_owned().await.ok()?;
        let (answer, answered) = oneshot::channel();
        let respond = Box::new(move |response| {
            drop(permit);
            // The caller may have given up.
            let _ = answer.send(response);
        });
        self.client.send_frame(shard, conversation, frame, respond);
        answered.await.ok()
    }
}

pub(crate) fn unavailable() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the home does not answer; try again")
}
