//! A client that resends commands until it receives a response. It has one queue and one stream per
//! shard.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use mesh::{Channel, Mesh, Receiver, Sender};
use parking_lot::Mutex;
use tasks::{Backoff, Tasks};
use tokio::sync::{mpsc, oneshot, watch};
use topology::World;
use wire::change::Home;
use wire::command::{Actor, Answer, MeshCommand, Refusal};
use wire::stream::{FromOwner, StreamEnd, ToOwner};
use wire::{ConversationId, ErrorCode, NodeId, ShardId, TenantId, UserId};

use crate::connect;
use crate::owner_view::OwnerView;
use crate::pending::Pending;

/// Maximum number of outstanding requests on one stream.
const PENDING_MAX: usize = 512;
/// Maximum total size of the outstanding requests on one stream, in bytes.
const PENDING_BYTES_MAX: usize = 1024 * 1024;
/// Number of frames taken from the queue and written to the stream in one batch.
const FRAMES_PER_FLUSH: usize = 256;
/// A stream without requests is closed after this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The stream is abandoned if requests are outstanding and the owner sends nothing for this long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// A command to the owner of a shard.
pub struct Request {
    pub shard: ShardId,
    pub conversation: ConversationId,
    /// The user, or the [`system_actor`].
    pub actor: Actor,
    pub command: MeshCommand,
    /// Called once with the response, and must not block. A transient error is not reported; the
    /// request is resent instead.
    pub respond: Respond,
}

/// See [`Request::respond`].
type Respond = Box<dyn FnOnce(Response) + Send + Sync>;

/// A request that has no request id yet.
struct Queued {
    conversation: ConversationId,
    frame: Box<dyn FnOnce(u64) -> ToOwner + Send + Sync>,
    respond: Respond,
}

/// The outcome of a request.
#[derive(Debug)]
pub enum Response {
    /// The command was committed or rejected.
    Answered(Result<Answer, Refusal>),
    /// The conversation has moved to another shard.
    Moved(Home),
}

/// Returns the actor for operations that nodes perform on behalf of no user, such as moves.
///
/// # Panics
/// Never panics, because both names are valid.
#[must_use]
pub fn system_actor() -> Actor {
    let tenant = TenantId::new("mesh").expect("valid tenant id");
    Actor { tenant, user: UserId::new("operator").expect("valid user id"), device: None }
}

/// Sends requests to shard owners and resends them after an owner change. Cheap to clone.
#[derive(Clone)]
pub struct ShardClient {
    shared: Arc<Shared>,
}

struct Shared {
    world: Arc<World>,
    mesh: Mesh,
    views: watch::Receiver<Arc<OwnerView>>,
    tasks: Tasks,
    /// Whether a request is resent after a transient error.
    retries: bool,
    /// The channels are unbounded, but each consumer bounds its own outstanding requests.
    queues: Mutex<HashMap<ShardId, mpsc::UnboundedSender<Queued>>>,
}

impl ShardClient {
    /// Creates a client that sends from this node and runs in `tasks`.
    #[must_use]
    pub fn new(world: Arc<World>, mesh: Mesh, tasks: Tasks) -> Self {
        Self::start(world, mesh, tasks, true)
    }

    /// Like [`ShardClient::new`], but returns a transient error as the response instead of
    /// retrying, so that it delays no other request.
    #[must_use]
    pub fn without_retries(world: Arc<World>, mesh: Mesh, tasks: Tasks) -> Self {
        Self::start(world, mesh, tasks, false)
    }

    fn start(world: Arc<World>, mesh: Mesh, tasks: Tasks, retries: bool) -> Self {
        let (follow, views) = OwnerView::follow(mesh.membership(), world.clone());
        tasks.spawn_until_stop("owner-view", follow.run());
        Self {
            shared: Arc::new(Shared {
                world,
                mesh,
                views,
                tasks,
                retries,
                queues: Mutex::default(),
            }),
        }
    }

    /// Returns whether the region has a live core that is not draining.
    #[must_use]
    pub fn has_serving_core(&self, region: wire::RegionId) -> bool {
        self.shared.views.borrow().has_serving_core(region)
    }

    /// Returns the id of a user's own stream, or `None` if the tenant is unknown.
    #[must_use]
    pub fn user_stream(&self, tenant: &TenantId, user: &UserId) -> Option<ConversationId> {
        self.shared.world.user_stream_id(tenant, user)
    }

    /// Returns the id of the direct conversation of two users, or `None` if the tenant is unknown.
    #[must_use]
    pub fn direct(&self, tenant: &TenantId, a: &UserId, b: &UserId) -> Option<ConversationId> {
        self.shared.world.direct_id(tenant, a, b)
    }

