//! Routes requests over the mesh to the core that owns a conversation's shard.
//!
//! The owner is computed from the topology and the live nodes, without a lookup. The link to a
//! shard is opened on first use. It keeps unanswered requests and resends them, unchanged and in
//! order, to the next owner.
//!
//! When a conversation moves, its new [home](homes) is cached. Its requests and watches are
//! transferred to the new shard's link atomically, which preserves their order.

mod early_acks;
pub(crate) mod feed;
mod feed_relay;
pub(crate) mod homes;
mod latency;
mod link;
pub(crate) mod replicas;
mod requests;
mod signals;

use std::collections::HashMap;
use std::mem;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use conversation::rights::archive;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use shard_client::OwnerView;
use telemetry::queue;
use telemetry::trace::{Kind, Span, Value};
use tokio::sync::{oneshot, watch};
use wire::change::Home;
use wire::command::{Actor, Answer, Command, MeshCommand, Query, Refusal, TableWrite, UserCommand};
use wire::signal::Signal;
use wire::stream::ToOwner;
use wire::trace::TraceContext;
use wire::{ConversationId, ErrorCode, NodeId, ShardId};

use crate::admission::shedding::Shedding;
use crate::env::Env;
use feed::{Feed, Watches as _};
use homes::Homes;
use latency::Latency;
use link::Link;

/// Delay before a link's task is restarted after a panic.
const LINK_RESTART_BACKOFF: Duration = Duration::from_millis(100);

#[allow(clippy::large_enum_variant, reason = "a box would cost each draft an allocation")]
pub(crate) enum OwnerRequest {
    /// A user's command, with its parent span if it is sampled.
    Command(Actor, UserCommand, Option<TraceContext>),
    /// See [`Command::DryRun`].
    DryRun { actor: Actor, command: UserCommand, is_confirmed: bool },
    /// A write to the table in the user's own stream.
    Write(Actor, TableWrite),
    /// A query on behalf of a user, or of the edge itself.
    Query(Option<Actor>, Query),
}

/// The callback for a response. It is called once, without any lock held, and must not block.
pub(crate) type Reply = Box<dyn FnOnce(Result<Answer, Refusal>) + Send>;

impl OwnerRequest {
    /// Returns the user, or `None` for the edge's own requests.
    fn actor(&self) -> Option<&Actor> {
        match self {
            Self::Command(actor, ..) | Self::Write(actor, _) | Self::DryRun { actor, .. } => {
                Some(actor)
            }
            Self::Query(actor, _) => actor.as_ref(),
        }
    }

    fn frame(self, rid: u64, conversation: ConversationId) -> ToOwner {
        match self {
            Self::Command(actor, command, trace) => {
                ToOwner::Command { rid, actor, conversation, command: command.into(), trace }
            }
            Self::DryRun { actor, command, is_confirmed } => {
                let command = Command::DryRun { command: Box::new(command.into()), is_confirmed };
                ToOwner::Command { rid, actor, conversation, command, trace: None }
            }
            Self::Write(actor, write) => {
                let command = MeshCommand::Write(write).into();
                ToOwner::Command { rid, actor, conversation, command, trace: None }
            }
            Self::Query(actor, query) => ToOwner::Query { rid, actor, conversation, query },
        }
    }
}

pub(crate) struct Route<F: Feed> {
    pub(crate) env: Arc<Env>,
    /// Weak, because the feed owns the route.
    feed: Weak<F>,
    shedding: Arc<Shedding>,
    links: Mutex<HashMap<ShardId, Arc<Link<F>>>>,
    placement: watch::Receiver<Arc<OwnerView>>,
    pub(crate) homes: Arc<Homes>,
    /// Read-locked to use a conversation's link; write-locked to move the conversation to another
    /// link.
    move_lock: RwLock<()>,
}

/// The state of a link, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkStatus {
    /// The shard that the link serves.
    pub shard: ShardId,
    /// The connected core, if any.
    pub owner: Option<NodeId>,
    /// The number of requests that await a response.
    pub pending: usize,
    /// The number of watched conversations.
    pub watched: usize,
}

