//! The link to the owner of one shard: a mesh stream that is opened on demand and reopened,
//! possibly to another core, when it fails.
//!
//! The owner is predicted from the [placement](shard_client::owner_view). A core that is not the
//! owner redirects to the one that it knows. Each stream is served in order by one owner in one
//! epoch. When a stream ends, unanswered requests are resent and every conversation is watched
//! again from its last delivered change. The owner deduplicates the requests.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use limits::overload::Work;
use mesh::{Channel, Mesh, Receiver, Sender};
use parking_lot::{Mutex, MutexGuard};
use shard_client::{OwnerView, connect};
use tasks::Backoff;
use tokio::sync::{Notify, watch};
use wire::command::{Answer, Refusal};
use wire::stream::{FromOwner, StreamEnd, ToOwner};
use wire::{NodeId, RegionId, ShardId};

use super::feed::{Feed, RelayWatches as _, Watches};
use super::latency::Latency;
use super::requests::Requests;
use super::signals::Outgoing;
use super::{LinkStatus, Route, early_acks, feed_relay, replicas, unavailable};

/// Maximum number of frames of each kind per write.
pub(super) const FRAMES_PER_FLUSH: usize = 256;
/// Maximum number of frames that are read before their effects are applied.
const FRAMES_PER_BATCH: usize = 64;
/// Backoff between failed attempts. The maximum is short because takeovers are fast.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));
/// The number of consecutive redirects that are followed without a backoff.
const REDIRECTS_MAX: u32 = 3;
/// The interval at which request deadlines are checked.
const EXPIRE_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a link, shared between its task and its callers.
pub(crate) struct Link<F: Feed> {
    pub(super) shard: ShardId,
    pub(super) latency: Arc<Latency>,
    requests: Mutex<Requests>,
    interest: Mutex<F::Watches>,
    signals: Mutex<Outgoing>,
    owner: Mutex<Option<NodeId>>,
    /// Whether the core has responded on this stream, which shows that it really is the owner.
    has_responded: AtomicBool,
    /// Notified when there is something to send to the owner.
    wakeup: Notify,
    /// Notified when there is something to send to the feed relay.
    pub(super) relay_wakeup: Notify,
    /// Notified when a provisional ack has arrived, or a response that one may be waiting behind.
    pub(super) voter_wakeup: Notify,
}

impl<F: Feed> Link<F> {
    pub(super) fn new(shard: ShardId, latency: Latency, requests_max: usize) -> Self {
        Self {
            shard,
            latency: Arc::new(latency),
            requests: Mutex::new(Requests::new(requests_max)),
            interest: Mutex::default(),
            signals: Mutex::default(),
            owner: Mutex::default(),
            has_responded: AtomicBool::new(false),
            wakeup: Notify::new(),
            relay_wakeup: Notify::new(),
            voter_wakeup: Notify::new(),
        }
    }

    pub(super) fn requests(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock()
    }

    /// Completes a request with the owner's response.
    pub(super) fn on_response(&self, rid: u64, result: Result<Answer, Refusal>) {
        if let Ok(answer) = &result
            && let Some(ver) = replicas::shown_ver(answer)
            && let Some(conversation) = self.requests().conversation(rid)
        {
            self.interest(|interest| interest.note_shown(&conversation, ver));
        }
        let (reply, has_queued) = self.requests().complete(rid);
        if has_queued {
            self.wake();
        }
        if let Some(reply) = reply {
            reply(result);
        }
    }

    /// Runs `work` on the watches, then wakes the writers that have frames to send.
    pub(crate) fn interest<T>(&self, work: impl FnOnce(&mut F::Watches) -> T) -> T {
        let mut interest = self.interest.lock();
        let result = work(&mut interest);
        let to_owner = interest.has_frames();
        let to_relay = interest.has_frames_to_relay();
        drop(interest);
        if to_owner {
            self.wake();
        }
        if to_relay {
            self.relay_wakeup.notify_one();
        }
        result
    }

    pub(super) fn signals(&self) -> MutexGuard<'_, Outgoing> {
        self.signals.lock()
    }

    /// Wakes the writer.
    pub(crate) fn wake(&self) {
        self.wakeup.notify_one();
    }

    pub(crate) fn status(&self) -> LinkStatus {
        let pending = self.requests().len();
        let watched = self.watched();
        LinkStatus { shard: self.shard, owner: self.owner(), pending, watched }
    }

    /// Returns the region that serves the shard, if an owner is confirmed.
    pub(super) fn acting_region(&self) -> Option<RegionId> {
        self.owner().filter(|_| self.has_responded.load(Relaxed)).map(|owner| owner.region)
    }

    fn owner(&self) -> Option<NodeId> {
        self.owner.lock().clone()
    }

    fn set_owner(&self, owner: Option<NodeId>) {
        self.has_responded.store(false, Relaxed);
        *self.owner.lock() = owner;
    }

    /// Returns whether a stream should be open. Pending unwatches do not count. This must not wake
    /// the link's task, or the task would spin.
    fn is_needed(&self) -> bool {
        !self.requests().is_empty() || self.watched() > 0
    }

    fn watched(&self) -> usize {
        self.interest.lock().len()
    }

    /// Fails the requests whose deadline has passed.
    fn expire(&self) {
        let expired = self.requests().take_expired(Instant::now());
        for reply in expired {
            metrics::counter!("hearth_edge_home_unavailable_total").increment(1);
            reply(Err(unavailable()));
        }
    }
}

