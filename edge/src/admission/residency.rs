//! Enforces data residency for streams and HTTP requests. `topology` decides which edges may serve
//! a tenant; this module logs each rejection as evidence and lists the alternative edges.

use wire::{ErrorCode, RegionId, TenantId};

use super::Endpoint;
use crate::env::Env;
use crate::problem::Refused;

/// # Errors
/// `wrong_zone`, with the edges that may serve the tenant.
pub(crate) fn check(env: &Env, endpoint: Endpoint, tenant: &TenantId) -> Result<(), Refused> {
    let Some(zone) = env.world.zone_of(tenant) else {
        return Err(Refused::new(ErrorCode::Forbidden, "tenant not served here"));
    };
    let topology::ServeDecision::Refuse { alternatives } =
        env.world.edge_serves(env.node.region, zone.id)
    else {
        return Ok(());
    };
    metrics::counter!("hearth_residency_refusals_total", "zone" => zone.name.clone(), "region" => env.region_name.clone())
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
    let refused = Refused::new(ErrorCode::WrongZone, "this edge may not serve the tenant's zone");
    Err(refused.alternatives(urls(env, &alternatives)))
}

/// Returns the URLs of other edges that may serve the tenant, nearest first.
pub(crate) fn alternatives(env: &Env, tenant: &TenantId) -> Vec<String> {
    let Some(zone) = env.world.zone_of(tenant) else { return Vec::new() };
    let regions: Vec<RegionId> = env.world.regions.iter().map(|region| region.id).collect();
    let mut nearest = env.world.nearest_first(env.node.region, &regions);
    nearest
        .retain(|region| env.world.edge_serves(*region, zone.id) == topology::ServeDecision::Yes);
    urls(env, &nearest)
}

fn urls(env: &Env, regions: &[RegionId]) -> Vec<String> {
    let edges = (env.edges)();
    let region_urls = |region: &RegionId| {
        let region = *region;
        edges
            .iter()
            .filter(move |(edge_region, url)| *edge_region == region && *url != env.public_url)
            .map(|(_, url)| url.clone())
    };
    regions.iter().flat_map(region_urls).collect()
}
