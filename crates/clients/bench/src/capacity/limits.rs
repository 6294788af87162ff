//! The limits that more nodes do not raise, and the zones and meshes that a plan therefore needs.
//! docs/reference/bench.md derives each of them.
//! A plan is the load that is passed to `hearth capacity`, and a mesh is one separate deployment.

use serde::Serialize;

use super::{Costs, DAY_S, FOUNDING_CHANGES_PER_MESSAGE, Options, estimate};

/// The round trip to a quorum in other regions.
const QUORUM_S: f64 = 0.068;
/// The assumed time of a quorum read within one region.
const LOCAL_QUORUM_S: f64 = 0.002;
/// The sweep of each founding shard visits 32 conversations at a time, and each takes at least two quorum reads.
const SWEEP_CONVERSATIONS_PER_READ: f64 = 32.0 / 2.0;
const SWEEP_S: f64 = DAY_S / 2.0;
/// The world file's bounds on `shards` and `cores`.
pub(super) const SHARDS_MAX: f64 = 1_024.0;
const CORES_MAX: f64 = 1_024.0;
/// Services leave a quarter of a link's channels to the shards.
pub(super) const SHARDS_PER_CORE: f64 = mesh::CHANNELS_PER_LINK as f64 / 4.0;
/// The largest world that has been started.
const TENANTS_TESTED: f64 = 10_000.0;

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
            parts(&mesh_limits(&options.part(f64::INFINITY, 1.0), costs)) <= 1.0,
            "one zone would need more nodes than a mesh can have; lower --founding-shards or --regions"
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

/// Returns how many retention sweeps must run at once in each zone. Each founding shard has one.
pub(super) fn sweeps_needed(options: &Options) -> f64 {
    let read_s = if options.regions == 1 { LOCAL_QUORUM_S } else { QUORUM_S };
    let swept = if options.no_retention { 0.0 } else { options.users * options.conversations };
    (swept / options.zones / (SWEEP_CONVERSATIONS_PER_READ / read_s * SWEEP_S)).ceil()
}

fn zone_limits(options: &Options, costs: &Costs) -> Vec<Limit> {
    let enough = Options { founding_shards: None, ..options.clone() }.founding_shards();
    let remedy = format!("found the zone with more shards (--founding-shards {enough})");
    let on_founding_shards = |name, needed: f64| {
        let limit = Limit::derived(Scope::Zone, name, needed, options.founding_shards());
        if needed <= SHARDS_MAX { limit.with_remedy(&remedy) } else { limit }
    };
    let shards = estimate(options, costs).shards;
    vec![
        on_founding_shards(
            "founding shards for streams and tables",
            options.shards_for(FOUNDING_CHANGES_PER_MESSAGE),
        ),
        on_founding_shards("founding shards for retention sweeps", sweeps_needed(options)),
        Limit::derived(Scope::Zone, "shards per home region", shards, SHARDS_MAX)
            .with_remedy("use more regions (--regions)"),
    ]
}

fn mesh_limits(options: &Options, costs: &Costs) -> Vec<Limit> {
    let limit = |name, needed, limit| Limit::derived(Scope::Mesh, name, needed, limit);
    let (needs, regions) = (estimate(options, costs), f64::from(options.regions));
    vec![
        limit("edge nodes per region", needs.edges, mesh::EDGES_MAX as f64)
            .with_remedy("use larger edges (--edge-sessions, --node-cpus)"),
        limit("core nodes per region", needs.cores, CORES_MAX)
            .with_remedy("use larger nodes (--node-cpus)"),
        limit("nodes", (needs.edges + needs.cores) * regions, mesh::NODES_MAX as f64)
            .with_remedy("use larger edges (--edge-sessions, --node-cpus)"),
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
    fn a_small_plan_and_500_million_users_fit_in_one_zone() {
        for plan in ["1e5 --messages-per-day 1e6", "500e6 --messages-per-day 40e9"] {
            let fit = fit(&format!("--users {plan}"));
            assert_eq!((fit.first_exceeded, fit.zones, fit.meshes), (None, 1.0, 1.0));
        }
    }

    #[test]
    fn the_first_exceeded_limit_determines_the_zones_or_meshes() {
        for (plan, name, zones, meshes) in [
            ("1 --messages-per-day 1e11", "shards per home", 3.0, 1.0),
            ("1e8 --messages-per-day 1 --online 0 --founding-shards 10", "retention", 2.0, 1.0),
            ("1 --messages-per-day 1e9 --founding-shards 4", "streams", 3.0, 1.0),
            ("1e4 --messages-per-day 1 --edge-sessions 1 --online 0.4", "edge nodes", 2.0, 2.0),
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
            "5e9 --messages-per-day 4e11",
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
            ("1 --messages-per-day 1e9", "--founding-shards 64"),
            ("5e8 --messages-per-day 1", "--founding-shards 99"),
        ] {
            let too_few = fit(&format!("--users {plan} --founding-shards 4"));
            let remedy = too_few.limits[0].remedy.as_ref().unwrap();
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
