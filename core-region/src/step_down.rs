//! Makes a core that cannot commit give up its shards until it can again (rules S1 to S5 in
//! `docs/internals/design-rules.md`).
//!
//! Failure detection cannot see such a core, because it still answers its peers. It therefore
//! announces itself as draining, and placement moves its shards. If every core does that, placement
//! is the same as if none did. This only starts takeovers, so safety does not depend on it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::log::LogFrame;
use futures_util::future::{Fuse, FusedFuture as _, FutureExt as _};
use mesh::{Membership, Mesh, NodeState};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use store::{Store, StoreError};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use topology::World;
use topology::placement::{self, LiveNodes};
use wire::limits::LOG_FRAME_BYTES;
use wire::{Durability, Epoch, NodeId, NodeRole, Position, ShardId};

use crate::mutants;
use crate::status::{Progress, Stall, StallCause};

/// The core steps down when a commit has been waiting for this long.
const COMMIT_STALL_MAX: Duration = Duration::from_secs(3);
/// Time for the store's connections to recover after a partition, which they do later than the mesh.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);
/// A probe that takes longer has failed. This is shorter than [`COMMIT_STALL_MAX`], so that a core
/// whose store is uniformly slow does not return.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// A core with more shards than this waits longer for a probe to succeed. Its own takeovers can slow
/// the store down, and stepping down would cause many more.
const MANY_SHARDS: usize = 16;
const MANY_SHARDS_PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long probes must succeed before shards move back.
const HOLD_DOWN: Duration = Duration::from_secs(3);
/// Earlier step-downs are forgotten after this long without a stall.
const HISTORY_KEPT: Duration = Duration::from_secs(60);
/// Bounds the delays that [`History`] doubles, at about three minutes.
const DOUBLINGS_MAX: u32 = 6;

/// The task that makes its core step down and return.
pub(crate) struct StepDown {
    pub(crate) world: Arc<World>,
    pub(crate) mesh: Mesh,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) shards: Vec<Arc<Progress>>,
    /// Notified whenever a shard reports a stall.
    pub(crate) stalls: Arc<Notify>,
    /// The shard whose stall made the core step down.
    pub(crate) stepped_down: watch::Sender<Option<ShardId>>,
}

/// The recent step-downs of this core, which damp further ones.
#[derive(Default)]
struct History {
    /// The number during which the other regions were well. Each makes the core stay away longer.
    alone: u32,
    /// The number during which other regions had trouble too, as when the whole store is overloaded.
    /// Takeovers only add to that load, so these make the core tolerate longer stalls.
    shared: u32,
    last_trouble_at: Option<Instant>,
    /// The membership at that time.
    membership: Arc<Membership>,
    /// Whether a remote core has stopped draining since this one's last return. One that was drained
    /// for maintenance does not, or it comes back as a new incarnation.
    is_trouble_shared: bool,
}

impl History {
    /// Records a stall or a probe. `is_remote` selects the cores whose trouble is independent.
    fn on_trouble(&mut self, membership: Arc<Membership>, is_remote: impl Fn(&NodeId) -> bool) {
        let has_returned = self.membership.nodes.iter().any(|(node, before)| {
            let is_back = |now: &NodeState| !now.draining && now.incarnation == before.incarnation;
            before.draining && is_remote(node) && membership.nodes.get(node).is_some_and(is_back)
        });
        if self.last_trouble_at.is_none_or(|at| at.elapsed() > HISTORY_KEPT) {
            *self = Self::default();
        } else if has_returned {
            self.is_trouble_shared = true;
        }
        self.membership = membership;
        self.last_trouble_at = Some(Instant::now());
    }

    fn on_return(&mut self) {
        if std::mem::take(&mut self.is_trouble_shared) {
            self.shared += 1;
        } else {
            self.alone += 1;
        }
    }

    fn hold_down(&self) -> Duration {
        HOLD_DOWN * 2_u32.pow(self.alone.min(DOUBLINGS_MAX))
    }

    /// Returns whether a stall has lasted long enough to act on it.
    fn is_lasting(&self, stall: Stall) -> bool {
        match self.shared {
            // Other causes are confirmed by a probe, which takes time too.
            0 | 1 => !stall.cause.is_commit() || stall.duration >= COMMIT_STALL_MAX,
            shared => stall.duration >= COMMIT_STALL_MAX * 2_u32.pow(DOUBLINGS_MAX.min(shared - 1)),
        }
    }
}

