//! A WebSocket that answers heartbeats in the background, however long a step takes.

use hearth_stories::HANG_TIMEOUT;
use hearth_stories::socket::{Received, Socket};
use serde_json::Value;
use tokio::sync::mpsc;

/// At the limit, the socket is not read.
const QUEUED_FRAMES_MAX: usize = 1_024;

pub(super) struct Session {
    outgoing: mpsc::Sender<Value>,
    incoming: mpsc::Receiver<Value>,
}

impl Session {
    pub(super) fn new(socket: Socket) -> Self {
        let (outgoing, to_send) = mpsc::channel(1);
        let (received, incoming) = mpsc::channel(QUEUED_FRAMES_MAX);
        tokio::spawn(forward(socket, to_send, received));
        Self { outgoing, incoming }
    }

    /// Ignores a closed connection, which the next read reports.
    pub(super) async fn send(&self, frame: Value) {
        let _ = self.outgoing.send(frame).await;
    }

    /// Returns `None` once the connection is closed.
    pub(super) async fn next_frame(&mut self) -> Option<Value> {
        let frame = tokio::time::timeout(HANG_TIMEOUT, self.incoming.recv()).await;
        frame.expect("the edge sends a frame or closes the session")
    }
}

/// Runs until the connection is closed or the session is dropped.
async fn forward(
    mut socket: Socket,
    mut to_send: mpsc::Receiver<Value>,
    received: mpsc::Sender<Value>,
) -> Option<()> {
    loop {
        tokio::select! {
            frame = to_send.recv() => socket.send(frame?).await.ok()?,
            next = socket.listen() => match next {
                Received::Frame(frame) => received.send(frame).await.ok()?,
                Received::Closed(_) => return None,
            },
        }
    }
}
