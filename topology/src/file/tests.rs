use super::*;

/// A valid world. The line numbers in the tests below refer to it.
const GOOD: &str = r#"name = "good"
[[region]]
id = 1
name = "north"
lat = 60.0
lon = 10.0
successors = ["middle"]
[[region]]
id = 2
name = "middle"
lat = 50.0
lon = 10
cores = 3
[[region]]
id = 3
name = "south"
lat = 40.0
lon = 10.0
[[zone]]
id = 1
name = "all"
regions = ["north", "middle", "south"]
transit = "deny"
[[zone]]
id = 2
name = "two"
regions = ["north", "south"]
fence = "read"
[[tenant]]
name = "acme"
zone = "all"
durability = "multi-region"
home = "south"
[[tenant]]
name = "duo"
zone = "two"
durability = "region"
issuer = "https://id.duo.example"
jwks_file = "duo.json"
[[link]]
between = ["north", "south"]
delay_ms = 30
loss = 0.01
"#;

fn errors(text: &str) -> Vec<String> {
    World::parse(text).unwrap_err().0.iter().map(ToString::to_string).collect()
}

/// Returns the single error that results from replacing `from` with `to` in [`GOOD`].
fn error_after_replace(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "{from}");
    let errors = errors(&GOOD.replacen(from, to, 1));
    assert_eq!(errors.len(), 1, "{from} -> {to}: {errors:#?}");
    errors.into_iter().next().unwrap()
}

#[test]
fn a_valid_file_is_parsed_correctly() {
    let world = World::parse(GOOD).unwrap();
    assert_eq!(world.name, "good");
    assert_eq!(
        world.regions.iter().map(|r| (r.id.0, r.cores, r.edges)).collect::<Vec<_>>(),
        [(1, 2, 1), (2, 3, 1), (3, 2, 1)]
    );
    assert_eq!(world.zones[0].regions.len(), 3);
    assert_eq!(world.zones[0].founding_regions, world.zones[0].regions);
    assert_eq!((world.zones[0].shards, world.zones[0].founding_shards), (4, 4));
    assert_eq!(world.tenants[0].home, Some(world.regions[2].id));
    assert_eq!(world.tenants[1].providers.len(), 1);
    assert_eq!(world.links[0].loss, 0.01);
}

