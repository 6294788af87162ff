//! Collects the votes of regions for the owner or claimant of a multi-region shard (rules V1 to V8
//! in `docs/internals/design-rules.md`).
//!
//! A vote is a write followed by a read. A core in the voting region, the *voter*, performs both,
//! so the request crosses between regions only once. Voters only save time: if too few respond,
//! this core accesses the other regions' replicas itself, which takes two round trips. It also
//! does that for a region that is closer than `voter_rtt_min_ms`.

mod link;
mod mark_gate;
mod standby;

use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use conversation::log::LogRow;
use conversation::shard::{Voters, Votes};
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use mesh::Mesh;
use store::Store;
use tasks::{Backoff, Tasks, retry};
use tokio::sync::watch;
use wire::stream::{ToVoter, Vote, VoteRequest};
use wire::trace::TraceContext;
use wire::{RegionId, ShardId, Slot};

use self::link::Link;
pub(crate) use self::standby::Standby;

/// Time after which this core stops relying on voters for a request. It is well above any round
/// trip, because the fallback doubles the load on a store that may be overloaded already.
const VOTER_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(320));

/// The parent spans of a frame's sampled changes, by index in the frame.
pub(crate) type Traces = Vec<(usize, TraceContext)>;

/// The progress of a term's takeover. The term starts to append frames in the first phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Claiming,
    /// The opening has its votes, so the term may commit frames (T4).
    Open,
    /// The lease row describes the term, so it may write progress marks (T6).
    Recorded,
}

/// Requests votes for one term. Dropping it closes its streams.
pub(crate) struct VoteCollector {
    store: Arc<dyn Store>,
    shard: ShardId,
    voters: Voters,
    regions: Vec<Region>,
    phase: watch::Sender<Phase>,
    last_rid: AtomicU64,
}

struct Region {
    id: RegionId,
    store: Arc<dyn Store>,
    /// `None` for the region of this core.
    link: Option<Link>,
}

/// Resolves to `None` if the attempt failed.
type Attempt<'a> = BoxFuture<'a, Option<(RegionId, Vote)>>;

