use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use topology::World;
use topology::region_change::Direction;
use wire::RegionId;

use super::faults::{COMMON_KEYS, FaultKeys, KINDS};
use super::*;
use crate::fault::{CutDirection, CutTraffic, Fault, ScheduledFault};
use crate::scenario::shipped::SHIPPED;

const HEADER: &str = "name = \"x\"\nworld = \"three-regions\"\nseconds = 40\n";

fn world(name: &str) -> Result<World, String> {
    World::shipped(name).ok_or_else(|| "no such file".into())
}

fn parse(text: &str) -> Result<Scenario, String> {
    Scenario::parse(text, &world).map_err(|errors| errors.to_string())
}

fn fault(keys: &str) -> Result<Fault, String> {
    let text = format!("{HEADER}[[fault]]\nat = 1\n{keys}\n");
    parse(&text).map(|scenario| scenario.faults[0].fault.clone())
}

/// Asserts that parsing fails with exactly the `expected` errors.
fn assert_errors(text: &str, expected: &[&str]) {
    let errors = parse(text).expect_err(text);
    for expected in expected {
        assert!(errors.contains(expected), "{errors}\ndoes not contain\n{expected}");
    }
    assert_eq!(errors.lines().count(), expected.len(), "{errors}");
}

#[test]
fn a_minimal_scenario_is_parsed() {
    let scenario = parse(&format!(
        "{HEADER}[load]\nclients = 5\nmessages_per_s = 1_2\n[[fault]]\nat = 10.5\nfor = 15\nkind = \"lose-region\"\nregion = \"eu-west\"\n"
    ))
    .unwrap();
    assert_eq!((scenario.load_ms, scenario.quiet_ms), (40_000, 10_000));
    assert_eq!((scenario.converge_ms, scenario.tick_ms), (30_000, 2));
    assert_eq!(scenario.load, Load { clients: 5, messages_per_s: 12.0, ..Load::default() });
    let lost = Fault::LoseRegion { region: RegionId(1) };
    assert_eq!(
        scenario.faults,
        [ScheduledFault { at_ms: 10_500, for_ms: Some(15_000), fault: lost }]
    );
}

#[test]
fn omitted_keys_have_their_defaults() {
    let scenario = parse("name = \"x\"\nworld = \"three-regions\"\nseconds = 8\n").unwrap();
    assert_eq!((scenario.quiet_ms, scenario.about.as_str()), (2_000, ""));
    assert_eq!(scenario.load, Load::default());
    assert!(scenario.faults.is_empty());
    let scenario = parse(&format!("{HEADER}quiet_s = 0.5\nconverge_s = 7\ntick_ms = 5\n")).unwrap();
    assert_eq!((scenario.quiet_ms, scenario.converge_ms, scenario.tick_ms), (500, 7_000, 5));
}

