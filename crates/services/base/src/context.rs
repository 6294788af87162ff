//! The node resources that services use.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use boxed_async::boxed_async;
use consumer::TailedFrame;
use conversation::scrub::ZONE_TABLE;
use futures_util::stream::BoxStream;
use lru::LruCache;
use mesh::{Membership, Mesh, WallClock};
use net::Net;
use parking_lot::Mutex;
use shard_client::calls::{self, Body, Response};
use shard_client::table_copy::TableCopy;
use smol_str::SmolStr;
use store::Store;
use tasks::{Backoff, Tasks};
use tokio::sync::watch;
use topology::{MeshId, World};
use wire::change::{Change, Event};
use wire::command::{Actor, Answer, Command, Query, Refusal};
use wire::service::CallHead;
use wire::timeline::Now;
use wire::{
    ConversationId, ConversationKind, Durability, ErrorCode, NodeId, NodeRole, Position, RegionId,
    ShardId, Subject, TenantId, UserId, ZoneId,
};

use crate::cache::Cache;
use crate::call::Reply;
use crate::egress::Egress;
use crate::known_urls::KnownUrls;
use crate::owners::{Owners, REQUEST_TIMEOUT, unavailable};
use crate::table::Table;
use crate::table_index::TableIndex;

/// Maximum number of conversations whose origin is cached.
const ORIGINS_MAX: usize = 65_536;
/// Maximum number of groups whose external id is cached.
const EXTERNAL_IDS_MAX: usize = 16_384;
/// An external id never changes, but it is erased with its group.
const EXTERNAL_ID_TTL: Duration = Duration::from_secs(60);
const ERASURE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const SUSPENSION_LISTS_MAX: NonZeroUsize = NonZeroUsize::new(16).expect("it is not zero");

/// The subject and the end of each suspension, by a hash of its key.
type Suspended = TableCopy<Subject, (Subject, Option<u64>)>;

/// Write access to the [founding record](topology::founding), which is kept outside the store.
#[boxed_async]
pub trait FoundingRecord: Send + Sync + 'static {
    /// Durably allows the removal of a tenant from the world. Idempotent.
    ///
    /// # Errors
    /// Returns the reason why the record could not be written.
    async fn mark_erased(&self, tenant: &TenantId) -> Result<(), String>;
}

/// Arguments of [`ServiceContext::new`]. The fields are described on [`ServiceContext`].
pub struct ServiceContextOptions {
    pub world: Arc<World>,
    pub mesh_id: MeshId,
    pub mesh: Mesh,
    pub store: Arc<dyn Store>,
    pub net: Arc<dyn Net>,
    pub egress: Egress,
    pub dir: PathBuf,
    pub config_dir: PathBuf,
}

/// The resources shared by all services of a node. Cheap to clone.
#[derive(Clone)]
pub struct ServiceContext {
    pub world: Arc<World>,
    /// Storage outside the store is marked with this ID, so that no other mesh uses it.
    pub mesh_id: MeshId,
    /// Absent in the simulator, whose world never loses a tenant.
    pub founding: Option<Arc<dyn FoundingRecord>>,
    pub node: NodeId,
    pub store: Arc<dyn Store>,
    pub net: Arc<dyn Net>,
    /// The services' tasks, which stop when the node stops.
    pub tasks: Tasks,
    pub egress: Egress,
    /// Directory for the services' files. It may not exist yet, and other nodes of the region may
    /// share it.
    pub dir: PathBuf,
    /// Base directory for relative paths in the configuration.
    pub config_dir: PathBuf,
    /// A service issues its secret URLs through this.
    pub known_urls: Arc<KnownUrls>,
    /// Set from the node's start until the erasures that a restored store has lost are repeated.
    pub is_restoring: Arc<AtomicBool>,
    pub(crate) mesh: Mesh,
    /// The store for readers of the logs, which share their polls.
    pub(crate) log_store: Arc<dyn Store>,
    /// The copies of the long lists of suspensions.
    pub(crate) suspended: Arc<Mutex<LruCache<TenantId, Suspended>>>,
    owners: Arc<Owners>,
    table_indexes: Arc<BTreeMap<ZoneId, Arc<TableIndex>>>,
    origins: Arc<Cache<ConversationId, Origin>>,
    external_ids: Arc<Cache<(TenantId, ConversationId), Option<SmolStr>>>,
}

