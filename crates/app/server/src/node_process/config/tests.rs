use std::fs;

use super::*;

const CORE: &str = "node = \"eu-west/core/1\"\n[store]\ncontact_points = [\"c\"]\ndatacenters = { eu-west = \"dc1\" }\n";

fn read<T>(text: &str, read: impl Fn(&Path) -> Result<T, LoadError>) -> Result<T, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    fs::write(&path, text).unwrap();
    read(&path).map_err(|error| error.to_string())
}

fn core(text: &str) -> Result<CoreConfig, String> {
    read(text, CoreConfig::read)
}

fn edge(text: &str) -> Result<EdgeConfig, String> {
    read(text, |path| EdgeConfig::read_as(path, None))
}

#[test]
fn a_core_requires_only_its_identity_and_its_store() {
    let config = core(CORE).unwrap();
    let common = &config.common;
    assert_eq!(common.who.world, common.file.with_file_name("world.toml"));
    assert_eq!(common.mesh.key, common.file.with_file_name("node.key.pem"));
    assert_eq!((common.mesh.bind, &common.admin.token_file), (None, &None));
    assert_eq!(common.admin.bind.to_string(), "127.0.0.1:9400");
    assert_eq!(
        (common.log.format, common.log.level.as_str()),
        (LogFormat::Json, "info,scylla=off")
    );
    assert_eq!((common.shutdown.drain_timeout_s, common.shutdown.stop_timeout_s), (30, 5));
    let store = &config.store;
    assert_eq!(
        (store.replication_factor.get(), store.in_flight_max.get(), store.queued_max.get()),
        (3, 256, 4096)
    );
    assert_eq!((store.prefix.as_str(), store.check), ("", true));
    assert_eq!((&store.user, &store.tls_ca), (&None, &None));
}

#[test]
fn store_defaults_match_the_scylla_options() {
    let config = core(CORE).unwrap().store;
    let options = store_cql::ScyllaOptions::new(vec![], wire::RegionId(1), vec![], vec![]);
    assert_eq!(config.replication_factor.get(), options.replication_factor);
    assert_eq!(
        (config.in_flight_max.get(), config.queued_max.get()),
        (options.in_flight_max, options.queued_max)
    );
    assert_eq!(config.prefix.as_str(), options.prefix.as_str());
}

#[test]
fn datacenters_can_be_a_subtable_and_paths_are_relative_to_the_file() {
    let text = "node = \"a/core/1\"\nworld = \"../w.toml\"\n[store]\ncontact_points = [\"c\"]\nuser = \"u\"\npassword_file = \"p\"\n\
                [store.datacenters]\neu-west = \"dc1\"\n[admin]\ntoken_file = \"/run/token\"\n[mesh]\nrevoked = \"r\"\n";
    let config = core(text).unwrap();
    assert_eq!(config.store.datacenters["eu-west"], "dc1");
    assert_eq!(config.store.password_file.unwrap(), config.common.file.with_file_name("p"));
    assert_eq!(config.common.who.world, config.common.file.with_file_name("../w.toml"));
    assert_eq!(config.common.mesh.revoked.unwrap(), config.common.file.with_file_name("r"));
    assert_eq!(config.common.admin.token_file.unwrap(), Path::new("/run/token"));
}

#[test]
fn every_error_names_the_file_and_line_and_has_a_hint() {
    for (extra, expected) in [
        ("replication_factor = 0", "line 5: invalid value for \"replication_factor\""),
        ("user = \"u\"", "user requires password_file in [store]"),
        ("tls_cert = \"c\"", "tls_cert requires tls_key"),
        ("tls_name = \"c\"", "tls_name requires tls_ca"),
        ("in_flight_max = \"many\"", "example: in_flight_max = 256"),
        ("contact_point = []", "did you mean \"contact_points\"?"),
        (
            "[mesh]\nbind = \"everywhere\"",
            "line 6: invalid value for \"bind\": invalid socket address",
        ),
        (
            "[mesh]\nwithhold_features = [\"direct-homes\"]",
            "line 6: unknown key \"withhold_features\" in [mesh]",
        ),
        ("[log]\nformat = \"xml\"", "expected `text` or `json`"),
        ("[shutdown]\ndrain_timeout_s = -1", "\"drain_timeout_s\""),
        ("[admn]\nbind = \"127.0.0.1:1\"", "did you mean \"admin\"?"),
        ("[edge]\nbind = \"127.0.0.1:1\"", "unknown key \"edge\""),
        ("replication_factor = ", "invalid TOML"),
        ("[limits]\ncached_mib_per_core = 0", "line 6: cached_mib_per_core = 0 is out of range"),
        ("[limits]\nframes_in_flight = 8", "line 6: unknown key \"frames_in_flight\" in [limits]"),
        ("[limits]\nsessions = 1", "unknown key \"sessions\" in [limits]"),
    ] {
        let error = core(&format!("{CORE}{extra}\n")).unwrap_err();
        assert!(error.contains("node.toml, line ") && error.contains(expected), "{extra}: {error}");
        assert!(!error.contains('\n'), "{error}");
    }
    assert!(core("").unwrap_err().contains("missing key \"node\""));
    assert!(
        core("node = \"a/core/1\"")
            .unwrap_err()
            .contains("missing key \"contact_points\" in [store]")
    );
    let missing = CoreConfig::read(Path::new("/nowhere/core.toml")).unwrap_err().to_string();
    assert!(missing.starts_with("cannot read /nowhere/core.toml"), "{missing}");
}

#[test]
fn an_edge_requires_only_its_identity_and_enough_time_to_drain() {
    let config = edge("node = \"eu-west/edge/1\"").unwrap();
    assert_eq!((config.edge.bind.port(), config.auth.dev_tokens), (8080, false));
    assert_eq!(config.auth.keys, config.common.file.with_file_name("keys"));
    assert_eq!(Role::Edge(config).spread(), Duration::from_secs(10));
    let error = edge("node = \"eu-west/edge/1\"\n[shutdown]\ndrain_timeout_s = 10\n").unwrap_err();
    assert!(error.contains("use a value below [shutdown] drain_timeout_s = 10"), "{error}");
}

/// Uncomments keys such as `#bind = "…"` and removes the descriptive comments.
fn uncommented(example: &str) -> String {
    let lines = example.lines().filter(|line| !line.starts_with("# "));
    lines.map(|line| line.strip_prefix('#').unwrap_or(line).to_owned() + "\n").collect()
}

#[test]
fn the_examples_are_valid_as_printed_and_with_all_keys_uncommented() {
    for text in [core_example(), uncommented(&core_example())] {
        core(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    }
    for text in [edge_example(), uncommented(&edge_example())] {
        edge(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    }
    assert!(uncommented(&core_example()).contains("\ntoken_file = "));
}

#[test]
fn the_services_example_is_valid_as_printed() {
    let read = config::parse(&services_example(), |root| root.read::<crate::services::Services>());
    assert!(read.unwrap().push.is_some());
}

#[test]
fn the_identity_can_come_from_the_command_line() {
    for text in ["", "node = 'eu-west/edge/1'"] {
        let config = read(text, |path| EdgeConfig::read_as(path, Some("eu-west/edge/pod")));
        assert_eq!(config.unwrap().common.who.node, "eu-west/edge/pod");
    }
}
