//! Records feedback from peers about this node: that they consider it dead, that a newer
//! incarnation of it is running, or that it belongs to another mesh.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use wire::NodeId;

/// Feedback older than this is ignored.
const FEEDBACK_TTL: Duration = Duration::from_secs(5);

/// Recent feedback from peers about this node.
#[derive(Debug, Default)]
pub(crate) struct PeerFeedback {
    state: Mutex<FeedbackState>,
}

#[derive(Debug, Default)]
struct FeedbackState {
    dead: BTreeMap<NodeId, Instant>,
    foreign: BTreeMap<NodeId, (Instant, String)>,
    superseded: Option<(Instant, String)>,
}

impl PeerFeedback {
    /// Records that a peer has declared this node dead.
    pub(crate) fn on_declared_dead(&self, peer: &NodeId) {
        self.state.lock().dead.insert(peer.clone(), Instant::now());
    }

    /// Records that a peer rejected this node because a newer incarnation of it is connected.
    pub(crate) fn on_superseded(&self, reason: String) {
        self.state.lock().superseded = Some((Instant::now(), reason));
    }

    /// Records that a core rejected this node's mesh ID.
    pub(crate) fn on_foreign(&self, core: &NodeId, reason: String) {
        self.state.lock().foreign.insert(core.clone(), (Instant::now(), reason));
    }

    /// Returns the message of each core that has recently rejected this node's mesh ID.
    pub(crate) fn foreign_reasons(&self) -> Vec<String> {
        let mut state = self.state.lock();
        state.foreign.retain(|_, (at, _)| at.elapsed() < FEEDBACK_TTL);
        state.foreign.values().map(|(_, reason)| reason.clone()).collect()
    }

    /// Returns the peers that have recently declared this node dead.
    pub(crate) fn declared_dead_by(&self) -> Vec<NodeId> {
        let mut state = self.state.lock();
        state.dead.retain(|_, at| at.elapsed() < FEEDBACK_TTL);
        state.dead.keys().cloned().collect()
    }

    /// Returns the rejection message if a peer has recently rejected this node in favor of a newer
    /// incarnation.
    pub(crate) fn superseded_reason(&self) -> Option<String> {
        let state = self.state.lock();
        state
            .superseded
            .as_ref()
            .filter(|(at, _)| at.elapsed() < FEEDBACK_TTL)
            .map(|(_, reason)| reason.clone())
    }
}
