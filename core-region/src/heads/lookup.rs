//! Collects the heads for an inbox from the cores of this region, each of which knows only those of
//! its own origins. A head that a core does not report in time is unknown.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use conversation::known_heads::Tick;
use futures_util::future::{join_all, try_join_all};
use mesh::Channel;
use store::StoreError;
use tokio::time::{Instant, timeout};
use wire::stream::{Announcement, CurrentHead, Purpose, StoredHead, ToReplica};
use wire::{ConversationId, Durability, NodeId, RegionId, ShardId};

use super::Heads;

/// Maximum number of conversations in one request.
pub(crate) const LOOKUPS_MAX: usize = 1_024;
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of times that are read concurrently.
const TIMES_PER_READ: usize = 128;
/// After this time, the search continues with whole lines, which may not need the owner's region.
const TIMES_TIMEOUT: Duration = Duration::from_secs(1);

/// The heads that one query has looked up.
pub(crate) struct Lookup {
    pub(super) heads: Heads,
    /// Each with the time until which its rows may still arrive.
    found: HashMap<ConversationId, (CurrentHead, Instant)>,
    replicas: BTreeMap<NodeId, Replica>,
}

enum Replica {
    Local(Responder),
    /// Has no channel before the first request.
    Remote(Option<Box<Channel>>),
    Failed,
}

/// Serves the requests of one [`Lookup`].
pub(crate) struct Responder {
    heads: Heads,
    /// The time of the first request, which precedes every read of that query.
    started: Option<Tick>,
}

impl Lookup {
    pub(crate) fn new(heads: &Heads) -> Self {
        Self { heads: heads.clone(), found: HashMap::new(), replicas: BTreeMap::new() }
    }

    /// Returns the `ver` of a conversation's last change and of its preview, and the time until which
    /// their rows may still arrive.
    pub(super) fn vers(&self, id: &ConversationId) -> Option<((u64, u64), Instant)> {
        let (head, arrival) = self.found.get(id)?;
        Some((head.vers?, *arrival))
    }

    pub(crate) fn last_message_ms(&self, id: &ConversationId) -> Option<u64> {
        self.found.get(id)?.0.last_message_ms
    }

    /// Looks up the conversations that this query has not looked up yet.
    pub(crate) async fn add(&mut self, ids: &[ConversationId]) {
        let ids = ids.iter().copied().filter(|id| !self.found.contains_key(id)).collect();
        self.request(ids, false).await;
    }

    /// Makes the replicas read the times that are unknown, which announcements then keep current.
    /// Returns whether all reads succeeded.
    pub(crate) async fn read_times(&mut self, mut ids: Vec<ConversationId>) -> bool {
        ids.retain(|id| self.last_message_ms(id).is_none());
        self.request(ids, true).await
    }

    /// Passes heads that this query has read at their quorum to their replicas.
    pub(super) async fn report(&mut self, heads: Vec<StoredHead>) {
        for (core, heads) in self.by_replica(heads, |head| head.conversation) {
            match self.replicas.get_mut(&core) {
                Some(Replica::Local(responder)) => responder.learn(&heads),
                Some(Replica::Remote(Some(channel))) => {
                    let send = channel.send(ToReplica::Learn { heads }.to_bytes());
                    // Otherwise the next query reads them again.
                    _ = timeout(RESPONSE_TIMEOUT, send).await;
                }
                Some(Replica::Remote(None) | Replica::Failed) | None => {}
            }
        }
    }

    fn by_replica<T>(
        &self,
        items: Vec<T>,
        id_of: impl Fn(&T) -> ConversationId,
    ) -> BTreeMap<NodeId, Vec<T>> {
        let (state, mut groups) = (self.heads.shared.state.lock(), BTreeMap::<_, Vec<_>>::new());
        for item in items {
            if let Some(core) = state.replicas.get(&id_of(&item).shard) {
                groups.entry(core.clone()).or_default().push(item);
            }
        }
        groups
    }

    async fn request(&mut self, ids: Vec<ConversationId>, reads_times: bool) -> bool {
        let (mut groups, heads) = (self.by_replica(ids, |id| *id), &self.heads);
        for core in groups.keys() {
            self.replicas.entry(core.clone()).or_insert_with(|| {
                if core == heads.shared.mesh.node() {
                    Replica::Local(Responder::new(heads))
                } else if heads.shared.state.lock().heard.contains_key(core) {
                    Replica::Remote(None)
                } else {
                    // Every query would wait for a silent core until gossip declares it dead.
                    Replica::Failed
                }
            });
        }
        let mut requests = Vec::new();
        for (core, replica) in &mut self.replicas {
            let Some(ids) = groups.remove(core) else { continue };
            requests.push(async move {
                let (mut found, mut has_failed) = (Vec::new(), false);
                for ids in ids.chunks(if reads_times { TIMES_PER_READ } else { LOOKUPS_MAX }) {
                    let response = replica.request(heads, core, ids, reads_times).await;
                    let (heads, is_failure) = response.unwrap_or((Vec::new(), true));
                    found.extend(ids.iter().copied().zip(heads));
                    has_failed = is_failure;
                    if has_failed {
                        break;
                    }
                }
                (found, Instant::now(), has_failed)
            });
        }
        let mut has_succeeded = true;
        for (found, received, has_failed) in join_all(requests).await {
            has_succeeded &= !has_failed;
            for (id, head) in found {
                self.found.insert(id, (head, received + Duration::from_millis(head.arriving_ms)));
            }
        }
        has_succeeded
    }
}

