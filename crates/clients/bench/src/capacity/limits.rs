//! The limits that more nodes do not raise, and the zones and meshes that a plan therefore needs.
//! docs/reference/bench.md derives each of them.
//! A plan is the load that is passed to `hearth capacity`, and a mesh is one separate deployment.

use serde::Serialize;

use super::{Costs, DAY_S, Options, SHARD_MESSAGES_PER_S, estimate};

/// The round trip to a quorum in other regions.
const QUORUM_S: f64 = 0.068;
/// The assumed time of a quorum read within one region.
const LOCAL_QUORUM_S: f64 = 0.002;
/// The interval between full backups.
const BACKUP_DAYS: f64 = 7.0;
/// A sweep visits 32 conversations at a time, and each takes at least two quorum reads.
const SWEEP_CONVERSATIONS_PER_READ: f64 = 32.0 / 2.0;
const SWEEP_S: f64 = DAY_S / 2.0;
/// A core remembers 131,072 heads, and needs each for up to 600 ms.
const HEADS_PER_S: f64 = 131_072.0 / 0.6;
/// The world file's bounds on `shards` and `cores`.
const SHARDS_MAX: f64 = 1_024.0;
const CORES_MAX: f64 = 64.0;
/// Services leave a quarter of a link's channels to the shards.
pub(super) const SHARDS_PER_CORE: f64 = mesh::CHANNELS_PER_LINK as f64 / 4.0;
/// The largest world that has been started.
const TENANTS_TESTED: f64 = 10_000.0;
/// The number of users that one edge, or the hub of another region, can watch at a presence hub.
const HUB_WATCHES: f64 = 1e6;

/// The unit that must be divided to get below a limit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Scope {
    Zone,
    /// The zones of a mesh share its nodes.
    Mesh,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Basis {
    /// A run has reached this size.
    Measured,
    /// Computed from the code's bounds, or extrapolated from a smaller run.
    Derived,
}

#[derive(Debug, Serialize)]
pub(super) struct Limit {
    pub(super) name: String,
    pub(super) scope: Scope,
    /// The plan's value if it were in one zone.
    pub(super) needed: f64,
    /// The value in each zone or mesh once the plan is divided.
    pub(super) divided: f64,
    pub(super) limit: f64,
    pub(super) basis: Basis,
    /// An alternative to dividing the plan.
    pub(super) remedy: Option<String>,
}

impl Limit {
    fn derived(scope: Scope, name: &str, needed: f64, limit: f64) -> Self {
        Self {
            name: name.into(),
            scope,
            needed,
            divided: needed,
            limit,
            basis: Basis::Derived,
            remedy: None,
        }
    }

    fn with_remedy(self, remedy: &str) -> Self {
        Self { remedy: (self.ratio() > 1.0).then(|| remedy.into()), ..self }
    }

    pub(super) fn ratio(&self) -> f64 {
        self.needed / self.limit
    }
}

/// The comparison of a plan with the limits.
#[derive(Debug, Serialize)]
pub(super) struct Fit {
    /// The exceeded limit that a growing deployment reaches first.
    pub(super) first_exceeded: Option<String>,
    pub(super) zones: f64,
    pub(super) meshes: f64,
    pub(super) users_per_zone: f64,
    /// In the order in which a growing deployment reaches them.
    pub(super) limits: Vec<Limit>,
}

impl Fit {
    pub(super) fn new(options: &Options, costs: &Costs) -> anyhow::Result<Self> {
        anyhow::ensure!(
            options.mesh_shards(options.founding_shards) <= CORES_MAX * SHARDS_PER_CORE,
            "one zone would have more shards than a mesh can serve; lower --founding-shards"
        );
        let mut limits = zone_limits(options, costs);
        let zones_min = parts(&limits);
        let shared = mesh_limits(options, costs);
        let mut meshes = parts(&shared);
        limits.extend(shared);
        // Every mesh gets the same number of zones, and each zone adds shards.
        let mesh = |meshes: f64| options.part(meshes, (zones_min / meshes).ceil());
        while parts(&mesh_limits(&mesh(meshes), costs)) > 1.0 {
            meshes = (meshes * 1.001).ceil();
        }
        let mesh = mesh(meshes);
        let zones = mesh.zones * meshes;
        let mut divided = zone_limits(&options.part(zones, 1.0), costs);
        divided.extend(mesh_limits(&mesh, costs));
        for (limit, part) in limits.iter_mut().zip(divided) {
            limit.divided = part.needed;
        }
        limits.sort_by(|a, b| b.ratio().total_cmp(&a.ratio()));
        let first_exceeded = limits.first().filter(|it| it.ratio() > 1.0).map(|it| it.name.clone());
        Ok(Self { first_exceeded, zones, meshes, users_per_zone: options.users / zones, limits })
    }

    /// Returns the part of the plan that each mesh carries.
    pub(super) fn mesh(&self, options: &Options) -> Options {
        options.part(self.meshes, self.zones / self.meshes)
    }
}

fn parts(limits: &[Limit]) -> f64 {
    limits.iter().map(Limit::ratio).fold(1.0, f64::max).ceil()
}

