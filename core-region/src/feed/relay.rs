//! Relays the feed of a shard from another region to the edges of this one, so that one copy of a
//! change crosses the ocean. From the owner, which this core watches as an edge does; to the edges,
//! through a [feed](super) of its own.
//!
//! A relay sends what comes after the head and keeps nothing. An edge that lacks something asks the
//! owner. When the owner's stream ends, those of the edges end, and they watch at the owner again.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use mesh::{Mesh, Receiver, Sender};
use tasks::Tasks;
use tokio::sync::mpsc;
use wire::command::{Answer, Refusal};
use wire::stream::{FromOwner, Purpose, ToOwner};
use wire::{ConversationId, ErrorCode, NodeId, RegionId, ShardId};

use super::Feed;
use crate::input::TermHandle;
use crate::input::{Ask, Input};
use crate::limits::Limits;
use crate::outbox::Outbox;

/// Frames to the owner that wait. Full: the edges are not read.
const FRAMES_MAX: usize = 1_024;
/// Frames handed to the transport at once.
const FRAMES_PER_FLUSH: usize = 256;

/// The relays of this core, one for each shard and owner.
pub(crate) struct Relays {
    mesh: Mesh,
    limits: Arc<Limits>,
    tasks: Tasks,
    running: Mutex<HashMap<(ShardId, NodeId), TermHandle>>,
}

impl Relays {
    pub(crate) fn new(mesh: Mesh, limits: Arc<Limits>, tasks: Tasks) -> Self {
        Self { mesh, limits, tasks, running: Mutex::default() }
    }

    /// The way into the relay of what this owner sends of a shard. It starts with the first edge
    /// and ends with the last one.
    pub(crate) fn term(&self, shard: ShardId, owner: &NodeId) -> TermHandle {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|_, term| !term.inputs.is_closed());
        let start = || {
            let (inputs, edges) = mpsc::channel(self.limits.inputs_per_shard);
            let relay = Relay::new(self.mesh.node().region, self.limits.deliveries_behind_replay);
            let purpose = Purpose::Feed { shard, owner: owner.clone() };
            let run = run(relay, self.mesh.clone(), owner.clone(), purpose, edges);
            self.tasks.spawn_until_stop("feed-relay", run);
            TermHandle { inputs }
        };
        running.entry((shard, owner.clone())).or_insert_with(start).clone()
    }
}

