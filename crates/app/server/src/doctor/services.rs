//! Checks of the buckets, search engines, push providers and directories in `services.toml`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use objects::{Access, FormatError, Scope};
use service::{Egress, UrlSource};
use topology::{MeshId, World};
use wire::{NodeId, RegionId};

use super::{Check, Checks, FORMAT_HINT};
use crate::services::Services;
use crate::services::storage::{BUCKET_HINT, check_scopes, has_local_files, scopes};

const DISK_HINT: &str = "free or add disk space, and check the directory's owner and mount options";

/// Checks the services of a node. Without a mesh ID, the owner of their storage is not checked.
pub(crate) fn check_services<'a>(
    checks: &mut Checks<'a>,
    world: &World,
    mesh_id: Option<MeshId>,
    node: &'a NodeId,
    services: &'a Services,
    egress: &'a Egress,
) {
    let region = node.region;
    let is_locked = services.compliance.as_ref().is_some_and(|it| it.object_lock);
    for (service, zone, config) in services.buckets(world, region) {
        // Object Lock could make a test object permanent.
        let may_write = !(is_locked && service == "compliance");
        let subject = format!("{service} bucket {}", config.url);
        checks.add_many("bucket", subject.clone(), BUCKET_HINT, async move {
            let bucket = objects::open_bucket(config, egress, zone).map_err(anyhow::Error::msg)?;
            let checked = check_scopes(&bucket, mesh_id.unwrap_or_default(), scopes(service)).await;
            if let Some(failed) = format_failure("bucket", &subject, mesh_id, checked)? {
                return Ok(vec![failed]);
            }
            bucket.probe_read().await.map_err(anyhow::Error::msg)?;
            if may_write {
                bucket.probe_write().await.map_err(anyhow::Error::msg)?;
            }
            let state = if may_write { "readable and writable" } else { "readable" };
            Ok(vec![Check::passed("bucket", format!("{subject}: {state}"))])
        });
    }
    if has_local_files(services, world, region) {
        check_directory(checks, mesh_id, services.data_dir(), Scope::Files);
    }
    if let Some(compliance) = &services.compliance {
        let dir = compliance.ledger_parent(&services.data_dir()).to_owned();
        check_directory(checks, mesh_id, dir, Scope::Ledger);
    }
    let mut uses_disk = false;
    for zone in world.zones_of(region) {
        let buckets = services.buckets(world, region).into_iter().filter(|it| it.1 == zone.id);
        let needed =
            usize::from(services.media.is_some()) + usize::from(services.compliance.is_some());
        uses_disk |= buckets.count() < needed;
        let Some(config) = &services.search else { continue };
        let Some(cluster) = config.opensearch.get(&zone.name) else {
            uses_disk = true;
            let writable = write_test(services.data_dir().join("search"));
            let format =
                search::embedded::check_format(services.data_dir(), node, zone.id, mesh_id);
            let hint = "follow the error, or check the directory's owner, space and mount options";
            checks.add("search", "embedded index".into(), hint, async {
                format.await?;
                writable.await.map(|_| "its directory can be written or created")
            });
            continue;
        };
        let hint = "check url and credentials_file in [search.opensearch], [egress.zones], the \
                    cluster's health, and the format of its indexes";
        let test = search::probe(egress, &services.config_dir, zone.id, cluster, mesh_id);
        checks.add("search", format!("OpenSearch of zone {}", zone.name), hint, async {
            Box::pin(test).await?;
            Ok("all shards respond")
        });
    }
    check_push(checks, world, region, services, egress);
    check_send_checks(checks, world, region, services, egress);
    if uses_disk {
        check_disk(checks, services);
    }
}

fn check_directory(checks: &mut Checks<'_>, mesh_id: Option<MeshId>, dir: PathBuf, scope: Scope) {
    let subject = dir.display().to_string();
    checks.add_many("disk", subject.clone(), DISK_HINT, async move {
        let checked =
            objects::check_directory(&dir, mesh_id.unwrap_or_default(), scope, Access::Read).await;
        Ok(format_failure("disk", &subject, mesh_id, checked)?.into_iter().collect())
    });
}

