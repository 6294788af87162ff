//! Checks the directories and buckets of the services when a node starts. The services check them
//! again when they use them.

use std::time::Duration;

use anyhow::Context as _;
use objects::{Access, FormatError, Scope, Storage, check_directory};
use service::ServiceContext;
use topology::{MeshId, World};
use wire::RegionId;

use super::Services;

pub(crate) const BUCKET_HINT: &str = "check the bucket's name, endpoint, access key and secret in \
    services.toml or the environment, its policy, and [egress.zones]";

/// Timeout for checking a compliance bucket at startup.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the parts of a bucket or services directory that a service uses.
pub(crate) fn scopes(service: &str) -> &'static [Scope] {
    if service == "compliance" { &[Scope::Files, Scope::Ledger] } else { &[Scope::Files] }
}

/// Returns whether the media or compliance service writes to the services directory in a region.
/// The compliance service keeps its signing key there, even if it has buckets.
pub(crate) fn has_local_files(services: &Services, world: &World, region: RegionId) -> bool {
    let buckets = services.buckets(world, region);
    let has_bucket = |zone| buckets.iter().any(|(_, id, _)| *id == zone);
    let lacks_bucket = world.zones_of(region).any(|zone| !has_bucket(zone.id));
    services.compliance.is_some() || (services.media.is_some() && lacks_bucket)
}

/// Fails if the services directory cannot be used, or if the storage of the compliance service has
/// another format. Tenants cannot be served without its ledger, whereas a media bucket affects only
/// files.
pub(super) async fn check_at_startup(
    services: &Services,
    context: &ServiceContext,
) -> anyhow::Result<()> {
    let (world, region) = (&context.world, context.node.region);
    if let Some(compliance) = &services.compliance {
        let dir = compliance.ledger_parent(&context.dir);
        unless_inaccessible(
            check_directory(dir, context.mesh_id, Scope::Ledger, Access::Read).await,
        )
        .with_context(|| format!("cannot use {}", dir.display()))?;
    }
    let buckets = services.buckets(world, region).into_iter();
    for (service, zone, config) in buckets.filter(|(service, ..)| *service == "compliance") {
        // The service reports an invalid configuration.
        let Ok(bucket) = objects::open_bucket(config, &context.egress, zone) else { continue };
        let check = check_scopes(&bucket, context.mesh_id, scopes(service));
        if let Ok(checked) = tokio::time::timeout(BUCKET_TIMEOUT, check).await {
            unless_inaccessible(checked).with_context(|| format!("cannot use {}", config.url))?;
        }
    }
    if has_local_files(services, world, region) {
        check_directory(&context.dir, context.mesh_id, Scope::Files, Access::Write)
            .await
            .with_context(|| {
                format!("cannot use {} (`dir` in services.toml)", context.dir.display())
            })?;
    }
    Ok(())
}

/// Checks the format of several scopes without writing anything.
pub(crate) async fn check_scopes(
    storage: &Storage,
    mesh_id: MeshId,
    scopes: &[Scope],
) -> Result<(), FormatError> {
    for &scope in scopes {
        storage.check_format(mesh_id, scope).await?;
    }
    Ok(())
}

fn unless_inaccessible(checked: Result<(), FormatError>) -> Result<(), FormatError> {
    match checked {
        Ok(()) | Err(FormatError::Inaccessible(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Tries the region's buckets in the background, and logs those that fail.
pub(super) fn report_unusable_buckets(services: &Services, context: &ServiceContext) {
    for (service, zone, config) in services.buckets(&context.world, context.node.region) {
        let Ok(storage) = objects::open_bucket(config, &context.egress, zone) else { continue };
        let (bucket, mesh_id) = (config.url.clone(), context.mesh_id);
        context.tasks.spawn_until_stop("bucket probe", async move {
            match check_scopes(&storage, mesh_id, scopes(service)).await {
                Ok(()) => {}
                Err(FormatError::Inaccessible(error)) => {
                    let hint = BUCKET_HINT;
                    tracing::error!(service, bucket, error, hint, "cannot access a bucket");
                }
                Err(error) => tracing::error!(service, bucket, %error, "cannot use a bucket"),
            }
        });
    }
}
