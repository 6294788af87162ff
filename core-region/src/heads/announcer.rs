//! Announces the frames of this core's shards to the subscribed cores.
//!
//! A packet for each frame and core would cost a busy mesh more than the commits do, so a busy core
//! sends batches. Reads [wait](super::Heads::catch_up) for the batch that is being held.
//! A nearby subscriber can ask for a batch as quickly as it could wait for one, so its batches are
//! paused until it has a read.

use std::collections::BTreeMap;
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
    frames: broadcast::Sender<(ShardId, Bytes)>,
    terms: Arc<Mutex<Terms>>,
    started: Instant,
}

type Terms = BTreeMap<(ShardId, Epoch), TermProgress>;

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
        Self {
            frames: broadcast::channel(LAG_MAX).0,
            terms: Arc::default(),
            started: Instant::now(),
        }
    }

    /// Registers a term. All frames of earlier terms must be projected.
    pub(crate) fn begin_term(
        &self,
        term: (ShardId, Epoch),
        projected: watch::Receiver<Slot>,
    ) -> TermAnnouncer {
        let announced = *projected.borrow();
        self.terms.lock().insert(term, TermProgress { announced, projected });
        TermAnnouncer { announcer: self.clone(), term }
    }

    /// Sends the announcements of the shards that the subscriber `may_see`, until the subscriber
    /// disconnects or lags.
    pub(crate) async fn serve(
        &self,
        mut sender: Sender,
        mut receiver: Receiver,
        mesh: &Mesh,
        may_see: impl Fn(&ShardId) -> bool,
    ) -> Option<()> {
        let (mut frames, missed) = self.subscribe();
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
            for (_, bytes) in ready.into_iter().filter(|(shard, _)| may_see(shard)) {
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

    /// Returns a receiver of further frames, and for each term the slot before which the receiver
    /// has missed them.
    fn subscribe(&self) -> (broadcast::Receiver<(ShardId, Bytes)>, Missed) {
        let terms = self.terms.lock();
        let missed = terms.iter().map(|(term, progress)| (*term, progress.announced)).collect();
        (self.frames.subscribe(), missed)
    }

    /// Returns the terms whose missed frames are all projected.
    fn settled_terms(&self, missed: &Missed) -> Vec<(ShardId, Epoch)> {
        let terms = self.terms.lock();
        let settled = terms.iter().filter(|(term, progress)| {
            missed.get(*term).is_none_or(|before| *progress.projected.borrow() >= *before)
        });
        settled.map(|(term, _)| *term).collect()
    }
}

type Missed = BTreeMap<(ShardId, Epoch), Slot>;

impl TermAnnouncer {
    /// Announces a frame that is about to be appended. Never waits.
    pub(crate) fn announce(&self, frame: &LogFrame) {
        let heads = heads_to_announce(&frame.changes);
        if heads.is_empty() {
            return;
        }
        let (shard, term) = self.term;
        let bytes = Announcement::Frame { shard, term, heads }.to_bytes();
        // The lock is held while sending, so that a new subscriber either receives the frame or
        // knows that it has missed it.
        if let Some(progress) = self.announcer.terms.lock().get_mut(&self.term) {
            progress.announced = frame.slot.next();
            // An error only means that nobody is subscribed.
            let _ = self.announcer.frames.send((shard, bytes));
        }
    }
}

impl Drop for TermAnnouncer {
    fn drop(&mut self) {
        self.announcer.terms.lock().remove(&self.term);
    }
}
