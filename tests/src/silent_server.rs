//! A server that accepts connections and never responds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinSet;

/// Keeps each connection open until its client closes it, or until the server is dropped.
pub struct SilentServer {
    pub url: String,
    accepted: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl SilentServer {
    #[allow(clippy::disallowed_types, reason = "a real socket outside the product")]
    pub async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let (accepted, mut task) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
        let count = accepted.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                connections.spawn(async move {
                    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
                });
            }
        });
        Self { url, accepted, _task: task }
    }

    /// Returns the number of connections accepted so far.
    #[must_use]
    pub fn accepted(&self) -> usize {
        self.accepted.load(Ordering::SeqCst)
    }
}
