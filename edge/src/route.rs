//! Where a conversation lives, and the way there. From sessions and from HTTP; over the mesh to the
//! core that owns the shard.
//!
//! Nobody is asked for the owner: it follows from the world and from who is alive. One link per
//! shard is opened when it is first needed; it keeps what is not answered and sends it again, in
//! order and unchanged, to whoever owns the shard next.
//!
//! A conversation that has moved is remembered with its new [home](homes); everything of it,
//! requests and interest, goes over to the link of that shard at once, so that nothing passes
//! anything else.

pub(crate) mod feed;
mod feed_relay;
pub(crate) mod homes;
mod latency;
mod link;
pub(crate) mod replicas;
mod requests;
mod signals;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, Weak};
use std::time::{Duration, Instant};

use shard_client::OwnerView;
use tokio::sync::{oneshot, watch};
use wire::change::Home;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::signal::Signal;
use wire::stream::ToOwner;
use wire::{ConversationId, ErrorCode, NodeId, ShardId};

use crate::admission::shedding::Shedding;
use crate::env::Env;
use feed::{Feed, Watches as _};
use homes::Homes;
use link::Link;

/// Pause before a link whose task has panicked runs again.
const LINK_RESTART_BACKOFF: Duration = Duration::from_millis(100);

/// A request.
#[allow(clippy::large_enum_variant, reason = "a box would cost each draft an allocation")]
pub(crate) enum OwnerRequest {
    /// A command of a user.
    Command(Actor, UserCommand),
    /// A question of a user, or of the edge itself.
    Query(Option<Actor>, Query),
}

/// Takes the answer. It is called once, without any lock held, and must not block.
pub(crate) type Reply = Box<dyn FnOnce(Result<Answer, Refusal>) + Send>;

impl OwnerRequest {
    /// In whose name; none: the edge's own.
    fn actor(&self) -> Option<&Actor> {
        match self {
            Self::Command(actor, _) => Some(actor),
            Self::Query(actor, _) => actor.as_ref(),
        }
    }

    fn frame(self, rid: u64, conversation: ConversationId) -> ToOwner {
        match self {
            Self::Command(actor, command) => {
                ToOwner::Command { rid, actor, conversation, command: command.into() }
            }
            Self::Query(actor, query) => ToOwner::Query { rid, actor, conversation, query },
        }
    }
}

/// See the module.
pub(crate) struct Route<F: Feed> {
    pub(crate) env: Arc<Env>,
    /// Weak, because the feed owns the route.
    feed: Weak<F>,
    shedding: Arc<Shedding>,
    links: Mutex<HashMap<ShardId, Arc<Link<F>>>>,
    placement: watch::Receiver<Arc<OwnerView>>,
    pub(crate) homes: Arc<Homes>,
    /// Held, shared, by who works on a conversation where it is; alone, by who takes it to another
    /// link.
    move_lock: RwLock<()>,
}