/// The facts of a conversation that never change.
#[derive(Clone)]
struct Origin {
    tenant: TenantId,
    is_created_by_app: bool,
}

impl ServiceContext {
    /// Creates the context. Must be called inside the node's runtime.
    #[must_use]
    pub fn new(options: ServiceContextOptions) -> Self {
        let ServiceContextOptions { world, mesh_id, mesh, store, net, egress, dir, config_dir } =
            options;
        let (node, tasks) = (mesh.node().clone(), Tasks::new("services"));
        let zones = world.zones.iter().map(|zone| (zone.id, zone.active_regions().collect()));
        let log_store = consumer::with_shared_polls(store.clone(), zones.collect(), &tasks);
        let owners =
            Arc::new(Owners::new(world.clone(), mesh.clone(), store.clone(), tasks.clone()));
        let origins = Arc::new(Cache::new(ORIGINS_MAX, Duration::MAX));
        let mut context = Self {
            world,
            mesh_id,
            founding: None,
            node,
            store,
            net,
            tasks,
            egress,
            dir,
            config_dir,
            known_urls: Arc::new(KnownUrls::new(mesh_id)),
            is_restoring: Arc::default(),
            mesh,
            log_store,
            owners,
            table_indexes: Arc::default(),
            suspended: Arc::new(Mutex::new(LruCache::sparse(SUSPENSION_LISTS_MAX))),
            origins,
            external_ids: Arc::new(Cache::new(EXTERNAL_IDS_MAX, EXTERNAL_ID_TTL)),
        };
        let index = |zone| (zone, Arc::new(TableIndex::new(context.zone_table(zone))));
        let indexes = context.world.zones.iter().map(|zone| index(zone.id)).collect();
        context.table_indexes = Arc::new(indexes);
        context
    }

    #[must_use]
    pub fn wall_clock(&self) -> WallClock {
        self.mesh.wall_clock()
    }

    /// Returns the time by which a tenant's periods start and end.
    #[must_use]
    pub fn now(&self, tenant: &TenantId) -> Now {
        let (clock, zone) = (self.wall_clock(), self.world.zone_of(tenant));
        zone.map_or_else(|| Now::at(clock.unix_ms()), |zone| clock.now(zone.id))
    }

    /// Returns the live nodes, as reported by gossip.
    #[must_use]
    pub fn membership(&self) -> watch::Receiver<Arc<Membership>> {
        self.mesh.membership()
    }

    /// Sends a command to the conversation's owner. The command may still be committed if the
    /// future is dropped.
    ///
    /// # Errors
    /// Returns the owner's error, or `home_unavailable` after 10 s, in which case the outcome is
    /// unknown.
    pub async fn command(
        &self,
        conversation: ConversationId,
        actor: Actor,
        command: impl Into<Command>,
    ) -> Result<Answer, Refusal> {
        self.owners.command(conversation, actor, command.into()).await
    }

    /// Sends a query to the conversation's owner. Without an actor, the owner checks neither tenant
    /// nor membership.
    ///
    /// # Errors
    /// Same as [`ServiceContext::command`].
    pub async fn query(
        &self,
        conversation: ConversationId,
        actor: Option<Actor>,
        query: Query,
    ) -> Result<Answer, Refusal> {
        self.owners.query(conversation, actor, query).await
    }

    /// Returns whether a message's sender is known to be erased, in a conversation that the erasure
    /// may have missed because its region was away. A region that is cut off cannot know.
    #[boxed_async]
    pub async fn awaits_erasure(
        &self,
        tenant: &TenantId,
        conversation: ConversationId,
        sender: &UserId,
    ) -> bool {
        let stream = self.world.user_stream_id(tenant, sender);
        let (Durability::Region, Some(stream)) = (conversation.shard.durability, stream) else {
            return false;
        };
        let actor = Actor { tenant: tenant.clone(), user: sender.clone(), device: None };
        let query = self.query(stream, Some(actor), Query::ConversationCount);
        let answer = tokio::time::timeout(ERASURE_CHECK_TIMEOUT, query).await;
        matches!(answer, Ok(Err(Refusal { code: ErrorCode::Erased, .. })))
    }

