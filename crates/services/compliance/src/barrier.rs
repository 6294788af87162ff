//! Waits until the changes that are acknowledged now can no longer be lost or salvaged.

use std::collections::BTreeSet;
use std::time::Duration;

use conversation::shard::Starts;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use service::{ServiceContext, Unfinished, log_end};
use store::votes::lease_with_opening;
use store::{Mark, StoreError};
use tokio::time::{Instant, sleep};
use wire::command::Refusal;
use wire::{Durability, ErrorCode, Position, RegionId, ShardId, Slot, ZoneId};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(150);
const CONCURRENT_SHARDS_MAX: usize = 64;

/// The reason why background work must be retried later.
#[derive(Clone, Debug)]
pub(crate) struct Blocked {
    /// The regions that are known to be the cause.
    pub(crate) regions: BTreeSet<RegionId>,
    pub(crate) refusal: Refusal,
}

impl Blocked {
    pub(crate) fn by(regions: impl IntoIterator<Item = RegionId>, reason: &str) -> Self {
        let refusal = Refusal::new(ErrorCode::HomeUnavailable, reason);
        Self { regions: regions.into_iter().collect(), refusal }
    }
}

impl From<Refusal> for Blocked {
    fn from(refusal: Refusal) -> Self {
        Self { regions: BTreeSet::new(), refusal }
    }
}

impl From<StoreError> for Blocked {
    fn from(error: StoreError) -> Self {
        Self::by(None, &error.to_string())
    }
}

impl From<Unfinished> for Blocked {
    fn from(Unfinished { regions, refusal }: Unfinished) -> Self {
        Self { regions, refusal }
    }
}

impl From<Blocked> for Refusal {
    fn from(blocked: Blocked) -> Self {
        blocked.refusal
    }
}

/// Fails if a region of the zone has no live core.
pub(crate) fn require_regions(context: &ServiceContext, zone: ZoneId) -> Result<(), Blocked> {
    let away = context.regions_away(zone);
    if away.is_empty() { Ok(()) } else { Err(Blocked::by(away, "a region is unreachable")) }
}

/// Waits until everything that the zone's shards have acknowledged is projected in every region that
/// could take them over, and its notes have reached the user streams. Fails during an open fork.
pub(crate) async fn settled(context: &ServiceContext, zone: ZoneId) -> Result<(), Blocked> {
    require_regions(context, zone)?;
    for_each_shard(context, zone, |shard| wait(context, shard)).await.map(drop)
}

/// Waits until this region can read everything that the zone's shards have acknowledged, except
/// stranded changes. It does not need a region whose shards have been taken over.
pub(crate) async fn projected_here(context: &ServiceContext, zone: ZoneId) -> Result<(), Blocked> {
    let wait = |shard: ShardId| async move {
        let lease = lease_with_opening(&*context.store, shard).await?;
        let Some(acting) = lease.acting.map(|acting| acting.region) else { return Ok(()) };
        let end = log_end(&context.store.at(acting), shard, &lease).await?;
        let here = context.node.region;
        let mark = if shard.durability == Durability::Region && acting != here {
            (here, Mark::Follower(here))
        } else {
            (acting, Mark::Checkpoint)
        };
        wait_for_marks(context, shard, &lease.starts, end, vec![mark]).await
    };
    for_each_shard(context, zone, wait).await.map(drop)
}

/// Returns a position after every acknowledged frame, for each of the zone's shards.
pub(crate) async fn log_ends(
    context: &ServiceContext,
    zone: ZoneId,
) -> Result<Vec<(ShardId, Position)>, Blocked> {
    let read = |shard| async move {
        let lease = lease_with_opening(&*context.store, shard).await?;
        let Some((acting, (epoch, _))) = lease.acting.zip(lease.starts.last()) else {
            return Ok((shard, Position::default()));
        };
        let slot = log_end(&context.store.at(acting.region), shard, &lease).await?;
        Ok((shard, Position { epoch, slot }))
    };
    for_each_shard(context, zone, read).await
}

async fn for_each_shard<T, F: Future<Output = Result<T, Blocked>>>(
    context: &ServiceContext,
    zone: ZoneId,
    run: impl Fn(ShardId) -> F,
) -> Result<Vec<T>, Blocked> {
    let mut shards = context.world.all_shards();
    shards.retain(|shard| shard.zone == zone);
    stream::iter(shards).map(run).buffer_unordered(CONCURRENT_SHARDS_MAX).try_collect().await
}

async fn wait(context: &ServiceContext, shard: ShardId) -> Result<(), Blocked> {
    let lease = lease_with_opening(&*context.store, shard).await?;
    if let Some(fork) = lease.forks.first() {
        return Err(Blocked::by([fork.from], "stranded changes are not salvaged yet"));
    }
    let Some(acting) = lease.acting.map(|acting| acting.region) else { return Ok(()) };
    let end = log_end(&context.store.at(acting), shard, &lease).await?;
    let mut marks = vec![(acting, Mark::Checkpoint), (acting, Mark::Consumer("notes".into()))];
    if let (Durability::Region, Some(zone)) = (shard.durability, context.world.zone(shard.zone)) {
        let followers = zone.regions.iter().filter(|region| **region != acting);
        marks.extend(followers.map(|region| (*region, Mark::Follower(*region))));
    }
    wait_for_marks(context, shard, &lease.starts, end, marks).await
}

async fn wait_for_marks(
    context: &ServiceContext,
    shard: ShardId,
    starts: &Starts,
    end: Slot,
    marks: Vec<(RegionId, Mark)>,
) -> Result<(), Blocked> {
    let deadline = Instant::now() + TIMEOUT;
    for (region, mark) in marks {
        loop {
            let at = context.store.at(region).mark(shard, &mark).await;
            let at = at.map_err(|error| Blocked::by([region], &error.to_string()))?;
            if starts.bound(at.unwrap_or_default()) >= end {
                break;
            }
            if Instant::now() >= deadline {
                return Err(Blocked::by([region], "a region is lagging"));
            }
            sleep(POLL_INTERVAL).await;
            require_term(context, shard, starts).await?;
        }
    }
    require_term(context, shard, starts).await
}

/// Fails if a new term has started, because it may have discarded the end of the log.
async fn require_term(
    context: &ServiceContext,
    shard: ShardId,
    starts: &Starts,
) -> Result<(), Blocked> {
    let is_same = lease_with_opening(&*context.store, shard).await?.starts == *starts;
    if is_same { Ok(()) } else { Err(Blocked::by(None, "a shard has changed its owner")) }
}
