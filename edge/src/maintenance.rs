//! The periodic work of an edge: heartbeats and session deadlines, load measurement, eviction of
//! expired state, and gauges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use limits::overload::Work;
use tasks::clock::unix_ms;
use telemetry::GaugeShare;
use telemetry::sends::OTHER_TENANTS;
use tokio::time::Instant;
use wire::TenantId;

use crate::admission::shedding::monitor::LoadMonitor;
use crate::client::registry::STRIPES;
use crate::isolation::IsolationMonitor;
use crate::shared::Shared;

/// The registry stripes handled per tick. A full pass takes one second.
const STRIPES_PER_TICK: usize = 4;

/// The eviction interval for long-lived state.
const EVICTION_INTERVAL: Duration = Duration::from_secs(60);

/// Interval at which presence forgets the users whose zone does not include this region.
const TRANSIT_SWEEP_INTERVAL: Duration = Duration::from_secs(10);

const TICK: Duration = Duration::from_millis(1_000 / (STRIPES / STRIPES_PER_TICK) as u64);

/// Runs until the edge stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut ticker = tokio::time::interval(TICK);
    // A process may run several edges.
    let edge = shared.env.node.to_string();
    let [sessions, links, pages, outboxes] = [
        metrics::gauge!("hearth_edge_sessions", "edge" => edge.clone()),
        metrics::gauge!("hearth_edge_links", "edge" => edge.clone()),
        metrics::gauge!("hearth_edge_page_memory_bytes", "edge" => edge.clone()),
        metrics::gauge!("hearth_edge_outbox_memory_bytes", "edge" => edge.clone()),
    ]
    .map(GaugeShare::from);
    let mut tenant_sessions = BTreeMap::new();
    ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut evicted_at, mut swept_at) = (Instant::now(), Instant::now());
    let mut load_monitor = LoadMonitor::new(&shared.admission);
    let mut isolation = IsolationMonitor::default();
    loop {
        for first in (0..STRIPES).step_by(STRIPES_PER_TICK) {
            let due = ticker.tick().await;
            load_monitor.measure(&shared.admission, due).await;
            (first..first + STRIPES_PER_TICK).for_each(|stripe| tick_sessions(&shared, stripe));
        }
        isolation.check(&shared);
        shared.route.tick(shared.env.limits.linger);
        shared.presences.tick();
        shared.sessions.end_expired_parked();
        shared.sessions.checks.evict_idle();
        shared.sessions.streaming.evict_idle();
        shared.dispatcher.own_writes.evict_expired();
        shared.admission.evict_expired();
        if swept_at.elapsed() >= TRANSIT_SWEEP_INTERVAL {
            swept_at = Instant::now();
            shared.presences.forget_transit_users();
        }
        if evicted_at.elapsed() >= EVICTION_INTERVAL {
            evicted_at = Instant::now();
            shared.admission.rates.evict_expired();
            shared.typing.evict_expired(shared.env.now_ms());
            shared.auth.evict_expired(unix_ms());
        }
        pages.set(shared.admission.page_memory.evict_expired() as u64);
        outboxes.set(shared.dispatcher.outboxes.used() as u64);
        sessions.set(shared.sessions.registry.len() as u64);
        links.set(shared.route.len() as u64);
        report_pools(&shared, &edge);
        report_tenants(&shared, &mut tenant_sessions);
        shared.env.sends.tick();
    }
}

fn report_pools(shared: &Shared, edge: &str) {
    let admission = &shared.admission;
    for (pool, usage) in admission.requests.usage().into_iter().chain(admission.sessions.usage()) {
        let labels = [("edge", edge.to_owned()), ("pool", pool.to_owned())];
        metrics::gauge!("hearth_edge_pool_used_ratio", &labels)
            .set(usage.held as f64 / usage.total as f64);
        metrics::counter!("hearth_edge_pool_evictions_total", &labels).absolute(usage.evictions);
    }
}

/// Publishes the number of sessions per tenant. The key `None` covers all tenants without a series.
fn report_tenants(shared: &Shared, gauges: &mut BTreeMap<Option<TenantId>, GaugeShare>) {
    let mut counts = BTreeMap::from_iter(shared.admission.sessions.by_tenant());
    for tenant in shared.env.sends.tenants().into_iter().map(Some).chain([None]) {
        let count: usize = match &tenant {
            Some(tenant) => counts.remove(tenant).unwrap_or(0),
            None => counts.values().sum(),
        };
        let gauge = gauges.entry(tenant).or_insert_with_key(|tenant| {
            let label = tenant.as_ref().map_or(OTHER_TENANTS, TenantId::as_str).to_owned();
            metrics::gauge!("hearth_tenant_sessions", "tenant" => label).into()
        });
        gauge.set(count as u64);
    }
}

fn tick_sessions(shared: &Shared, stripe: usize) {
    let (now_ms, wall_ms) = (shared.env.now_ms(), unix_ms());
    let sends_presence = !shared.admission.shedding.sheds(Work::Presence);
    shared.sessions.registry.for_each_in(stripe, |session| {
        session.tick(now_ms, wall_ms, &shared.env.limits);
        if sends_presence && session.outbox.take_lost_presence() {
            shared.presences.resend(session);
        }
    });
}
