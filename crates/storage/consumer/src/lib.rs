//! Consumers of the committed log of a shard, such as the inbox notifier and the services. A
//! consumer implements [`Consumer`]. Its [`runner`] manages the log position, the bounded window of
//! open frames, the durable cursor, retries and metrics.
//!
//! Frames are delivered at least once, in slot order per shard, so a consumer must make its effects
//! idempotent. A consumer that is slow, fails or panics falls behind, and its lag is exported as a
//! metric. It never delays a commit, because the owner publishes to a ring buffer without waiting.
//! The core does not depend on any particular consumer: the code that starts it passes in a
//! [`Consumers`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod detached;
mod lag;
pub mod log_tail;
mod mark_polls;
mod moved;
mod pages;
mod projected;
pub mod rebuild;
pub mod retry;
pub mod runner;
mod stored_log;

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::future::BoxFuture;
use shard_client::{Request, Response, ShardClient};
use store::{Store, StoreError};
use tokio::sync::OwnedSemaphorePermit;
use wire::command::{Actor, Answer, MeshCommand, Refusal};
use wire::{ConversationId, ShardId, Slot, TenantId, UserId};

pub use mark_polls::with_shared_polls;
pub use moved::or_redirect;
pub use projected::Projected;
pub use stored_log::{TailedFrame, follow};

/// Delay before a command that was rejected with a retryable error is sent again.
const REJECTED_BACKOFF: Duration = Duration::from_secs(1);

/// Processes the committed log of one shard during one term of its owner.
#[boxed_async]
pub trait Consumer: Send {
    /// Returns the name used for the cursor and the metrics. It must never change, because the
    /// cursor is stored under it.
    fn name(&self) -> &'static str;

    /// Returns whether the consumer needs the frames that were trimmed before its first run. If so,
    /// that run [rebuilds](rebuild) the shard's whole history.
    fn needs_history(&self) -> bool {
        true
    }

    /// Returns whether the consumer may pass an unfinished frame by any number of finished ones. The
    /// next owner repeats them all, so their effects must be idempotent.
    fn may_run_ahead(&self) -> bool {
        false
    }

    /// Called once before the first frame, even if no frame follows. Resumes any work that the
    /// consumer tracks outside the log.
    fn begin(&mut self, _context: &ConsumerContext) {}

    /// Processes one committed frame. Frames arrive in slot order, and the next frame is not
    /// delivered until this future completes. Work returned as [`Done::When`] continues
    /// concurrently, for a bounded number of frames.
    ///
    /// # Errors
    /// On error the cursor stays before this frame. The consumer is dropped, and a new instance
    /// receives the frame again after a backoff.
    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError>;

    /// Processes a frame that was [rebuilt](rebuild) because the log no longer has it. Its messages
    /// have their current content instead of the original.
    async fn on_rebuilt_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        self.on_frame(frame, context).await
    }
}

/// When the work for a frame completes. The cursor moves past the frame only after that.
pub enum Done {
    /// The work is already complete.
    Now,
    /// The work is complete when this future resolves. An error fails the frame.
    When(BoxFuture<'static, Result<(), ConsumerError>>),
}

/// The reason why a consumer failed to process a frame.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConsumerError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("{0}")]
    Failed(String),
}