    /// Returns the id of the part of the directory that lists a user, or `None` if the tenant is
    /// unknown.
    #[must_use]
    pub fn directory(&self, tenant: &TenantId, user: &UserId) -> Option<ConversationId> {
        self.shared.world.directory_id(tenant, user)
    }

    /// Returns the ID of a tenant's table, or `None` if the tenant is unknown.
    #[must_use]
    pub fn table(&self, tenant: &TenantId, name: &str) -> Option<ConversationId> {
        self.shared.world.table_id(tenant, name)
    }

    /// Sends a command to the owner of a shard and waits for the response, without a timeout.
    /// Dropping the future does not cancel the request.
    pub async fn request(
        &self,
        shard: ShardId,
        conversation: ConversationId,
        command: MeshCommand,
    ) -> Response {
        let (tx, rx) = oneshot::channel();
        let respond = Box::new(move |response| {
            // The caller may have dropped the future.
            let _ = tx.send(response);
        });
        self.send(Request { shard, conversation, actor: system_actor(), command, respond });
        match rx.await {
            Ok(response) => response,
            // The core is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    /// Queues a request for at-least-once delivery. Never blocks.
    pub fn send(&self, request: Request) {
        let Request { shard, conversation, actor, command, respond } = request;
        let frame = move |rid| ToOwner::Command {
            rid,
            actor,
            conversation,
            command: command.into(),
            trace: None,
        };
        self.send_frame(shard, conversation, frame, respond);
    }

    /// Like [`ShardClient::send`], for any command or query. `frame` is called with the request id.
    pub fn send_frame(
        &self,
        shard: ShardId,
        conversation: ConversationId,
        frame: impl FnOnce(u64) -> ToOwner + Send + Sync + 'static,
        respond: Respond,
    ) {
        let request = Queued { conversation, frame: Box::new(frame), respond };
        let mut queues = self.shared.queues.lock();
        let queue = queues.entry(shard).or_insert_with(|| {
            #[expect(
                clippy::disallowed_methods,
                reason = "bounded by the consumers' outstanding requests"
            )]
            let (queue, requests) = mpsc::unbounded_channel();
            let driver = Driver {
                shared: self.shared.clone(),
                shard,
                hint: None,
                pending: Pending::new(PENDING_MAX, PENDING_BYTES_MAX),
                depth: telemetry::queue::depth("shard_client", PENDING_MAX),
            };
            self.shared.tasks.spawn_until_stop("shard-client", driver.run(requests));
            queue
        });
        // The driver only exits when the core shuts down.
        let _ = queue.send(request);
    }
}

/// Sends the requests for one shard and dispatches the responses.
struct Driver {
    shared: Arc<Shared>,
    shard: ShardId,
    /// The owner that the previously contacted node redirected to.
    hint: Option<NodeId>,
    pending: Pending<Respond>,
    depth: telemetry::queue::Depth,
}

/// Why a stream ended.
enum StreamOutcome {
    Idle,
    /// The stream failed. Contains the owner that the peer redirected to, if any.
    Broken(Option<NodeId>),
}

