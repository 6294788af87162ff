//! `hearth admin residency`: checks that no tenant's data is stored outside its zone.

use anyhow::ensure;
use control_api::client::AdminEndpoint;
use control_api::discovery::DataDir;
use control_api::out;
use control_api::{Place, TenantResidency};

/// Check that no region stores rows, indexes or objects of a tenant whose zone excludes it. With
/// --admin, run the command once for each core and worker
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin residency\n  hearth admin residency --json --admin \
                  http://10.0.0.7:9400 --token-file mesh/secrets/admin.token"
)]
pub(crate) struct Options {
    #[command(flatten)]
    node: AdminEndpoint,
    /// Print one JSON object per tenant
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    data: DataDir,
}

/// # Errors
/// Fails if data was found outside its zone, or if a place could not be inspected.
pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    let control = options.node.control(&options.data)?;
    let tenants: Vec<TenantResidency> = control.execute("/residency").await?;
    if !control.is_local() {
        out::note(
            "inspected all keyspaces, but only this node's folder, buckets and search clusters",
        );
    }
    for tenant in &tenants {
        if options.json { out::json(tenant)? } else { out::line(describe(tenant))? }
    }
    ensure!(tenants.iter().all(|it| it.foreign.is_empty()), "data was found outside its zone");
    ensure!(tenants.iter().all(|it| it.unchecked.is_empty()), "the inspection is incomplete");
    Ok(())
}

fn describe(line: &TenantResidency) -> String {
    let TenantResidency { tenant, zone, regions, egress, foreign, unchecked } = line;
    let list = |items: &[String]| if items.is_empty() { "none".into() } else { items.join(", ") };
    let places = |places: &[Place]| {
        list(&Vec::from_iter(places.iter().map(|it| format!("{} ({})", it.place, it.region))))
    };
    let (regions, egress, foreign) = (list(regions), list(egress), places(foreign));
    let text = format!("{tenant}: zone {zone} ({regions}); egress: {egress}; foreign: {foreign}");
    if unchecked.is_empty() { text } else { format!("{text}; unchecked: {}", places(unchecked)) }
}