/// Returns a failed check if the storage has another format, and an error if it is inaccessible.
fn format_failure(
    name: &str,
    subject: &str,
    mesh_id: Option<MeshId>,
    checked: Result<(), FormatError>,
) -> anyhow::Result<Option<Check>> {
    match checked {
        Ok(()) => Ok(None),
        Err(FormatError::OtherMesh { .. }) if mesh_id.is_none() => Ok(None),
        Err(FormatError::Inaccessible(reason)) => bail!(reason),
        Err(error) => Ok(Some(Check::failed(name, format!("{subject}: {error}"), FORMAT_HINT))),
    }
}

fn check_push<'a>(
    checks: &mut Checks<'a>,
    world: &World,
    region: RegionId,
    services: &'a Services,
    egress: &'a Egress,
) {
    let Some(config) = &services.push else { return };
    let hint = "check the credentials and address in that section of services.toml, \
                [egress.zones], the firewall and the CA certificates";
    if config.webpush.key_file.is_none() {
        checks.record(Check::passed("push", "Web Push needs no credentials"));
    }
    for (tenant, provider) in config.providers() {
        let own_zone = tenant.and_then(|tenant| world.zone_of(tenant)).map(|zone| zone.id);
        let zones = world.zones_of(region).map(|zone| zone.id);
        let zones: Vec<_> = zones.filter(|zone| own_zone.is_none_or(|own| own == *zone)).collect();
        if zones.is_empty() {
            continue;
        }
        let parent = tenant.map(|tenant| format!(".tenants.{tenant}")).unwrap_or_default();
        checks.add("push", format!("[push{parent}.{}]", provider.name()), hint, async move {
            provider
                .probe(egress, &services.config_dir, &zones)
                .await
                .map_err(anyhow::Error::msg)?;
            Ok("the credentials were not rejected")
        });
    }
}

fn check_send_checks<'a>(
    checks: &mut Checks<'a>,
    world: &World,
    region: RegionId,
    services: &Services,
    egress: &'a Egress,
) {
    if let Err(error) = hooks::checks::validate(world, &services.world_dir, Some(region)) {
        checks.record(Check::failed("config", error, "correct this before the next start"));
    }
    let hint = "start the application, or check the URL, [egress.zones] and the CA certificates";
    for tenant in world.current_tenants() {
        let is_stored = world.zones_of(region).any(|zone| zone.id == tenant.zone);
        let Some(check) = tenant.check.filter(|_| is_stored) else { continue };
        checks.add(
            "reachability",
            format!("check_url of tenant {}", tenant.id),
            hint,
            async move {
                // The application might act on an invented message, and need not implement HEAD.
                let request = http::Request::head(&check.url).body(bytes::Bytes::new())?;
                let status =
                    egress.stream(tenant.zone, UrlSource::Operator, request).await?.status();
                ensure!(!status.is_redirection() && status.as_u16() < 502, "status {status}");
                Ok("the server responds")
            },
        );
    }
}

fn check_disk(checks: &mut Checks<'_>, services: &Services) {
    let media = services.media.as_ref().map_or(0, |it| it.reserve_bytes);
    let reserve_bytes = media.max(services.compliance.as_ref().map_or(0, |it| it.reserve_bytes));
    let dir = services.data_dir();
    checks.add("disk", dir.display().to_string(), DISK_HINT, async move {
        let tested = write_test(dir.clone()).await?;
        let note = if tested == dir { "" } else { " (not created yet, so a parent was tested)" };
        let disk = objects::Disk::new(tested, reserve_bytes);
        let usable_mib = tokio::task::spawn_blocking(move || disk.usable_bytes()).await?? >> 20;
        ensure!(usable_mib > 0, "no space is left above reserve_bytes");
        Ok(format!("{usable_mib} MiB usable{note}"))
    });
}

/// Writes and syncs a temporary file in the directory, or in the one in which a service would create
/// it. Returns the directory that was used.
async fn write_test(dir: PathBuf) -> anyhow::Result<PathBuf> {
    let write = move || -> anyhow::Result<PathBuf> {
        let dir = dir.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
        let written = tempfile::tempfile_in(dir)
            .and_then(|mut file| file.write_all(&[0; 4096]).and_then(|()| file.sync_all()));
        written.with_context(|| format!("cannot write in {}", dir.display()))?;
        Ok(dir.to_owned())
    };
    tokio::task::spawn_blocking(write).await?
}
