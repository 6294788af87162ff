//! Relays the feed of a shard in another region to the edges of this region, so that each change
//! crosses regions only once. This core watches conversations at the owner as an edge would, and
//! forwards the changes through its own [feed](super).
//!
//! A relay forwards only changes after the current head and stores nothing. An edge requests
//! missing changes from the owner directly. When the stream to the owner ends, the edges' streams
//! end too, and the edges watch at the owner again.
//!
//! This core's voter often learns that a message is committed before the owner does, and passes it
//! to the relay. The relay forwards whichever copy arrives first.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mesh::{Mesh, Receiver, Sender};
use parking_lot::Mutex;
use tasks::Tasks;
use telemetry::queue;
use tokio::sync::mpsc;
use wire::command::{Answer, Delivery, Refusal};
use wire::stream::{FromOwner, Purpose, ToOwner};
use wire::{ConversationId, ErrorCode, NodeId, RegionId, ShardId};

use super::Feed;
use crate::input::TermHandle;
use crate::input::{Input, OwnerRequest};
use crate::limits::Limits;
use crate::outbox::Outbox;

/// Maximum number of frames queued for the owner. When the queue is full, the relay stops reading
/// from edges.
const FRAMES_MAX: usize = 1_024;
/// Maximum number of frames passed to the transport in one batch.
const FRAMES_PER_FLUSH: usize = 256;
/// Maximum number of queued frames from the voter, and of its messages that wait for an earlier
/// change. Further ones are dropped, and arrive from the owner instead.
const EARLY_MAX: usize = 256;

/// The relays running on this core, one per shard and owner.
pub(crate) struct Relays {
    mesh: Mesh,
    limits: Arc<Limits>,
    tasks: Tasks,
    running: Mutex<HashMap<(ShardId, NodeId), Running>>,
}

struct Running {
    term: TermHandle,
    early: mpsc::Sender<Vec<Delivery>>,
}

impl Relays {
    pub(crate) fn new(mesh: Mesh, limits: Arc<Limits>, tasks: Tasks) -> Self {
        Self { mesh, limits, tasks, running: Mutex::default() }
    }

    /// Returns a handle to the relay for this shard and owner. The relay starts when the first edge
    /// connects and stops when the last one disconnects.
    pub(crate) fn term(&self, shard: ShardId, owner: &NodeId) -> TermHandle {
        let mut running = self.running.lock();
        running.retain(|_, relay| !relay.term.inputs.is_closed());
        let start = || {
            let (inputs, edges) = queue::channel("core_feed_relay", self.limits.queued_per_shard);
            let (early, voted) = queue::channel("core_feed_relay", EARLY_MAX);
            let relay = Relay::new(self.mesh.node().region, self.limits.deliveries_behind_replay);
            let purpose = Purpose::Feed { shard, owner: owner.clone() };
            let run = run(relay, self.mesh.clone(), owner.clone(), purpose, edges, voted);
            self.tasks.spawn_until_stop("feed-relay", run);
            Running { term: TermHandle { inputs }, early }
        };
        running.entry((shard, owner.clone())).or_insert_with(start).term.clone()
    }

    /// Passes committed messages to the relay for this shard and owner, if one is running.
    pub(crate) fn publish_early(
        &self,
        shard: ShardId,
        owner: &NodeId,
        messages: impl FnOnce() -> Vec<Delivery>,
    ) {
        let early = self.running.lock().get(&(shard, owner.clone())).map(|it| it.early.clone());
        if let Some(Ok(permit)) = early.map(mpsc::Sender::try_reserve_owned) {
            permit.send(messages());
        }
    }
}

/// Runs the relay until the owner's stream ends or no edge is left. Returning closes the edges'
/// streams.
async fn run(
    mut relay: Relay,
    mesh: Mesh,
    owner: NodeId,
    purpose: Purpose,
    mut edges: mpsc::Receiver<Input>,
    voted: mpsc::Receiver<Vec<Delivery>>,
) {
    let opened = mesh.open(&owner, purpose).await;
    let opened = opened.inspect_err(
        |error| tracing::debug!(%error, %owner, "failed to open a relay stream to the shard owner"),
    );
    let Ok(channel) = opened else { return };
    let (sender, receiver) = channel.split();
    let (frames, unsent) = mpsc::channel(FRAMES_PER_FLUSH);
    tokio::select! {
        () = write(sender, unsent) => {}
        () = relay.serve(&mut edges, voted, receiver, frames) => {}
    }
}

async fn write(mut sender: Sender, mut unsent: mpsc::Receiver<Bytes>) {
    let mut frames = Vec::new();
    while unsent.recv_many(&mut frames, FRAMES_PER_FLUSH).await > 0 {
        if sender.send_all(frames.drain(..)).await.is_err() {
            return;
        }
    }
}

