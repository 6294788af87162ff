//! Replicates single-region shards that are served in other regions. A follower projects their logs
//! locally as the rows arrive, and records the position from which a takeover by this region would
//! resume ([`Mark::Follower`]; the owner writes this progress mark for the serving region). The
//! serving region's own projections may be replicated before the log rows that they derive from, or
//! never. Because a takeover resumes from the mark, it never depends on data that is missing here.
//!
//! One core of the region follows each shard. A row is processed only once this region knows that
//! it was acknowledged (R6). A row that stays missing for a while is fetched from the serving
//! region and written locally, which repairs stores that lose hinted writes. If this region was
//! down for so long that the serving region has trimmed its log, the frames are rebuilt from that
//! region's projections ([`consumer::rebuild`]). A cursor that is past a fork is rewound to the
//! fork.

mod polls;
mod round;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use conversation::consumer::{ConsumeStatus, Consumer};
use conversation::log::{LogFrame, LogFrameError};
use conversation::rebuild::Gap;
use conversation::shard::{Lease, Starts};
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt as _};
use mesh::Mesh;
use store::{Mark, Store, StoreError};
use tasks::Tasks;
use tokio::sync::watch;
use tokio::time::Instant;
use topology::World;
use topology::placement::{self, LiveNodes};
use wire::{Durability, NodeId, Position, RegionId, ShardId, Slot};

use self::round::{PolledMark, Round};
use super::lag::{self, FollowerLag};
use crate::projector::project_frames;
use crate::status::FollowerStatus;
use consumer::log_tail::skip_missed_tick;
use consumer::rebuild::{REBUILD_AFTER, Rebuild};

/// Polling interval for a shard that is caught up.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval for the serving region's committed mark.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A row that is missing for longer than this is fetched from the serving region.
const FETCH_AFTER: Duration = Duration::from_secs(5);
const CONCURRENT_SHARDS_MAX: usize = 8;
const ROWS_PER_READ: usize = 256;
/// Maximum number of pages that one step fetches or projects. Each round of steps waits for the
/// lease reads of all shards, which can take seconds on a busy store. At one page per round, a
/// follower would fall further behind.
const PAGES_PER_STEP: usize = 16;
/// Number of fetched rows that are written together, which lets the store batch them.
const ROWS_PER_WRITE: usize = 64;

/// Returns the slot before which a region that does not serve the shard has its complete log and
/// projections.
pub(crate) async fn follower_slot(
    store: &Arc<dyn Store>,
    shard: ShardId,
    starts: &Starts,
    region: RegionId,
) -> Result<Slot, StoreError> {
    let mark = store.at(region).mark(shard, &Mark::Follower(region)).await?;
    Ok(starts.bound(mark.unwrap_or_default()))
}

/// Returns the slot before which everything is acknowledged, according to the region `region`.
pub(crate) async fn committed_slot(
    store: &Arc<dyn Store>,
    shard: ShardId,
    starts: &Starts,
    region: RegionId,
) -> Result<Slot, StoreError> {
    let mark = store.at(region).mark(shard, &Mark::Committed).await?;
    Ok(starts.bound(mark.unwrap_or_default()))
}

/// A handle to the followers on one core. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Followers {
    followed: watch::Receiver<Followed>,
}

/// The published state of the shards that this core follows.
#[derive(Default)]
struct Followed {
    status: Vec<FollowerStatus>,
    starts: HashMap<ShardId, Starts>,
}

impl Followers {
    pub(crate) fn start(
        node: NodeId,
        world: Arc<World>,
        mesh: Mesh,
        store: Arc<dyn Store>,
        tasks: &Tasks,
    ) -> Self {
        let (followed_tx, followed) = watch::channel(Followed::default());
        tasks.spawn_until_stop(
            "followers",
            follow(FollowerContext { node, world, mesh, store }, followed_tx),
        );
        Self { followed }
    }

    pub(crate) fn status(&self) -> Vec<FollowerStatus> {
        self.followed.borrow().status.clone()
    }

    /// Returns the term starts of a shard as last read, or `None` if this core does not follow it.
    pub(crate) fn starts(&self, shard: &ShardId) -> Option<Starts> {
        self.followed.borrow().starts.get(shard).cloned()
    }
}

struct FollowerContext {
    node: NodeId,
    world: Arc<World>,
    mesh: Mesh,
    store: Arc<dyn Store>,
}