#[test]
fn every_error_names_its_line_and_a_hint() {
    let cases = [
        (
            "id = 2\nname = \"middle\"",
            "id = 1\nname = \"middle\"",
            "line 9: duplicate region id 1 (first used on line 3); give each region a unique id",
        ),
        (
            "[[zone]]",
            "[[region]]\nid = 4\nname = \"north\"\nlat = 0\nlon = 0\n[[zone]]",
            "line 21: duplicate region name \"north\"",
        ),
        ("id = 2\nname = \"two\"", "id = 1\nname = \"two\"", "line 25: duplicate zone id 1"),
        (
            "[[tenant]]",
            "[[zone]]\nid = 3\nname = \"all\"\nregions = [\"north\"]\n[[tenant]]",
            "line 31: duplicate zone name \"all\"",
        ),
        ("name = \"duo\"", "name = \"acme\"", "line 35: duplicate tenant name \"acme\""),
        (
            "successors = [\"middle\"]",
            "successors = [\"midle\"]",
            "line 7: unknown region \"midle\"; did you mean \"middle\"?",
        ),
        (
            "successors = [\"middle\"]",
            "successors = [\"north\"]",
            "line 7: \"north\" is its own successor",
        ),
        (
            "successors = [\"middle\"]",
            "successors = [\"south\",\n\"south\"]",
            "line 8: region \"south\" is listed twice",
        ),
        (
            "regions = [\"north\", \"middle\", \"south\"]",
            "regions = [\"north\", \"middle\", \"south\", \"elsewhere\"]",
            "line 22: unknown region \"elsewhere\"; add a [[region]] with name = \"elsewhere\"",
        ),
        (
            "between = [\"north\", \"south\"]",
            "between = [\"north\", \"sauth\"]",
            "line 41: unknown region \"sauth\"; did you mean \"south\"?",
        ),
        (
            "between = [\"north\", \"south\"]",
            "between = [\"north\"]",
            "line 40: a link must connect exactly two regions",
        ),
        (
            "between = [\"north\", \"south\"]",
            "between = [\"north\", \"north\"]",
            "line 40: the link connects \"north\" to itself",
        ),
        (
            "delay_ms = 30",
            "delay_ms = -1",
            "line 42: delay_ms = -1 is out of range; use a value from 0 to 10000",
        ),
        ("delay_ms = 30", "delay_ms = nan", "line 42: delay_ms = NaN is out of range"),
        (
            "delay_ms = 30",
            "",
            "line 40: missing key \"delay_ms\" in [[link]]; example: delay_ms = 34.0 (One-way",
        ),
        (
            "loss = 0.01",
            "loss = 1.0",
            "line 43: loss = 1 is out of range; use a value of at least 0 and less than 1",
        ),
        ("loss = 0.01", "loss = -0.5", "line 43: loss = -0.5"),
        (
            "cores = 3",
            "cores = 1025",
            "line 13: cores = 1025 is out of range; use a value from 0 to 1024",
        ),
        ("cores = 3", "cores = 0", "line 22: \"middle\" is a point of presence (cores = 0), so"),
        ("cores = 3", "edges = 0", "line 13: edges = 0 is out of range; use a value from 1 to 64"),
        ("cores = 3", "cores = \"3\"", "line 13: invalid type for \"cores\": expected integer"),
        ("cores = 3", "cores = 70000", "line 13: cores = 70000 is out of range"),
        (
            "cores = 3",
            "kores = 3",
            "line 13: unknown key \"kores\" in [[region]]; did you mean \"cores\"?",
        ),
        (
            "cores = 3",
            "colour = 3",
            "line 13: unknown key \"colour\" in [[region]]; valid keys are id, name, lat",
        ),
        ("lat = 40.0", "lat = 91", "line 17: lat = 91 is out of range; use a value from -90 to 90"),
        ("id = 3", "id = 0", "line 15: id = 0 is out of range; use a value from 1"),
        ("id = 3", "", "line 14: missing key \"id\" in [[region]]"),
        ("lat = 60.0", "lat = \"60\"", "line 5: invalid type for \"lat\": expected float"),
        (
            "fence = \"read\"",
            "fence = \"lease\"",
            "line 28: invalid value for \"fence\": unknown variant `lease`, expected `votes` or `read`",
        ),
        (
            "fence = \"read\"",
            "max_rpo_s = 9",
            "line 28: max_rpo_s = 9 is out of range; use a value from 10 to 65535",
        ),
        (
            "fence = \"read\"",
            "log_days = 31",
            "line 28: log_days = 31 is out of range; use a value from 1 to 30",
        ),
        (
            "fence = \"read\"",
            "shards = 0",
            "line 28: shards = 0 is out of range; use a value from 1 to 1024",
        ),
        (
            "fence = \"read\"",
            "founding_regions = [\"middle\"]",
            "line 28: founding region \"middle\" is not in zone \"two\"",
        ),
        (
            "transit = \"deny\"",
            "transit = \"maybe\"",
            "line 23: invalid value for \"transit\": unknown variant `maybe`, expected `allow` or `deny`",
        ),
        (
            "zone = \"two\"",
            "zone = \"too\"",
            "line 36: unknown zone \"too\"; did you mean \"two\"?",
        ),
        ("zone = \"two\"", "", "line 34: missing key \"zone\" in [[tenant]]"),
        (
            "durability = \"region\"",
            "durability = \"global\"",
            "line 37: invalid value for \"durability\": unknown variant `global`, expected `region` or `multi-region`",
        ),
        (
            "durability = \"region\"",
            "durability = \"multi-region\"",
            "line 37: multi-region durability needs three regions to keep a quorum after losing one, but zone \"two\" has 2; add regions to the zone, or use durability = \"region\"",
        ),
        (
            "durability = \"region\"",
            "durability = \"region\"\nhome = \"middle\"",
            "line 38: home region \"middle\" is not in zone \"two\"",
        ),
        (
            "issuer = \"https://id.duo.example\"",
            "issuer = \"hearth-dev\"",
            "line 38: \"hearth-dev\" is not a valid issuer for a tenant",
        ),
        ("issuer = \"https://id.duo.example\"\n", "", "line 38: the keys have no issuer"),
        ("jwks_file = \"duo.json\"", "", "line 38: the issuer has no keys; add jwks_file"),
        (
            "jwks_file = \"duo.json\"",
            "jwks_file = \"duo.json\"\njwks = '{}'",
            "line 40: both jwks_file and jwks",
        ),
        (
            "name = \"acme\"",
            "name = \"\"",
            "line 30: tenant: empty; choose a name of 1 to 128 bytes",
        ),
        ("name = \"good\"", "", "line 1: missing key \"name\""),
        (
            "name = \"good\"",
            "name = \"good\"\nregoin = 1",
            "line 2: unknown key \"regoin\"; did you mean \"region\"?",
        ),
    ];
    for (from, to, expected) in cases {
        let error = error_after_replace(from, to);
        assert!(error.starts_with(expected), "\n got {error}\nwant {expected}");
        assert!(error.contains("; "), "no hint: {error}");
    }
}