impl Driver {
    async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Queued>) {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
        loop {
            self.depth.set(self.pending.len() + requests.len());
            if self.pending.is_empty() {
                let Some(request) = requests.recv().await else { return };
                self.enqueue(request);
            }
            let Some(channel) = self.open_stream().await else {
                self.hint = None;
                backoff.pause().await;
                continue;
            };
            let mut got_response = false;
            match self.drive(channel, &mut requests, &mut got_response).await {
                StreamOutcome::Idle => {}
                StreamOutcome::Broken(hint) => self.hint = hint,
            }
            if got_response {
                backoff.reset();
            } else {
                backoff.pause().await;
            }
        }
    }

    fn enqueue(&mut self, Queued { conversation, frame, respond }: Queued) {
        let pushed = self.pending.push(conversation, frame, respond, None);
        debug_assert!(pushed.is_ok(), "a request is dequeued only if there is capacity");
    }

    /// Opens a stream to the presumed owner. That node either is the owner or redirects to it:
    /// after a failover, another region serves the shard.
    async fn open_stream(&self) -> Option<Channel> {
        let Shared { mesh, views, .. } = &*self.shared;
        let owner = {
            let view = views.borrow();
            // The hinted node may have died since.
            let is_live = |hint: &&NodeId| *hint == mesh.node() || view.is_alive(hint);
            let hint = self.hint.as_ref().filter(is_live);
            hint.or_else(|| view.owner(&self.shard))?.clone()
        };
        connect::open(mesh, views, &owner, self.shard).await
    }

    /// Sends the outstanding requests, then each new request, and handles the responses.
    async fn drive(
        &mut self,
        channel: Channel,
        requests: &mut mpsc::UnboundedReceiver<Queued>,
        got_response: &mut bool,
    ) -> StreamOutcome {
        let (mut sender, mut receiver) = channel.split();
        self.pending.begin_stream();
        if !self.send_pending(&mut sender).await {
            return StreamOutcome::Broken(None);
        }
        let outcome = loop {
            self.depth.set(self.pending.len() + requests.len());
            let wait = if self.pending.is_empty() { IDLE_TIMEOUT } else { SILENCE_TIMEOUT };
            tokio::select! {
                received = receive(&mut receiver) => match received {
                    Received::Answer(rid, response) => match self.on_response(rid, response) {
                        ResponseOutcome::Answered => *got_response = true,
                        ResponseOutcome::Unsolicited => {}
                        ResponseOutcome::Resend => break StreamOutcome::Broken(None),
                    },
                    Received::Other => {}
                    Received::End(owner) => break StreamOutcome::Broken(owner),
                },
                request = requests.recv(), if !self.pending.is_full() => {
                    let Some(request) = request else { break StreamOutcome::Idle };
                    self.enqueue(request);
                    while !self.pending.is_full() && let Ok(request) = requests.try_recv() {
                        self.enqueue(request);
                    }
                    if !self.send_pending(&mut sender).await {
                        break StreamOutcome::Broken(None);
                    }
                }
                () = tokio::time::sleep(wait) => {
                    let is_idle = self.pending.is_empty();
                    break if is_idle { StreamOutcome::Idle } else { StreamOutcome::Broken(None) };
                }
            }
        };
        // Best effort, since the stream is being abandoned.
        let _ = sender.finish().await;
        outcome
    }

    /// Sends the requests not yet sent on this stream. Returns false if the stream is broken.
    async fn send_pending(&mut self, sender: &mut Sender) -> bool {
        while self.pending.has_unsent() {
            for frame in self.pending.take_unsent(FRAMES_PER_FLUSH) {
                if sender.feed(frame).await.is_err() {
                    return false;
                }
            }
        }
        sender.flush().await.is_ok()
    }

    fn on_response(&mut self, rid: u64, response: Response) -> ResponseOutcome {
        if !self.pending.is_pending(rid) {
            return ResponseOutcome::Unsolicited;
        }
        // A rate limit concerns one conversation and can last for days, so the caller decides.
        if let Response::Answered(Err(refusal)) = &response
            && refusal.code.is_retryable()
            && refusal.code != ErrorCode::RateLimited
            && self.shared.retries
        {
            return ResponseOutcome::Resend;
        }
        // A permanent error also completes the request, so that it does not block later requests.
        match self.pending.complete(rid) {
            Some(respond) => {
                respond(response);
                ResponseOutcome::Answered
            }
            None => ResponseOutcome::Unsolicited,
        }
    }
}

/// The result of handling a response.
enum ResponseOutcome {
    Answered,
    /// No request is waiting for this response.
    Unsolicited,
    /// The response is a transient error. The request is resent on the next stream.
    Resend,
}

/// A frame received from the owner.
enum Received {
    Answer(u64, Response),
    /// A frame that is not a response to this client's requests.
    Other,
    /// The stream has ended, possibly with a redirect to the owner.
    End(Option<NodeId>),
}

/// Receives the next frame. Cancel safe.
async fn receive(receiver: &mut Receiver) -> Received {
    let Ok(Some(bytes)) = receiver.recv().await else { return Received::End(None) };
    match FromOwner::from_bytes(&bytes) {
        Ok(FromOwner::Reply { rid, result }) => Received::Answer(rid, Response::Answered(result)),
        Ok(FromOwner::Moved { rid: Some(rid), placement, .. }) => {
            Received::Answer(rid, Response::Moved(placement))
        }
        Ok(FromOwner::End(StreamEnd::NotOwner { owner })) => Received::End(owner),
        Ok(FromOwner::End(StreamEnd::Stopping | StreamEnd::Unknown(_))) => Received::End(None),
        Ok(
            FromOwner::Moved { rid: None, .. }
            | FromOwner::Feed { .. }
            | FromOwner::Lagged { .. }
            | FromOwner::Provisional { .. }
            | FromOwner::Signal(_)
            | FromOwner::Unsupported { .. }
            | FromOwner::Unknown(_),
        ) => Received::Other,
        Err(error) => {
            tracing::warn!(%error, "malformed frame from a shard owner, reconnecting");
            Received::End(None)
        }
    }
}