struct Relay {
    feed: Feed,
    streams: usize,
    watched: HashMap<ConversationId, Watched>,
    /// Watch requests that await the owner's response, by request ID.
    pending_watches: HashMap<u64, ConversationId>,
    last_rid: u64,
    /// Messages from the voter that wait for an earlier change, by conversation and `ver`.
    early: BTreeMap<(ConversationId, u64), Delivery>,
    /// Frames queued for the owner.
    frames: VecDeque<ToOwner>,
}

/// A conversation that the relay watches at the owner.
struct Watched {
    /// The request ID of the watch.
    rid: u64,
    /// All changes after this version are forwarded. `None` until the owner has responded.
    after_ver: Option<u64>,
    /// The edges that are waiting for that response, with their request IDs.
    waiting: Vec<(Arc<Outbox>, u64)>,
}

impl Relay {
    fn new(region: RegionId, behind_max: usize) -> Self {
        Self {
            feed: Feed::new(region, behind_max),
            streams: 0,
            watched: HashMap::new(),
            pending_watches: HashMap::new(),
            last_rid: 0,
            early: BTreeMap::new(),
            frames: VecDeque::new(),
        }
    }

    async fn serve(
        &mut self,
        edges: &mut mpsc::Receiver<Input>,
        mut voted: mpsc::Receiver<Vec<Delivery>>,
        mut owner: Receiver,
        frames: mpsc::Sender<Bytes>,
    ) {
        loop {
            tokio::select! {
                permit = frames.reserve(), if !self.frames.is_empty() => {
                    let (Ok(permit), Some(frame)) = (permit, self.frames.pop_front()) else { return };
                    permit.send(frame.to_bytes());
                }
                input = edges.recv(), if self.frames.len() < FRAMES_MAX => {
                    let Some(Input { from, request, .. }) = input else { return };
                    self.on_request(&from, request);
                    if self.streams == 0 {
                        return;
                    }
                }
                Some(messages) = voted.recv() => messages.into_iter().for_each(|it| self.on_early(it)),
                received = owner.recv() => {
                    let Ok(Some(bytes)) = received else { return };
                    match FromOwner::from_bytes(&bytes) {
                        Ok(FromOwner::End(_)) => return,
                        Ok(frame) => self.on_owner_frame(frame),
                        Err(error) => {
                            tracing::warn!(%error, "malformed frame from the shard owner, stopping the relay");
                            return;
                        }
                    }
                }
            }
        }
    }

    /// Handles a request from an edge.
    fn on_request(&mut self, from: &Arc<Outbox>, request: OwnerRequest) {
        match request {
            OwnerRequest::Attach => {
                self.streams += 1;
                self.feed.attach(from.clone());
            }
            OwnerRequest::Detach => {
                self.streams = self.streams.saturating_sub(1);
                self.feed.detach(from);
                let all: Vec<_> = self.watched.keys().copied().collect();
                all.into_iter().for_each(|conversation| self.unwatch_unused(conversation));
            }
            OwnerRequest::Watch { rid, conversation, .. } => self.watch(from, rid, conversation),
            OwnerRequest::Unwatch { conversation } => {
                self.feed.unwatch(from, &conversation);
                if let Some(watched) = self.watched.get_mut(&conversation) {
                    let is_from_edge =
                        |waiting: &mut (Arc<Outbox>, u64)| waiting.0.id() == from.id();
                    let cancelled = watched.waiting.extract_if(.., is_from_edge);
                    cancelled.for_each(|(edge, rid)| edge.reply(rid, Err(watch_at_owner_error())));
                }
                self.unwatch_unused(conversation);
            }
            // The gate rejects these on a feed stream.
            OwnerRequest::Command { .. }
            | OwnerRequest::Recover { .. }
            | OwnerRequest::Query { .. }
            | OwnerRequest::Signal { .. } => {}
        }
    }

    fn watch(&mut self, from: &Arc<Outbox>, rid: u64, conversation: ConversationId) {
        let watched = self.watched.entry(conversation).or_insert_with(|| {
            self.last_rid += 1;
            self.pending_watches.insert(self.last_rid, conversation);
            self.frames.push_back(ToOwner::watch_from_now(self.last_rid, conversation));
            Watched { rid: self.last_rid, after_ver: None, waiting: Vec::new() }
        });
        match watched.after_ver {
            Some(after_ver) => start_watch(&mut self.feed, from, rid, conversation, after_ver),
            None => watched.waiting.push((from.clone(), rid)),
        }
    }