/// Runs until the owner's stream ends or no edge is left. Then the streams of the edges end, too.
async fn run(
    mut relay: Relay,
    mesh: Mesh,
    owner: NodeId,
    purpose: Purpose,
    mut edges: mpsc::Receiver<Input>,
) {
    let opened = mesh.open(&owner, purpose).await;
    let opened = opened
        .inspect_err(|error| tracing::debug!(%error, %owner, "cannot relay from a shard owner"));
    let Ok(channel) = opened else { return };
    let (sender, receiver) = channel.split();
    let (frames, unsent) = mpsc::channel(FRAMES_PER_FLUSH);
    tokio::select! {
        () = write(sender, unsent) => {}
        () = relay.serve(&mut edges, receiver, frames) => {}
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

/// The state of one relay.
struct Relay {
    feed: Feed,
    streams: usize,
    watched: HashMap<ConversationId, Watched>,
    /// Watches without an answer.
    asked: HashMap<u64, ConversationId>,
    rids: u64,
    /// To the owner.
    frames: VecDeque<ToOwner>,
}

/// A conversation that is watched at the owner.
struct Watched {
    /// Number of the watch.
    rid: u64,
    /// Everything after this change is sent on. None until the owner has answered.
    after_ver: Option<u64>,
    /// Edges that wait for that answer, with the numbers of their watches.
    waiting: Vec<(Arc<Outbox>, u64)>,
}

impl Relay {
    fn new(region: RegionId, behind_max: usize) -> Self {
        Self {
            feed: Feed::new(region, behind_max),
            streams: 0,
            watched: HashMap::new(),
            asked: HashMap::new(),
            rids: 0,
            frames: VecDeque::new(),
        }
    }

    async fn serve(
        &mut self,
        edges: &mut mpsc::Receiver<Input>,
        mut owner: Receiver,
        frames: mpsc::Sender<Bytes>,
    ) {
        loop {
            tokio::select! {
                room = frames.reserve(), if !self.frames.is_empty() => {
                    let (Ok(room), Some(frame)) = (room, self.frames.pop_front()) else { return };
                    room.send(frame.to_bytes());
                }
                input = edges.recv(), if self.frames.len() < FRAMES_MAX => {
                    let Some(Input { from, ask, .. }) = input else { return };
                    self.take(&from, ask);
                    if self.streams == 0 {
                        return;
                    }
                }
                received = owner.recv() => {
                    let Ok(Some(bytes)) = received else { return };
                    match FromOwner::from_bytes(&bytes) {
                        Ok(FromOwner::End(_)) => return,
                        Ok(frame) => self.relay(frame),
                        Err(error) => {
                            tracing::warn!(%error, "malformed frame from a shard owner, ending its relay");
                            return;
                        }
                    }
                }
            }
        }
    }

    /// From an edge.
    fn take(&mut self, from: &Arc<Outbox>, ask: Ask) {
        match ask {
            Ask::Attach => {
                self.streams += 1;
                self.feed.attach(from.clone());
            }
            Ask::Detach => {
                self.streams = self.streams.saturating_sub(1);
                self.feed.detach(from);
                let all: Vec<_> = self.watched.keys().copied().collect();
                all.into_iter().for_each(|conversation| self.unwatch_unused(conversation));
            }
            Ask::Watch { rid, conversation, .. } => self.watch(from, rid, conversation),
            Ask::Unwatch { conversation } => {
                self.feed.unwatch(from, &conversation);
                if let Some(watched) = self.watched.get_mut(&conversation) {
                    let is_over = |waiting: &mut (Arc<Outbox>, u64)| waiting.0.id() == from.id();
                    let over = watched.waiting.extract_if(.., is_over);
                    over.for_each(|(edge, rid)| edge.reply(rid, Err(elsewhere())));
                }
                self.unwatch_unused(conversation);
            }
            // The gate lets none of them pass.
            Ask::Command { .. } | Ask::Recover { .. } | Ask::Query { .. } | Ask::Signal { .. } => {}
        }
    }

    fn watch(&mut self, from: &Arc<Outbox>, rid: u64, conversation: ConversationId) {
        let known = self.watched.entry(conversation).or_insert_with(|| {
            self.rids += 1;
            self.asked.insert(self.rids, conversation);
            self.frames.push_back(ToOwner::watch_from_now(self.rids, conversation));
            Watched { rid: self.rids, after_ver: None, waiting: Vec::new() }
        });
        match known.after_ver {
            Some(after_ver) => begin(&mut self.feed, from, rid, conversation, after_ver),
            None => known.waiting.push((from.clone(), rid)),
        }
    }

    /// Ends the watch at the owner when no edge needs it.
    fn unwatch_unused(&mut self, conversation: ConversationId) {
        let Some(watched) = self.watched.get(&conversation) else { return };
        if watched.after_ver.is_some() && !self.feed.has_watches(&conversation) {
            self.watched.remove(&conversation);
            self.frames.push_back(ToOwner::Unwatch { conversation });
        }
    }

    /// From the owner.
    fn relay(&mut self, frame: FromOwner) {
        match frame {
            FromOwner::Feed { deliveries } => {
                for delivery in deliveries {
                    let change = &delivery.change;
                    let watched = self.watched.get_mut(&change.conversation);
                    if let Some(after_ver) = watched.and_then(|watched| watched.after_ver.as_mut())
                    {
                        *after_ver = change.ver.max(*after_ver);
                        self.feed.publish(change, &delivery.view);
                    }
                }
            }
            FromOwner::Signal(signalled) => self.feed.signal(signalled),
            FromOwner::Reply { rid, result: Ok(Answer::Watching { head_ver, .. }) } => {
                self.answered(rid, Ok(head_ver));
            }
            FromOwner::Reply { rid, result } => {
                let refusal = result.err().unwrap_or_else(elsewhere);
                self.answered(rid, Err(refusal));
            }
            // The edges ask the owner, and are told where it is.
            FromOwner::Moved { rid: Some(rid), .. } => self.answered(rid, Err(elsewhere())),
            FromOwner::Moved { rid: None, conversation, .. }
            | FromOwner::Lagged { conversation } => {
                self.watched.remove(&conversation);
                self.feed.lag_all(conversation);
            }
            FromOwner::Unsupported { .. } | FromOwner::Unknown(_) => {
                tracing::debug!("ignoring a frame of a shard owner of another version");
            }
            // Seen to by the caller.
            FromOwner::End(_) => {}
        }
    }

    /// The owner sends everything after this change, or does not.
    fn answered(&mut self, rid: u64, result: Result<u64, Refusal>) {
        let Some(conversation) = self.asked.remove(&rid) else { return };
        let Some(watched) = self.watched.get_mut(&conversation).filter(|it| it.rid == rid) else {
            return;
        };
        let waiting = std::mem::take(&mut watched.waiting);
        match result {
            Ok(head_ver) => {
                watched.after_ver = Some(head_ver);
                for (edge, rid) in waiting {
                    begin(&mut self.feed, &edge, rid, conversation, head_ver);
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

/// Tells an edge from where on it gets everything. Whatever else it wants to know, the owner says.
fn begin(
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
    }
}

fn elsewhere() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the owner does not feed this conversation; ask it")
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
        relay.take(&edge, Ask::Attach);
        edge
    }

    fn watch(relay: &mut Relay, edge: &Arc<Outbox>) {
        let (rid, conversation) = (7, conversation());
        let (after_ver, after_epoch, users) = (None, None, Vec::new());
        let watch = Ask::Watch { rid, conversation, after_ver, users, after_epoch, relayed: false };
        relay.take(edge, watch);
    }

    fn answer(relay: &mut Relay, rid: u64, head_ver: u64) {
        relay.relay(FromOwner::Reply { rid, result: Ok(watching(head_ver)) });
    }

    fn send(relay: &mut Relay, ver: u64) {
        let deliveries = vec![wire::command::Delivery { change: change(ver), view: None }];
        relay.relay(FromOwner::Feed { deliveries });
    }

    #[tokio::test]
    async fn the_owner_is_asked_once_and_each_edge_gets_all_after_the_change_it_is_told() {
        let mut relay = relay();
        let (first, second, late) = (attach(&mut relay), attach(&mut relay), attach(&mut relay));
        watch(&mut relay, &first);
        watch(&mut relay, &second);
        assert_eq!(relay.frames.len(), 1, "one watch for both");
        answer(&mut relay, 1, 4);
        send(&mut relay, 5);
        watch(&mut relay, &late);
        send(&mut relay, 6);
        assert_eq!(relay.frames.len(), 1, "and for whoever comes later");
        assert_eq!(delivered(&first).await, (vec![5, 6], vec![4], 0));
        assert_eq!(delivered(&second).await, (vec![5, 6], vec![4], 0));
        assert_eq!(delivered(&late).await, (vec![6], vec![5], 0));
    }

    #[tokio::test]
    async fn the_owner_stops_when_no_edge_is_left_and_what_it_sent_before_begins_no_new_watch() {
        let mut relay = relay();
        let (first, second) = (attach(&mut relay), attach(&mut relay));
        watch(&mut relay, &first);
        answer(&mut relay, 1, 4);
        relay.take(&first, Ask::Detach);
        assert_eq!(
            relay.frames.pop_back(),
            Some(ToOwner::Unwatch { conversation: conversation() })
        );
        watch(&mut relay, &second);
        // It was on its way before the owner heard of either.
        send(&mut relay, 5);
        answer(&mut relay, 2, 5);
        send(&mut relay, 6);
        assert_eq!(delivered(&second).await, (vec![6], vec![5], 0));
    }

    #[tokio::test]
    async fn a_relay_that_falls_behind_tells_every_edge() {
        let mut relay = relay();
        let (first, second) = (attach(&mut relay), attach(&mut relay));
        watch(&mut relay, &first);
        watch(&mut relay, &second);
        answer(&mut relay, 1, 4);
        relay.relay(FromOwner::Lagged { conversation: conversation() });
        send(&mut relay, 9);
        assert_eq!(delivered(&first).await, (vec![], vec![4], 1));
        assert_eq!(delivered(&second).await, (vec![], vec![4], 1));
        watch(&mut relay, &first);
        assert_eq!(relay.frames.len(), 2, "it asks the owner again");
    }
}