impl VoteCollector {
    pub(crate) fn start(
        mesh: &Mesh,
        store: &Arc<dyn Store>,
        tasks: &Tasks,
        shard: ShardId,
        voters: Voters,
        rtt_min: Duration,
    ) -> Arc<Self> {
        let phase = watch::Sender::new(Phase::Claiming);
        let region = |id| {
            let link = || Link::start(mesh, tasks, shard, voters, id, rtt_min, phase.subscribe());
            let store = store::votes::in_region(&**store, id);
            Region { id, store, link: (id != mesh.node().region).then(link) }
        };
        let regions = voters.regions().map(region).collect();
        Arc::new(Self {
            store: store.clone(),
            shard,
            voters,
            regions,
            phase,
            last_rid: AtomicU64::new(0),
        })
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    /// Waits until the term has reached `phase`. Cancel safe.
    pub(crate) async fn reached(&self, phase: Phase) {
        // `self` owns the sender, so this cannot fail.
        let _ = self.phase.subscribe().wait_for(|current| *current >= phase).await;
    }

    /// Returns whether edges in `region` get provisional acks (V7). Their voter must learn of a
    /// commit before this core does, and readers must find the term in the lease row.
    pub(crate) fn acks_early_in(&self, region: RegionId) -> bool {
        let link = self.regions.iter().find(|it| it.id == region).and_then(|it| it.link.as_ref());
        link.is_some_and(|link| !link.is_near())
            && self.voters.majority() == 2
            && *self.phase.borrow() == Phase::Recorded
    }

    /// Waits for the first voter to connect, and returns whether it is far away.
    pub(crate) async fn is_distant(&self) -> bool {
        let mut links = FuturesUnordered::new();
        links.extend(self.regions.iter().flat_map(|it| &it.link).map(Link::is_distant));
        links.next().await == Some(true)
    }

    /// Returns the store handle for the term, on which progress marks wait for [`Phase::Recorded`].
    pub(crate) fn gated_store(&self) -> Arc<dyn Store> {
        mark_gate::gate(self.store.clone(), self.phase.subscribe())
    }

    /// Returns the responses of a majority of the regions, retrying for as long as it takes. If the
    /// future is dropped, the request may still take effect.
    pub(crate) async fn collect(&self, request: &VoteRequest) -> Votes {
        self.collect_with(request, Traces::new(), |_| ()).await
    }

    /// Like [`VoteCollector::collect`], for a frame of this term. It also sends the voters this
    /// region's vote, and the slot before which everything is `committed` (V4). Neither they nor
    /// the caller learn of any vote before the term is open (T4).
    pub(crate) async fn collect_for_frame(
        &self,
        row: LogRow,
        traces: Traces,
        committed: Slot,
    ) -> Votes {
        let LogRow { at, frame } = row;
        let forward = || {
            let voted = LazyCell::new(|| ToVoter::Voted { at, committed }.to_bytes());
            let links = self.regions.iter().flat_map(|it| &it.link);
            links.filter(|link| !link.is_near()).for_each(|link| link.notify(&voted));
        };
        let is_open = *self.phase.borrow() >= Phase::Open;
        let is_postponed = AtomicBool::new(false);
        let on_local_vote = |vote: &Vote| match (vote.fence <= at.epoch, is_open) {
            (true, true) => forward(),
            (true, false) => is_postponed.store(true, Ordering::Relaxed),
            (false, _) => {}
        };
        let votes =
            self.collect_with(&VoteRequest::Append { at, frame }, traces, on_local_vote).await;
        self.reached(Phase::Open).await;
        if is_postponed.into_inner() {
            forward();
        }
        votes
    }

    async fn collect_with(
        &self,
        request: &VoteRequest,
        traces: Traces,
        on_local_vote: impl Fn(&Vote) + Sync,
    ) -> Votes {
        let rid = self.last_rid.fetch_add(1, Ordering::Relaxed);
        let encode = || ToVoter::Request { rid, request: request.clone(), traces }.to_bytes();
        let bytes = LazyCell::new(encode);
        let mut attempts = FuturesUnordered::<Attempt<'_>>::new();
        for region in &self.regions {
            let direct = store::votes::vote(&*region.store, self.shard, request);
            attempts.push(match &region.link {
                Some(link) if link.is_near() => {
                    direct.map(|vote| Some((region.id, vote.ok()?))).boxed()
                }
                Some(link) => link.call(rid, &bytes).map(|vote| Some((region.id, vote?))).boxed(),
                None => {
                    direct.map(|vote| Some((region.id, vote.ok().inspect(&on_local_vote)?))).boxed()
                }
            });
        }
        let mut votes = Votes::new();
        let through_voters = self.wait_for_majority(&mut attempts, &mut votes);
        if tokio::time::timeout(VOTER_TIMEOUT, through_voters).await != Ok(true) {
            metrics::counter!("hearth_vote_fallbacks_total").increment(1);
            for region in self.regions.iter().filter(|region| !has_voted(&votes, region.id)) {
                let attempt = || store::votes::vote(&*region.store, self.shard, request);
                let vote = retry::forever(BACKOFF, |_| true, attempt);
                attempts.push(vote.map(|vote| Some((region.id, vote.ok()?))).boxed());
            }
            // These attempts never fail, so a majority stays possible.
            self.wait_for_majority(&mut attempts, &mut votes).await;
        }
        votes
    }

    /// Adds responses to `votes`. Returns `false` as soon as too few attempts remain.
    async fn wait_for_majority(
        &self,
        attempts: &mut FuturesUnordered<Attempt<'_>>,
        votes: &mut Votes,
    ) -> bool {
        let needed = self.voters.majority();
        while votes.len() < needed && votes.len() + attempts.len() >= needed {
            let vote = attempts.next().await.flatten();
            votes.extend(vote.filter(|(region, _)| !has_voted(votes, *region)));
        }
        votes.len() >= needed
    }
}

fn has_voted(votes: &Votes, region: RegionId) -> bool {
    votes.iter().any(|(voter, _)| *voter == region)
}