#[test]
fn every_kind_of_fault_is_parsed() {
    let (eu, us) = (RegionId(1), RegionId(2));
    let node = "r2/core/1".parse::<wire::NodeId>().unwrap();
    let change = |direction| Fault::ChangeRegion { region: us, direction };
    let cases = [
        ("kind = \"kill\"\nnode = \"us-east/core/1\"", Fault::Kill { node: node.clone() }),
        ("kind = \"power-loss\"\nnode = \"r2/core/1\"", Fault::PowerLoss { node: node.clone() }),
        ("kind = \"pause\"\nnode = \"r2/core/1\"", Fault::Pause { node: node.clone() }),
        (
            "kind = \"clock\"\nnode = \"r2/core/1\"\njump_ms = -7",
            Fault::Clock { node: node.clone(), rate: 1.0, jump_ms: -7 },
        ),
        (
            "kind = \"clock\"\nnode = \"r2/core/1\"\nrate = 2",
            Fault::Clock { node: node.clone(), rate: 2.0, jump_ms: 0 },
        ),
        ("kind = \"shut-out\"\nnode = \"r2/core/1\"", Fault::Isolate { node: node.clone() }),
        ("kind = \"no-store\"\nnode = \"r2/core/1\"", Fault::NoStore { node: node.clone() }),
        (
            "kind = \"slow-store\"\nnode = \"r2/core/1\"\nby_ms = 9\nabove_bytes = 7",
            Fault::SlowStore { node: node.clone(), delay_ms: 9, above_bytes: 7 },
        ),
        ("kind = \"liar\"\nnode = \"r2/core/1\"", Fault::FalseGossip { node: node.clone() }),
        ("kind = \"drain\"\nnode = \"r2/core/1\"", Fault::Drain { node }),
        ("kind = \"lose-region\"\nregion = \"eu-west\"", Fault::LoseRegion { region: eu }),
        ("kind = \"drain-region\"\nregion = \"eu-west\"", Fault::DrainRegion { region: eu }),
        (
            "kind = \"cut\"\nbetween = [\"us-east\", \"eu-west\"]\nways = \"one\"\nwhat = \"store\"",
            Fault::Cut { a: us, b: eu, direction: CutDirection::AToB, traffic: CutTraffic::Store },
        ),
        (
            "kind = \"cut\"\nbetween = [\"us-east\", \"eu-west\"]",
            Fault::Cut { a: us, b: eu, direction: CutDirection::Both, traffic: CutTraffic::All },
        ),
        (
            "kind = \"loss\"\nbetween = [\"us-east\", \"eu-west\"]\nshare = 1",
            Fault::Loss { a: us, b: eu, share: 1.0 },
        ),
        (
            "kind = \"delay\"\nbetween = [\"us-east\", \"eu-west\"]\nextra_ms = 9",
            Fault::Delay { a: us, b: eu, extra_ms: 9 },
        ),
        (
            "kind = \"replica-down\"\nregion = \"eu-west\"\npower_loss = true",
            Fault::ReplicaDown { region: eu, power_loss: true },
        ),
        (
            "kind = \"slow-disk\"\nregion = \"eu-west\"\nsync_ms = 0x10",
            Fault::SlowDisk { region: eu, sync_ms: 16 },
        ),
        (
            "kind = \"late-writes\"\nregion = \"eu-west\"\nshare = 0.5\nby_ms = 9",
            Fault::LateWrites { region: eu, share: 0.5, delay_ms: 9 },
        ),
        (
            "kind = \"diverge\"\nregion = \"eu-west\"\nshare = 0.5",
            Fault::Diverge { region: eu, share: 0.5 },
        ),
        (
            "kind = \"flap\"\nregion = \"eu-west\"\nevery_ms = 90",
            Fault::Flap { region: eu, every_ms: 90 },
        ),
        ("kind = \"fail-over\"\nregion = \"us-east\"", Fault::FailOver { region: us }),
        ("kind = \"add-region\"\nregion = \"us-east\"", change(Direction::Add)),
        ("kind = \"remove-region\"\nregion = \"us-east\"", change(Direction::Remove)),
        ("kind = \"rolling-restart\"", Fault::RollingRestart),
    ];
    for (keys, expected) in &cases {
        assert_eq!(fault(keys).as_ref(), Ok(expected), "{keys}");
    }
    for (kind, _) in KINDS {
        assert!(cases.iter().any(|(keys, _)| keys.contains(&format!("\"{kind}\""))), "{kind}");
    }
}

#[test]
fn all_errors_are_reported_with_line_and_hint() {
    let text = "nam = \"x\"\nworld = \"three-region\"\nseconds = \"40\"\ntick_ms = 0\n[load]\nclient = 3\nresend = 2\n\
                [[fault]]\nat = -1\nkind = \"lose-regoin\"\n[[fault]]\nkind = \"loss\"\nshare = 1.5\nregion = \"eu-west\"\n";
    assert_errors(
        text,
        &[
            "line 1: unknown key \"nam\"; did you mean \"name\"?",
            "line 1: missing key \"name\"; example: name = \"region-loss\"",
            "line 2: cannot load world \"three-region\": no such file; did you mean \"three-regions\"?",
            "line 3: invalid type for \"seconds\"",
            "line 4: tick_ms = 0 is out of range; use a value from 1 to 100",
            "line 6: unknown key \"client\" in [load]; did you mean \"clients\"?",
            "line 7: resend = 2 is out of range; use a value from 0 to 1",
            "line 9: at = -1 is out of range; use a value from 0 to 3600",
            "line 10: unknown fault kind \"lose-regoin\"; did you mean \"lose-region\"?",
            "line 11: missing key \"at\" in [[fault]]",
            "line 11: missing key \"between\" in [[fault]]",
            "line 13: share = 1.5 is out of range; use a value from 0 to 1",
            "line 14: unknown key \"region\" in [[fault]]; valid keys are at, for, kind, between, share",
        ],
    );
    let errors = Scenario::parse(text, &world).unwrap_err().0;
    assert!(errors.is_sorted_by_key(|error| error.line), "{errors:?}");
}

