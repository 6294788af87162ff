//! `hearth topology check`: validates a world file and prints its guarantees.

use std::fmt::Write as _;
use std::path::PathBuf;

use clap::Subcommand;
use control_api::out;
use topology::{Tenant, Transit, World};
use wire::Durability;

/// Validate world files, which define regions, zones and tenants
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth topology check world.toml")]
pub(crate) enum Command {
    /// Validate a world file. Prints its durability and residency guarantees, or all of its errors
    #[command(
        after_help = "Examples:\n  hearth topology check world.toml\n  hearth topology check three-regions"
    )]
    Check {
        /// World file, or the name of a built-in world
        file: PathBuf,
        /// Print JSON: one line for the summary, or one line per error
        #[arg(long)]
        json: bool,
    },
}

/// Runs `hearth topology check`.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid world.
pub(crate) fn run(command: &Command) -> anyhow::Result<()> {
    let Command::Check { file, json } = command;
    let name = file.display().to_string();
    let text = read(file)?;
    match World::parse(&text) {
        Ok(world) if *json => out::json(&json_summary(&world))?,
        Ok(world) => out::line(summary(&world).trim_end())?,
        Err(errors) => {
            for error in &errors.0 {
                if *json {
                    let config::ConfigError { line, problem, hint } = error;
                    out::json(
                        &serde_json::json!({"valid": false, "line": line, "problem": problem, "cure": hint}),
                    )?;
                } else {
                    out::note(format_args!("{name}: {error}"));
                }
            }
            anyhow::bail!(
                "{name} is not a valid world: {}",
                out::pluralize(errors.0.len(), "error")
            );
        }
    }
    Ok(())
}

fn read(file: &std::path::Path) -> anyhow::Result<String> {
    if !file.exists()
        && let Some((_, text)) =
            topology::world::SHIPPED.iter().find(|(name, _)| file.as_os_str() == *name)
    {
        return Ok((*text).to_owned());
    }
    control_api::text::read(file)
}

/// Describes the failures that the tenant's acknowledged messages survive.
fn survives(world: &World, tenant: &Tenant) -> String {
    let regions = world.zone(tenant.zone).map_or(0, |zone| zone.regions.len());
    match tenant.durability {
        Durability::MultiRegion => {
            let n = (regions.saturating_sub(1)) / 2;
            let any = if n == 1 { "any one region".to_owned() } else { format!("any {n} regions") };
            format!(
                "an acknowledged message survives the loss of {any} out of {regions}, except in \
                 groups created with region durability; takeover is automatic"
            )
        }
        Durability::Region => {
            "an acknowledged message survives the loss of any node in its home region; \
             while that region is down, its conversations are unavailable"
                .to_owned()
        }
    }
}

fn names(world: &World, regions: &[wire::RegionId]) -> Vec<String> {
    regions.iter().map(|id| world.region_name(*id)).collect()
}

fn summary(world: &World) -> String {
    let mut text = String::new();
    let mut print_line =
        |line: String| writeln!(text, "{line}").expect("writing to a String cannot fail");
    print_line(format!("{}: a valid world", world.name));
    print_line(format!("  {}", out::pluralize(world.regions.len(), "region")));
    for region in &world.regions {
        let successors = names(world, &region.successors).join(", ");
        let after = if successors.is_empty() {
            String::new()
        } else {
            format!(", successors {successors}")
        };
        let cores = if region.is_point_of_presence() {
            "point of presence".to_owned()
        } else {
            out::pluralize(region.cores, "core")
        };
        print_line(format!(
            "    {}: {cores}, {}{after}",
            region.name,
            out::pluralize(region.edges, "edge")
        ));
    }
    print_line(format!("  {}", out::pluralize(world.zones.len(), "zone")));
    for zone in &world.zones {
        let transit = match zone.transit {
            Transit::Allow => "edges outside the zone may forward its traffic",
            Transit::Deny => "clients outside the zone are redirected to its edges",
        };
        let shards = out::pluralize(zone.shards, "shard");
        let encryption = if zone.is_encrypted { "; encrypted at rest" } else { "" };
        print_line(format!(
            "    {}: {}; {shards} per home region; {transit}{encryption}",
            zone.name,
            names(world, &zone.regions).join(", ")
        ));
    }
    print_line(format!("  {}", out::pluralize(world.tenants.len(), "tenant")));
    for tenant in &world.tenants {
        let zone = world.zone(tenant.zone).map_or("?", |zone| zone.name.as_str());
        print_line(format!(
            "    {}: zone {zone}, {}: {}",
            tenant.id,
            tenant.durability,
            survives(world, tenant)
        ));
    }
    text
}

fn json_summary(world: &World) -> serde_json::Value {
    serde_json::json!({
        "valid": true,
        "name": world.name,
        "regions": world.regions.iter().map(|region| serde_json::json!({
            "name": region.name, "cores": region.cores, "edges": region.edges,
            "successors": names(world, &region.successors),
        })).collect::<Vec<_>>(),
        "zones": world.zones.iter().map(|zone| serde_json::json!({
            "name": zone.name, "regions": names(world, &zone.regions), "shards": zone.shards,
            "transit": if zone.transit == Transit::Allow { "allow" } else { "deny" },
            "encryption": if zone.is_encrypted { "on" } else { "off" },
        })).collect::<Vec<_>>(),
        "tenants": world.tenants.iter().map(|tenant| serde_json::json!({
            "name": tenant.id, "durability": tenant.durability, "survives": survives(world, tenant),
            "zone": world.zone(tenant.zone).map(|zone| zone.name.clone()),
        })).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_world_has_a_summary() {
        for (name, _) in topology::world::SHIPPED {
            let world = World::shipped(name).unwrap();
            let summary = summary(&world);
            assert!(summary.contains("a valid world"), "{summary}");
            for tenant in &world.tenants {
                assert!(summary.contains(tenant.id.as_str()), "{summary}");
            }
            assert_eq!(json_summary(&world)["valid"], true);
        }
        assert!(
            summary(&World::default_world())
                .contains("survives the loss of any one region out of 3")
        );
    }

    #[test]
    fn an_invalid_world_and_a_missing_file_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("world.toml");
        std::fs::write(&file, "name = 7").unwrap();
        let check = |file: PathBuf| run(&Command::Check { file, json: false });
        assert!(check(file).unwrap_err().to_string().contains("not a valid world"));
        assert!(check(dir.path().join("none.toml")).unwrap_err().to_string().contains("none.toml"));
        assert!(check("three-regions".into()).is_ok());
    }
}