    /// Cancels the watch at the owner if no edge needs it any more.
    fn unwatch_unused(&mut self, conversation: ConversationId) {
        let Some(watched) = self.watched.get(&conversation) else { return };
        if watched.after_ver.is_some() && !self.feed.has_watches(&conversation) {
            self.remove(conversation);
            self.frames.push_back(ToOwner::Unwatch { conversation });
        }
    }

    fn remove(&mut self, conversation: ConversationId) {
        self.watched.remove(&conversation);
        self.early.retain(|(id, _), _| *id != conversation);
    }

    /// Handles a committed message from this region's voter.
    fn on_early(&mut self, delivery: Delivery) {
        let (conversation, ver) = (delivery.change.conversation, delivery.change.ver);
        let Some(after_ver) = self.watched.get(&conversation).and_then(|it| it.after_ver) else {
            return;
        };
        if ver == after_ver + 1 {
            self.forward(delivery);
        } else if ver > after_ver && self.early.len() < EARLY_MAX {
            self.early.insert((conversation, ver), delivery);
        }
    }

    /// Forwards a change unless it is a repeat, followed by the messages that were waiting for it.
    fn forward(&mut self, delivery: Delivery) {
        let conversation = delivery.change.conversation;
        let watched = self.watched.get_mut(&conversation);
        let Some(after_ver) = watched.and_then(|watched| watched.after_ver.as_mut()) else {
            return;
        };
        let mut next = Some(delivery).filter(|delivery| delivery.change.ver > *after_ver);
        while let Some(Delivery { change, view, trace }) = next {
            *after_ver = change.ver;
            self.feed.publish(&change, &view, trace);
            next = self.early.remove(&(conversation, change.ver + 1));
        }
    }

    /// Handles a frame from the owner.
    fn on_owner_frame(&mut self, frame: FromOwner) {
        match frame {
            FromOwner::Feed { deliveries } => {
                deliveries.into_iter().for_each(|delivery| self.forward(delivery));
            }
            FromOwner::Signal(signal) => self.feed.signal(signal),
            FromOwner::Reply { rid, result: Ok(Answer::Watching { head_ver, .. }) } => {
                self.on_watch_reply(rid, Ok(head_ver));
            }
            FromOwner::Reply { rid, result } => {
                let refusal = result.err().unwrap_or_else(watch_at_owner_error);
                self.on_watch_reply(rid, Err(refusal));
            }
            // The edges fall back to the owner, which redirects them.
            FromOwner::Moved { rid: Some(rid), .. } => {
                self.on_watch_reply(rid, Err(watch_at_owner_error()))
            }
            FromOwner::Moved { rid: None, conversation, .. }
            | FromOwner::Lagged { conversation } => {
                self.remove(conversation);
                self.feed.drop_all_lagged(conversation);
            }
            FromOwner::Unsupported { .. } | FromOwner::Unknown(_) => {
                tracing::debug!("ignoring a frame from a shard owner that runs another version");
            }
            // A relay sends no commands.
            FromOwner::Provisional { .. } => {}
            // Handled by the caller.
            FromOwner::End(_) => {}
        }
    }

    /// Handles the owner's response to a watch: the version after which it sends changes, or an
    /// error.
    fn on_watch_reply(&mut self, rid: u64, result: Result<u64, Refusal>) {
        let Some(conversation) = self.pending_watches.remove(&rid) else { return };
        let Some(watched) = self.watched.get_mut(&conversation).filter(|it| it.rid == rid) else {
            return;
        };
        let waiting = std::mem::take(&mut watched.waiting);
        match result {
            Ok(head_ver) => {
                watched.after_ver = Some(head_ver);
                for (edge, rid) in waiting {
                    start_watch(&mut self.feed, &edge, rid, conversation, head_ver);
                }
                self.unwatch_unused(conversation);
            }
            Err(refusal) => {
                self.watched.remove(&conversation);
                waiting.into_iter().for_each(|(edge, rid)| edge.reply(rid, Err(refusal.clone())));
            }
        }
    }
}

/// Starts an edge's watch and replies with the version after which it receives all changes. The
/// edge gets the other fields of the reply from the owner.
fn start_watch(
    feed: &mut Feed,
    edge: &Arc<Outbox>,
    rid: u64,
    conversation: ConversationId,
    after_ver: u64,
) {
    edge.reply(rid, Ok(watching(after_ver)));
    feed.watch(edge, conversation, after_ver, false);
}

fn watching(head_ver: u64) -> Answer {
    Answer::Watching {
        head_ver,
        head_seq: 0,
        members: Vec::new(),
        head_epoch: None,
        pair: Vec::new(),
        head_ts_ms: None,
        joined_seqs: Vec::new(),
        receipt_age_ms: None,
        head_age_ms: 0,
        restore: wire::Restore::default(),
        visibility: wire::change::HistoryVisibility::default(),
    }
}