impl<F: Feed> Route<F> {
    pub(crate) fn new(
        env: Arc<Env>,
        placement: watch::Receiver<Arc<OwnerView>>,
        shedding: Arc<Shedding>,
        feed: Weak<F>,
    ) -> Arc<Self> {
        let (homes, links, move_lock) = Default::default();
        Arc::new(Self { env, feed, shedding, links, placement, homes, move_lock })
    }

    fn lock_shared(&self) -> RwLockReadGuard<'_, ()> {
        self.move_lock.read()
    }

    fn link(self: &Arc<Self>, shard: &ShardId) -> Arc<Link<F>> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(shard) {
            return link.clone();
        }
        let home = self.env.world.serving_home(shard);
        let latency = Latency::new(self.env.world.region_name(home), home == self.env.node.region);
        let capacity = self.env.limits.requests_per_shard;
        let link = Arc::new(Link::<F>::new(*shard, latency, capacity));
        queue::track("edge_shard_requests", &link, move |link| (link.requests().len(), capacity));
        queue::track("edge_signals", &link, |link| link.signals().usage());
        links.insert(*shard, link.clone());
        self.env.tasks.spawn_until_stop("links", keep_running(self.clone(), link.clone()));
        link
    }

    /// Runs `f` on the watches of a conversation's shard, under its lock. Not reentrant.
    pub(crate) fn interest<T>(
        self: &Arc<Self>,
        conversation: &ConversationId,
        f: impl FnOnce(&mut F::Watches) -> T,
    ) -> T {
        let _guard = self.lock_shared();
        self.link(&self.homes.shard_of(conversation)).interest(f)
    }

    /// Handles an owner's notice that a conversation has moved. `rid` is the redirected request, or
    /// `None` if an established watch has ended.
    fn on_moved(
        self: &Arc<Self>,
        link: &Link<F>,
        rid: Option<u64>,
        conversation: ConversationId,
        home: Home,
    ) {
        if self.follow_move(conversation, home) {
            return;
        }
        // Either the move was already known and nothing remains on this link, or the owner's
        // information is older than this edge's.
        match rid {
            Some(rid) if rid % 2 == 0 => link.on_response(rid, Err(unavailable())),
            Some(rid) => link.interest(|interest| interest.postpone(rid)),
            None => link.interest(|interest| interest.rewatch(&conversation)),
        }
    }

    /// Transfers a conversation to the link of its new home. Returns false if `home` is not newer
    /// than the known one.
    fn follow_move(self: &Arc<Self>, conversation: ConversationId, home: Home) -> bool {
        let guard = self.move_lock.write();
        let old = self.link(&self.homes.shard_of(&conversation));
        if !self.homes.update(&self.env.world, conversation, home) {
            return false;
        }
        tracing::debug!(%conversation, shard = %home.shard, n = home.generation, "the conversation has moved");
        metrics::counter!("hearth_edge_conversation_moves_total").increment(1);
        let new = self.link(&home.shard);
        let requests = old.requests().take(&conversation);
        let refused: Vec<_> = {
            let mut queue = new.requests();
            // This stays ahead of the requests, also at a later owner, until they can be served.
            let arrival = OwnerRequest::Query(None, Query::Arrival { generation: home.generation });
            let deadline = Instant::now() + self.env.limits.home_deadline;
            let shed = queue.push(conversation, arrival, Box::new(|_| {}), deadline);
            let requeued = requests.into_iter().filter_map(|request| queue.requeue(request));
            shed.into_iter().chain(requeued).collect()
        };
        if let Some(watched) = old.interest(|interest| interest.take(&conversation)) {
            new.interest(|interest| interest.put(conversation, watched));
        }
        let receipts = old.signals().take_receipts(&conversation);
        new.signals().put_receipts(receipts);
        new.wake();
        drop(guard);
        for reply in refused {
            reply(Err(overloaded()));
        }
        true
    }

    /// Queues a request. `reply` receives the response, or `overloaded` if the queue is full.
    pub(crate) fn submit(
        self: &Arc<Self>,
        conversation: ConversationId,
        mut request: OwnerRequest,
        reply: Reply,
    ) {
        let reply = self.reject_if_forbidden(&conversation, &mut request, reply);
        self.enqueue(conversation, request, reply);
    }

    fn enqueue(
        self: &Arc<Self>,
        conversation: ConversationId,
        mut request: OwnerRequest,
        reply: Reply,
    ) {
        let reply = self.trace(&conversation, &mut request, reply);
        self.locate(conversation, &request);
        let started = Instant::now();
        let deadline = started + self.env.limits.home_deadline;
        let is_message = matches!(
            request,
            OwnerRequest::Command(_, UserCommand::Send(_) | UserCommand::SendAfter { .. }, _)
        );
        let refused = {
            let _guard = self.lock_shared();
            let link = self.link(&self.homes.shard_of(&conversation));
            let reply = if is_message {
                Box::new(link.latency.until_ack(conversation, started, reply))
            } else {
                reply
            };
            let refused = link.requests().push(conversation, request, reply, deadline);
            link.wake();
            refused
        };
        if let Some(reply) = refused {
            reply(Err(overloaded()));
        }
    }

    /// Replaces a command that `users_may` forbids, or a write to a read-only conversation, with a
    /// membership check, so that outsiders get their usual error. MLS commands pass, because a device
    /// must remain removable.
    fn reject_if_forbidden(
        self: &Arc<Self>,
        conversation: &ConversationId,
        request: &mut OwnerRequest,
        reply: Reply,
    ) -> Reply {
        let (OwnerRequest::Command(actor, command, _)
        | OwnerRequest::DryRun { actor, command, .. }) = &*request
        else {
            return reply;
        };
        let is_read_only = self.env.is_read_only(&actor.tenant, conversation);
        let allowed = if is_read_only && !matches!(command, UserCommand::Mls(_)) {
            let message = "the conversation is read-only, because its erasure is pending";
            Err(Refusal::new(ErrorCode::Forbidden, message))
        } else {
            self.env.check_users_may(actor, command)
        };
        let Err(refusal) = allowed else { return reply };
        if !is_read_only && archive::may_be_exempt(conversation, command) {
            // Only the owner knows whether the group is an archive.
            let details =
                OwnerRequest::Query(Some(actor.clone()), Query::Details { members_after: None });
            let (route, id, deletion) =
                (self.clone(), *conversation, mem::replace(request, details));
            return Box::new(move |details| match details {
                Ok(Answer::View { view, .. }) if archive::is_view_of_archive(&view) => {
                    route.enqueue(id, deletion, reply);
                }
                details => reply(Err(details.err().unwrap_or(refusal))),
            });
        }
        let creates =
            matches!(command, UserCommand::CreateGroup { .. } | UserCommand::OpenDirect { .. });
        *request = OwnerRequest::Query(Some(actor.clone()), Query::membership_check());
        Box::new(move |checked| reply(Err(checked.err().filter(|_| !creates).unwrap_or(refusal))))
    }

    /// Starts the `mesh.request` span of a sampled request, and makes it the parent of the owner's
    /// spans. Returns a callback that also ends the span.
    fn trace(
        &self,
        conversation: &ConversationId,
        request: &mut OwnerRequest,
        reply: Reply,
    ) -> Reply {
        let parent = match request {
            OwnerRequest::Command(.., parent) => parent,
            OwnerRequest::DryRun { .. } | OwnerRequest::Write(..) | OwnerRequest::Query(..) => {
                &mut telemetry::trace::current()
            }
        };
        if parent.is_none() {
            return reply;
        }
        let mut span = Span::child_of(*parent, "mesh.request", Kind::Client, &self.env.node);
        span.set("hearth.shard", Value::Shard(self.homes.shard_of(conversation)));
        *parent = span.context();
        Box::new(move |result: Result<Answer, Refusal>| {
            span.set_error(result.as_ref().err().map(|refusal| refusal.code.as_str()));
            drop(span);
            reply(result);
        })
    }

    /// Queues a signal for the owner. A signal alone does not open a stream.
    pub(crate) fn signal(
        self: &Arc<Self>,
        actor: Actor,
        conversation: ConversationId,
        signal: Signal,
    ) {
        let _guard = self.lock_shared();
        let link = self.link(&self.homes.shard_of(&conversation));
        link.signals().push(actor, conversation, signal);
        link.wake();
    }

    /// Like [`Route::signal`], for a receipt of the session with the given number, or of an HTTP request.
    pub(crate) fn receipt(
        self: &Arc<Self>,
        session: Option<u64>,
        actor: &Actor,
        conversation: ConversationId,
        signal: Signal,
    ) {
        let _guard = self.lock_shared();
        let link = self.link(&self.homes.shard_of(&conversation));
        link.signals().push_receipt(session, actor, conversation, signal);
        link.wake();
    }

    /// Sends a command and waits for the response. Not cancel safe: the command may be executed
    /// even if the future is dropped.
    pub(crate) async fn command(
        self: &Arc<Self>,
        conversation: ConversationId,
        actor: Actor,
        command: UserCommand,
    ) -> Result<Answer, Refusal> {
        self.call(conversation, OwnerRequest::Command(actor, command, telemetry::trace::current()))
            .await
    }

    /// Sends a query on behalf of `actor`, or of the edge itself, and waits for the response.
    pub(crate) async fn query(
        self: &Arc<Self>,
        conversation: ConversationId,
        actor: Option<Actor>,
        query: Query,
    ) -> Result<Answer, Refusal> {
        self.call(conversation, OwnerRequest::Query(actor, query)).await
    }

    /// Sends a request and waits for the response.
    pub(crate) async fn call(
        self: &Arc<Self>,
        conversation: ConversationId,
        request: OwnerRequest,
    ) -> Result<Answer, Refusal> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have been cancelled.
        self.submit(conversation, request, Box::new(|result| drop(sender.send(result))));
        receiver.await.unwrap_or_else(|_| {
            Err(Refusal::new(ErrorCode::HomeUnavailable, "this edge is stopping"))
        })
    }

    /// Expires idle watches, retries failed ones, and trims the cache of homes. Called once a
    /// second.
    pub(crate) fn tick(self: &Arc<Self>, linger: std::time::Duration) {
        let now = Instant::now();
        let links: Vec<_> = self.links.lock().values().cloned().collect();
        for link in links {
            link.interest(|interest| interest.tick(now, linger));
        }
        if self.homes.len() > homes::ENTRIES_MAX {
            let _guard = self.move_lock.write();
            self.homes.evict_unwatched(|conversation, shard| {
                self.link(shard).interest(|interest| interest.has(conversation))
            });
        }
    }

    /// Returns the number of links.
    pub(crate) fn len(&self) -> usize {
        self.links.lock().len()
    }

    /// Returns the state of all links, sorted by shard.
    pub(crate) fn status(&self) -> Vec<LinkStatus> {
        let mut status: Vec<_> = self.links.lock().values().map(|link| link.status()).collect();
        status.sort_by_key(|status| status.shard);
        status
    }
}

