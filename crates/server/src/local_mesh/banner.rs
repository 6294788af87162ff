//! What `hearth up` says when it is ready: what runs where, and what to try next.

use std::io;
use std::path::Path;

use cli_io::out;
use control_api::discovery::LocalMesh;

use super::LocalWorld;

/// Prints it.
///
/// # Errors
/// When stdout cannot be written.
pub(super) fn print(mesh: &LocalWorld, local: &LocalMesh, dir: &Path, wan: bool) -> io::Result<()> {
    pages(local)?;
    what_runs(mesh, local, dir, wan)?;
    commands(local)
}

/// Two people at two regions' edges.
fn pages(local: &LocalMesh) -> io::Result<()> {
    out::line("\n  Hearth is up. Open these in two browser windows, and chat:\n")?;
    for (user, region) in [("ann", local.regions.first()), ("bob", local.regions.last())] {
        let Some(region) = region else { continue };
        out::line(format_args!("    {}/#/login/{user}    {user} in {}", region.edge, region.name))?;
    }
    Ok(())
}

fn what_runs(mesh: &LocalWorld, local: &LocalMesh, dir: &Path, wan: bool) -> io::Result<()> {
    let world = &mesh.resources.world;
    let weather =
        if wan { "with the delays of the world" } else { "without delays (--wan adds them)" };
    out::line(format_args!("\n  World {}, {weather}. Data in {}.\n", world.name, dir.display()))?;
    out::line(format_args!(
        "  {:<12} {:<28} {:<28} {:<16} cores, edges",
        "region", "edge", "admin", "zones"
    ))?;
    for region in &mesh.regions {
        let about = &region.about;
        let counts = world.region(region.id).map_or((0, 0), |region| (region.cores, region.edges));
        out::line(format_args!(
            "  {:<12} {:<28} {:<28} {:<16} {}, {}",
            about.name,
            about.edge,
            about.admin,
            about.zones.join(" "),
            counts.0,
            counts.1
        ))?;
    }
    out::line("")?;
    for tenant in &local.tenants {
        let promise = match tenant.durability {
            wire::Durability::MultiRegion => {
                "an acknowledged message survives the loss of any region"
            }
            wire::Durability::Region => "an acknowledged message rests in its home region",
        };
        let zone = &tenant.zone;
        out::line(format_args!(
            "  tenant {:<10} zone {zone:<8} {:<13} {promise}",
            tenant.name, tenant.durability
        ))?;
    }
    if let Some(ca) = &local.ca {
        let ca = ca.display();
        out::line(format_args!(
            "\n  The edges' certificate is of a local authority. Clients trust {ca}:\n\
             \x20   curl --cacert {ca} …"
        ))?;
    }
    Ok(())
}

fn commands(local: &LocalMesh) -> io::Result<()> {
    let [near, far] = [local.regions.first(), local.regions.last()]
        .map(|region| region.map(|region| region.name.as_str()).unwrap_or_default());
    let hearth = program();
    out::line(format_args!(
        "\n  Try, each in a terminal of its own:\n\
         \x20   {hearth} console        the mesh on a map\n\
         \x20   {hearth} chat --user ann --region {near} @bob\n\
         \x20   {hearth} chat --user bob --region {far} @ann"
    ))?;
    // With one region alone nobody would go on.
    if near != far {
        out::line(format_args!(
            "    {hearth} region kill {near}        and go on chatting; then\n\
             \x20   {hearth} region restore {near}"
        ))?;
    }
    out::line("\n  Ctrl-C ends it in order.\n")
}

/// How this program was called, so that the lines can be pasted.
fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "hearth".into())
}
