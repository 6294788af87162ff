//! The task that talks with the soft state, once a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use region_cache::{SessionEntry, SoftState, Unavailable};
use tokio::time::MissedTickBehavior;
use wire::ZoneId;

use super::{News, Region, Zone};
use crate::rates::over_edges::Taken;
use crate::session::state::DEVICE_REMOVED;
use crate::shared::Shared;

/// One turn.
const TURN: Duration = Duration::from_secs(1);

/// Runs as long as the edge does. In each turn a part of all sessions is told again, so that
/// everything is there half a minute after the state was wiped.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut every = tokio::time::interval(TURN);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for turn in 0.. {
        every.tick().await;
        let region = &shared.region;
        let beats = region.zones.values().map(|zone| beat(&shared, zone));
        let is_alone = join_all(beats).await.into_iter().all(|living| living < 2);
        shared.rates.over_edges.set_alone(is_alone);
        region.tell_news().await;
        let again = shared.sessions.part_of(turn);
        let again = again.iter().filter(|session| session.outbox.closing().is_none());
        let again = region.by_zone(again.map(|session| region.entry_of(session)).collect());
        let mut taken = region.taken_by_zone(shared.rates.over_edges.taken());
        let told = region.zones.iter().map(|(id, zone)| {
            let (again, taken) = (again.get(id), taken.remove(id).unwrap_or_default());
            tell(&shared, zone, again.map_or(&[][..], Vec::as_slice), taken)
        });
        join_all(told).await;
    }
}

/// Says that this edge lives, and ends the sessions that others want to end. Returns how many edges
/// live.
async fn beat(shared: &Shared, zone: &Zone) -> usize {
    let Ok(beat) = zone.state.beat(&shared.region.run).await else {
        *zone.living() = Arc::default();
        return 0;
    };
    for number in beat.end {
        if let Some(session) = shared.sessions.find(number) {
            session.outbox.close(DEVICE_REMOVED);
        }
    }
    let living = beat.living.len();
    *zone.living() = Arc::new(beat.living);
    living
}

/// What fails is told again in its next turn, or ends by itself; what was taken is then counted by
/// this edge alone.
async fn tell(shared: &Shared, zone: &Zone, again: &[SessionEntry], taken: Vec<Taken>) {
    if !again.is_empty() {
        _ = zone.state.keep(again).await;
    }
    let charges: Vec<_> = taken.iter().filter_map(|taken| shared.rates.charge(taken)).collect();
    if charges.is_empty() {
        return;
    }
    if let Ok(waits) = zone.state.charge(&charges).await {
        for (charge, wait) in charges.into_iter().zip(waits) {
            shared.rates.over_edges.refuse((charge.tenant, charge.user, charge.kind), wait);
        }
    }
}

impl Region {
    /// Tells which sessions have begun and ended since it was done last.
    pub(crate) async fn tell_news(&self) {
        let News { opened, ended } = std::mem::take(&mut *self.news());
        let (opened, ended) = (self.by_zone(opened), self.by_zone(ended));
        let told = self.zones.iter().map(|(id, zone)| {
            let news = (opened.get(id), ended.get(id));
            tell_of_zone(&*zone.state, news)
        });
        // What is lost here is told again in turn, or ends by itself.
        _ = join_all(told).await;
    }

    fn by_zone(&self, sessions: Vec<SessionEntry>) -> BTreeMap<ZoneId, Vec<SessionEntry>> {
        let mut zones: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for session in sessions {
            if let Some(tenancy) = self.world.tenancy(&session.user.tenant) {
                zones.entry(tenancy.zone).or_default().push(session);
            }
        }
        zones
    }

    fn taken_by_zone(&self, all: Vec<Taken>) -> BTreeMap<ZoneId, Vec<Taken>> {
        let mut zones: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for taken in all {
            if let Some(tenancy) = self.world.tenancy(&taken.key.0) {
                zones.entry(tenancy.zone).or_default().push(taken);
            }
        }
        zones
    }
}

async fn tell_of_zone(
    state: &dyn SoftState,
    (opened, ended): (Option<&Vec<SessionEntry>>, Option<&Vec<SessionEntry>>),
) -> Result<(), Unavailable> {
    if let Some(opened) = opened {
        state.keep(opened).await?;
    }
    if let Some(ended) = ended {
        state.forget(ended).await?;
    }
    Ok(())
}
