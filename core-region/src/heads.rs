//! Lets a core determine, without a cross-region request, whether its region's rows are current.
//!
//! In each region, one core is the [replica](topology::placement::voter) of the conversations whose
//! IDs name a shard, which is their *origin*. It subscribes to their heads at the [`announcer`] of
//! each core that shares a zone with it, itself included. An announcement is sent when a frame is
//! appended, so with multi-region durability it normally arrives everywhere before the
//! acknowledgement is even sent. The rules are in [`conversation::known_heads`].

pub(crate) mod announcer;
mod lines;
pub(crate) mod lookup;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use conversation::known_heads::{KnownHead, KnownHeads, Tick};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lru::LruCache;
use mesh::Mesh;
use parking_lot::Mutex;
use store::{InboxLine, Store};
use tasks::Tasks;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use topology::World;
use topology::placement::{self, LiveNodes};
use wire::stream::{Announcement, Purpose, ToReplica};
use wire::{ConversationId, NodeId, NodeRole, ShardId, UserId};

use self::announcer::Announcer;
use crate::mutants;

/// A subscription that is silent for this long is considered lost. This bounds how stale a local
/// read can be at the start of a partition.
const SILENCE_MAX: Duration = Duration::from_millis(1_500);
/// Delay before a lost subscription is opened again.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The longest time from the announcement of a change until its rows are expected in this region.
const ARRIVAL_MAX: Duration = Duration::from_millis(600);
/// Reads stop waiting for a batch this long after the previous one, or after they have asked for it,
/// because its source may be down.
const BATCH_WAIT_MAX: Duration = announcer::BATCH_INTERVAL.saturating_mul(5);
/// Time between two checks for rows that are expected.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A core's announcer, and the heads that it knows from all announcers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Heads {
    pub(crate) announcer: Announcer,
    shared: Arc<Shared>,
}

struct Shared {
    world: Arc<World>,
    mesh: Mesh,
    store: Arc<dyn Store>,
    local: Arc<dyn Store>,
    started: Instant,
    state: Mutex<State>,
    /// The last lines that badges have found without unread messages.
    read_lines: Mutex<LruCache<(ConversationId, UserId), InboxLine>>,
}

#[derive(Default)]
struct State {
    /// This region's replica for each origin.
    replicas: HashMap<ShardId, NodeId>,
    /// The origins of this core. All runs in `known` began after it last changed.
    origins: BTreeSet<ShardId>,
    known: KnownHeads,
    /// When the last frame of each open subscription arrived.
    heard: BTreeMap<NodeId, Instant>,
    held: BTreeMap<NodeId, HeldBatch>,
}

/// The announcements that a busy source is holding back.
struct HeldBatch {
    /// `None` until a read asks for paused announcements.
    deadline: Option<Instant>,
    /// Makes the subscription ask for them. `None` if they are not paused.
    resume: Option<Arc<Notify>>,
    /// Dropped when they have arrived.
    pending: watch::Sender<()>,
}

impl HeldBatch {
    fn new(resume: Option<Arc<Notify>>) -> Self {
        let deadline = resume.is_none().then(|| Instant::now() + BATCH_WAIT_MAX);
        Self { deadline, resume, pending: watch::Sender::new(()) }
    }

    fn is_paused(&self) -> bool {
        self.resume.is_some()
    }

    /// Asks for the batch if necessary. The future returns whether it arrived in time.
    fn request(&mut self) -> impl Future<Output = bool> + use<> {
        let deadline = *self.deadline.get_or_insert_with(|| {
            self.resume.iter().for_each(|it| it.notify_one());
            Instant::now() + BATCH_WAIT_MAX
        });
        let mut pending = self.pending.subscribe();
        async move { tokio::time::timeout_at(deadline, pending.changed()).await.is_ok() }
    }
}

impl Heads {
    pub(crate) fn start(
        world: Arc<World>,
        mesh: Mesh,
        store: Arc<dyn Store>,
        tasks: &Tasks,
    ) -> Self {
        let (local, started, state) = (store.local(), Instant::now(), Mutex::default());
        let read_lines = Mutex::new(LruCache::sparse(lines::CACHED_LINES_MAX));
        let shared = Arc::new(Shared { world, mesh, store, local, started, state, read_lines });
        tasks.spawn_until_stop("heads", subscribe_to_all(shared.clone()));
        Self { announcer: Announcer::new(), shared }
    }

