//! The receiving clients: one per region, each following every conversation.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Event, Events};
use control_api::access::Access;
use control_api::out;
use tokio::task::JoinSet;
use wire::{ConversationId, DeviceId};

use super::ledger::Ledger;
use super::plan::Plan;

/// After this long without progress, a watcher requests its missing messages.
const RESYNC_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Watchers {
    plan: Arc<Plan>,
    ledger: Arc<Ledger>,
    clients: Vec<(String, Client)>,
    tasks: JoinSet<()>,
}

/// Returns the name of a region's watcher, as used in findings.
pub(super) fn name(region: &str) -> String {
    format!("the watcher in {region}")
}

impl Watchers {
    /// Connects a watcher in every region of the tenant's zone, and waits until each has a session
    /// on some edge.
    ///
    /// # Errors
    /// Fails if a watcher is closed permanently or cannot connect within the quiet timeout.
    pub(super) async fn start(
        access: &Access,
        plan: &Arc<Plan>,
        ledger: &Arc<Ledger>,
    ) -> anyhow::Result<Self> {
        let mut watchers = Self {
            plan: plan.clone(),
            ledger: ledger.clone(),
            clients: Vec::new(),
            tasks: JoinSet::new(),
        };
        for (n, region) in access.regions().iter().enumerate() {
            let device = DeviceId::new(format!("watch-{n}"))?;
            let options = access.options(&plan.observer, Some(&device), region);
            let (client, events) = Client::connect(options);
            for conversation in watchers.conversations() {
                client.follow(conversation, 0)?;
            }
            watchers.tasks.spawn(watch(n, region.clone(), events, ledger.clone()));
            watchers.clients.push((region.clone(), client));
        }
        for (region, client) in &watchers.clients {
            match tokio::time::timeout(ledger.quiet_timeout(), client.ready()).await {
                Ok(ready) => ready?,
                Err(_) => {
                    anyhow::bail!(
                        "the watcher in {region} could not connect to any edge: {:?}",
                        client.state()
                    )
                }
            }
        }
        Ok(watchers)
    }

    fn conversations(&self) -> Vec<ConversationId> {
        self.plan.files.iter().filter_map(|file| file.conversation).collect()
    }

    /// Waits until every watcher has received every acknowledged message.
    ///
    /// # Errors
    /// Fails if a watcher was closed permanently.
    pub(super) async fn catch_up(&self) -> anyhow::Result<()> {
        let mut last_resync = Duration::ZERO;
        loop {
            let mut behind = false;
            let stalled = self.ledger.stalled_for();
            let resync = stalled >= last_resync + RESYNC_AFTER;
            for (n, (region, client)) in self.clients.iter().enumerate() {
                let missing = self.ledger.missing(n);
                behind |= !missing.is_empty();
                if let (false, client::State::Closed { why: reason }) =
                    (missing.is_empty(), client.state())
                {
                    anyhow::bail!("the client of {} was closed: {reason}", name(region));
                }
                if resync && !missing.is_empty() {
                    // Print a note, because live delivery should have delivered these messages.
                    out::note(format_args!(
                        "{} is missing messages from {} files; requesting them",
                        name(region),
                        missing.len()
                    ));
                    missing
                        .iter()
                        .filter_map(|file| self.plan.files[*file].conversation)
                        .try_for_each(|c| client.follow(c, 0))?;
                }
            }
            if !behind {
                return Ok(());
            }
            last_resync = if resync { stalled } else { last_resync.min(stalled) };
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Closes all watchers.
    pub(super) async fn stop(mut self) {
        for (_, client) in &self.clients {
            client.close().await;
        }
        while self.tasks.join_next().await.is_some() {}
    }
}

async fn watch(watcher: usize, region: String, mut events: Events, ledger: Arc<Ledger>) {
    let name = name(&region);
    while let Some(event) = events.next().await {
        match event {
            Event::Message { conversation, message } => {
                ledger.record_delivery(watcher, &name, conversation, &message)
            }
            Event::Disconnected { why: reason } => {
                ledger.record_reconnect();
                ledger.record_error(format!("{name}: {reason}"));
            }
            Event::Error(error) => {
                ledger.record_error(format!("{name}: {}: {}", error.code, error.message))
            }
            _ => {}
        }
    }
}