/// The state of the follower of one shard.
struct ShardFollower {
    consumer: Consumer,
    /// The shard's lease as last read. It is read again when an unknown epoch appears.
    lease: Lease,
    status: FollowerStatus,
    /// The committed mark last read from the serving region.
    source_mark: Option<Position>,
    /// The committed mark last read in this region.
    local_mark: Option<Position>,
    read_lease_at: Instant,
    /// The end of the serving region's log at the last successful poll, and the time of that poll.
    last_poll: Option<(Slot, Instant)>,
    /// When the next row was first found to be missing.
    missing_since: Option<Instant>,
    /// The last slot that was fetched from the serving region.
    fetched: Option<Slot>,
    /// The rebuild in progress, and the region whose projections it reads.
    rebuild: Option<(RegionId, Rebuild)>,
}

/// The reason why a follower cannot make progress.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("failed to decode a log row: {0}")]
    Row(#[from] LogFrameError),
}

async fn follow(follow: FollowerContext, followed: watch::Sender<Followed>) {
    let mut followers: HashMap<ShardId, ShardFollower> = HashMap::new();
    let mut lags = BTreeMap::<ShardId, FollowerLag>::new();
    let mut written = round::Written::new();
    let [mut ticks, mut source_ticks] =
        [POLL_INTERVAL, SOURCE_POLL_INTERVAL].map(|period| follow.mesh.timings().interval(period));
    let mut membership = follow.mesh.membership();
    let mut assigned = follow.assigned_shards();
    ticks.tick().await;
    loop {
        if membership.borrow_and_update().has_changed() {
            assigned = follow.assigned_shards();
            followers.retain(|shard, _| assigned.contains(shard));
            lags.retain(|shard, _| assigned.contains(shard));
        }
        let round = Round::new(follow.store.clone(), source_ticks.tick().now_or_never().is_some());
        let steps = assigned.clone().into_iter().map(|shard| {
            let follower = followers.remove(&shard);
            let (follow, round) = (&follow, &round);
            async move { (shard, follow.step(round, shard, follower).await) }
        });
        let steps = stream::iter(steps).buffer_unordered(CONCURRENT_SHARDS_MAX).collect();
        let steps: Vec<_> = lag::publish_during(&lags, steps).await;
        lag::publish_during(&lags, round.finish(follow.node.region, &mut written)).await;
        let mut behind = false;
        for (shard, step) in steps {
            let new = || FollowerLag::new(shard, follow.world.region_name(follow.node.region));
            let lag = lags.entry(shard).or_insert_with(new);
            match step {
                Ok((follower, more)) => {
                    behind |= more;
                    let FollowerStatus { next, committed, serves, .. } = follower.status;
                    let missing = if serves { 0 } else { committed.saturating_sub(next) };
                    lag.observe(Slot(next), missing, follower.last_poll);
                    followers.insert(shard, follower);
                }
                // The follower restarts from its stored progress mark.
                Err(error) => {
                    tracing::debug!(%shard, %error, "failed to follow the shard, retrying")
                }
            }
        }
        lags.values().for_each(FollowerLag::publish);
        let mut status: Vec<_> = followers.values().map(|follower| follower.status).collect();
        status.sort_by_key(|status| status.shard);
        let starts =
            followers.iter().map(|(shard, it)| (*shard, it.lease.starts.clone())).collect();
        followed.send_replace(Followed { status, starts });
        if !behind {
            skip_missed_tick(&mut ticks);
            ticks.tick().await;
        }
    }
}

impl FollowerContext {
    /// Returns the shards that this core should follow, according to its view of the membership.
    fn assigned_shards(&self) -> BTreeSet<ShardId> {
        let live = LiveNodes::from_view(self.mesh.membership().borrow().draining_flags());
        let local_region = self.node.region;
        let shards = self.world.all_shards().into_iter();
        let assigned = shards.filter(|shard| {
            shard.durability == Durability::Region
                && self.world.zone(shard.zone).is_some_and(|zone| {
                    zone.regions.len() > 1 && zone.regions.contains(&local_region)
                })
                && placement::voter(shard, local_region, &live).as_ref() == Some(&self.node)
        });
        assigned.collect()
    }

