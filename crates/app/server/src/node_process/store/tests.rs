use std::path::Path;

use super::*;

fn config(datacenters: &str) -> CoreConfig {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("core.toml");
    let text = format!(
        "node = \"eu-west/core/1\"\n[store]\ncontact_points = [\"c\"]\nprefix = \"p_\"\ndatacenters = {datacenters}\n"
    );
    std::fs::write(&path, text).unwrap();
    let mut config = CoreConfig::read(&path).unwrap();
    config.common.file = Path::new("core.toml").into();
    config
}

#[test]
fn store_options_identify_regions_by_id() {
    let world = World::shipped("one-region").unwrap();
    let options = options(&config("{ eu-west = \"dc9\" }"), &world, RegionId(1)).unwrap();
    assert_eq!(options.datacenters, [(RegionId(1), "dc9".to_owned())]);
    assert_eq!(
        (options.zones.len(), options.prefix.as_str(), options.replication_factor),
        (1, "p_", 3)
    );
}

#[test]
fn a_zone_of_two_regions_probes_its_local_and_its_shared_quorum() {
    let world = World::parse(
        "name = 'two'
         region = [{ id = 1, name = 'a', lat = 0.0, lon = 0.0 }, { id = 2, name = 'b', lat = 0.0, lon = 1.0 }]
         zone = [{ id = 1, name = 'z', regions = ['a', 'b'] }]
         tenant = [{ name = 'demo', zone = 'z', durability = 'region' }]",
    );
    let probes = probe_shards(&world.unwrap(), RegionId(1));
    assert_eq!(probes["zone z, region"].durability, wire::Durability::Region);
    assert_eq!(probes["zone z, all regions"].durability, wire::Durability::MultiRegion);
}

#[test]
fn missing_datacenters_and_unknown_regions_are_reported() {
    let world = World::default_world();
    let error_for =
        |text: &str| options(&config(text), &world, RegionId(1)).unwrap_err().to_string();
    let first = &world.regions[0].name;
    let error = error_for(&format!("{{ {first} = \"dc1\" }}"));
    assert!(
        error.contains("core.toml: [store] datacenters is missing region")
            && error.contains("add "),
        "{error}"
    );
    assert!(error_for("{ atlantis = \"dc1\" }").contains("no region \"atlantis\""));
}

#[test]
fn a_store_failure_is_reported_until_it_recovers() {
    let health = Health::default();
    let outage = |why: &str| Problem { why: why.to_owned(), is_outage: true };
    assert_eq!(health.problems(), ["store: not connected yet"]);
    health.set("connecting", Err(outage("nobody")));
    assert_eq!(health.problems(), ["store: connecting: nobody"]);
    health.mark_opened();
    assert!(health.problems().is_empty());
    health.set("zone eu, region", Err(outage("no quorum")));
    health.set("zone eu, region", Err(outage("no quorum yet")));
    assert_eq!(health.problems(), ["store: zone eu, region: no quorum yet"]);
    health.set("zone eu, region", Ok(()));
    assert!(health.problems().is_empty());
}

#[test]
fn missing_tables_are_summarized_and_other_issues_are_listed() {
    let issue = |what: &str, hint: &str| SchemaIssue { problem: what.into(), hint: hint.into() };
    let all = [
        issue("table a", "apply the schema"),
        issue("table b", "apply the schema"),
        issue("server c", "set d"),
    ];
    let message = format_issues(&all, "core.toml");
    assert_eq!(
        message,
        "2 keyspaces or tables are missing: run hearth admin schema apply --config \
         core.toml | server c: set d"
    );
}
