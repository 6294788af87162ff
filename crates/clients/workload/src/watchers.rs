//! The receiving clients: one per region, each following every conversation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::{Client, Event, Events, Options};
use tokio::task::JoinSet;
use wire::DeviceId;

use crate::ledger::Ledger;

/// The watchers of all regions.
pub struct Watchers {
    watchers: Vec<Watcher>,
    tasks: JoinSet<()>,
    /// Set before the clients are closed on purpose.
    is_closing: Arc<AtomicBool>,
}

pub struct Watcher {
    /// Identifies the watcher in findings and in [`Ledger::missing`].
    pub name: String,
    pub client: Client,
}

/// The reason why a watcher has no session.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The client failed permanently.
    #[error(transparent)]
    Client(Box<dyn std::error::Error + Send + Sync>),
    #[error("{name} could not connect to any edge: {state:?}")]
    TimedOut { name: String, state: client::State },
}

impl Watchers {
    /// Connects a watcher in every region, and waits until each has a session on some edge.
    /// `options` returns the client options for an index into `regions` and a device.
    ///
    /// # Errors
    /// Fails if a watcher is closed permanently or cannot connect within `timeout`.
    pub async fn connect(
        ledger: &Arc<Ledger>,
        regions: &[impl AsRef<str>],
        timeout: Duration,
        options: impl Fn(usize, DeviceId) -> Options,
    ) -> Result<Self, ConnectError> {
        let mut watchers = Vec::new();
        let mut tasks = JoinSet::new();
        let is_closing = Arc::<AtomicBool>::default();
        for (index, region) in regions.iter().enumerate() {
            let name = format!("the watcher in {}", region.as_ref());
            let device = DeviceId::new(format!("watch-{index}")).expect("the device ID is valid");
            let (client, events) = Client::connect(options(index, device));
            for &conversation in ledger.conversations() {
                client
                    .follow(conversation, 0)
                    .map_err(|error| ConnectError::Client(error.into()))?;
            }
            ledger.add_watcher(&name);
            tasks.spawn(watch(name.clone(), events, Arc::clone(ledger), Arc::clone(&is_closing)));
            watchers.push(Watcher { name, client });
        }
        for Watcher { name, client } in &watchers {
            let Ok(ready) = tokio::time::timeout(timeout, client.ready()).await else {
                return Err(ConnectError::TimedOut { name: name.clone(), state: client.state() });
            };
            ready.map_err(|error| ConnectError::Client(error.into()))?;
        }
        Ok(Self { watchers, tasks, is_closing })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Watcher> {
        self.watchers.iter()
    }

    /// Closes all watchers, and waits until their events are recorded.
    pub async fn close(mut self) {
        self.is_closing.store(true, Ordering::Relaxed);
        for watcher in &self.watchers {
            watcher.client.close().await;
        }
        while self.tasks.join_next().await.is_some() {}
    }
}

async fn watch(name: String, mut events: Events, ledger: Arc<Ledger>, is_closing: Arc<AtomicBool>) {
    while let Some(event) = events.next().await {
        if !(matches!(event, Event::Closed { .. }) && is_closing.load(Ordering::Relaxed)) {
            ledger.record_event(&name, &event);
        }
        if let Event::Message { conversation, message } = event {
            ledger.record_delivery(&name, conversation, &message);
        }
    }
}