impl StepDown {
    /// Runs until the core stops.
    pub(crate) async fn run(self) {
        let mut history = History::default();
        loop {
            let (progress, stall) = tokio::select! {
                biased;
                fault = self.wait_for_fault(&mut history) => fault,
                fault = self.wait_for_regional_fault() => fault,
            };
            let (node, shard) = (self.mesh.node(), progress.shard());
            tracing::warn!(%node, %shard, %stall, "writes have stalled, stepping down");
            self.announce(Some(shard));
            self.wait_for_recovery(progress, &mut history).await;
            tracing::warn!(%node, "writes succeed again, returning to service");
            self.announce(None);
            history.on_return();
        }
    }

    fn announce(&self, stalled: Option<ShardId>) {
        self.stepped_down.send_replace(stalled);
        self.mesh.set_stepped_down(stalled.is_some());
    }

    /// Waits for a stalled shard that another core may be able to serve. A stalled commit is
    /// sufficient. Other stalls also have causes that are the same on every core, so they count
    /// only if a probe fails too.
    async fn wait_for_fault<'a>(&'a self, history: &mut History) -> (&'a Progress, Stall) {
        // The time without an alternative does not count, or a region that was cut off would step
        // down as soon as it is back.
        let mut last_without_alternative = HashMap::new();
        let confirm = async |(progress, stall): (&'a Progress, Stall)| {
            let shard = progress.shard();
            if self.is_store_failing(shard).await && self.has_alternative(shard) {
                return Some((progress, stall));
            }
            sleep(PROBE_INTERVAL).await;
            None
        };
        // A commit that stalls meanwhile does not wait for the probe.
        let mut confirmation = std::pin::pin!(Fuse::terminated());
        loop {
            tokio::select! {
                biased;
                Some(fault) = &mut confirmation => return fault,
                () = self.stalls.notified() => {}
            }
            self.record_trouble(history);
            let lasting = self.stalled().filter(|(progress, stall)| {
                let shard = progress.shard();
                if !self.has_alternative(shard) {
                    last_without_alternative.insert(shard, Instant::now());
                }
                history.is_lasting(*stall)
                    && last_without_alternative
                        .get(&shard)
                        .is_none_or(|at| at.elapsed() > RECONNECT_GRACE)
            });
            let worst = lasting.max_by_key(|(_, stall)| stall.cause.is_commit());
            let Some((progress, stall)) =
                worst.filter(|_| !mutants::is_active("stalled-owner-stays"))
            else {
                continue;
            };
            if stall.cause.is_commit() {
                return (progress, stall);
            }
            if confirmation.is_terminated() {
                confirmation.set(confirm((progress, stall)).fuse());
            }
        }
    }

    async fn is_store_failing(&self, shard: ShardId) -> bool {
        if self.shards.iter().filter(|it| it.is_held_or_claimed()).count() <= MANY_SHARDS {
            return !self.probe(shard).await;
        }
        let succeeds = async {
            while self.write_and_read(shard).await.is_err() {
                sleep(PROBE_INTERVAL).await;
            }
        };
        timeout(MANY_SHARDS_PROBE_TIMEOUT, succeeds).await.is_err()
            && !mutants::is_active("large-core-stays")
    }

    /// Probes whenever a neighbour starts draining, and returns if two probes fail. Otherwise, in a
    /// region that has lost its store, each idle core would hold up the shards in turn.
    async fn wait_for_regional_fault(&self) -> (&Progress, Stall) {
        let (me, mut membership) = (self.mesh.node(), self.mesh.membership());
        let draining = |view: &Membership| {
            let nodes = view.draining_flags().filter(|(_, is_draining)| *is_draining);
            let cores = nodes.filter(|(node, _)| node.role == NodeRole::Core && *node != me);
            cores.filter(|(node, _)| node.region == me.region).count()
        };
        let mut before = draining(&membership.borrow_and_update());
        while membership.changed().await.is_ok() {
            let now = draining(&membership.borrow_and_update());
            let movable = self.shards.iter().find(|it| {
                it.shard().durability == Durability::MultiRegion && self.has_alternative(it.shard())
            });
            let started = Instant::now();
            if std::mem::replace(&mut before, now) < now
                && let Some(progress) = movable
                && !self.probe(progress.shard()).await
                && self.is_store_failing(progress.shard()).await
            {
                return (
                    progress,
                    Stall { cause: StallCause::Commit, duration: started.elapsed() },
                );
            }
        }
        std::future::pending().await
    }

    fn stalled(&self) -> impl Iterator<Item = (&Progress, Stall)> {
        self.shards.iter().filter_map(|progress| Some((&**progress, progress.stall()?)))
    }

    /// Returns whether another live core could take the shard. Whether it is draining does not
    /// matter, or two stalled cores would keep reversing each other's decision.
    fn has_alternative(&self, shard: ShardId) -> bool {
        let (me, membership) = (self.mesh.node(), self.mesh.membership());
        let live = LiveNodes::new(membership.borrow().nodes.keys().cloned());
        match shard.durability {
            Durability::Region => live.in_region(me.region).any(|core| core != me),
            Durability::MultiRegion => {
                placement::has_majority(&self.world, shard.zone, live.cores())
                    && placement::candidates(&self.world, &shard, &live).len() > 1
            }
        }
    }

    /// Waits until no shard is stalled and probes have succeeded for a while. One probe is
    /// enough if the shard is still here, because then no other core could commit either.
    async fn wait_for_recovery(&self, progress: &Progress, history: &mut History) {
        let mut failed_at = Instant::now();
        loop {
            let next_probe = Instant::now() + PROBE_INTERVAL;
            let is_healthy = self.probe(progress.shard()).await
                && !self.stalled().any(|(it, _)| self.has_alternative(it.shard()));
            self.record_trouble(history);
            if !is_healthy {
                failed_at = Instant::now();
            } else if progress.is_serving() || failed_at.elapsed() >= history.hold_down() {
                return;
            }
            sleep_until(next_probe).await;
        }
    }

    /// Cores of other regions count as remote, or all other cores if there is only one region.
    fn record_trouble(&self, history: &mut History) {
        let (me, membership) = (self.mesh.node(), self.mesh.membership().borrow().clone());
        let is_only_region = self.world.core_regions().count() == 1;
        let is_apart = |node: &NodeId| node.region != me.region || is_only_region;
        history.on_trouble(membership, |it| it.role == NodeRole::Core && it != me && is_apart(it));
    }

    async fn probe(&self, shard: ShardId) -> bool {
        timeout(PROBE_TIMEOUT, self.write_and_read(shard)).await.is_ok_and(|result| result.is_ok())
    }

    /// Performs the steps of a commit with a frame of the maximum size, and reads it back. A small
    /// write can succeed while real ones hang.
    async fn write_and_read(&self, shard: ShardId) -> Result<(), StoreError> {
        let local = self.store.local();
        // No term has epoch 0, so the row is void. The next trim removes it.
        let at = Position { epoch: Epoch(0), slot: local.trimmed(shard).await? };
        self.store.append(shard, at, padded_frame(at)).await?;
        self.store.fence(shard).await?;
        local.read_log(shard, at.slot, 1).await?;
        Ok(())
    }
}