#[test]
fn unknown_region_and_node_names_are_rejected() {
    let faults = [
        (
            "kind = \"lose-region\"\nregion = \"eu-wset\"",
            "line 7: unknown region \"eu-wset\"; did you mean \"eu-west\"?",
        ),
        (
            "kind = \"kill\"\nnode = \"eu-west/core/9\"",
            "line 7: unknown node \"eu-west/core/9\"; did you mean \"eu-west/core/",
        ),
        ("kind = \"kill\"\nnode = \"\"", "line 7: unknown node \"\"; use one of eu-west/core/1, "),
        (
            "kind = \"cut\"\nbetween = [\"eu-west\", \"mars\"]",
            "line 7: unknown region \"mars\"; use one of eu-west, us-east, ap-south",
        ),
        (
            "kind = \"cut\"\nbetween = [\"eu-west\", \"eu-west\"]",
            "line 7: \"between\" must list two different regions",
        ),
        (
            "kind = \"cut\"\nbetween = [\"eu-west\"]",
            "line 7: \"between\" must list two different regions",
        ),
    ];
    for (keys, expected) in faults {
        assert_errors(&format!("{HEADER}[[fault]]\nat = 1\n{keys}\n"), &[expected]);
    }
}

#[test]
fn invalid_values_are_rejected() {
    let faults = [
        ("for = 0\nkind = \"rolling-restart\"", "for = 0 is out of range; use a value from 0.001"),
        (
            "kind = \"clock\"\nnode = \"r1/core/1\"\nrate = 3",
            "rate = 3 is out of range; use a value from 0.5 to 2",
        ),
        ("kind = \"clock\"\nnode = \"r1/core/1\"", "a clock fault needs rate or jump_ms"),
        ("kind = \"slow-disk\"\nregion = \"eu-west\"\nsync_ms = -4", "sync_ms = -4"),
        (
            "kind = \"slow-disk\"\nregion = \"eu-west\"\nsync_ms = 1.5",
            "invalid type for \"sync_ms\": expected integer",
        ),
        ("kind = \"diverge\"\nregion = \"eu-west\"\nshare = nan", "share = NaN is out of range"),
        (
            "kind = \"cut\"\nbetween = [\"eu-west\", \"us-east\"]\nways = \"two\"",
            "unknown variant `two`, expected `both` or `one`",
        ),
        (
            "for = 30\nkind = \"rolling-restart\"",
            "the fault ends at 31 s, but faults must end by 30 s; use for = 29",
        ),
    ];
    for (keys, expected) in faults {
        assert_errors(&format!("{HEADER}[[fault]]\nat = 1\n{keys}\n"), &[expected]);
    }
    assert_errors(
        &format!("{HEADER}[[fault]]\nat = 30\nkind = \"rolling-restart\"\n"),
        &["the fault starts at 30 s, but faults must end by 30 s"],
    );
    assert_errors(
        &format!("{HEADER}quiet_s = 40\n"),
        &["line 4: quiet_s = 40 leaves no time for faults; use a value below seconds = 40"],
    );
    assert_errors(
        &format!("{HEADER}[load]\ngroups = 0\ndirects = 0\n"),
        &["the load has no conversations"],
    );
    assert_errors(
        &format!("load = 3\nfault = 4\n{HEADER}"),
        &["line 1: \"load\" must be a table", "line 2: \"fault\" must be a table"],
    );
    assert_errors("name = \n", &["line 1: invalid TOML"]);
}

#[test]
fn a_world_that_is_too_large_is_rejected() {
    let large = |_: &str| {
        let mut world = World::default_world();
        world.regions[0].cores = 64;
        Ok(world)
    };
    let errors = Scenario::parse(HEADER, &large).unwrap_err().to_string();
    assert!(
        errors.starts_with(
            "line 2: world \"three-regions\" has 71 nodes; the simulator supports at most 24"
        ),
        "{errors}"
    );
}

