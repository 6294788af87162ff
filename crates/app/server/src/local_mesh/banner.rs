//! The banner that `hearth up` prints when it is ready: the running regions and tenants, and
//! commands to try.

use std::io;
use std::path::Path;

use control_api::discovery::{LocalApp, LocalMesh, data_argument};
use control_api::out;

use super::LocalWorld;
use super::first_run::Setup;
use super::site::Site;

/// Prints the banner.
///
/// # Errors
/// Fails if stdout cannot be written.
pub(super) fn print(
    mesh: &LocalWorld,
    local: &LocalMesh,
    dir: &Path,
    setups: &[Setup],
    backups: Option<&str>,
) -> io::Result<()> {
    if let Some(site) = &mesh.resources.site {
        out::line(format_args!("\n  Hearth is up at {}", site.url.origin))?;
        setup_links(setups)?;
        return production(site, local, dir, backups);
    }
    if mesh.resources.dev_login.is_some() {
        pages(local, mesh.resources.city.is_some())?;
    } else {
        out::line("\n  Hearth is up. The development login is off; --dev-login enables it.")?;
    }
    setup_links(setups)?;
    overview(mesh, local, dir, local.wan)?;
    if let Some(app) = &mesh.resources.trust.demo_app {
        let LocalApp { key_file, issuer, audience } = &app.info;
        out::line(format_args!(
            "\n  An application signs tokens for the tenant demo with {key_file}"
        ))?;
        out::line(format_args!("  (EdDSA, issuer {issuer}, audience {audience})."))?;
    }
    commands(local, dir)
}

fn setup_links(setups: &[Setup]) -> io::Result<()> {
    if !setups.is_empty() {
        out::line("\n  To create the first admin, open this link. Keep it secret until then:\n")?;
    }
    setups.iter().try_for_each(|setup| out::line(format_args!("    {}", setup.url)))
}

fn production(site: &Site, local: &LocalMesh, dir: &Path, backups: Option<&str>) -> io::Result<()> {
    let backups = backups.unwrap_or("none; add --backup-to URL");
    out::line(format_args!("\n  Listening on    {}", site.listen))?;
    out::line(format_args!("  Data directory  {}", dir.display()))?;
    out::line(format_args!("  Backups         {backups}"))?;
    if let Some(region) = local.regions.first() {
        out::line(format_args!("  Metrics         {}/metrics", region.admin))?;
    }
    out::line("\n  Press Ctrl-C to shut down.\n")
}

/// Prints login URLs for two users, in the first and the last region.
fn pages(local: &LocalMesh, has_city: bool) -> io::Result<()> {
    out::line("\n  Hearth is up. To chat, open these URLs in two browser windows:\n")?;
    for (user, region) in [("ann", local.regions.first()), ("bob", local.regions.last())] {
        let Some(region) = region else { continue };
        let place = if has_city { "moves to the nearest edge from" } else { "in" };
        let (edge, name) = (&region.edge, &region.name);
        out::line(format_args!("    {edge}/#/login/{user}    {user} {place} {name}"))?;
    }
    Ok(())
}

fn overview(mesh: &LocalWorld, local: &LocalMesh, dir: &Path, wan: bool) -> io::Result<()> {
    let world = &mesh.resources.world;
    let latency =
        if wan { "with simulated WAN latency" } else { "no simulated latency (add it with --wan)" };
    out::line(format_args!(
        "\n  World {}, {latency}. Data directory: {}\n",
        world.name,
        dir.display()
    ))?;
    out::line(format_args!(
        "  {:<12} {:<24} {:<16} {:<23} {:<12} cores, edges",
        "region", "edge", "mqtt", "admin", "zones"
    ))?;
    for region in &mesh.regions {
        let info = &region.info;
        let counts = world.region(region.id).map_or((0, 0), |region| (region.cores, region.edges));
        out::line(format_args!(
            "  {:<12} {:<24} {:<16} {:<23} {:<12} {}, {}",
            info.name,
            info.edge,
            info.mqtt,
            info.admin,
            if info.zones.is_empty() { "-".to_owned() } else { info.zones.join(" ") },
            counts.0,
            counts.1
        ))?;
    }
    out::line("")?;
    for tenant in &local.tenants {
        let guarantee = match tenant.durability {
            wire::Durability::MultiRegion => {
                "an acknowledged message survives the loss of any one region, except in groups \
                 created with region durability"
            }
            wire::Durability::Region => "an acknowledged message is durable in its home region",
        };
        let zone = &tenant.zone;
        out::line(format_args!(
            "  tenant {:<10} zone {zone:<8} {:<13} {guarantee}",
            tenant.name,
            tenant.durability.to_string()
        ))?;
    }
    if let Some(ca) = &local.ca {
        let ca = ca.display();
        out::line(format_args!(
            "\n  The edges use a certificate from a local CA. Clients must trust {ca}:\n\
             \x20   curl --cacert {ca} …"
        ))?;
    }
    Ok(())
}

fn commands(local: &LocalMesh, dir: &Path) -> io::Result<()> {
    let [near, far] = [local.regions.first(), local.regions.last()]
        .map(|region| region.map(|region| region.name.as_str()).unwrap_or_default());
    let hearth = program();
    let data = data_argument(dir);
    out::line(format_args!(
        "\n  Try these commands, each in its own terminal:\n\
         \x20   {hearth} console{data}    # view the mesh on a map\n\
         \x20   {hearth} chat{data} --user ann --region {near} @bob\n\
         \x20   {hearth} chat{data} --user bob --region {far} @ann"
    ))?;
    // With a single region, no other region could take over.
    if local.regions.iter().filter(|region| !region.zones.is_empty()).count() > 1 {
        out::line(format_args!(
            "    {hearth} region kill {near}{data}    # simulate an outage and keep chatting, then:\n\
             \x20   {hearth} region restore {near}{data}"
        ))?;
    }
    out::line("\n  Press Ctrl-C to shut down.\n")
}

/// Returns the name by which this program was invoked, so that the printed commands can be pasted.
fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "hearth".into())
}