#[test]
fn an_invalid_region_name_is_rejected() {
    for bad in ["Keys", "a/b", "..", "-a", "1a", "ä", ""] {
        let errors = errors(&GOOD.replace("\"middle\"", &format!("\"{bad}\"")));
        assert!(errors[0].contains("invalid region name"), "{bad}: {errors:?}");
    }
    let errors = errors(&GOOD.replace("\"middle\"", "\"keys\""));
    assert!(errors[0].contains("\"keys\" is reserved"), "{errors:?}");
}

#[test]
fn multi_region_durability_in_a_one_region_zone_has_a_specific_error() {
    let error =
        errors(&GOOD.replacen("[\"north\", \"south\"]\nfence", "[\"north\"]\nfence", 1).replacen(
            "durability = \"region\"",
            "durability = \"multi-region\"",
            1,
        ));
    assert!(error[0].contains("but zone \"two\" has 1"), "{error:?}");
}

#[test]
fn all_errors_are_reported_together_in_line_order() {
    let text = GOOD
        .replacen("lat = 60.0", "lat = 600.0", 1)
        .replacen("cores = 3", "cores = 1025", 1)
        .replacen("zone = \"two\"", "zone = \"three\"", 1)
        .replacen("delay_ms = 30", "delay = 30", 1);
    let errors = World::parse(&text).unwrap_err().0;
    assert_eq!(
        errors.iter().map(|error| error.line).collect::<Vec<_>>(),
        [5, 13, 36, 40, 42],
        "{errors:#?}"
    );
}

#[test]
fn invalid_toml_produces_only_a_syntax_error() {
    let errors = errors(&GOOD.replacen("id = 3", "id = ", 1));
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert!(errors[0].starts_with("line 15: invalid TOML: "), "{errors:?}");
}

#[test]
fn an_empty_file_reports_every_missing_part() {
    let errors = errors("");
    for missing in ["missing key \"name\"", "no region", "no zone", "no tenant"] {
        assert!(errors.iter().any(|error| error.contains(missing)), "{missing}: {errors:?}");
    }
}

#[test]
fn a_single_table_is_read_as_a_list_of_one() {
    let text = include_str!("../../worlds/one-region.toml").replace("[[", "[").replace("]]", "]");
    assert_eq!(World::parse(&text).unwrap().regions.len(), 1);
}

#[test]
fn a_section_that_is_not_a_table_is_reported() {
    let errors = errors("name = \"x\"\nregion = 1\nzone = [1]\n");
    assert!(errors.iter().any(|error| {
        error.starts_with("line 2: \"region\" must be a table; put its keys under a [[region]]")
    }));
    assert!(errors.iter().any(|error| error.starts_with("line 3: \"zone\" must be a table")));
}

#[test]
fn every_default_and_example_has_the_type_of_its_key() {
    let example = config::example("", FIELDS);
    let lines = example.lines().filter(|line| !line.starts_with("# "));
    let text = lines.map(|line| line.trim_start_matches('#')).collect::<Vec<_>>().join("\n");
    // Setting every key at once causes conflicts, but no key is unknown or malformed.
    let errors = errors(&text);
    assert!(errors.iter().any(|error| error.contains("both jwks_file and jwks")), "{errors:?}");
    for unexpected in ["invalid", "unknown key", "missing key", "out of range"] {
        assert!(!errors.iter().any(|error| error.contains(unexpected)), "{errors:?}");
    }
}

proptest::proptest! {
    #[test]
    fn malformed_certificates_never_cause_a_panic(noise in ".{0,200}", at in 0..GOOD.len(), cut in 0..60usize) {
        let _ = World::parse(&noise);
        let end = (at + cut).min(GOOD.len());
        let _ = World::parse(&format!("{}{noise}{}", &GOOD[..at], &GOOD[end..]));
        let _ = World::parse(&format!("{}{}", &GOOD[..at], &GOOD[end..]));
    }
}