fn watch_at_owner_error() -> Refusal {
    Refusal::new(
        ErrorCode::HomeUnavailable,
        "the relay cannot feed this conversation; watch it at the owner",
    )
}

#[cfg(test)]
mod tests {
    use super::super::tests::{change, conversation, delivered, stream};
    use super::*;

    fn relay() -> Relay {
        Relay::new(RegionId(1), 10)
    }

    fn attach(relay: &mut Relay) -> Arc<Outbox> {
        let edge = stream(&mut relay.feed, 1_000);
        relay.on_request(&edge, OwnerRequest::Attach);
        edge
    }

    fn watch(relay: &mut Relay, edge: &Arc<Outbox>) {
        let (rid, conversation) = (7, conversation());
        let (after_ver, after_epoch, users) = (None, None, Vec::new());
        let watch = OwnerRequest::Watch {
            rid,
            conversation,
            after_ver,
            users,
            after_epoch,
            relayed: false,
        };
        relay.on_request(edge, watch);
    }

    fn answer(relay: &mut Relay, rid: u64, head_ver: u64) {
        relay.on_owner_frame(FromOwner::Reply { rid, result: Ok(watching(head_ver)) });
    }

    fn send(relay: &mut Relay, ver: u64) {
        let deliveries =
            vec![wire::command::Delivery { change: change(ver), view: None, trace: None }];
        relay.on_owner_frame(FromOwner::Feed { deliveries });
    }

    #[tokio::test]
    async fn edges_share_one_watch_at_the_owner_and_receive_all_later_changes() {
        let mut relay = relay();
        let (first, second, late) = (attach(&mut relay), attach(&mut relay), attach(&mut relay));
        watch(&mut relay, &first);
        watch(&mut relay, &second);
        assert_eq!(relay.frames.len(), 1, "both edges share one watch");
        answer(&mut relay, 1, 4);
        send(&mut relay, 5);
        watch(&mut relay, &late);
        send(&mut relay, 6);
        assert_eq!(relay.frames.len(), 1, "a later edge shares the same watch");
        assert_eq!(delivered(&first).await, (vec![5, 6], vec![4], 0));
        assert_eq!(delivered(&second).await, (vec![5, 6], vec![4], 0));
        assert_eq!(delivered(&late).await, (vec![6], vec![5], 0));
    }

    #[tokio::test]
    async fn the_last_edge_cancels_the_watch_and_stale_changes_are_ignored_by_a_new_watch() {
        let mut relay = relay();
        let (first, second) = (attach(&mut relay), attach(&mut relay));
        watch(&mut relay, &first);
        answer(&mut relay, 1, 4);
        relay.on_request(&first, OwnerRequest::Detach);
        assert_eq!(
            relay.frames.pop_back(),
            Some(ToOwner::Unwatch { conversation: conversation() })
        );
        watch(&mut relay, &second);
        // This change was in flight before the owner received the unwatch and the new watch.
        send(&mut relay, 5);
        answer(&mut relay, 2, 5);
        send(&mut relay, 6);
        assert_eq!(delivered(&second).await, (vec![6], vec![5], 0));
    }

    #[tokio::test]
    async fn messages_from_the_voter_are_forwarded_once_and_never_across_a_gap() {
        let mut relay = relay();
        let edge = attach(&mut relay);
        watch(&mut relay, &edge);
        answer(&mut relay, 1, 4);
        for ver in [4, 5, 7, 8] {
            relay.on_early(Delivery { change: change(ver), view: None, trace: None });
        }
        assert_eq!(delivered(&edge).await.0, [5]);
        (5..=7).for_each(|ver| send(&mut relay, ver));
        assert_eq!(delivered(&edge).await.0, [6, 7, 8]);
        assert!(relay.early.is_empty());
    }

    #[tokio::test]
    async fn a_lagging_relay_sends_lagged_to_every_edge() {
        let mut relay = relay();
        let (first, second) = (attach(&mut relay), attach(&mut relay));
        watch(&mut relay, &first);
        watch(&mut relay, &second);
        answer(&mut relay, 1, 4);
        relay.on_owner_frame(FromOwner::Lagged { conversation: conversation() });
        send(&mut relay, 9);
        assert_eq!(delivered(&first).await, (vec![], vec![4], 1));
        assert_eq!(delivered(&second).await, (vec![], vec![4], 1));
        watch(&mut relay, &first);
        assert_eq!(relay.frames.len(), 2, "the relay sends a new watch to the owner");
    }
}