/// State of a link, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkStatus {
    /// To which shard.
    pub shard: ShardId,
    /// The core at its other end; none while there is none.
    pub owner: Option<NodeId>,
    /// Requests without an answer.
    pub pending: usize,
    /// Conversations watched.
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
        self.move_lock.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn link(self: &Arc<Self>, shard: &ShardId) -> Arc<Link<F>> {
        let mut links = self.links();
        if let Some(link) = links.get(shard) {
            return link.clone();
        }
        let home = self.env.world.region_name(shard.home);
        let link = Arc::new(Link::new(*shard, home, self.env.limits.requests_per_shard));
        links.insert(*shard, link.clone());
        self.env.tasks.spawn_until_stop("links", keep_running(self.clone(), link.clone()));
        link
    }

    fn links(&self) -> std::sync::MutexGuard<'_, HashMap<ShardId, Arc<Link<F>>>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Works on the interest among which a conversation is. Not to be called by `work`.
    pub(crate) fn interest<T>(
        self: &Arc<Self>,
        conversation: &ConversationId,
        work: impl FnOnce(&mut F::Watches) -> T,
    ) -> T {
        let _guard = self.lock_shared();
        self.link(&self.homes.shard_of(conversation)).interest(work)
    }

    /// The owner of a shard says that a conversation is in another. `rid`: what it says so to;
    /// none: a watch has ended.
    fn moved(
        self: &Arc<Self>,
        at: &Link<F>,
        rid: Option<u64>,
        conversation: ConversationId,
        home: Home,
    ) {
        if self.follow_move(conversation, home) {
            return;
        }
        // Told before, and then nothing of it is left there; or by an owner who knows less than
        // this edge.
        match rid {
            Some(rid) if rid % 2 == 0 => at.answered(rid, Err(unavailable())),
            Some(rid) => at.interest(|interest| interest.postpone(rid)),
            None => at.interest(|interest| interest.lagged(&conversation)),
        }
    }

    /// Takes all of a conversation to the link of its new home, if that is news.
    fn follow_move(self: &Arc<Self>, conversation: ConversationId, home: Home) -> bool {
        let guard = self.move_lock.write().unwrap_or_else(PoisonError::into_inner);
        let old = self.link(&self.homes.shard_of(&conversation));
        if !self.homes.learn(&self.env.world, conversation, home) {
            return false;
        }
        tracing::debug!(%conversation, shard = %home.shard, n = home.generation, "the conversation has moved");
        metrics::counter!("hearth_edge_moved_total").increment(1);
        let new = self.link(&home.shard);
        let requests = old.requests().take(&conversation);
        let refused: Vec<_> = {
            let mut taking = new.requests();
            requests.into_iter().filter_map(|request| taking.push_again(request)).collect()
        };
        if let Some(watched) = old.interest(|interest| interest.take(&conversation)) {
            new.interest(|interest| interest.put(conversation, watched));
        }
        let receipts = old.signals().take_receipts(&conversation);
        new.signals().put_receipts(receipts);
        new.wake();
        drop(guard);
        for to in refused {
            to(Err(overloaded()));
        }
        true
    }

    /// Sends a request on its way; what it comes to goes to `to`, which is called also when there
    /// is no room.
    pub(crate) fn submit(
        self: &Arc<Self>,
        conversation: ConversationId,
        request: OwnerRequest,
        to: Reply,
    ) {
        let started = Instant::now();
        let deadline = started + self.env.limits.home_deadline;
        let is_message = matches!(request, OwnerRequest::Command(_, UserCommand::Send(_)));
        let refused = {
            let _guard = self.lock_shared();
            let link = self.link(&self.homes.shard_of(&conversation));
            let to = if is_message { Box::new(link.latency.until_ack(started, to)) } else { to };
            let refused = link.requests().push(conversation, request, to, deadline);
            link.wake();
            refused
        };
        if let Some(to) = refused {
            to(Err(overloaded()));
        }
    }

    /// Passes a signal on with what else goes to the owner. It opens no stream by itself.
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

    /// As [`Route::signal`], of what a session has read or got.
    pub(crate) fn receipt(
        self: &Arc<Self>,
        (session, actor): (u64, &Actor),
        conversation: ConversationId,
        signal: Signal,
    ) {
        let _guard = self.lock_shared();
        let link = self.link(&self.homes.shard_of(&conversation));
        link.signals().push_receipt((session, actor), conversation, signal);
        link.wake();
    }

    /// A command, and its answer. Not cancel safe: a command that was sent may be done whatever
    /// happens to the caller.
    pub(crate) async fn command(
        self: &Arc<Self>,
        conversation: ConversationId,
        actor: Actor,
        command: UserCommand,
    ) -> Result<Answer, Refusal> {
        self.call(conversation, OwnerRequest::Command(actor, command)).await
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

    async fn call(
        self: &Arc<Self>,
        conversation: ConversationId,
        request: OwnerRequest,
    ) -> Result<Answer, Refusal> {
        let (sender, receiver) = oneshot::channel();
        // Perhaps nobody waits any more.
        self.submit(conversation, request, Box::new(|result| drop(sender.send(result))));
        receiver.await.unwrap_or_else(|_| {
            Err(Refusal::new(ErrorCode::HomeUnavailable, "this edge is stopping"))
        })
    }

    /// Once a second: what was given up, and what is tried again.
    pub(crate) fn tick(self: &Arc<Self>, linger: std::time::Duration) {
        let now = Instant::now();
        let links: Vec<_> = self.links().values().cloned().collect();
        for link in links {
            link.interest(|interest| interest.tick(now, linger));
        }
        if self.homes.len() > homes::KEPT_MAX {
            let _guard = self.move_lock.write().unwrap_or_else(PoisonError::into_inner);
            self.homes.evict_expired(|conversation, shard| {
                self.link(shard).interest(|interest| interest.has(conversation))
            });
        }
    }

    /// How many links there are.
    pub(crate) fn len(&self) -> usize {
        self.links().len()
    }

    /// All links.
    pub(crate) fn status(&self) -> Vec<LinkStatus> {
        let mut status: Vec<_> = self.links().values().map(|link| link.status()).collect();
        status.sort_by_key(|status| status.shard);
        status
    }
}

/// Runs a link for ever. A panic of its task is reported; what waits there is served by the next
/// one.
async fn keep_running<F: Feed>(route: Arc<Route<F>>, link: Arc<Link<F>>) {
    loop {
        let (mesh, placement) = (route.env.mesh.clone(), route.placement.clone());
        let run = link::run(route.clone(), link.clone(), mesh, placement);
        // Cut off only by the runtime's own end: the task does not end by itself.
        let _ = route.env.tasks.spawn_until_stop("link", run).await;
        tokio::time::sleep(LINK_RESTART_BACKOFF).await;
        tracing::warn!("the task of a link to a shard owner ended, starting it again");
    }
}

/// For requests whose home did not answer in time.
pub(crate) fn unavailable() -> Refusal {
    let refusal = Refusal::new(
        ErrorCode::HomeUnavailable,
        "the home of the conversation does not answer; try again",
    );
    Refusal { retry_after_ms: Some(1_000), ..refusal }
}

fn overloaded() -> Refusal {
    metrics::counter!("hearth_edge_overloaded_total").increment(1);
    let refusal = Refusal::new(
        ErrorCode::Overloaded,
        "too many requests wait for the home of this conversation",
    );
    Refusal { retry_after_ms: Some(500), ..refusal }
}
