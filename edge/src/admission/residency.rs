//! Enforces data residency for streams and HTTP requests. `topology` decides which edges may serve
//! a tenant; this module records each rejection as evidence and lists the alternative edges.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use shard_client::calls;
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::sync::watch;
use wire::service::{CallHead, REPORT_REFUSALS};
use wire::{ErrorCode, RegionId, TenantId};

use super::Endpoint;
use crate::env::Env;
use crate::problem::Refused;

/// The first audit entry is delayed so that it covers a burst of requests.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Residency {
    env: Arc<Env>,
    /// The rejections that are not in the audit log yet. Each entry has a task that reports it.
    unreported: Mutex<HashMap<TenantId, u64>>,
    /// Whether the edge is stopping. Each reporting task holds a receiver.
    is_stopping: watch::Sender<bool>,
}

impl Residency {
    pub(crate) fn new(env: Arc<Env>) -> Arc<Self> {
        Arc::new(Self { env, unreported: Mutex::default(), is_stopping: watch::Sender::default() })
    }

    /// # Errors
    /// `wrong_zone`, with the edges that may serve the tenant.
    pub(crate) fn check(
        self: &Arc<Self>,
        endpoint: Endpoint,
        tenant: &TenantId,
    ) -> Result<(), Refused> {
        let env = &*self.env;
        let Some(zone) = env.world.zone_of(tenant) else {
            return Err(Refused::new(ErrorCode::Forbidden, "tenant not served here"));
        };
        let topology::ServeDecision::Refuse { alternatives } =
            env.world.edge_serves(env.node.region, zone.id)
        else {
            return Ok(());
        };
        metrics::counter!("hearth_residency_rejections_total", "zone" => zone.name.clone(), "region" => env.region_name.clone())
            .increment(1);
        tracing::warn!(
            target: "hearth::residency",
            evidence = "refused",
            %tenant,
            zone = %zone.name,
            region = %env.region_name,
            edge = %env.node,
            endpoint = ?endpoint,
            "rejected a request at an edge outside the tenant's zone"
        );
        *self.unreported.lock().entry(tenant.clone()).or_insert_with(|| {
            let reports = self.clone().run_reports(tenant.clone(), self.is_stopping.subscribe());
            env.tasks.spawn_until_stop("refusals", reports);
            0
        }) += 1;
        let refused =
            Refused::new(ErrorCode::WrongZone, "this edge may not serve the tenant's zone");
        Err(refused.alternatives(urls(env, &alternatives)))
    }

    /// Reports all remaining rejections now, and waits until their zones have stored them.
    pub(crate) async fn flush(&self, deadline: Duration) {
        self.is_stopping.send_replace(true);
        if tokio::time::timeout(deadline, self.is_stopping.closed()).await.is_err() {
            tracing::warn!(target: "hearth::residency", "the latest rejections are not in the audit log");
        }
    }

    /// Reports a tenant's rejections once a minute, until a minute passes without one.
    async fn run_reports(
        self: Arc<Self>,
        tenant: TenantId,
        mut is_stopping: watch::Receiver<bool>,
    ) {
        pause(FIRST_REPORT_DELAY, &mut is_stopping).await;
        while let Some(count) = self.take(&tenant) {
            self.report(&tenant, count, &mut is_stopping).await;
            pause(REPORT_INTERVAL, &mut is_stopping).await;
        }
    }

    fn take(&self, tenant: &TenantId) -> Option<u64> {
        let mut unreported = self.unreported.lock();
        let count = std::mem::take(unreported.get_mut(tenant)?);
        if count == 0 {
            unreported.remove(tenant);
        }
        (count > 0).then_some(count)
    }

    /// Retries until the zone responds. The audit log stores identical entries only once.
    async fn report(&self, tenant: &TenantId, count: u64, is_stopping: &mut watch::Receiver<bool>) {
        let Env { node, world, mesh, .. } = &*self.env;
        let head = CallHead {
            path: vec![node.to_string()],
            query: format!("count={count}&ts_ms={}", unix_ms()),
            ..CallHead::new("compliance", REPORT_REFUSALS, tenant.clone())
        };
        let call = || Box::pin(calls::call(world, mesh, head.clone(), calls::body(Bytes::new())));
        let mut backoff = Backoff::new(Duration::from_secs(1), REPORT_INTERVAL);
        while call().await.is_err_and(|refusal| refusal.code.is_retryable()) {
            tokio::select! {
                () = backoff.pause() => {}
                _ = is_stopping.changed() => {}
            }
        }
    }
}

/// Sleeps, unless the edge is stopping.
async fn pause(duration: Duration, is_stopping: &mut watch::Receiver<bool>) {
    _ = tokio::time::timeout(duration, is_stopping.wait_for(|it| *it)).await;
}

/// Returns the URLs of other edges that may serve the tenant, nearest first.
pub(crate) fn alternatives(env: &Env, tenant: &TenantId) -> Vec<String> {
    let Some(zone) = env.world.zone_of(tenant) else { return Vec::new() };
    let regions: Vec<RegionId> = env.world.regions.iter().map(|region| region.id).collect();
    let mut nearest = env.world.nearest_first(env.node.region, &regions);
    nearest
        .retain(|region| env.world.edge_serves(*region, zone.id) == topology::ServeDecision::Yes);
    if env.is_isolated() {
        // A connected peer would be a relay if it could reach a core, so its region is no better.
        let peers = env.mesh.active_peers();
        nearest.retain(|region| peers.iter().all(|peer| peer.region != *region));
    }
    urls(env, &nearest)
}

fn urls(env: &Env, regions: &[RegionId]) -> Vec<String> {
    let mut edges = (env.edges)();
    // The URL remains if other edges share it, so that clients do not leave the region.
    if let Some(own) = edges.iter().position(|(_, url)| *url == env.public_url) {
        edges.remove(own);
    }
    let mut urls = Vec::new();
    for region in regions {
        for (edge_region, url) in &edges {
            if edge_region == region && !urls.contains(url) {
                urls.push(url.clone());
            }
        }
    }
    urls
}
