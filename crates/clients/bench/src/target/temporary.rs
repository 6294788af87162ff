//! A temporary mesh for one run: `hearth up` as a child process, in a temporary directory and
//! without rate limits.

use std::path::Path;

use anyhow::Context as _;
use control_api::client::Control;
use control_api::discovery::world_text;
use tempfile::TempDir;
use toml::Table;
use topology::World;
use wire::ZoneId;

use super::super::child::Child;
use super::super::options::{Common, MeshDefaults};

/// The tenant rate limits that a benchmark could reach.
pub(super) const LIMITS: [&str; 9] = [
    "sends_per_second",
    "sends_burst",
    "conversations_per_minute",
    "conversations_burst",
    "members_added_per_hour",
    "requests_per_minute",
    "frames_per_second",
    "open_requests_per_user",
    "presence_watches_per_user",
];

/// Every request takes the sampling decision, but none is expected to reach the collector.
const TRACING: [&str; 4] = ["--otlp", "http://127.0.0.1:9", "--trace-ratio", "0.000000001"];

/// A running temporary mesh. Dropping it kills the process and removes its directory.
pub(super) struct TemporaryMesh {
    // Declared before `dir`, so that the process is killed before the directory is removed.
    _up: Child,
    dir: TempDir,
    /// One tenant per fence mode, named after the mode.
    pub(super) tenants: Vec<String>,
    pub(super) description: String,
}

impl TemporaryMesh {
    pub(super) async fn start(
        common: &Common,
        defaults: MeshDefaults,
        tls: bool,
    ) -> anyhow::Result<Self> {
        let options = &common.own;
        let world_path = options.world.as_deref().unwrap_or(defaults.world.as_ref());
        let fences = common.fence.as_deref().map_or(defaults.fences.to_vec(), |fence| vec![fence]);
        let world = with_bench_tenants(&world_text(world_path)?, &fences)
            .with_context(|| world_path.display().to_string())?;
        let dir = tempfile::Builder::new().prefix("hearth-bench-").tempdir()?;
        // `hearth up` uses the world file that it finds in its data directory.
        std::fs::write(dir.path().join("world.toml"), world)?;
        let flags = [
            (options.wan.unwrap_or(defaults.wan), "--wan"),
            (tls, "--tls"),
            (!options.services, "--no-services"),
        ];
        let mut flags: Vec<_> = flags.iter().filter_map(|(on, flag)| on.then_some(*flag)).collect();
        if options.tracing {
            flags.extend(TRACING);
        }
        let mut command = Child::command(common)?;
        command.args(["up", "--json", "--supervised"]).args(&flags).arg("--data").arg(dir.path());
        command.env(control_api::discovery::WITNESS_DIR, dir.path());
        let (up, _ready) = Child::start(command).await.context("the mesh did not start")?;
        let mut description =
            format!("a temporary mesh (`hearth up {}`) without rate limits", flags.join(" "));
        if let Some(loss) = options.loss {
            degrade_all_links(dir.path(), loss).await?;
            description += &format!(", with {} % packet loss", (loss * 100.0) as f32);
        }
        Ok(Self {
            _up: up,
            dir,
            tenants: fences.into_iter().map(tenant_name).collect(),
            description,
        })
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }
}

async fn degrade_all_links(dir: &Path, loss: f64) -> anyhow::Result<()> {
    let control = Control::open(dir)?;
    let regions = control.regions().await?;
    for (index, a) in regions.iter().enumerate() {
        for b in &regions[index + 1..] {
            control.change_link(&a.name, &b.name, &format!("degrade?loss={loss}")).await?;
        }
    }
    Ok(())
}

fn tenant_name(fence: &str) -> String {
    format!("bench-{fence}")
}

/// Replaces the world's tenants with one per fence mode, each in a copy of the first tenant's zone.
fn with_bench_tenants(text: &str, fences: &[&str]) -> anyhow::Result<String> {
    let checked = World::parse(text).map_err(|errors| anyhow::anyhow!("{errors}"))?;
    let first = checked.tenants.first().context("the world defines no tenants")?;
    let mut world: Table = text.parse()?;
    let mut zones: Vec<Table> =
        world.remove("zone").context("the world defines no zones")?.try_into()?;
    let index = checked.zones.iter().position(|zone| zone.id == first.zone);
    let mut zone = zones.remove(index.expect("every tenant of a validated world has a zone"));
    let mut free_ids = (1..).filter(|id| checked.zone(ZoneId(*id)).is_none());
    let mut tenants = Vec::new();
    for &fence in fences {
        let mut limits =
            Table::from_iter(LIMITS.map(|key| (key.into(), u32::from(u16::MAX).into())));
        limits.extend(["name", "zone"].map(|key| (key.into(), tenant_name(fence).into())));
        limits.insert("durability".into(), first.durability.to_string().into());
        tenants.push(limits);
        zone.insert(
            "id".into(),
            i64::from(free_ids.next().context("the world has too many zones")?).into(),
        );
        zone.extend([("name".into(), tenant_name(fence).into()), ("fence".into(), fence.into())]);
        zones.push(zone.clone());
    }
    world.remove("issuer");
    world.extend([("zone".into(), zones.into()), ("tenant".into(), tenants.into())]);
    Ok(world.to_string())
}

#[cfg(test)]
mod tests {
    use topology::Fence;

    use super::*;

    #[test]
    fn every_built_in_world_gets_a_tenant_per_fence_mode() {
        for (name, text) in topology::world::SHIPPED {
            let world =
                World::parse(&with_bench_tenants(text, &["read", "votes"]).unwrap()).unwrap();
            let shipped = World::shipped(name).unwrap();
            let zones = world.tenants.iter().map(|tenant| world.zone(tenant.zone).unwrap());
            let regions = &shipped.zone(shipped.tenants[0].zone).unwrap().regions;
            let found: Vec<_> = zones.map(|zone| (zone.fence, &zone.regions)).collect();
            assert_eq!(found, [(Fence::Read, regions), (Fence::Votes, regions)], "{name}");
            assert_eq!(world.tenants[1].limits.sends_per_second, u16::MAX);
        }
    }
}