    /// Waits for the held announcements that a read of this conversation may depend on. Afterwards,
    /// the heads are as current as if every frame had been announced at once.
    /// `shard` is where the conversation is expected if its head is unknown.
    pub(crate) async fn catch_up(&self, id: &ConversationId, shard: ShardId) {
        let shard = self.shared.state.lock().known.get(id).map_or(shard, |head| head.shard);
        self.wait_for_batches(Some(shard)).await;
    }

    async fn wait_for_batches(&self, shard: Option<ShardId>) {
        let batches: Vec<_> = {
            let State { known, held, .. } = &mut *self.shared.state.lock();
            let owner = shard.as_ref().and_then(|shard| known.source(shard));
            // A paused source may have become the owner without this core's knowledge.
            held.iter_mut()
                .filter(|(source, batch)| batch.is_paused() || owner.is_none_or(|it| it == *source))
                .map(|(source, batch)| (source.clone(), batch.is_paused(), batch.request()))
                .collect()
        };
        for (source, is_paused, has_arrived) in batches {
            if !has_arrived.await && is_paused {
                // Its heads are too old for a read.
                self.shared.state.lock().heard.remove(&source);
            }
        }
    }

    /// Returns the head of a conversation, if it is known.
    pub(crate) fn get(&self, id: &ConversationId) -> Option<KnownHead> {
        let state = self.shared.state.lock();
        state.known.get(id).filter(|head| self.shared.is_covered(&state, &head.shard))
    }

    /// Returns whether the announcements of a conversation in this shard are arriving.
    pub(crate) fn covers(&self, id: &ConversationId, shard: &ShardId) -> bool {
        let state = self.shared.state.lock();
        state.origins.contains(&id.shard) && self.shared.is_covered(&state, shard)
    }

    /// See [`KnownHeads::entries`].
    pub(crate) fn entries(&self) -> usize {
        self.shared.state.lock().known.entries()
    }

    /// See [`KnownHeads::now`].
    pub(crate) fn now(&self) -> Tick {
        self.shared.state.lock().known.now()
    }

    /// See [`KnownHeads::learn`].
    pub(crate) fn learn(
        &self,
        place: (ConversationId, ShardId),
        vers: (u64, Option<u64>),
        started: Tick,
    ) -> Option<Tick> {
        let State { origins, known, .. } = &mut *self.shared.state.lock();
        origins.contains(&place.0.shard).then(|| known.learn(place, vers, started))?
    }

    /// Returns whether the rows of this head may still be on their way to this region.
    pub(crate) fn is_arriving(&self, head: &KnownHead) -> bool {
        self.arriving_ms(head) > 0
    }

    fn arriving_ms(&self, head: &KnownHead) -> u64 {
        let deadline = head.announced_ms.map(|ms| Duration::from_millis(ms) + ARRIVAL_MAX);
        let left = deadline.unwrap_or_default().saturating_sub(self.shared.started.elapsed());
        left.as_millis() as u64
    }

    /// Returns the round-trip time to the most distant node.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.shared.mesh.links().into_iter().filter_map(|link| link.rtt).max().unwrap_or_default()
    }
}

impl Shared {
    /// Requires subscriptions in a majority of the zone's regions. On the smaller side of a
    /// partition, a replaced owner may still be announcing.
    fn is_covered(&self, state: &State, shard: &ShardId) -> bool {
        let Some(zone) = self.world.zone(shard.zone) else { return false };
        let live = || {
            state.heard.iter().filter(|(_, at)| at.elapsed() < SILENCE_MAX).map(|(node, _)| node)
        };
        let reached = zone.active_regions().filter(|it| live().any(|node| node.region == *it));
        state.known.source(shard).is_some_and(|source| live().any(|node| node == source))
            && reached.count() >= zone.majority()
    }

    /// Returns the live cores that share a zone with this one.
    fn sources(&self) -> BTreeSet<NodeId> {
        let me = self.mesh.node();
        let members = self.mesh.membership().borrow().clone();
        let is_source = |node: &&NodeId| {
            node.role == NodeRole::Core
                && self.world.zones_of(me.region).any(|zone| zone.regions.contains(&node.region))
        };
        members.nodes.keys().filter(is_source).chain([me]).cloned().collect()
    }