    /// Calls a service on this node or on another.
    ///
    /// # Errors
    /// See [`calls::call`].
    #[boxed_async]
    pub async fn call(&self, head: CallHead, body: Body) -> Result<Reply, Refusal> {
        let Response { status, headers, body } =
            calls::call(&self.world, &self.mesh, head, body).await?;
        Ok(Reply { status, headers, body })
    }

    /// Returns the regions of a zone in which this node knows no live core.
    #[must_use]
    pub fn regions_away(&self, zone: ZoneId) -> Vec<RegionId> {
        let mut away = self.world.zone(zone).map(|zone| zone.regions.clone()).unwrap_or_default();
        for node in self.mesh.membership().borrow().nodes.keys() {
            away.retain(|region| node.role != NodeRole::Core || node.region != *region);
        }
        away
    }

    /// Returns whether any live node is known to run a service.
    #[must_use]
    pub fn is_offered(&self, service: &str) -> bool {
        calls::is_offered(&self.mesh, service)
    }

    /// Returns whether this node has a link to a node of the region that may run the service.
    #[must_use]
    pub fn can_call(&self, service: &str, region: RegionId) -> bool {
        calls::candidates(&self.mesh, &[region], service).is_some_and(|nodes| !nodes.is_empty())
    }

    /// Like [`ServiceContext::call`], for maintenance work that may take hours.
    #[boxed_async]
    pub async fn call_long(&self, head: CallHead, body: Body) -> Result<Reply, Refusal> {
        let Response { status, headers, body } =
            calls::call_long(&self.world, &self.mesh, head, body).await?;
        Ok(Reply { status, headers, body })
    }

