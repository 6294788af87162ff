//! Announces the heads in this core's frames to the cores that have subscribed to their origins.
//!
//! A packet for each frame and core would cost a busy mesh more than the commits do, so a busy core
//! sends batches. Reads [wait](super::Heads::catch_up) for the batch that is being held.
//! A nearby subscriber can ask for a batch as quickly as it could wait for one, so its batches are
//! paused until it has a read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::known_heads::heads_to_announce;
use conversation::log::LogFrame;
use mesh::{Mesh, Receiver, Sender};
use parking_lot::Mutex;
use tasks::Batching;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use wire::stream::{Announcement, ToReplica};
use wire::{Epoch, ShardId, Slot};

/// Time between two lists of terms, which also serve as heartbeats.
const TERMS_INTERVAL: Duration = Duration::from_millis(600);
/// Time between the batches of a busy core.
pub(super) const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Time for which a nearby subscriber receives batches after it has asked for one.
const RESUMED_FOR: Duration = Duration::from_secs(1);
/// Number of announcements by which a subscriber may lag. Beyond that, its subscription ends.
const LAG_MAX: usize = 1_024;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Announcer {
    state: Arc<Mutex<State>>,
    started: Instant,
}

#[derive(Default)]
struct State {
    terms: BTreeMap<(ShardId, Epoch), TermProgress>,
    /// The queues of the subscribers of each origin.
    subscribers: BTreeMap<ShardId, Vec<broadcast::Sender<Bytes>>>,
}

struct TermProgress {
    /// The slot before which all frames have been announced.
    announced: Slot,
    projected: watch::Receiver<Slot>,
}

/// When a subscriber receives its next announcements.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Immediate,
    Batched,
    Paused,
}

impl Mode {
    /// Returns the frame that ends the announcements which were held in `previous`, if one is due.
    fn marker(self, previous: Self) -> Option<Announcement> {
        match self {
            Self::Immediate | Self::Paused if self == previous => None,
            Self::Immediate => Some(Announcement::Batch { is_holding: false }),
            Self::Batched => Some(Announcement::Batch { is_holding: true }),
            Self::Paused => Some(Announcement::Paused),
        }
    }
}

/// Announces the frames of one term. Dropping it announces the end of the term.
pub(crate) struct TermAnnouncer {
    announcer: Announcer,
    term: (ShardId, Epoch),
}

impl Announcer {
    pub(super) fn new() -> Self {
        Self { state: Arc::default(), started: Instant::now() }
    }

    /// Registers a term. All frames of earlier terms must be projected.
    pub(crate) fn begin_term(
        &self,
        term: (ShardId, Epoch),
        projected: watch::Receiver<Slot>,
    ) -> TermAnnouncer {
        let announced = *projected.borrow();
        self.state.lock().terms.insert(term, TermProgress { announced, projected });
        TermAnnouncer { announcer: self.clone(), term }
    }

