//! What follows the committed log of a shard: notes to inboxes, and the consumers of
//! services. A consumer is one type with one method. Its [`runner`] owns all the rest: the
//! place in the log, the bounded window, the durable cursor, retries, metrics.
//!
//! Effects happen at least once, in slot order a shard; a consumer makes them idempotent. A
//! consumer that is slow, fails or panics lags, and its lag is a metric. It never delays a commit:
//! the owner publishes into a ring and goes on. The core names no consumer; whoever assembles it
//! hands over a [`Consumers`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod detached;
pub mod log_tail;
mod pages;
mod projected;
pub mod rebuild;
pub mod retry;
pub mod runner;
mod stored_log;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conversation::log::LogFrame;
use futures_util::future::BoxFuture;
use shard_client::{Request, Response, ShardClient};
use store::{Store, StoreError};
use tokio::sync::OwnedSemaphorePermit;
use wire::command::{Actor, Answer, MeshCommand, Refusal};
use wire::{ConversationId, ShardId, Slot, TenantId, UserId};

pub use projected::Projected;
pub use stored_log::{Followed, follow};

/// Pause before a command that was refused for now is sent again.
const REFUSED_BACKOFF: Duration = Duration::from_secs(1);

/// Follows the committed log of one shard during one term of its owner.
#[async_trait]
pub trait Consumer: Send {
    /// The name of its cursor and its metrics. It never changes: the cursor is durable.
    fn name(&self) -> &'static str;

    /// Called once before the first frame, even if none comes. The consumer resumes here the work
    /// that it keeps outside the log.
    fn begin(&mut self, _context: &ConsumerContext) {}

    /// Takes one committed frame; frames come in slot order. While this future waits, no later
    /// frame comes. A [`Done::When`] may be outstanding meanwhile, for a bounded number of frames.
    ///
    /// # Errors
    /// The consumer stands still at this frame: it is dropped, and a new one gets the frame again
    /// after a pause.
    async fn frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError>;
}

/// When the work for a frame is done, so that the cursor may pass it.
pub enum Done {
    /// It is.
    Now,
    /// When this resolves. An error is one of the frame.
    When(BoxFuture<'static, Result<(), ConsumerError>>),
}

/// Why a consumer cannot pass a frame now.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConsumerError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("{0}")]
    Failed(String),
}

/// What a consumer works with.
#[derive(Clone)]
pub struct ConsumerContext {
    shard: ShardId,
    store: Arc<dyn Store>,
    projected: Projected,
    shard_client: ShardClient,
}

impl ConsumerContext {
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    #[must_use]
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// Waits until the frame in this slot is projected. Returns too when the term is over: then
    /// nothing that follows counts.
    pub async fn projected(&self, slot: Slot) {
        let _ = self.projected.clone().reach(slot.next()).await;
    }

    /// A user's own stream; none when the world does not know the tenant.
    #[must_use]
    pub fn user_stream(&self, tenant: &TenantId, user: &UserId) -> Option<ConversationId> {
        self.shard_client.user_stream(tenant, user)
    }

    /// Sends a command to the owner of its conversation and waits for nothing. `permit` bounds what
    /// is sent so: it is held until the answer comes.
    pub fn tell(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
        permit: OwnedSemaphorePermit,
    ) {
        let respond = Box::new(move |response| {
            if let Response::Answered(Err(refusal)) = response {
                // An older owner does not know the command.
                tracing::debug!(?refusal, %conversation, "a note was refused and is left out");
            }
            drop(permit);
        });
        let shard = conversation.shard;
        self.shard_client.send(Request { shard, conversation, actor, command, respond });
    }

    /// The direct conversation of two users; none when the world does not know the tenant.
    #[must_use]
    pub fn direct(&self, tenant: &TenantId, a: &UserId, b: &UserId) -> Option<ConversationId> {
        self.shard_client.direct(tenant, a, b)
    }

    /// The directory of a tenant under a letter; none when the world does not know the tenant.
    #[must_use]
    pub fn directory(&self, tenant: &TenantId, letter: char) -> Option<ConversationId> {
        self.shard_client.directory(tenant, letter)
    }

    /// As [`ConsumerContext::ask`], in whatever shard the conversation is now, and again when it is
    /// refused for now: an owner may be too old for the command.
    pub async fn ask_until_answered(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
    ) -> Result<Answer, Refusal> {
        let mut shard = conversation.shard;
        loop {
            let (actor, command) = (actor.clone(), command.clone());
            match self.ask_in(shard, conversation, actor, command).await {
                Some(Response::Moved(home)) => shard = home.shard,
                Some(Response::Answered(Err(refusal))) if refusal.code.is_retryable() => {
                    tokio::time::sleep(REFUSED_BACKOFF).await;
                }
                Some(Response::Answered(answer)) => return answer,
                // The core stops.
                None => std::future::pending().await,
            }
        }
    }

    /// None when the core stops.
    fn ask_in(
        &self,
        shard: ShardId,
        conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
    ) -> impl Future<Output = Option<Response>> + Send + use<> {
        let (answer, answered) = tokio::sync::oneshot::channel();
        let respond = Box::new(move |response| {
            // The consumer may be gone.
            let _ = answer.send(response);
        });
        self.shard_client.send(Request { shard, conversation, actor, command, respond });
        async move { answered.await.ok() }
    }

    /// Sends a command to the owner of its conversation, at once. The future resolves with the
    /// answer, for as long as it takes; requests to one shard arrive in the order of these calls.
    pub fn ask(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
    ) -> impl Future<Output = Result<Answer, Refusal>> + Send + use<> {
        let answered = self.ask_in(conversation.shard, conversation, actor, command);
        async move {
            match answered.await {
                Some(Response::Answered(answer)) => answer,
                Some(Response::Moved(_)) => Err(Refusal::new(
                    wire::ErrorCode::HomeUnavailable,
                    "the conversation is in another shard",
                )),
                // The core stops.
                None => std::future::pending().await,
            }
        }
    }
}

type Make = Arc<dyn Fn() -> Box<dyn Consumer> + Send + Sync>;

/// The consumers of a core. Each owner task runs all of them.
#[derive(Clone, Default)]
pub struct Consumers {
    makes: Vec<Make>,
}

impl Consumers {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds one. `make` is called for each shard and term, and after each failure.
    #[must_use]
    pub fn with<C: Consumer + 'static>(
        mut self,
        make: impl Fn() -> C + Send + Sync + 'static,
    ) -> Self {
        self.makes.push(Arc::new(move || Box::new(make())));
        self
    }

    /// These and the others.
    #[must_use]
    pub fn and(mut self, others: Self) -> Self {
        self.makes.extend(others.makes);
        self
    }

    /// Each one alone, with its name.
    pub fn each(&self) -> impl Iterator<Item = (&'static str, Self)> {
        self.makes.iter().map(|make| (make().name(), Self { makes: vec![make.clone()] }))
    }

    /// The names of their cursors.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.makes.iter().map(|make| make().name())
    }
}