/// Runs a link's task and restarts it after a panic. Queued requests survive the restart.
async fn keep_running<F: Feed>(route: Arc<Route<F>>, link: Arc<Link<F>>) {
    loop {
        let mesh = route.env.mesh.clone();
        let placement = route.placement.clone();
        let run = link::run(route.clone(), link.clone(), mesh, placement);
        // The task ends only on a panic or at shutdown.
        let _ = route.env.tasks.spawn_until_stop("link", run).await;
        tokio::time::sleep(LINK_RESTART_BACKOFF).await;
        tracing::warn!("the task of a shard link ended, restarting it");
    }
}

/// Returns the error for a request that timed out waiting for its home.
pub(crate) fn unavailable() -> Refusal {
    let refusal = Refusal::new(
        ErrorCode::HomeUnavailable,
        "the conversation's home is not responding; retry later",
    );
    Refusal { retry_after_ms: Some(1_000), ..refusal }
}

fn overloaded() -> Refusal {
    queue::dropped("edge_shard_requests");
    metrics::counter!("hearth_edge_overloaded_total").increment(1);
    let refusal = Refusal::new(
        ErrorCode::Overloaded,
        "too many requests are waiting for this conversation's home",
    );
    Refusal { retry_after_ms: Some(500), ..refusal }
}
