//! Scenario files of the simulator.

// The simulator's files need it.
use toml as _;
use topology::World;

pub(crate) use self::simulator::{fault, scenario};

/// Its pure part. Nobody may link the simulator itself: it replaces functions of libc.
#[path = "../../../../topology/sim/src"]
#[allow(dead_code, unreachable_pub, reason = "a part of another crate")]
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
            let begins = |planned: &fault::Planned| planned.at_ms <= end;
            assert!(scenario.faults.iter().all(begins), "{scenario:?}");
        }
        Err(mistakes) => assert!(!mistakes.0.is_empty()),
    }
});