/// Gives a consumer access to the store and to shard owners.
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

    /// Waits until the frame in `slot` is projected. Also returns when the term ends, in which case
    /// the consumer's further progress is discarded.
    pub async fn wait_projected(&self, slot: Slot) {
        let _ = self.projected.clone().wait_for(slot.next()).await;
    }

    /// Returns the ID of a user's stream, or `None` if the tenant is unknown.
    #[must_use]
    pub fn user_stream(&self, tenant: &TenantId, user: &UserId) -> Option<ConversationId> {
        self.shard_client.user_stream(tenant, user)
    }

    /// Sends a command to the owner of the conversation without waiting for the response. `permit`
    /// is held until the response arrives, which bounds the number of such commands in flight.
    pub fn send_and_forget(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
        permit: OwnedSemaphorePermit,
    ) {
        let respond = Box::new(move |response| {
            if let Response::Answered(Err(refusal)) = response {
                tracing::debug!(?refusal, %conversation, "notification rejected, skipping it");
            }
            drop(permit);
        });
        let shard = conversation.shard;
        self.shard_client.send(Request { shard, conversation, actor, command, respond });
    }

    /// Returns the ID of the direct conversation of two users, or `None` if the tenant is unknown.
    #[must_use]
    pub fn direct(&self, tenant: &TenantId, a: &UserId, b: &UserId) -> Option<ConversationId> {
        self.shard_client.direct(tenant, a, b)
    }

    /// Returns the ID of the part of the directory that lists a user, or `None` if the tenant is
    /// unknown.
    #[must_use]
    pub fn directory(&self, tenant: &TenantId, user: &UserId) -> Option<ConversationId> {
        self.shard_client.directory(tenant, user)
    }

    /// Returns the ID of a tenant's table, or `None` if the tenant is unknown.
    #[must_use]
    pub fn table(&self, tenant: &TenantId, name: &str) -> Option<ConversationId> {
        self.shard_client.table(tenant, name)
    }

    /// Like [`ConsumerContext::request`], but follows redirects to the conversation's current shard
    /// or to another part of a table, and retries retryable errors.
    pub async fn request_with_retry(
        &self,
        mut conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
    ) -> Result<Answer, Refusal> {
        let mut shard = conversation.shard;
        loop {
            let (actor, command) = (actor.clone(), command.clone());
            let request = async { self.request_in(shard, conversation, actor, command).await };
            match or_redirect(&self.shard_client, &*self.store, conversation, shard, request).await
            {
                Some(Response::Moved(home)) => shard = home.shard,
                Some(Response::Answered(Ok(Answer::Split(child)))) => conversation = child,
                Some(Response::Answered(Ok(Answer::Direct { conversation: placed, .. }))) => {
                    (conversation, shard) = (placed, placed.shard);
                }
                Some(Response::Answered(Err(refusal))) if refusal.code.is_retryable() => {
                    tokio::time::sleep(REJECTED_BACKOFF).await;
                }
                Some(Response::Answered(answer)) => return answer,
                // The core is stopping.
                None => std::future::pending().await,
            }
        }
    }

    /// Sends a command to the owner of `shard`. Resolves to `None` if the core is stopping.
    fn request_in(
        &self,
        shard: ShardId,
        conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
    ) -> impl Future<Output = Option<Response>> + Send + use<> {
        let (response_tx, response_rx) = tokio::sync::oneshot::channel();
        let respond = Box::new(move |response| {
            // The consumer may have been dropped.
            let _ = response_tx.send(response);
        });
        self.shard_client.send(Request { shard, conversation, actor, command, respond });
        async move { response_rx.await.ok() }
    }

    /// Sends a command to the owner of the conversation immediately. The returned future resolves
    /// to the response and has no timeout. Requests to one shard arrive in call order.
    pub fn request(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: MeshCommand,
    ) -> impl Future<Output = Result<Answer, Refusal>> + Send + use<> {
        let response_rx = self.request_in(conversation.shard, conversation, actor, command);
        async move {
            match response_rx.await {
                Some(Response::Answered(answer)) => answer,
                Some(Response::Moved(_)) => Err(Refusal::new(
                    wire::ErrorCode::HomeUnavailable,
                    "the conversation is in another shard",
                )),
                // The core is stopping.
                None => std::future::pending().await,
            }
        }
    }
}

type ConsumerFactory = Arc<dyn Fn() -> Box<dyn Consumer> + Send + Sync>;

/// The set of consumers of a core. Every owner task runs all of them.
#[derive(Clone, Default)]
pub struct Consumers {
    factories: Vec<ConsumerFactory>,
}

impl Consumers {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a consumer. `factory` is called for each shard and term, and again after each failure.
    #[must_use]
    pub fn with<C: Consumer + 'static>(
        mut self,
        factory: impl Fn() -> C + Send + Sync + 'static,
    ) -> Self {
        self.factories.push(Arc::new(move || Box::new(factory())));
        self
    }

    /// Adds all consumers of `others`.
    #[must_use]
    pub fn and(mut self, others: Self) -> Self {
        self.factories.extend(others.factories);
        self
    }

    /// Splits the set into sets of one consumer, each with its name.
    pub fn split(&self) -> impl Iterator<Item = (&'static str, Self)> {
        self.factories
            .iter()
            .map(|factory| (factory().name(), Self { factories: vec![factory.clone()] }))
    }

    /// Returns the cursor names of all consumers.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.factories.iter().map(|factory| factory().name())
    }
}
