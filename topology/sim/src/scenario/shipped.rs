//! The built-in scenarios. Each demonstrates one kind of failure, which the comments in its file
//! explain.

use topology::World;

use super::Scenario;

/// The name and TOML text of each scenario, in the recommended reading order.
pub const SHIPPED: [(&str, &str); 18] = [
    ("region-loss", include_str!("../../scenarios/region-loss.toml")),
    ("region-failover", include_str!("../../scenarios/region-failover.toml")),
    ("region-drain", include_str!("../../scenarios/region-drain.toml")),
    ("moving-house", include_str!("../../scenarios/moving-house.toml")),
    (
        "moving-out-of-a-lost-region",
        include_str!("../../scenarios/moving-out-of-a-lost-region.toml"),
    ),
    ("partial-partition", include_str!("../../scenarios/partial-partition.toml")),
    ("zone-cut", include_str!("../../scenarios/zone-cut.toml")),
    ("zombie-core", include_str!("../../scenarios/zombie-core.toml")),
    ("shut-out-core", include_str!("../../scenarios/shut-out-core.toml")),
    ("half-alive", include_str!("../../scenarios/half-alive.toml")),
    ("liar", include_str!("../../scenarios/liar.toml")),
    ("wrong-clock", include_str!("../../scenarios/wrong-clock.toml")),
    ("timed-leases", include_str!("../../scenarios/timed-leases.toml")),
    ("edge-storm", include_str!("../../scenarios/edge-storm.toml")),
    ("points-of-presence", include_str!("../../scenarios/points-of-presence.toml")),
    ("rolling-restart", include_str!("../../scenarios/rolling-restart.toml")),
    ("bad-disk", include_str!("../../scenarios/bad-disk.toml")),
    ("weather", include_str!("../../scenarios/weather.toml")),
];

/// Returns the built-in scenario with this name.
#[must_use]
pub fn shipped(name: &str) -> Option<Scenario> {
    let (_, text) = SHIPPED.iter().find(|(shipped, _)| *shipped == name)?;
    Some(
        Scenario::parse(text, &shipped_world)
            .expect("the built-in scenarios are validated by a test"),
    )
}

fn shipped_world(name: &str) -> Result<World, String> {
    World::shipped(name).ok_or_else(|| "not a built-in world".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_scenario_parses_and_has_a_description() {
        for (name, text) in SHIPPED {
            let scenario = Scenario::parse(text, &shipped_world)
                .unwrap_or_else(|errors| panic!("{name}:\n{errors}"));
            assert_eq!(scenario.name, name);
            assert!(!scenario.about.is_empty() && !scenario.about.contains('\n'), "{name}");
            assert!(!scenario.faults.is_empty(), "{name}");
            assert_eq!(
                shipped(name).map(|shipped| shipped.faults),
                Some(scenario.faults),
                "{name}"
            );
        }
        assert!(shipped("no-such").is_none());
    }
}