    /// Sends the heads of some `origins` and the terms of the shards that the subscriber `may_see`,
    /// until the subscriber disconnects or lags.
    pub(crate) async fn serve(
        &self,
        mut sender: Sender,
        mut receiver: Receiver,
        mesh: &Mesh,
        origins: BTreeSet<ShardId>,
        may_see: impl Fn(&ShardId) -> bool,
    ) -> Option<()> {
        // The queue must stay open even if the subscriber has no origins.
        let (queue, mut frames) = broadcast::channel(LAG_MAX);
        let missed = self.subscribe(origins.into_iter().filter(&may_see), &queue);
        let mut heartbeats = mesh.timings().heartbeats(mesh.node(), sender.peer(), TERMS_INTERVAL);
        let origin = mesh.timings().origin.unwrap_or(self.started);
        let mut batching = Batching::new(origin, BATCH_INTERVAL);
        let (mut mode, mut pause_at) = (Mode::Immediate, Instant::now());
        loop {
            let (mut ready, mut is_heartbeat) = (Vec::new(), false);
            tokio::select! {
                biased;
                _ = heartbeats.tick() => is_heartbeat = true,
                () = batching.tick(), if mode != Mode::Immediate => {}
                frame = frames.recv(), if mode == Mode::Immediate => ready.push(frame.ok()?),
                request = receiver.recv() => {
                    if ToReplica::from_bytes(&request.ok()??).ok()? == ToReplica::Resume {
                        // The subscriber asks only once, so it needs a marker even after a stall.
                        (mode, pause_at) = (Mode::Batched, Instant::now() + RESUMED_FOR);
                    }
                }
            }
            for _ in 0..frames.len() {
                ready.push(frames.try_recv().ok()?);
            }
            for bytes in ready {
                batching.record();
                sender.feed(bytes).await.ok()?;
            }
            if is_heartbeat {
                let mut terms = self.settled_terms(&missed);
                terms.retain(|(shard, _)| may_see(shard));
                sender.feed(Announcement::Terms { terms }.to_bytes()).await.ok()?;
            }
            let is_near = || mesh.min_rtt(sender.peer()).is_some_and(|rtt| rtt < BATCH_INTERVAL);
            // This core's own subscription needs no packets.
            let next = if !batching.is_active() || sender.peer() == mesh.node() {
                Mode::Immediate
            } else if Instant::now() >= pause_at && is_near() {
                Mode::Paused
            } else {
                Mode::Batched
            };
            if let Some(marker) = next.marker(std::mem::replace(&mut mode, next)) {
                sender.send(marker.to_bytes()).await.ok()?;
            } else if is_heartbeat || mode == Mode::Immediate {
                sender.flush().await.ok()?;
            }
        }
    }

    /// Queues the further frames of some origins. Returns for each term the slot before which the
    /// subscriber has missed them.
    fn subscribe(
        &self,
        origins: impl Iterator<Item = ShardId>,
        queue: &broadcast::Sender<Bytes>,
    ) -> Missed {
        let State { terms, subscribers } = &mut *self.state.lock();
        subscribers.values_mut().for_each(|queues| queues.retain(|it| it.receiver_count() > 0));
        origins.for_each(|origin| subscribers.entry(origin).or_default().push(queue.clone()));
        terms.iter().map(|(term, progress)| (*term, progress.announced)).collect()
    }

    /// Returns the terms whose missed frames are all projected.
    fn settled_terms(&self, missed: &Missed) -> Vec<(ShardId, Epoch)> {
        let state = self.state.lock();
        let settled = state.terms.iter().filter(|(term, progress)| {
            missed.get(*term).is_none_or(|before| *progress.projected.borrow() >= *before)
        });
        settled.map(|(term, _)| *term).collect()
    }
}

type Missed = BTreeMap<(ShardId, Epoch), Slot>;

impl TermAnnouncer {
    /// Announces a frame that is about to be appended. Never waits.
    pub(crate) fn announce(&self, frame: &LogFrame) {
        let mut heads = heads_to_announce(&frame.changes);
        heads.sort_by_key(|head| head.conversation.shard);
        let (shard, term) = self.term;
        // The lock is held while sending, so that a new subscriber either receives the frame or
        // knows that it has missed it.
        let State { terms, subscribers } = &mut *self.announcer.state.lock();
        let Some(progress) = terms.get_mut(&self.term).filter(|_| !heads.is_empty()) else {
            return;
        };
        progress.announced = frame.slot.next();
        for heads in heads.chunk_by(|a, b| a.conversation.shard == b.conversation.shard) {
            let Some(queues) = subscribers.get_mut(&heads[0].conversation.shard) else { continue };
            let bytes = Announcement::Frame { shard, term, heads: heads.to_vec() }.to_bytes();
            queues.retain(|queue| queue.send(bytes.clone()).is_ok());
        }
    }
}

impl Drop for TermAnnouncer {
    fn drop(&mut self) {
        self.announcer.state.lock().terms.remove(&self.term);
    }
}
