//! A user's first sign-in. If the tenant has a directory, it fills their display name and adds them to
//! the `auto_join` groups. Then it is recorded in their stream, which makes them known and lists them.
//!
//! Every step is idempotent and the record is the last, so any edge completes an interrupted
//! sign-in. The work runs in the background, and a returning user costs each edge one read.

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use auth::{Claims, TokenKind};
use futures_util::future::{join, join_all};
use limits::{Capacity, FairSemaphore, Pool};
use lru::LruCache;
use parking_lot::Mutex;
use shard_client::parts;
use tasks::Backoff;
use telemetry::queue;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::directory::Catalog;
use wire::limits::AUTO_JOIN_GROUPS;
use wire::{ConversationId, Era, TenantId, UserId};

use crate::auth::actor_of;
use crate::delivery::dispatcher::Dispatcher;
use crate::own_membership::{self, Membership};
use crate::problem::internal;
use crate::route::Route;

/// An evicted user costs another read.
const SEEN_MAX: NonZeroUsize = NonZeroUsize::new(131_072).expect("the value is non-zero");
/// The sign-ins in progress. Beyond these, a later request of the user starts theirs.
const PENDING: Capacity = Capacity::new(131_072).per_tenant(65_536).per_user(2);
/// Limits the concurrent writes of records, so that they do not compete with a connection storm.
const RECORDS_AT_ONCE: usize = 128;
/// Requests wait for a sign-in at most until this long after its start.
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct SignIns {
    route: Arc<Route<Dispatcher>>,
    /// Keyed by a hash, so that an edge outside the zone retains no user IDs.
    seen: Mutex<LruCache<u64, Seen>>,
    hasher: RandomState,
    pending: Pool<TenantId, UserId>,
    records: FairSemaphore<TenantId, ()>,
}

/// A sign-in that this edge has started.
struct Seen {
    /// A restore may have lost the sign-ins of an earlier era.
    era: Era,
    has_name: bool,
    /// Cancelled when the user's name and inbox are up to date. Absent after that.
    settling: Option<CancellationToken>,
    deadline: Instant,
}

impl SignIns {
    pub(crate) fn new(route: &Arc<Route<Dispatcher>>) -> Arc<Self> {
        Arc::new(Self {
            route: route.clone(),
            seen: Mutex::new(LruCache::sparse(SEEN_MAX)),
            hasher: RandomState::new(),
            pending: queue::pool("edge_sign_ins", Pool::reserving(PENDING)),
            records: FairSemaphore::new(RECORDS_AT_ONCE),
        })
    }

    /// Starts the sign-in of an authenticated user, unless this edge has already seen them.
    pub(crate) async fn observe(self: &Arc<Self>, claims: &Claims) {
        let world = &self.route.env.world;
        // The request for a stream token has already been observed.
        if claims.kind != TokenKind::Identity || claims.user.is_program() {
            return;
        }
        self.start(claims);
        // In a zone of one region this wait is short, and sets the name before the first message.
        if claims.name.is_some()
            && world
                .zone_of(&claims.tenant)
                .is_some_and(|zone| zone.regions == [self.route.env.node.region])
        {
            Box::pin(self.settled(&actor_of(claims))).await;
        }
    }

    /// Waits until a sign-in in progress has updated the user's name and inbox.
    pub(crate) async fn settled(&self, actor: &Actor) {
        let waiting = self
            .seen
            .lock()
            .peek(&self.key_of(actor))
            .and_then(|seen| Some((seen.settling.clone()?, seen.deadline)));
        if let Some((settling, deadline)) = waiting {
            _ = timeout_at(deadline, settling.cancelled()).await;
        }
    }

    fn key_of(&self, actor: &Actor) -> u64 {
        self.hasher.hash_one((&actor.tenant, &actor.user))
    }

    fn start(self: &Arc<Self>, claims: &Claims) {
        let env = &self.route.env;
        let actor = actor_of(claims);
        let era = env.restore_of(&actor.tenant).unwrap_or_default().era;
        let has_directory = env.world.has_directory(&actor.tenant);
        let has_name = has_directory && claims.name.is_some();
        let mut seen = self.seen.lock();
        let is_known = seen
            .get(&self.key_of(&actor))
            .is_some_and(|it| it.era == era && (it.has_name || !has_name));
        // The layer of services maintains the catalogs of groups.
        if is_known || env.lacks_stored_lists(&actor.tenant) {
            return;
        }
        let Ok(permit) = self.pending.try_acquire(actor.tenant.clone(), actor.user.clone(), 1)
        else {
            return;
        };
        let settling = CancellationToken::new();
        let deadline = Instant::now() + WAIT_MAX;
        seen.put(
            self.key_of(&actor),
            Seen { era, has_name, settling: has_directory.then(|| settling.clone()), deadline },
        );
        drop(seen);
        let sign_ins = self.clone();
        let name = if has_directory { claims.name.clone() } else { None };
        env.tasks.spawn_until_stop("sign-in", async move {
            sign_ins.run(&actor, name.as_deref(), &settling).await;
            drop(permit);
        });
    }