    /// Processes at most [`PAGES_PER_STEP`] pages. Also returns whether more are available.
    async fn step(
        &self,
        round: &Round,
        shard: ShardId,
        follower: Option<ShardFollower>,
    ) -> Result<(ShardFollower, bool), FollowError> {
        let polls_source = round.polls_sources || follower.is_none();
        let mut follower = match follower {
            Some(follower) => follower,
            None => self.load_follower(shard).await?,
        };
        let local_mark = self.read_local_mark(round, &mut follower).await?;
        let fresh =
            if polls_source { self.read_source_mark(round, &mut follower).await } else { None };
        follower.source_mark = fresh.map(|(mark, _)| mark).or(follower.source_mark);
        let Some(committed) = local_mark.max(follower.source_mark) else {
            return Ok((follower, false));
        };
        if follower.lease.starts.last().is_none_or(|(epoch, _)| epoch < committed.epoch) {
            follower.lease = self.store.lease(shard).await?;
        }
        // A shard that is served in this region is projected by its owner.
        if follower.lease.acting.is_some_and(|acting| acting.region == self.node.region) {
            follower.status = FollowerStatus { serves: true, ..follower.status };
            return Ok((follower, false));
        }
        // The local owner has advanced the progress mark, and may have trimmed the log past our
        // cursor.
        if follower.status.serves {
            return Ok((self.load_follower(shard).await?, true));
        }
        if let Some((source, rebuild)) = follower.rebuild.take()
            && follower.lease.acting.is_some_and(|acting| acting.region == source)
        {
            return self.rebuild(source, rebuild, follower).await;
        }
        for _ in 0..PAGES_PER_STEP {
            let more;
            (follower, more) = self.project_page(round, shard, follower, committed, fresh).await?;
            if !more || follower.rebuild.is_some() {
                return Ok((follower, more));
            }
        }
        Ok((follower, true))
    }

    /// Projects the next page of the log. `fresh` is the committed mark that was just read from the
    /// serving region.
    async fn project_page(
        &self,
        round: &Round,
        shard: ShardId,
        mut follower: ShardFollower,
        committed: Position,
        fresh: Option<PolledMark>,
    ) -> Result<(ShardFollower, bool), FollowError> {
        let mut reader = follower.consumer;
        reader.rewind(&follower.lease.starts);
        let rows = if reader.next_slot() < follower.lease.starts.bound(committed) {
            self.store.read_log(shard, reader.next_slot(), ROWS_PER_READ).await?
        } else {
            Vec::new()
        };
        let taken =
            reader.consume(&rows, rows.len() < ROWS_PER_READ, &follower.lease.starts, committed);
        let frames =
            taken.rows.iter().map(|row| LogFrame::from_row(row)).collect::<Result<Vec<_>, _>>()?;
        let last_ts_ms = frames.last().map(|frame| frame.ts_ms);
        let taken_frames = frames.len();
        if !frames.is_empty() {
            project_frames(&self.store, shard, &frames).await;
        }
        if reader.cursor() != follower.consumer.cursor() {
            self.store
                .write_mark(shard, &Mark::Follower(self.node.region), reader.cursor())
                .await?;
        }
        if let Some((source_mark, polled_ms)) = fresh
            && reader.next_slot() >= follower.lease.starts.bound(source_mark)
        {
            round.set_fresh(shard, polled_ms);
        }
        let more = match taken.status {
            ConsumeStatus::Hole(slot) => {
                self.on_hole(shard, &mut follower, slot, committed).await?
            }
            ConsumeStatus::ReadMore => taken_frames > 0,
            ConsumeStatus::CaughtUp | ConsumeStatus::StaleStarts(_) => {
                follower.missing_since = None;
                false
            }
        };
        follower.consumer = reader;
        let next = reader.next_slot().0;
        let committed = follower.lease.starts.bound(committed).0.max(next);
        follower.status = FollowerStatus {
            shard,
            next,
            committed,
            last_ts_ms: last_ts_ms.or(follower.status.last_ts_ms),
            serves: false,
        };
        Ok((follower, more))
    }

    /// Handles a committed row that is missing in this region. Returns whether to continue without
    /// a delay.
    async fn on_hole(
        &self,
        shard: ShardId,
        follower: &mut ShardFollower,
        slot: Slot,
        committed: Position,
    ) -> Result<bool, FollowError> {
        let since = *follower.missing_since.get_or_insert_with(Instant::now);
        let fetched = since.elapsed() >= FETCH_AFTER
            && self.fetch(shard, &follower.lease, slot, committed).await?;
        if !fetched && since.elapsed() >= FETCH_AFTER + REBUILD_AFTER {
            follower.rebuild = self.begin_rebuild(shard, &follower.lease, slot).await?;
        }
        // A row that was already fetched may take a while to become visible here.
        let is_new = fetched && follower.fetched.replace(slot) != Some(slot);
        Ok(follower.rebuild.is_some() || is_new)
    }