/// Returns an empty frame of the maximum size. The padding does not compress, and is the same every
/// time, because a log row must never change.
fn padded_frame(Position { epoch, slot }: Position) -> Bytes {
    let empty = LogFrame { epoch, slot, ts_ms: 0, changes: Vec::new(), receipts: Vec::new() };
    let mut frame = empty.to_bytes().to_vec();
    // The first zero encodes the empty list of receipts. Decoders skip what follows.
    let padding = frame.len() + 1;
    frame.resize(LOG_FRAME_BYTES, 0);
    StdRng::seed_from_u64(0).fill(&mut frame[padding..]);
    frame.into()
}

#[cfg(test)]
mod tests {
    use wire::Slot;

    use super::*;

    #[test]
    fn a_remote_restart_is_not_shared_trouble_but_a_step_down_is() {
        let view = |incarnation, draining| {
            let state = NodeState {
                incarnation,
                draining,
                addr: ([127, 0, 0, 1], 1).into(),
                offers: Default::default(),
            };
            Arc::new(Membership { nodes: [("r2/core/1".parse().unwrap(), state)].into() })
        };
        for (incarnation, is_shared) in [(2, false), (1, true)] {
            let mut history = History::default();
            for membership in [view(1, false), view(1, true), view(incarnation, false)] {
                history.on_trouble(membership, |_| true);
            }
            assert_eq!(history.is_trouble_shared, is_shared);
        }
    }

    #[test]
    fn a_probe_is_a_valid_empty_frame_of_the_maximum_size() {
        let at = Position { epoch: Epoch(0), slot: Slot(4_096) };
        let bytes = padded_frame(at);
        let frame = LogFrame::from_bytes(&bytes).unwrap();
        assert_eq!((bytes.len(), frame.at()), (LOG_FRAME_BYTES, at));
        assert_eq!(bytes, padded_frame(at));
        assert!(frame.changes.is_empty() && frame.receipts.is_empty());
    }
}
