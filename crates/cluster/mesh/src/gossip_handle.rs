//! The handle through which the rest of the node sends events to the gossip task.

use bytes::Bytes;
use telemetry::queue;
use tokio::sync::{mpsc, oneshot};
use wire::NodeId;

/// Capacity of the gossip task's event queue. Further datagrams are dropped, which SWIM tolerates
/// as packet loss.
const EVENTS_MAX: usize = 1024;

pub(crate) enum Event {
    Datagram {
        from: NodeId,
        datagram: Bytes,
    },
    LinkUp(NodeId),
    LinkWithdrawn,
    /// The peer closed its link because it is shutting down.
    Left {
        peer: NodeId,
        incarnation: u64,
    },
    Leave(oneshot::Sender<()>),
    SendFalseGossip,
}

/// Sends events to the gossip task.
#[derive(Clone)]
pub(crate) struct GossipHandle {
    events: mpsc::Sender<Event>,
}

impl GossipHandle {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Event>) {
        let (events, received) = queue::channel("mesh_gossip", EVENTS_MAX);
        (Self { events }, received)
    }

    fn offer(&self, event: Event) {
        if let Err(mpsc::error::TrySendError::Full(_)) = self.events.try_send(event) {
            queue::dropped("mesh_gossip");
        }
    }

    /// Queues a received datagram, or drops it if the queue is full.
    pub(crate) fn datagram(&self, from: &NodeId, datagram: Bytes) {
        self.offer(Event::Datagram { from: from.clone(), datagram });
    }

    /// Reports a new link. If the queue is full, the next periodic announcement covers it.
    pub(crate) fn link_up(&self, peer: &NodeId) {
        self.offer(Event::LinkUp(peer.clone()));
    }

    /// Reports that a peer has stopped receiving from some node. If the queue is full, the next
    /// periodic check covers it.
    pub(crate) fn link_withdrawn(&self) {
        self.offer(Event::LinkWithdrawn);
    }

    /// Reports that a peer has shut down. If the queue is full, the peer is detected as failed
    /// instead.
    pub(crate) fn left(&self, peer: &NodeId, incarnation: u64) {
        self.offer(Event::Left { peer: peer.clone(), incarnation });
    }

    /// Triggers one round of false gossip, unless the queue is full.
    pub(crate) fn send_false_gossip(&self) {
        self.offer(Event::SendFalseGossip);
    }

    /// Announces that this node is leaving. Completes once the datagrams have been handed to the
    /// transport.
    pub(crate) async fn leave(&self) {
        let (done, left) = oneshot::channel();
        if self.events.send(Event::Leave(done)).await.is_ok() {
            let _ = left.await;
        }
    }
}