    /// Copies a page of rows, starting at `from`, from the serving region. This is safe because
    /// committed rows are identical in all regions. Returns whether any row was copied.
    async fn fetch(
        &self,
        shard: ShardId,
        lease: &Lease,
        from: Slot,
        committed: Position,
    ) -> Result<bool, FollowError> {
        let Some(source) = lease.acting.map(|acting| acting.region) else { return Ok(false) };
        let rows = self.store.at(source).read_log(shard, from, ROWS_PER_READ).await?;
        let before = from
            .0
            .checked_sub(1)
            .and_then(|slot| lease.starts.owner_of(Slot(slot)))
            .unwrap_or_default();
        let mut reader = Consumer::new(Some(Position { epoch: before, slot: from }));
        let taken = reader.consume(&rows, rows.len() < ROWS_PER_READ, &lease.starts, committed);
        for rows in taken.rows.chunks(ROWS_PER_WRITE) {
            let writes: Vec<_> = rows
                .iter()
                .map(|row| self.store.append(shard, row.at, row.frame.clone()))
                .collect();
            try_join_all(writes).await?;
        }
        metrics::counter!("hearth_follower_fetched_rows_total").increment(taken.rows.len() as u64);
        if !taken.rows.is_empty() {
            tracing::info!(
                %shard,
                from = from.0,
                rows = taken.rows.len(),
                source = source.0,
                "fetched missing log rows"
            );
        }
        Ok(!taken.rows.is_empty())
    }

    /// Starts a rebuild if the serving region has projected the slot `from`.
    async fn begin_rebuild(
        &self,
        shard: ShardId,
        lease: &Lease,
        from: Slot,
    ) -> Result<Option<(RegionId, Rebuild)>, StoreError> {
        let Some(source) = lease.acting.map(|acting| acting.region) else { return Ok(None) };
        let store = self.store.at(source);
        let projected = store.mark(shard, &Mark::Checkpoint).await?.unwrap_or_default();
        let until = lease.starts.bound(projected);
        let gap = Gap { shard, starts: lease.starts.clone(), from, until };
        Ok((from < until).then(|| (source, Rebuild::new(store, gap))))
    }

    /// Projects the next part of a rebuild, and advances the progress mark once the rebuild is
    /// complete. Also returns whether to continue without a delay.
    async fn rebuild(
        &self,
        source: RegionId,
        mut rebuild: Rebuild,
        mut follower: ShardFollower,
    ) -> Result<(ShardFollower, bool), FollowError> {
        let shard = follower.status.shard;
        let mut frames = Vec::new();
        let (mut is_complete, mut has_failed) = (false, false);
        while frames.len() < ROWS_PER_READ && !is_complete && !has_failed {
            match rebuild.next().await {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => is_complete = true,
                // The frames rebuilt so far are kept.
                Err(error) => {
                    tracing::warn!(%shard, %error, "failed to rebuild trimmed log rows, retrying");
                    has_failed = true;
                }
            }
        }
        project_frames(&self.store, shard, &frames).await;
        if is_complete {
            follower.consumer = Consumer::new(Some(rebuild.end()));
            follower.missing_since = None;
            self.store
                .write_mark(shard, &Mark::Follower(self.node.region), follower.consumer.cursor())
                .await?;
        } else {
            follower.rebuild = Some((source, rebuild));
        }
        Ok((follower, !has_failed))
    }

    async fn load_follower(&self, shard: ShardId) -> Result<ShardFollower, StoreError> {
        let cursor: Option<Position> =
            self.store.mark(shard, &Mark::Follower(self.node.region)).await?;
        let lease = self.store.lease(shard).await?;
        let mut consumer = Consumer::new(cursor);
        consumer.rewind(&lease.starts);
        let next = consumer.next_slot().0;
        let status =
            FollowerStatus { shard, next, committed: next, last_ts_ms: None, serves: false };
        Ok(ShardFollower {
            consumer,
            lease,
            status,
            source_mark: None,
            last_poll: None,
            local_mark: None,
            read_lease_at: Instant::now(),
            missing_since: None,
            fetched: None,
            rebuild: None,
        })
    }
}
