//! Residency evidence: audit entries for rejected requests, and the search for a tenant's files in
//! a region outside its zone.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cold_history::object::{DIRECTORY, zone_directory};
use objects::BucketConfig;
use serde::Deserialize;
use serde_json::json;
use service::audit::{self, Entry};
use service::{Call, Reply, ServiceContext, bad_request};
use wire::command::Refusal;
use wire::service::REPORT_REFUSALS;
use wire::{ErrorCode, NodeId, TenantId, ZoneId};

use crate::decisions::Area;
use crate::{Shared, archive};

#[derive(Deserialize)]
struct Refusals {
    count: u64,
    /// Set by the edge, so that a repeated call produces an identical entry.
    ts_ms: u64,
}

pub(crate) async fn call(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    if call.operation() != REPORT_REFUSALS {
        return Err(call.unsupported());
    }
    let Refusals { count, ts_ms } = call.parameters()?;
    let edge: NodeId = call.path(0)?.parse().map_err(bad_request)?;
    let region = shared.context.world.region_name(edge.region);
    let detail = json!({"count": count, "edge": edge.to_string(), "region": region});
    let entry = Entry { ts_ms, by: None, action: REPORT_REFUSALS.to_owned(), detail };
    audit::append(&shared.context, &call.head.tenant, &entry).await?;
    Ok(Reply::empty())
}

/// Returns the forms that a tenant's name takes in the keys of media and of archives.
#[must_use]
pub fn key_names(tenant: &TenantId) -> [String; 2] {
    let media = objects::Path::from_iter([tenant.as_str()]).to_string();
    [media, archive::prefix("", tenant).trim_start_matches('/').to_owned()]
}

/// Returns the directories with a tenant's objects or its zone's search index or cold history, in a
/// service folder and in the ledger under `ledger_parent`. Blocks.
///
/// # Errors
/// Fails if a directory exists but cannot be read.
pub fn find_in_folder(
    dir: &Path,
    ledger_parent: Option<&Path>,
    (tenant, zone): (&TenantId, ZoneId),
) -> io::Result<Vec<PathBuf>> {
    let (media, search) = (dir.join("media"), dir.join("search"));
    let mut areas = children(dir)?;
    areas.retain(|area| *area != media && *area != search && !area.ends_with(DIRECTORY));
    areas.extend(children(&media)?);
    areas.extend(ledger_parent.map(|parent| parent.join("ledger")));
    let decisions = [Area::Decisions, Area::Restores].map(|area| area.of_zone(zone));
    areas.extend(decisions.map(|area| ledger_parent.unwrap_or(dir).join(area)));
    let objects = areas.iter().flat_map(|area| key_names(tenant).map(|name| area.join(name)));
    let indexes = children(&search)?.into_iter().map(|node| node.join(format!("z{}", zone.0)));
    let mut found = Vec::new();
    let history = dir.join(zone_directory(zone));
    for place in objects.chain(indexes).chain([history]) {
        if !found.contains(&place) && has_files(&place)? {
            found.push(place);
        }
    }
    found.sort();
    Ok(found)
}

fn children(dir: &Path) -> io::Result<Vec<PathBuf>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match std::fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn has_files(dir: &Path) -> io::Result<bool> {
    for child in children(dir)? {
        if child.is_file() || has_files(&child)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the prefixes of a bucket that hold objects of the given tenants.
///
/// # Errors
/// Fails if the bucket cannot be listed.
pub async fn find_in_bucket(
    context: &ServiceContext,
    config: &BucketConfig,
    tenants: &[TenantId],
) -> Result<Vec<(TenantId, String)>, Refusal> {
    let opened = objects::open_buckets(context, std::slice::from_ref(config));
    let opened = opened.map_err(|error| Refusal::new(ErrorCode::Internal, error))?;
    let Some(bucket) = opened.into_values().next() else { return Ok(Vec::new()) };
    let (objects, mut found) = (&bucket.unchecked().objects, Vec::new());
    let root = objects.list_with_delimiter(None).await.map_err(objects::failed)?;
    let zones = context.world.zones.iter();
    let decisions =
        zones.flat_map(|it| [Area::Decisions, Area::Restores].map(|area| area.of_zone(it.id)));
    let mut areas = root.common_prefixes;
    areas.retain(|area| area.as_ref() != DIRECTORY);
    areas.extend(decisions.map(objects::Path::from));
    for zone in &context.world.zones {
        let directory = zone_directory(zone.id);
        if !bucket.unchecked().directories(&directory.as_str().into()).await?.is_empty() {
            let own = tenants
                .iter()
                .filter(|it| context.world.zone_of(it).is_some_and(|it| it.id == zone.id));
            found.extend(own.map(|tenant| (tenant.clone(), format!("{}/{directory}", config.url))));
        }
    }
    for area in areas {
        let listed = objects.list_with_delimiter(Some(&area)).await;
        let prefixes = listed.map_err(objects::failed)?.common_prefixes;
        for tenant in tenants {
            let names = key_names(tenant);
            let own =
                prefixes.iter().filter(|it| names.iter().any(|name| it.filename() == Some(name)));
            found.extend(own.map(|prefix| (tenant.clone(), format!("{}/{prefix}", config.url))));
        }
    }
    Ok(found)
}