    /// Streams the committed frames of any shard in this region's zones ([`consumer::follow`]). The
    /// stream ends only when the node stops.
    #[must_use]
    pub fn follow(
        &self,
        shard: ShardId,
        from: Option<Position>,
    ) -> BoxStream<'static, TailedFrame> {
        consumer::follow(self.log_store.clone(), shard, from, &self.tasks)
    }

    /// Returns the zone's own table, which belongs to no tenant.
    #[must_use]
    pub fn zone_table(&self, zone: ZoneId) -> Table {
        let id = self.world.zone_table_id(zone);
        Table::new(self.owners.clone(), id, shard_client::system_actor(), ZONE_TABLE).bounded()
    }

    /// Returns the tenant's table with this name. The first write creates it.
    #[must_use]
    pub fn table(&self, tenant: &TenantId, name: &str) -> Table {
        let actor = Actor { tenant: tenant.clone(), ..shard_client::system_actor() };
        let table = Table::new(self.owners.clone(), self.world.table_id(tenant, name), actor, name);
        match self.world.tenancy(tenant) {
            Some(tenancy) => table.with_hook(self.table_index(tenancy.zone).clone()),
            None => table,
        }
    }

    /// Returns the index of the tables that a zone's tenants have written.
    ///
    /// # Panics
    /// If the zone is not in the world.
    #[must_use]
    pub fn table_index(&self, zone: ZoneId) -> &Arc<TableIndex> {
        &self.table_indexes[&zone]
    }

    /// Returns the table of the reports that the media service has not recorded yet, keyed by
    /// `MEDIA_ID/REPORT_ID`. It does not remove a file that is listed here.
    #[must_use]
    pub fn pending_evidence(&self, tenant: &TenantId) -> Table {
        self.table(tenant, "pending-evidence")
    }

    /// Returns the table in a user's own stream. All services share it, each with its own key
    /// prefix.
    #[must_use]
    pub fn user_table(&self, tenant: &TenantId, user: &UserId) -> Table {
        let actor = Actor { tenant: tenant.clone(), user: user.clone(), device: None };
        Table::new(self.owners.clone(), self.world.user_stream_id(tenant, user), actor, "")
    }

    /// Parses a conversation id supplied by a client. Tenant and membership are not verified,
    /// because only the conversation's owner knows them.
    ///
    /// # Errors
    /// `not_found` unless the id is valid for a chat in the tenant's zone.
    pub fn conversation(&self, tenant: &TenantId, text: &str) -> Result<ConversationId, Refusal> {
        let zone = self.world.tenancy(tenant).map(|tenancy| tenancy.zone);
        let id = text.parse::<ConversationId>().ok();
        id.filter(|id| {
            id.kind.is_chat() && Some(id.shard.zone) == zone && self.world.has_shard(&id.shard)
        })
        .ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such conversation"))
    }

    /// Returns the tenant that a change belongs to. Must not be called for `Listed`, `Split`,
    /// `Blocked` or a move, because their conversation may never have been created.
    ///
    /// # Errors
    /// `home_unavailable` if the conversation's rows cannot be read within 10 s.
    pub async fn tenant_of(&self, change: &Change) -> Result<TenantId, Refusal> {
        if let Some(stored) = change.event.stored() {
            return Ok(stored.tenant.clone());
        }
        if let Event::Created(created) = &change.event {
            let tenant = created.tenant.clone();
            let origin = Origin { tenant, is_created_by_app: created.by.is_app() };
            return Ok(self.origins.get(change.conversation, async { Ok(origin) }).await?.tenant);
        }
        self.tenant_of_chat(change.conversation).await
    }

    /// Like [`ServiceContext::tenant_of`], for a conversation that is known to exist.
    #[boxed_async]
    pub async fn tenant_of_chat(&self, id: ConversationId) -> Result<TenantId, Refusal> {
        Ok(self.origin(id).await?.tenant)
    }

    /// Returns whether this is a group that the application's backend has created.
    #[boxed_async]
    pub async fn is_app_group(&self, id: ConversationId) -> Result<bool, Refusal> {
        let Origin { tenant, is_created_by_app } = self.origin(id).await?;
        let is_default = self.world.default_group_id(&tenant) == Some(id);
        Ok(is_created_by_app && id.kind == ConversationKind::Group && !is_default)
    }

    async fn origin(&self, id: ConversationId) -> Result<Origin, Refusal> {
        let load = async {
            // Boxed, because every consumer would otherwise copy this large future for every message.
            let read = Box::pin(self.read_origin(id));
            tokio::time::timeout(REQUEST_TIMEOUT, read).await.map_err(|_| unavailable())
        };
        self.origins.get(id, load).await
    }

    /// Returns a group's external id, or `None` if it has none or does not exist in the tenant.
    #[boxed_async]
    pub async fn external_id(
        &self,
        tenant: &TenantId,
        id: ConversationId,
    ) -> Result<Option<SmolStr>, Refusal> {
        if !id.has_external_id() {
            return Ok(None);
        }
        let load = async {
            let app = Actor::app(tenant.clone());
            // A send may wait for this. Unlike `Listing`, it is never shed and needs no quorum.
            let answer = self.query(id, Some(app), Query::Details { members_after: None }).await?;
            let Answer::View { view, .. } = answer else { return Err(unavailable()) };
            Ok(view.external_id().cloned())
        };
        match self.external_ids.get((tenant.clone(), id), load).await {
            Err(refusal) if refusal.code == ErrorCode::NotFound => Ok(None),
            loaded => loaded,
        }
    }

    /// Polls the store until the conversation's first change is projected.
    async fn read_origin(&self, id: ConversationId) -> Origin {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        loop {
            let rows = self.store.conversation(id).await.ok().flatten().unwrap_or_default();
            let is_created_by_app = rows.facts.as_ref().is_some_and(|facts| facts.by.is_app());
            // A direct conversation can be closed without having been created.
            if let Some(tenant) = rows.facts.map(|it| it.tenant).or(rows.closed.map(|it| it.tenant))
            {
                return Origin { tenant, is_created_by_app };
            }
            backoff.pause().await;
        }
    }
}