#[test]
fn a_region_id_that_does_not_fit_an_address_is_rejected() {
    let high_id = |_: &str| {
        let mut world = World::default_world();
        world.regions[1].id = wire::RegionId(255);
        Ok(world)
    };
    let errors = Scenario::parse(HEADER, &high_id).unwrap_err().to_string();
    assert!(
        errors
            .starts_with("line 2: region \"us-east\" of world \"three-regions\" has id 255; the simulator supports"),
        "{errors}"
    );
}

#[test]
fn a_missing_world_causes_no_follow_up_errors_in_faults() {
    let text = "name = \"x\"\nworld = \"a.toml\"\nseconds = 9\n[[fault]]\nat = 1\nkind = \"kill\"\nnode = \"n/core/1\"\n";
    assert_errors(
        text,
        &["line 2: cannot load world \"a.toml\": no such file; use a built-in world"],
    );
}

/// Parses many slightly corrupted files. This is a smoke test and not exhaustive.
#[test]
fn malformed_input_never_panics() {
    const FRAGMENTS: [&str; 16] = [
        "",
        "\"",
        "[",
        "]",
        "=",
        "-",
        "0",
        "9e999",
        "-1",
        "true",
        "nan",
        "[[fault]]",
        "[load]",
        "\n",
        "\u{e9}",
        "18446744073709551616",
    ];
    let mut rng = SmallRng::seed_from_u64(1);
    for (_, text) in SHIPPED {
        let chars: Vec<char> = text.chars().filter(|c| *c != '#').collect();
        for _ in 0..600 {
            let mut mutated = chars.clone();
            for _ in 0..rng.random_range(1..4) {
                let from = rng.random_range(0..mutated.len());
                let to = (from + rng.random_range(0..6)).min(mutated.len());
                mutated.splice(from..to, FRAGMENTS[rng.random_range(0..FRAGMENTS.len())].chars());
            }
            let _ = parse(&mutated.into_iter().collect::<String>());
        }
        // Try a value of every type for every key.
        for value in
            ["0", "-1", "1e300", "\"\"", "[]", "[\"\"]", "{}", "true", "1979-05-27", "[[1]]"]
        {
            for (n, line) in text.lines().enumerate().filter(|(_, line)| line.contains(" = ")) {
                let key = line.split(" = ").next().unwrap_or_default();
                let other = format!("{key} = {value}");
                let lines = text
                    .lines()
                    .enumerate()
                    .map(|(m, line)| if m == n { other.as_str() } else { line });
                let _ = parse(&lines.collect::<Vec<_>>().join("\n"));
            }
        }
    }
}

#[test]
fn the_fault_keys_and_the_fault_kinds_are_consistent() {
    for (kind, kind_keys) in KINDS {
        for name in *kind_keys {
            assert!(FaultKeys::FIELDS.iter().any(|key| key.key == *name), "{kind}: {name}");
        }
    }
    for key in FaultKeys::FIELDS.iter().filter(|key| !COMMON_KEYS.contains(&key.key)) {
        assert!(KINDS.iter().any(|(_, kind_keys)| kind_keys.contains(&key.key)), "{}", key.key);
    }
}

#[test]
fn the_simulation_docs_cover_every_key_and_kind() {
    let page = include_str!("../../../../../docs/internals/simulation.md");
    let keys = [ScenarioFile::FIELDS, Load::FIELDS, FaultKeys::FIELDS].concat();
    for key in keys.iter().filter(|key| key.key != "load") {
        assert!(
            page.contains(&format!("`{}`", key.key)),
            "docs/internals/simulation.md lacks `{}`",
            key.key
        );
    }
    for (kind, kind_keys) in KINDS {
        let row = page.lines().find(|line| line.starts_with(&format!("| `{kind}` |")));
        let row =
            row.unwrap_or_else(|| panic!("docs/internals/simulation.md has no row for `{kind}`"));
        assert!(kind_keys.iter().all(|key| row.contains(&format!("`{key}`"))), "{row}");
    }
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    assert!(parse(example).is_ok(), "{:?}", parse(example).err());
}
