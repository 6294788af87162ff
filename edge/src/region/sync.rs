//! The task that synchronizes with the region cache once a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use region_cache::{SessionEntry, SoftState, Unavailable};
use tokio::sync::oneshot;
use tokio::time::MissedTickBehavior;
use wire::ZoneId;

use super::{Region, Unpublished, Zone};
use crate::admission::rates::regional::Usage;

const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the edge stops. Each round republishes one stripe of the sessions, so a wiped cache
/// is complete again after about half a minute.
pub(crate) async fn run(region: Arc<Region>) {
    let mut ticker = tokio::time::interval(SYNC_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for round in 0.. {
        ticker.tick().await;

        let heartbeats = region.zones.values().map(|zone| heartbeat(&region, zone));
        let is_alone = join_all(heartbeats).await.into_iter().all(|live_edges| live_edges < 2);
        region.admission.rates.regional.set_alone(is_alone);
        region.publish_changes().await;
        let refreshed = region.sessions.stripe_sessions(round);
        let refreshed = refreshed.iter().filter(|session| session.outbox.closing().is_none());
        let refreshed = region.by_zone(refreshed.map(|session| region.entry_of(session)).collect());
        let mut usage = region.usage_by_zone(region.admission.rates.regional.drain_usage());
        let synced = region.zones.iter().map(|(id, zone)| {
            let (refreshed, usage) = (refreshed.get(id), usage.remove(id).unwrap_or_default());
            sync_zone(&region, zone, refreshed.map_or(&[][..], Vec::as_slice), usage)
        });
        join_all(synced).await;
    }
}

/// Sends a heartbeat, and returns the number of live edges.
async fn heartbeat(region: &Region, zone: &Zone) -> usize {
    let Ok(beat) = zone.state.heartbeat(&region.run).await else {
        *zone.live_edges.lock() = Arc::default();
        return 0;
    };
    let live_edges = beat.live_runs.len();
    *zone.live_edges.lock() = Arc::new(beat.live_runs);
    live_edges
}

/// Refreshes sessions and reports usage. After a failure, sessions are refreshed in a later round
/// or expire, and the usage counts only locally.
async fn sync_zone(region: &Region, zone: &Zone, refreshed: &[SessionEntry], usage: Vec<Usage>) {
    if !refreshed.is_empty() {
        _ = zone.state.register(refreshed).await;
    }
    let charges: Vec<_> =
        usage.iter().filter_map(|usage| region.admission.rates.to_charge(usage)).collect();
    if charges.is_empty() {
        return;
    }
    if let Ok(waits) = zone.state.charge(&charges).await {
        for (charge, wait) in charges.into_iter().zip(waits) {
            region.admission.rates.regional.block((charge.tenant, charge.user, charge.kind), wait);
        }
    }
}

impl Region {
    /// Publishes pending session starts and ends, and waits for the result. The write runs in its
    /// own task, because it includes other users' sessions and must survive the caller's
    /// cancellation.
    pub(crate) async fn flush(self: &Arc<Self>) {
        let (region, (done, synced)) = (self.clone(), oneshot::channel());
        self.env.tasks.spawn_until_stop("news", async move {
            region.publish_changes().await;
            _ = done.send(());
        });
        _ = synced.await;
    }

    /// Writes the pending session starts and ends to the cache.
    async fn publish_changes(&self) {
        let Unpublished { opened, ended } = std::mem::take(&mut *self.unpublished.lock());
        let (opened, ended) = (self.by_zone(opened), self.by_zone(ended));
        let synced = self.zones.iter().map(|(id, zone)| {
            let unpublished = (opened.get(id), ended.get(id));
            publish_to_zone(&*zone.state, unpublished)
        });
        // After a failure, started sessions are published by the periodic refresh, and ended ones
        // expire.
        _ = join_all(synced).await;
    }

    fn by_zone(&self, sessions: Vec<SessionEntry>) -> BTreeMap<ZoneId, Vec<SessionEntry>> {
        let mut zones: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for session in sessions {
            if let Some(tenancy) = self.env.world.tenancy(&session.user.tenant) {
                zones.entry(tenancy.zone).or_default().push(session);
            }
        }
        zones
    }

    fn usage_by_zone(&self, all: Vec<Usage>) -> BTreeMap<ZoneId, Vec<Usage>> {
        let mut zones: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for usage in all {
            if let Some(tenancy) = self.env.world.tenancy(&usage.key.0) {
                zones.entry(tenancy.zone).or_default().push(usage);
            }
        }
        zones
    }
}

async fn publish_to_zone(
    state: &dyn SoftState,
    (opened, ended): (Option<&Vec<SessionEntry>>, Option<&Vec<SessionEntry>>),
) -> Result<(), Unavailable> {
    if let Some(opened) = opened {
        state.register(opened).await?;
    }
    if let Some(ended) = ended {
        state.unregister(ended).await?;
    }
    Ok(())
}