    /// Places the replicas among this region's live cores. Returns whether this core's origins have
    /// changed, in which case it must subscribe again.
    fn place_replicas(&self) -> bool {
        let me = self.mesh.node();
        let live = LiveNodes::from_view(self.mesh.membership().borrow().draining_flags());
        let mut shards = self.world.all_shards();
        shards.retain(|shard| self.world.zones_of(me.region).any(|zone| zone.id == shard.zone));
        let replica = |shard| placement::voter(&shard, me.region, &live).map(|core| (shard, core));
        let replicas: HashMap<_, _> = shards.into_iter().filter_map(replica).collect();
        let origins = replicas.iter().filter(|(_, core)| *core == me).map(|it| *it.0).collect();
        let mut state = self.state.lock();
        state.replicas = replicas;
        std::mem::replace(&mut state.origins, origins) != state.origins
    }

    /// Records the announcements of one core until the subscription is lost.
    async fn receive(&self, source: &NodeId) -> Option<()> {
        let channel = self.mesh.open(source, Purpose::Replica).await.ok()?;
        let (mut sender, mut receiver) = channel.split();
        let origins = Some(self.state.lock().origins.iter().copied().collect());
        sender.send(ToReplica::Subscribe { origins }.to_bytes()).await.ok()?;
        let resume = Arc::new(Notify::new());
        loop {
            let bytes = tokio::select! {
                biased;
                bytes = tokio::time::timeout(SILENCE_MAX, receiver.recv()) => bytes.ok()?.ok()??,
                () = resume.notified() => {
                    sender.send(ToReplica::Resume.to_bytes()).await.ok()?;
                    continue;
                }
            };
            let announcement = Announcement::from_bytes(&bytes).ok()?;
            let may_serve = |shard: &ShardId| {
                self.world.has_shard(shard)
                    && self.world.zones_of(source.region).any(|zone| zone.id == shard.zone)
            };
            let mut state = self.state.lock();
            match announcement {
                Announcement::Frame { shard, term, mut heads } if may_serve(&shard) => {
                    heads.retain(|head| state.origins.contains(&head.conversation.shard));
                    let now_ms = u64::try_from(self.started.elapsed().as_millis()).ok()?;
                    state.known.on_frame(source, (shard, term), &heads, now_ms);
                }
                Announcement::Terms { mut terms } => {
                    terms.retain(|(shard, _)| may_serve(shard));
                    state.known.on_terms(source, &terms);
                }
                Announcement::Batch { is_holding: true } => {
                    state.held.insert(source.clone(), HeldBatch::new(None));
                }
                Announcement::Paused => {
                    state.held.insert(source.clone(), HeldBatch::new(Some(resume.clone())));
                }
                Announcement::Batch { is_holding: false } => _ = state.held.remove(source),
                Announcement::Unknown(unknown) if unknown.is_skippable() => {}
                Announcement::Frame { .. }
                | Announcement::Heads { .. }
                | Announcement::Unknown(_) => return None,
            }
            state.heard.insert(source.clone(), Instant::now());
        }
    }

    fn forget(&self, source: &NodeId) {
        let mut state = self.state.lock();
        state.heard.remove(source);
        state.held.remove(source);
        state.known.on_terms(source, &[]);
    }
}

/// Keeps one subscription to each source.
async fn subscribe_to_all(shared: Arc<Shared>) {
    let mut membership = shared.mesh.membership();
    shared.place_replicas();
    let (mut subscribed, mut subscriptions) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        if membership.borrow_and_update().has_changed()
            && shared.place_replicas()
            && !mutants::is_active("new-origins-not-subscribed")
        {
            subscriptions.clear();
            std::mem::take(&mut subscribed).iter().for_each(|source| shared.forget(source));
        }
        for source in shared.sources() {
            if subscribed.insert(source.clone()) {
                subscriptions.push(subscribe(shared.clone(), source));
            }
        }
        tokio::select! {
            biased;
            Some(source) = subscriptions.next() => { subscribed.remove(&source); }
            changed = membership.changed() => {
                if changed.is_err() {
                    return;
                }
                membership.mark_changed();
            }
        }
    }
}

async fn subscribe(shared: Arc<Shared>, source: NodeId) -> NodeId {
    shared.receive(&source).await;
    shared.forget(&source);
    tokio::time::sleep(RETRY_DELAY).await;
    source
}