pub(super) enum StreamOutcome {
    EndedByOwner(StreamEnd),
    /// The stream failed, or its owner was declared dead.
    Broken,
}

/// Maintains the link until the edge stops.
pub(super) async fn run<F: Feed>(
    route: Arc<Route<F>>,
    link: Arc<Link<F>>,
    mesh: Mesh,
    mut placement: watch::Receiver<Arc<OwnerView>>,
) {
    let mut hint: Option<NodeId> = None;
    let mut redirects = 0;
    let mut backoff = BACKOFF;
    loop {
        while !link.is_needed() {
            link.wakeup.notified().await;
        }
        let predicted = placement.borrow_and_update().owner(&link.shard).cloned();
        if let Some(owner) = hint.take().or(predicted) {
            let opened = connect::open(&mesh, &placement, &owner, link.shard).await;
            if let Some(channel) = opened {
                link.set_owner(Some(owner.clone()));
                let (ended, served) =
                    serve(&route, &link, channel, &owner, placement.clone()).await;
                link.set_owner(None);
                if served {
                    backoff.reset();
                    redirects = 0;
                }
                if let StreamOutcome::EndedByOwner(StreamEnd::NotOwner { owner: Some(other) }) =
                    ended
                    && other != owner
                    && redirects < REDIRECTS_MAX
                {
                    redirects += 1;
                    hint = Some(other);
                    continue;
                }
            }
        }
        link.expire();
        tokio::select! {
            () = backoff.pause() => {}
            _ = placement.changed() => {}
        }
        redirects = 0;
    }
}

/// Serves one stream until it ends. Also returns whether the owner sent anything on it.
async fn serve<F: Feed>(
    route: &Arc<Route<F>>,
    link: &Link<F>,
    channel: Channel,
    owner: &NodeId,
    placement: watch::Receiver<Arc<OwnerView>>,
) -> (StreamOutcome, bool) {
    let (sender, receiver) = channel.split();
    link.requests().begin_stream();
    link.interest(F::Watches::begin_stream);
    link.signals().begin_stream();
    let ended = tokio::select! {
        () = write(route, link, sender) => StreamOutcome::Broken,
        ended = read(route, link, receiver, &link.has_responded, handle) => ended,
        () = feed_relay::run(route, link, owner, placement.clone()) => StreamOutcome::Broken,
        () = early_acks::run(&route.env, link, owner, placement.clone()) => StreamOutcome::Broken,
        // The failure detector may be wrong. A live owner will accept the next stream.
        () = connect::wait_for_death(placement, owner) => StreamOutcome::Broken,
        () = expire(link) => StreamOutcome::Broken,
    };
    if let StreamOutcome::Broken = ended {
        tracing::debug!(shard = %link.shard, %owner, "stream to the shard owner failed, reconnecting");
    }
    (ended, link.has_responded.load(Relaxed))
}

/// Writes queued frames in batches until the stream fails.
async fn write<F: Feed>(route: &Route<F>, link: &Link<F>, mut sender: Sender) {
    loop {
        let (requests, more) = {
            let mut requests = link.requests();
            (requests.unsent(FRAMES_PER_FLUSH), requests.has_unsent())
        };
        let (watches, more_watches) =
            link.interest(|interest| (interest.frames(FRAMES_PER_FLUSH), interest.has_frames()));
        let with_receipts = !route.shedding.sheds(Work::Receipts);
        let signals = link.signals().take(Instant::now(), with_receipts);
        let signals: Vec<ToOwner> = signals.collect();
        if requests.is_empty() && watches.is_empty() && signals.is_empty() && !more {
            link.wakeup.notified().await;
            // Yield so that concurrent requests are sent in one packet.
            tokio::task::yield_now().await;
            continue;
        }
        let signals = signals.iter().map(ToOwner::to_bytes);
        let frames = watches.iter().map(ToOwner::to_bytes).chain(requests).chain(signals);
        if let Err(error) = sender.send_all(frames).await {
            tracing::debug!(%error, shard = %link.shard, "failed to write to the shard owner");
            return;
        }
        if more || more_watches {
            link.wake();
        }
    }
}

