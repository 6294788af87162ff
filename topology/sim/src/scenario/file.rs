//! Reads and validates scenario files.

mod faults;

use std::sync::Arc;

use config::{ConfigErrors, Diagnostics, Located, Section as _, Table, suggest};
use topology::World;
use topology::world::Fence;

use super::{Load, Scenario, with_fence};

/// Maximum number of nodes in a simulated world. More would be slow and show nothing new.
pub const NODES_MAX: usize = 24;
/// The region ID is one octet of the addresses of the region's machines.
const REGION_ID_MAX: u16 = 254;
/// Upper bound for the default of `quiet_s`.
const QUIET_MAX_MS: u64 = 10_000;

config::section! {
    /// The top level of a scenario file, without its `[[fault]]` sections.
    struct ScenarioFile {
        /// Name of the scenario.
        name: Option<Located<String>> = required(r#""region-loss""#),
        /// One or two sentences on what the scenario demonstrates.
        about: String = default(r#""""#),
        /// Name of a built-in world, or the path of a world file relative to this file.
        world: Option<Located<String>> = required(r#""three-regions""#),
        /// Overrides `fence` in every zone of the world: "votes" or "read".
        fence: Option<Fence> = optional(r#""read""#),
        /// The `fence` setting of nodes that have restarted.
        fence_after_restart: Option<Fence> = optional(r#""votes""#),
        /// Duration of the load in seconds.
        seconds: Option<f64> = required("40.0") in 1..=3_600,
        /// Seconds between the end of the last fault and the end of the load. Defaults to a quarter
        /// of the load, at most 10.
        quiet_s: Option<Located<f64>> = optional("10.0") in 0..=3_600,
        /// Seconds allowed for convergence after the load.
        converge_ms as "converge_s": u64 = default("30.0") in 1..=3_600 => millis,
        /// Step of virtual time in milliseconds.
        tick_ms: u64 = default("2") in 1..=100,
        load: Load = nested(),
    }
}

type LoadWorld<'a> = &'a dyn Fn(&str) -> Result<World, String>;

impl Scenario {
    /// Parses and validates a scenario file. `load_world` is called at most once, with the value of
    /// `world`.
    ///
    /// # Errors
    /// Returns all errors in the file, each with its line and a hint.
    pub fn parse(text: &str, load_world: LoadWorld<'_>) -> Result<Self, ConfigErrors> {
        config::parse(text, |root| read(root, load_world))
    }
}

fn read(root: &Table<'_>, load_world: LoadWorld<'_>) -> Option<Scenario> {
    let errors = root.errors();
    let keys = ScenarioFile::FIELDS.iter().map(|field| field.key);
    root.reject_unknown(&keys.chain(["fault"]).collect::<Vec<_>>());
    let file = ScenarioFile::read(root);
    if let Some(name) = file.as_ref().and_then(|file| file.name.as_ref())
        && name.trim().is_empty()
    {
        errors.add(name.line, "the name is empty", "give the scenario a name");
    }
    let world = file.as_ref().and_then(|file| {
        let world = world(file.world.as_ref()?, load_world, errors)?;
        Some(file.fence.map(|fence| with_fence(&world, fence)).unwrap_or(world))
    });
    let times = file.as_ref().and_then(|file| {
        let load_ms = millis(file.seconds?);
        Some((load_ms, quiet_ms(load_ms, file.quiet_s.as_ref(), errors)))
    });
    let deadline_ms = times.map(|(load_ms, quiet_ms)| load_ms - quiet_ms);
    let faults = root.accept_single_tables().tables("fault");
    let faults =
        faults.iter().filter_map(|it| faults::read(it, world.as_ref(), deadline_ms)).collect();
    let ScenarioFile { name, about, fence_after_restart, converge_ms, tick_ms, load, .. } = file?;
    let (load_ms, quiet_ms) = times?;
    Some(Scenario {
        name: name?.value,
        about,
        world: Arc::new(world?),
        fence_after_restart,
        load_ms,
        quiet_ms,
        converge_ms,
        tick_ms,
        load,
        faults,
    })
}

fn quiet_ms(load_ms: u64, quiet_s: Option<&Located<f64>>, errors: &Diagnostics) -> u64 {
    if let Some(&Located { value, line }) = quiet_s {
        if millis(value) < load_ms {
            return millis(value);
        }
        let hint = format!("use a value below seconds = {}", seconds(load_ms));
        errors.add(line, format!("quiet_s = {value} leaves no time for faults"), hint);
    }
    (load_ms / 4).min(QUIET_MAX_MS)
}

fn world(name: &Located<String>, load: LoadWorld<'_>, errors: &Diagnostics) -> Option<World> {
    let Located { value: name, line } = name;
    let report = |reason: String| {
        let built_in = topology::world::SHIPPED.map(|(name, _)| name);
        let hint = suggest(name, built_in).unwrap_or_else(|| {
            format!(
                "use a built-in world ({}) or a path relative to this file",
                built_in.join(", ")
            )
        });
        let reason = reason.trim().replace('\n', " | ");
        errors.add(*line, format!("cannot load world \"{name}\": {reason}"), hint);
    };
    let world = load(name).map_err(report).ok()?;
    let nodes = world.nodes().len();
    if nodes > NODES_MAX {
        let hint = format!("the simulator supports at most {NODES_MAX}");
        errors.add(*line, format!("world \"{name}\" has {nodes} nodes"), hint);
    }
    for region in world.regions.iter().filter(|it| !(1..=REGION_ID_MAX).contains(&it.id.0)) {
        let problem =
            format!("region \"{}\" of world \"{name}\" has id {}", region.name, region.id.0);
        errors.add(*line, problem, format!("the simulator supports ids from 1 to {REGION_ID_MAX}"));
    }
    Some(world)
}

fn millis(seconds: f64) -> u64 {
    (seconds * 1_000.0).round() as u64
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

#[cfg(test)]
mod tests;
