//! Scenario files of the simulator.

// Imported by the simulator's source files.
use toml as _;
use topology::World;

pub(crate) use self::simulator::{fault, scenario};

/// The simulator's pure modules, included by path. The simulator itself must not be linked, because
/// it overrides libc functions.
#[path = "../../../../topology/sim/src"]
#[allow(dead_code, unreachable_pub, reason = "included from another crate")]
mod simulator {
    pub mod fault;
    pub mod scenario;
}

fuzz!(scenario::shipped::SHIPPED.map(|(_, text)| text), |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    let load_world = |name: &str| World::shipped(name).ok_or_else(|| "not shipped".to_owned());
    match scenario::Scenario::parse(text, &load_world) {
        Ok(scenario) => {
            assert!(scenario.quiet_ms <= scenario.load_ms);
            let end = scenario.load_ms - scenario.quiet_ms;
            let begins = |planned: &fault::ScheduledFault| planned.at_ms <= end;
            assert!(scenario.faults.iter().all(begins), "{scenario:?}");
        }
        Err(mistakes) => assert!(!mistakes.0.is_empty()),
    }
});
