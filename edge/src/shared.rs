//! What all parts of one edge share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use limits::{ByteRateLimiter, KeyedSemaphore};
use tasks::Tasks;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use topology::World;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, NodeId, TenantId, UserId};

use crate::backfill::flights::Flights;
use crate::gate::addresses::Addresses;
use crate::gate::bots::Bots;
use crate::gate::issuers::Issuers;
use crate::gate::proxies::Proxies;
use crate::gate::spent::SpentTokens;
use crate::gate::storm::Starts;
use crate::gate::suspensions::Suspensions;
use crate::gate::tls::Handshakes;
use crate::memory::Budget;
use crate::options::{EdgeOptions, EdgeUrls, Limits, Origins};
use crate::presence::Presences;
use crate::rates::{Devices, Rates};
use crate::region::Region;
use crate::route::Route;
use crate::session::registry::Registry;
use crate::session::state::TOKEN_WITHDRAWN;
use crate::session::tickets::UsedTickets;
use crate::shedding::Shedding;

/// See the module.
pub(crate) struct Shared {
    pub(crate) node: NodeId,
    pub(crate) region_name: String,
    pub(crate) world: Arc<World>,
    pub(crate) public_url: String,
    /// None: clients come without TLS.
    pub(crate) handshakes: Option<Handshakes>,
    /// Whom it believes when they name a client's address.
    pub(crate) proxies: Proxies,
    /// What comes from each address.
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) issuers: Issuers,
    /// The users whom moderators keep out.
    pub(crate) suspensions: Suspensions,
    /// The chat page.
    pub(crate) web: static_files::Bundle,
    pub(crate) edges: EdgeUrls,
    /// The web pages that may use this edge.
    pub(crate) origins: Origins,
    /// See [`crate::EdgeOptions`].
    pub(crate) dev_login: Option<auth::DevIssuer>,
    pub(crate) limits: Limits,
    pub(crate) route: Arc<Route>,
    pub(crate) sessions: Registry,
    /// The other edges here.
    pub(crate) region: Arc<Region>,
    /// Who is there.
    pub(crate) presences: Arc<Presences>,
    /// How much its users may ask.
    pub(crate) rates: Rates,
    /// Pages of history that several sessions want now.
    pub(crate) pages: Flights,
    /// The memory for pages of history.
    pub(crate) memory: Budget,
    /// When the sessions of a user may handle their next large frame.
    pub(crate) turns: ByteRateLimiter<(TenantId, UserId)>,
    /// How many sessions each user has.
    pub(crate) places: KeyedSemaphore<Devices>,
    /// One permit a session over plain HTTP: it keeps the place of its connection.
    pub(crate) plain: Arc<Semaphore>,
    /// What it leaves undone now.
    pub(crate) shedding: Arc<Shedding>,
    /// Which bots still exist.
    pub(crate) bots: Arc<Bots>,
    /// The sessions between their upgrade and `hello`.
    pub(crate) starts: Arc<Starts>,
    /// The stream tokens that have opened a session, while they last.
    pub(crate) spent: SpentTokens,
    /// The resume tickets that were used.
    pub(crate) used_tickets: UsedTickets,
    /// Numbers sessions.
    pub(crate) sessions_begun: AtomicU64,
    /// No new sessions, and no requests.
    pub(crate) draining: AtomicBool,
    started: Instant,
    /// Everything that this edge has spawned.
    pub(crate) tasks: Tasks,
    /// Of these, the backfills.
    pub(crate) backfills: TaskTracker,
    /// Cancelled when all of it is to end.
    pub(crate) stop: CancellationToken,
}

impl Shared {
    pub(crate) fn new(
        node: NodeId,
        world: Arc<World>,
        edges: EdgeUrls,
        options: EdgeOptions,
        route: Arc<Route>,
        presences: Arc<Presences>,
        tasks: Tasks,
    ) -> Self {
        let EdgeOptions {
            tls,
            proxies,
            public_url,
            verifier,
            fetch,
            web,
            origins,
            dev_login,
            regional,
            limits,
        } = options;
        Self {
            region_name: world.region_name(node.region),
            region: Arc::new(Region::new(&node, &world, &regional)),
            bots: Arc::new(Bots::new(world.clone(), route.mesh.clone())),
            rates: Rates::new(&world),
            turns: ByteRateLimiter::new(std::time::Duration::from_millis(8)),
            places: KeyedSemaphore::default(),
            suspensions: Suspensions::default(),
            spent: SpentTokens::default(),
            pages: Flights::default(),
            used_tickets: UsedTickets::default(),
            memory: Budget::new(limits.page_memory_bytes),
            node,
            world,
            public_url,
            handshakes: tls.map(Handshakes::new),
            proxies,
            addresses: Addresses::new(&limits),
            issuers: Issuers::start(verifier, fetch, tasks.clone()),
            web,
            edges,
            origins,
            dev_login,
            plain: Arc::new(Semaphore::new(limits.http_connections / 2)),
            starts: Starts::new(limits.starting, tokio::time::Instant::now()),
            shedding: route.outboxes.shedding.clone(),
            sessions: Registry::default(),
            presences,
            sessions_begun: AtomicU64::new(0),
            limits,
            route,
            draining: AtomicBool::new(false),
            started: Instant::now(),
            stop: tasks.stopping(),
            tasks,
            backfills: TaskTracker::new(),
        }
    }

    /// Whom this edge believes now.
    pub(crate) fn verifier(&self) -> Arc<auth::Verifier> {
        self.issuers.verifier()
    }

    /// Whenever keys change, closes the sessions whose key or issuer is gone.
    pub(crate) async fn end_withdrawn_sessions(self: Arc<Self>) {
        let mut changes = self.issuers.changes();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            for session in self.sessions.all() {
                // In this order: a session may have just shown a key that is newer than this round.
                let signed_by = session.signed_by();
                if !self.verifier().trusts(signed_by) {
                    session.outbox.close(TOKEN_WITHDRAWN);
                }
            }
        }
    }

    /// Milliseconds on this edge's own clock, never 0.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Tells the other edges which sessions have begun and ended. In a task of its own: whoever
    /// asks may leave, and the news are everybody's.
    pub(crate) async fn tell_news(&self) {
        let (region, (done, told)) = (self.region.clone(), oneshot::channel());
        self.tasks.spawn_until_stop("news", async move {
            region.tell_news().await;
            _ = done.send(());
        });
        _ = told.await;
    }

    /// Whether the edge goes away.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Whether a conversation that a user has named can belong to their tenant. An id that
    /// fails here is never asked of a home.
    ///
    /// # Errors
    /// `not_found`, as for everything that is not in the tenant.
    pub(crate) fn admits(
        &self,
        tenant: &TenantId,
        conversation: &ConversationId,
    ) -> Result<(), Refusal> {
        let zone = self.world.tenancy(tenant).map(|tenant| tenant.zone);
        let fits = zone == Some(conversation.shard.zone)
            && self.world.has_shard(&conversation.shard)
            && conversation.kind.is_chat();
        if fits { Ok(()) } else { Err(Refusal::new(ErrorCode::NotFound, "no such conversation")) }
    }
}