impl Replica {
    /// Returns the heads, and whether a time could not be read. If this is cancelled or fails, no
    /// further request is sent, because it could receive this one's response.
    async fn request(
        &mut self,
        heads: &Heads,
        core: &NodeId,
        ids: &[ConversationId],
        reads_times: bool,
    ) -> Option<(Vec<CurrentHead>, bool)> {
        if let Self::Local(responder) = self {
            return Some(responder.look_up(ids, reads_times).await);
        }
        let Self::Remote(channel) = std::mem::replace(self, Self::Failed) else { return None };
        let exchange = async {
            let mut channel = match channel {
                Some(channel) => channel,
                None => Box::new(heads.shared.mesh.open(core, Purpose::Replica).await.ok()?),
            };
            let request = ToReplica::LookUp { conversations: ids.to_vec(), reads_times };
            channel.send(request.to_bytes()).await.ok()?;
            let response = Announcement::from_bytes(&channel.recv().await.ok()??).ok()?;
            let Announcement::Heads { heads, has_failed } = response else { return None };
            *self = Self::Remote(Some(channel));
            Some((heads, has_failed))
        };
        let limit = if reads_times { TIMES_TIMEOUT + RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT };
        timeout(limit, Box::pin(exchange)).await.ok()?
    }
}

impl Responder {
    pub(crate) fn new(heads: &Heads) -> Self {
        Self { heads: heads.clone(), started: None }
    }

    /// Returns the heads, and whether a time could not be read.
    pub(crate) async fn look_up(
        &mut self,
        ids: &[ConversationId],
        reads_times: bool,
    ) -> (Vec<CurrentHead>, bool) {
        let heads = &self.heads;
        if self.started.is_none() {
            heads.wait_for_batches(None).await;
            self.started = Some(heads.now());
        }
        let mut has_failed = false;
        if reads_times {
            let reads: Vec<_> = ids.iter().map(|id| heads.learn_time(*id)).collect();
            has_failed = !matches!(timeout(TIMES_TIMEOUT, try_join_all(reads)).await, Ok(Ok(_)));
            // The embedded store reads without yielding, which would delay the lease renewals.
            tokio::task::yield_now().await;
        }
        let (state, mut covered) = (heads.shared.state.lock(), BTreeMap::new());
        let mut is_covered = |shard| {
            *covered.entry(shard).or_insert_with(|| heads.shared.is_covered(&state, &shard))
        };
        let current = ids.iter().map(|id| {
            let head = state.known.get(id).filter(|head| is_covered(head.shard));
            let time = state.known.last_message_ms(id).filter(|(_, shard)| is_covered(*shard));
            CurrentHead {
                vers: head.and_then(|head| Some((head.ver, head.preview_ver?))),
                last_message_ms: time.map(|(ts_ms, _)| ts_ms),
                arriving_ms: head.map_or(0, |head| heads.arriving_ms(&head)),
            }
        });
        (current.collect(), has_failed)
    }

    pub(crate) fn learn(&self, heads: &[StoredHead]) {
        let Some(started) = self.started else { return };
        for &StoredHead { conversation, shard, vers: (ver, preview_ver) } in heads {
            self.heads.learn((conversation, shard), (ver, Some(preview_ver)), started);
        }
    }
}

impl Heads {
    async fn learn_time(&self, id: ConversationId) -> Result<(), StoreError> {
        let started = self.now();
        let mut shard = id.shard;
        // The second read follows a move.
        for _ in 0..2 {
            let Some(region) = self.serving_region(&id, &shard) else { break };
            let loaded = self.shared.store.at(region).last_activity(id).await?;
            let location = loaded.location(id);
            shard = location.placement.shard;
            // The rows of a single-region shard are current only in the region that serves it.
            let is_current = shard.durability == Durability::MultiRegion
                || self.serving_region(&id, &shard) == Some(region);
            if location.arrived && is_current {
                let ts_ms = loaded.last_message.map_or(0, |last| last.ts_ms);
                self.shared.state.lock().known.learn_time(id, shard, ts_ms, started);
                break;
            }
        }
        Ok(())
    }

    fn serving_region(&self, id: &ConversationId, shard: &ShardId) -> Option<RegionId> {
        let region = self.shared.state.lock().known.source(shard)?.region;
        self.covers(id, shard).then_some(region)
    }
}