type Handler<F> = fn(&Arc<Route<F>>, &F, &Link<F>, FromOwner, &mut <F as Feed>::Effects);

/// Handles incoming frames until the stream ends. Sets `served` on the first frame.
pub(super) async fn read<F: Feed>(
    route: &Arc<Route<F>>,
    link: &Link<F>,
    mut receiver: Receiver,
    served: &AtomicBool,
    handle: Handler<F>,
) -> StreamOutcome {
    let Some(feed) = &route.feed.upgrade() else { return StreamOutcome::Broken };
    loop {
        let Ok(Some(bytes)) = receiver.recv().await else { return StreamOutcome::Broken };
        let mut effects = feed.effects();
        let mut next = Some(bytes);
        let mut remaining = FRAMES_PER_BATCH;
        let mut ended = None;
        while let Some(bytes) = next {
            match FromOwner::from_bytes(&bytes) {
                Ok(FromOwner::End(end)) => ended = Some(StreamOutcome::EndedByOwner(end)),
                Ok(frame) => {
                    served.store(true, Relaxed);
                    handle(route, feed, link, frame, &mut effects);
                }
                Err(error) => {
                    tracing::warn!(%error, shard = %link.shard, "malformed frame from the shard owner, opening a new stream");
                    ended = Some(StreamOutcome::Broken);
                }
            }
            remaining -= 1;
            next = if remaining > 0 && ended.is_none() { receiver.try_recv() } else { None };
        }
        // Apply the effects even if the stream has ended, because a paused session needs its
        // backfill.
        feed.apply(effects);
        if let Some(ended) = ended {
            return ended;
        }
    }
}

pub(super) fn handle<F: Feed>(
    route: &Arc<Route<F>>,
    feed: &F,
    link: &Link<F>,
    frame: FromOwner,
    effects: &mut F::Effects,
) {
    match frame {
        FromOwner::Reply { rid, result } if rid % 2 == 0 => {
            link.on_response(rid, result);
            if link.requests().has_provisional() {
                link.voter_wakeup.notify_one();
            }
        }
        FromOwner::Reply { rid, result } => {
            link.interest(|interest| F::on_watch_response(interest, rid, result, effects))
        }
        FromOwner::Provisional { rid, at, ack } => {
            link.requests().on_provisional(rid, at, ack);
            link.voter_wakeup.notify_one();
        }
        FromOwner::Feed { deliveries } => {
            let has_requests = !link.requests().is_empty();
            let now_ms = route.env.mesh.wall_clock().unix_ms();
            link.latency.record_deliveries(&deliveries, now_ms, has_requests);
            link.interest(|interest| {
                for delivery in deliveries {
                    feed.deliver(interest, delivery, effects);
                }
            });
        }
        FromOwner::Moved { rid, conversation, placement } => {
            route.on_moved(link, rid, conversation, placement)
        }
        FromOwner::Signal(signalled) => {
            link.interest(|interest| F::signal(interest, signalled, effects))
        }
        FromOwner::Lagged { conversation } => {
            link.interest(|interest| interest.rewatch(&conversation))
        }
        FromOwner::Unsupported { kind } => {
            tracing::warn!(kind, shard = %link.shard, "the shard owner does not support a frame kind");
        }
        FromOwner::Unknown(unknown) => {
            tracing::debug!(kind = unknown.kind, shard = %link.shard, "ignoring an unknown frame from a newer shard owner");
        }
        // Handled by the caller.
        FromOwner::End(_) => {}
    }
}

async fn expire<F: Feed>(link: &Link<F>) {
    loop {
        tokio::time::sleep(EXPIRE_INTERVAL).await;
        link.expire();
        if link.signals().has_receipts() {
            link.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use wire::{Durability, RegionId, ZoneId};

    use super::*;
    use crate::delivery::Interest;
    use crate::delivery::dispatcher::Dispatcher;

    /// Regression test from the simulator: when the last watcher left while the owner was down, the
    /// link's task spun forever.
    #[test]
    fn a_link_with_only_pending_unwatches_sleeps() {
        let shard = ShardId {
            zone: ZoneId(1),
            home: RegionId(1),
            durability: Durability::MultiRegion,
            n: 0,
        };
        let link = Link::<Dispatcher>::new(shard, Latency::new("eu-west".into(), true), 8);
        *link.interest.lock() = Interest::with_unwatch(shard);
        assert!(!link.is_needed());
        assert_eq!(link.status().watched, 0);
        assert!(
            link.wakeup.notified().now_or_never().is_none(),
            "checking whether the link is needed must not wake it"
        );
        assert!(link.interest(|interest| interest.has_frames()));
        assert!(link.wakeup.notified().now_or_never().is_some(), "an open stream is woken");
    }
}