    async fn run(&self, actor: &Actor, name: Option<&str>, settling: &CancellationToken) {
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
        while let Err(refusal) = self.attempt(actor, name, settling).await {
            tracing::debug!(tenant = %actor.tenant, code = %refusal.code, "failed to record a sign-in");
            if !refusal.code.is_retryable() {
                break;
            }
            backoff.pause().await;
        }
        settling.cancel();
        if let Some(seen) = self.seen.lock().peek_mut(&self.key_of(actor)) {
            seen.settling.take_if(|settling| settling.is_cancelled());
        }
    }

    async fn attempt(
        &self,
        actor: &Actor,
        name: Option<&str>,
        settling: &CancellationToken,
    ) -> Result<(), Refusal> {
        let route = &self.route;
        let Some(stream) = route.env.world.user_stream_id(&actor.tenant, &actor.user) else {
            return Ok(());
        };
        let is_first = Box::pin(prepare(route, actor, stream, name)).await?;
        settling.cancel();
        if is_first {
            let _permit = self.records.acquire(actor.tenant.clone(), ()).await;
            Box::pin(route.command(stream, actor.clone(), UserCommand::SignIn)).await?;
        }
        Ok(())
    }
}

/// Ignores a final rejection, such as a ban or a full group, which must not stop the other steps.
fn unless_final(answer: Result<Answer, Refusal>) -> Result<(), Refusal> {
    answer.err().filter(|refusal| refusal.code.is_retryable()).map_or(Ok(()), Err)
}

/// Updates the user's name and inbox, and returns whether the sign-in must still be recorded.
async fn prepare(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    stream: ConversationId,
    name: Option<&str>,
) -> Result<bool, Refusal> {
    let query = Query::Person { user: actor.user.clone() };
    let Answer::Person(person) = route.query(stream, Some(actor.clone()), query).await? else {
        return Err(internal());
    };
    let name = name.filter(|_| person.profile.display_name.is_empty());
    let is_first = person.private.is_some_and(|private| !private.has_signed_in);
    let named = async {
        let Some(name) = name else { return Ok(()) };
        unless_final(
            route.command(stream, actor.clone(), UserCommand::AdoptName(name.into())).await,
        )
    };
    let is_joining = is_first && route.env.world.has_directory(&actor.tenant);
    let joined =
        async { if is_joining { join_groups(route, actor, stream).await } else { Ok(()) } };
    let (named, joined) = join(named, joined).await;
    named.and(joined).map(|()| is_first)
}

async fn join_groups(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    stream: ConversationId,
) -> Result<(), Refusal> {
    let mut joins = Vec::new();
    for root in route.env.world.catalog_ids(&actor.tenant, Catalog::AutoJoin) {
        let query = Query::People { begins: "".into(), limit: AUTO_JOIN_GROUPS, after: None };
        let send = |part| route.query(part, Some(actor.clone()), query.clone());
        let mut groups = parts::search(root, send).await?;
        groups.truncate(AUTO_JOIN_GROUPS.into());
        for (_, key) in groups {
            let id: ConversationId = key.as_str().parse().map_err(|_| internal())?;
            joins.push(join_group(route, actor, stream, id));
        }
    }
    join_all(joins).await.into_iter().collect()
}

async fn join_group(
    route: &Arc<Route<Dispatcher>>,
    actor: &Actor,
    stream: ConversationId,
    id: ConversationId,
) -> Result<(), Refusal> {
    // The user may have left since an interrupted attempt, or been removed before they signed in.
    let query = Query::InboxEntry { candidates: vec![id] };
    if let Answer::InboxEntry { conversation: Some(_), .. } =
        route.query(stream, Some(actor.clone()), query).await?
    {
        return Ok(());
    }
    let command = UserCommand::JoinOpen { is_automatic: true };
    unless_final(own_membership::change(route, id, actor, command, Membership::Joined).await)
}