fn zone_limits(options: &Options, costs: &Costs) -> Vec<Limit> {
    let limit = |name: &str, needed, limit| Limit::derived(Scope::Zone, name, needed, limit);
    let stored = options.messages_per_day * options.history_days;
    let stored_max = options.backup_rate * BACKUP_DAYS * DAY_S;
    let rate = (stored / (BACKUP_DAYS * DAY_S)).ceil();
    let days = (stored_max / options.messages_per_day).floor();
    let days = if days >= 1.0 { format!(" {days}") } else { String::new() };
    let backup_remedy = format!(
        "store less (--history-days{days}) or back up {:.1} times as fast (--backup-rate {rate})",
        (rate / options.backup_rate * 10.0).ceil() / 10.0
    );
    let direct = options.peak_per_s() * options.direct;
    let direct_per_shard = f64::from(options.regions) * SHARD_MESSAGES_PER_S * options.utilisation;
    let shards = (direct / direct_per_shard).ceil().min(SHARDS_MAX);
    let mut limits = vec![
        limit("messages in a weekly full backup", stored, stored_max).with_remedy(&backup_remedy),
        limit(
            &format!("direct messages/s on {} founding shards", options.founding_shards),
            direct,
            options.founding_shards * direct_per_shard,
        )
        .with_remedy(&format!("found the zone with more shards (--founding-shards {shards})")),
        limit("shards per home region", estimate(options, costs).shards, SHARDS_MAX),
    ];
    if !options.no_retention {
        let read_s = if options.regions == 1 { LOCAL_QUORUM_S } else { QUORUM_S };
        let sweep = limit(
            "conversations in a retention sweep",
            options.users * options.conversations,
            SWEEP_CONVERSATIONS_PER_READ / read_s * SWEEP_S,
        );
        limits.push(sweep.with_remedy("set no retention policy (--no-retention)"));
    }
    limits
}

fn mesh_limits(options: &Options, costs: &Costs) -> Vec<Limit> {
    let limit = |name, needed, limit| Limit::derived(Scope::Mesh, name, needed, limit);
    let (needs, regions) = (estimate(options, costs), f64::from(options.regions));
    let watched = needs.sessions / if options.regions == 1 { needs.edges } else { 1.0 };
    vec![
        limit("users whose presence one edge watches", watched.min(options.users), HUB_WATCHES),
        limit("messages/s at peak", options.peak_per_s(), HEADS_PER_S),
        limit(
            "shards of all zones",
            options.mesh_shards(needs.shards),
            CORES_MAX * SHARDS_PER_CORE,
        ),
        limit("edge nodes per region", needs.edges, mesh::EDGES_MAX as f64)
            .with_remedy("use larger edges (--edge-sessions, --node-cpus)"),
        limit("core nodes per region", needs.cores, CORES_MAX)
            .with_remedy("use larger nodes (--node-cpus)"),
        limit("nodes", (needs.edges + needs.cores) * regions, mesh::NODES_MAX as f64),
        Limit { basis: Basis::Measured, ..limit("tenants", options.tenants, TENANTS_TESTED) }
            .with_remedy(
                "test your number of tenants: a mesh accepts more than have been measured",
            ),
    ]
}

#[cfg(test)]
mod tests {
    use super::super::measured;
    use super::super::tests::options;
    use super::*;

    fn fit(line: &str) -> Fit {
        Fit::new(&options(line), &measured()).unwrap()
    }

    #[test]
    fn a_small_plan_fits_in_one_zone() {
        let fit = fit("--users 1e5 --messages-per-day 1e6");
        assert_eq!((fit.first_exceeded, fit.zones, fit.meshes), (None, 1.0, 1.0));
    }

    #[test]
    fn the_first_exceeded_limit_determines_the_zones_or_meshes() {
        for (plan, name, zones, meshes) in [
            ("1 --messages-per-day 1e8", "backup", 3.0, 1.0),
            ("1e7 --messages-per-day 1 --online 0", "retention", 2.0, 1.0),
            ("1 --messages-per-day 2e9 --history-days 1 --founding-shards 4", "founding", 2.0, 1.0),
            ("1e4 --messages-per-day 1 --edge-sessions 1", "edge nodes", 4.0, 4.0),
            ("1 --messages-per-day 1 --tenants 10001", "tenants", 2.0, 2.0),
        ] {
            let fit = fit(&format!("--users {plan}"));
            assert!(
                fit.first_exceeded.as_ref().is_some_and(|first| first.contains(name)),
                "{fit:?}"
            );
            assert_eq!((fit.zones, fit.meshes), (zones, meshes), "{fit:?}");
        }
    }

    #[test]
    fn every_part_of_a_divided_plan_fits() {
        for plan in [
            "5e8 --messages-per-day 4e10",
            "1 --messages-per-day 1e10",
            "1e11 --messages-per-day 1e14",
        ] {
            let fit = fit(&format!("--users {plan}"));
            assert!(fit.limits.iter().all(|it| it.divided <= it.limit), "{fit:?}");
        }
        let plan = options("--users 1 --messages-per-day 1 --regions 64 --founding-shards 1024");
        assert!(Fit::new(&plan, &measured()).is_err());
    }

    #[test]
    fn a_plan_fits_with_the_suggested_option() {
        for (plan, option) in [
            ("1e6 --messages-per-day 50e6", "--history-days 349"),
            ("1e6 --messages-per-day 50e6", "--backup-rate 30176"),
            ("1e7 --messages-per-day 1", "--no-retention"),
        ] {
            let remedy = fit(&format!("--users {plan}")).limits.remove(0).remedy.unwrap();
            assert!(remedy.contains(option), "{remedy}");
            assert_eq!(fit(&format!("--users {plan} {option}")).first_exceeded, None);
        }
    }

    #[test]
    fn the_bounds_are_those_of_the_world_file() {
        for (key, min, max) in [("shards", 1, SHARDS_MAX), ("cores", 0, CORES_MAX)] {
            let world = topology::world::SHIPPED[0].1;
            let world = world.replacen(&format!("# {key} ="), &format!("{key} = 9999 #"), 1);
            let error = topology::World::parse(&world).unwrap_err().to_string();
            assert!(error.contains(&format!("from {min} to {max}")), "{error}");
        }
    }
}
