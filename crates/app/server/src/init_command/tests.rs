use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use wire::NodeRole;

use super::*;
use crate::node_process::config::{CoreConfig, EdgeConfig};
use crate::node_process::context::NodeContext;

const TRIAL: &str = include_str!("trial.toml");

struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join("out").join(file)
    }

    fn run(&self, plan: &str, force: bool) -> Result<String, String> {
        let path = self.0.path().join("plan.toml");
        fs::write(&path, plan).unwrap();
        let report = generate(&path, &self.path(""), 90, force);
        report.map(|report| report.to_string()).map_err(|error| format!("{error:#}"))
    }

    fn files(&self) -> BTreeMap<String, String> {
        let (mut files, mut paths) = (BTreeMap::new(), vec![self.path("")]);
        while let Some(path) = paths.pop() {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
            if path.is_dir() {
                paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else {
                let name = path.strip_prefix(self.path("")).unwrap().display().to_string();
                files.insert(name, fs::read_to_string(&path).unwrap());
            }
        }
        files
    }
}

fn host(name: &str, address: &str, role: &str) -> String {
    format!(
        "[[host]]\nname = '{name}'\nregion = 'eu-west'\naddress = '{address}'\nroles = ['{role}']\n"
    )
}

#[test]
fn nodes_accept_their_folders_and_each_secret_goes_only_where_it_is_read() {
    let init = Fixture::new();
    fs::write(init.0.path().join("chat.pem"), "of the edges").unwrap();
    let settings = "[settings.edge]\ntls_cert = 'chat.pem'\ntls_key = '/etc/ssl/chat.key'\n";
    let plan = format!("{TRIAL}{settings}");
    assert!(init.run(&plan, false).unwrap_err().contains("use https://"));
    init.run(&plan.replace("http://", "https://").replace(":8080", ""), false).unwrap();
    let core = CoreConfig::read(&init.path("us-2/core.toml")).unwrap();
    let context = NodeContext::read(&core.common, NodeRole::Core).unwrap();
    crate::node_process::store::options(&core, &context.world, context.node.region).unwrap();
    let edge = EdgeConfig::read_as(&init.path("us-2/edge.toml"), None).unwrap();
    let context = NodeContext::read(&edge.common, NodeRole::Edge).unwrap();
    assert_eq!(context.advertised.to_string(), "10.2.0.12:7401");
    assert_eq!(edge.edge.bind.port(), 443);
    assert_eq!(fs::read_to_string(edge.edge.tls_cert.unwrap()).unwrap(), "of the edges");

    let files = init.files();
    let holders = |secret: &str| -> Vec<&str> {
        let secret = files[&format!("secrets/{secret}")].trim();
        let copies = files.iter().filter(|(_, text)| text.contains(secret));
        let of_hosts = copies.filter(|(path, _)| !path.starts_with("secrets/"));
        of_hosts.map(|(path, _)| path.rsplit_once('/').unwrap().0).collect()
    };
    let readers =
        ["ap-1/upkeep", "ap-2/core", "eu-1/upkeep", "eu-2/core", "us-1/upkeep", "us-2/core"];
    assert_eq!(holders("database.password"), readers);
    assert_eq!(holders("stream.pem"), ["ap-2/edge", "eu-2/edge", "us-2/edge"]);
    for secret in ["ca.key.pem", "database-ca.key.pem", "database-admin.password"] {
        assert_eq!(holders(secret), [""; 0], "{secret}");
    }
}

#[test]
fn adding_moving_and_removing_a_host_changes_only_the_list_of_nodes_elsewhere() {
    let init = Fixture::new();
    init.run(TRIAL, false).unwrap();
    let first = init.files();
    assert_eq!(init.run(TRIAL, false).unwrap(), "nothing changed");
    for (address, step) in [("10.1.0.13", "enable --now --no-block"), ("eu-3.internal", "restart")]
    {
        let report = init.run(&(TRIAL.to_owned() + &host("eu-3", address, "core")), false).unwrap();
        let steps: Vec<_> = report.lines().filter(|line| line.contains("systemctl")).collect();
        assert_eq!(steps.len(), 1, "{report}");
        assert!(
            steps[0].contains(&format!("On eu-3, run `systemctl {step} hearth@core`")),
            "{report}"
        );
        let now = init.files();
        for (path, _) in first.iter().filter(|(path, text)| now[*path] != **text) {
            assert!(path.ends_with("/nodes.toml") || path == "state.json", "{path}");
        }
    }
    assert!(init.run(TRIAL, false).unwrap().contains("eu-3: removed"));
    for (path, text) in init.files() {
        let is_list = path.ends_with("/revoked.txt") || path == "state.json";
        assert!(first[&path] == text || is_list, "{path}");
    }
    assert!(!init.path("eu-3").exists());
}

#[test]
fn a_later_database_server_is_never_its_own_seed() {
    for (kind, yaml) in
        [("cassandra", "cassandra/cassandra.yaml"), ("scylladb", "scylla/scylla.yaml")]
    {
        let init = Fixture::new();
        let plan = TRIAL.replace("type = \"cassandra\"", &format!("type = '{kind}'"));
        let plan =
            plan + "[settings.database]\nnum_tokens = 4\n" + &host("a", "10.1.0.9", "database");
        init.run(&plan.replace(&host("a", "10.1.0.9", "database"), ""), false).unwrap();
        let report = init.run(&plan, false).unwrap();
        assert!(report.starts_with("a: added\n\nNext"), "{report}");
        init.run(&plan.replace("\"eu-1\"", "'b'").replace("10.1.0.11", "10.1.0.8"), false).unwrap();
        let settings = &init.files()[&format!("a/{yaml}")];
        assert!(settings.contains("seeds: \"10.3.0.11,10.2.0.11\""), "{settings}");
        assert_eq!(settings.lines().filter(|it| it.starts_with("num_tokens")).count(), 1);
        assert!(settings.contains("num_tokens: 4"), "{settings}");
    }
}

#[test]
fn a_mistake_gets_its_line_and_a_hint_and_nothing_is_written() {
    for (right, wrong, hint) in [
        ("region = \"us-east\"", "region = 'us-eest'", "did you mean \"us-east\""),
        ("address = \"10.2.0.12\"", "address = '10.1.0.12'", "list each machine once"),
        ("address = \"10.2.0.12\"", "address = '10.2.0.300'", "IP address or host name"),
        ("address = \"10.2.0.12\"", "address = '127.0.1.1'", "do not mix loopback"),
        ("name = \"us-2\"", "name = 'eu-2'", "unique name"),
        ("name = \"us-2\"", "name = '../up'", "a-z, 0-9 and -"),
        ("roles = [\"database\"]", "roles = ['db']", "expected one of"),
        ("url = \"http://127.0.0.2:8080\"", "url = '10.2.0.12'", "http://host:port"),
        ("lat = 39.04", "lat = 390", "from -90 to 90"),
        ("[database]", "[databse]", "did you mean \"database\""),
        ("# [settings.edge]", "[settings]\nlog.levl = 'debug'", "did you mean \"log.level\""),
        (
            "# [settings.edge]",
            "[settings.store]\ndatacenters = { eu-west = 'a', us-east = 'b' }",
            "add ap-south",
        ),
        ("# [settings.edge]", "[settings]\nadmin.bind = 'here'", "example: bind"),
        ("# [settings.edge]", "[settings]\nservices.file = 'absent'", "beside the plan"),
    ] {
        let init = Fixture::new();
        let line = TRIAL.lines().position(|it| it == right).unwrap() + wrong.lines().count();
        let error = init.run(&TRIAL.replacen(right, wrong, 1), false).unwrap_err();
        assert!(error.contains(&format!("plan.toml, line {line}: ")), "{wrong}: {error}");
        assert!(error.contains(hint) && !error.contains(" | "), "{wrong}: {error}");
        assert!(!init.path("").exists(), "{wrong}");
    }
}

#[test]
fn settings_with_which_a_node_would_not_start_are_rejected() {
    let rio = "[[region]]\nid = 4\nname = 'rio'\nlat = -23\nlon = -43\ncores = 0\n".to_owned()
        + &host("br-1", "10.4.0.1", "edge").replace("eu-west", "rio")
        + "url = 'http://127.0.0.4:8080'\n[settings.redis]\nzones = { global = ['cache'] }";
    let mut accepted = Vec::new();
    for (addition, problem) in [
        (rio.as_str(), "may not be stored in rio"),
        ("[settings.admin]\nbind = '0.0.0.0:9400'", "port 9400"),
        ("[settings.mesh]\nbind = '0.0.0.0:7400'", "port 7400"),
        ("[settings.edge]\nmqtt_bind = '0.0.0.0:9400'", "port 9400"),
        ("[settings.database]\ncommitlog_sync = 'periodic'", "set commitlog_sync: batch"),
        ("[settings.database]\npaxos_variant = 'v1'", "set paxos_variant: v2"),
    ] {
        let plan = format!("{TRIAL}{addition}");
        let line = format!("line {}: ", plan.lines().count());
        match Fixture::new().run(&plan, false) {
            Ok(_) => accepted.push(addition),
            Err(error) => assert!(error.contains(problem) && error.contains(&line), "{error}"),
        }
    }
    assert!(accepted.is_empty(), "{accepted:?}");
}

#[test]
fn a_secure_url_without_a_certificate_needs_a_proxy() {
    let plan = TRIAL.replace("http://127.0.0.2:8080", "https://127.0.0.2");
    let step = "On us-2, put a proxy";
    assert!(Fixture::new().run(&plan, false).unwrap().contains(step));
    let plan = plan + "[settings.edge]\nproxies = ['10.2.0.1']";
    assert!(!Fixture::new().run(&plan, false).unwrap().contains(step));
}

#[test]
fn a_new_region_must_join_and_keep_the_founding_regions() {
    let init = Fixture::new();
    init.run(TRIAL, false).unwrap();
    let hosts = host("n-1", "10.4.0.1", "core") + &host("n-2", "10.4.0.2", "database");
    let plan = TRIAL.replace("\"ap-south\"]", "'ap-south', 'north']\n#founding")
        + &hosts.replace("eu-west", "north")
        + "[[region]]\nid = 4\nname = 'north'\nlat = 59\nlon = 18\n";
    let error = init.run(&plan, false).unwrap_err();
    assert!(error.contains("set founding_regions") && error.contains("\"joining\""), "{error}");
    let founding = "founding_regions = ['eu-west', 'us-east', 'ap-south']";
    let report =
        init.run(&(plan.replace("#founding", founding) + "state = 'joining'"), false).unwrap();
    assert!(report.contains("hearth region add north") && !report.contains("schema"), "{report}");
}

#[test]
fn edits_and_secrets_are_replaced_only_with_force() {
    let init = Fixture::new();
    init.run(TRIAL, false).unwrap();
    fs::write(init.path("eu-2/core.toml"), "edited").unwrap();
    assert_eq!(init.run(TRIAL, false).unwrap(), "eu-2: kept your edits to core.toml");
    let (before, plan) = (init.files(), format!("{TRIAL}[settings.log]\nlevel = 'debug'"));
    assert!(init.run(&plan, false).unwrap_err().contains("eu-2/core.toml would be lost"));
    assert_eq!(init.files(), before);
    init.run(&plan, true).unwrap();
    assert!(init.files()["eu-2/core.toml"].contains("debug"));

    fs::remove_file(init.path("secrets/ca.key.pem")).unwrap();
    assert!(init.run(&plan, false).unwrap_err().contains("ca.key.pem is missing"));
}

#[test]
fn revoked_and_expiring_certificates_are_replaced_without_a_restart() {
    let init = Fixture::new();
    init.run(TRIAL, false).unwrap();
    let first = init.files();
    let serials = mesh::serials_of_pem(&first["eu-2/edge/node.pem"]).unwrap();
    fs::write(init.path("secrets/revoked.txt"), &serials[0]).unwrap();
    let ca = crate::authority::load(&init.path("secrets")).unwrap();
    let expiring = ca.issue_pem(&"r2/core/us-2".parse().unwrap(), 0).unwrap();
    fs::write(init.path("us-2/core/node.pem"), &expiring.cert).unwrap();
    fs::write(init.path("us-2/core/node.key.pem"), &expiring.key).unwrap();
    assert!(!init.run(TRIAL, false).unwrap().contains("restart"));
    let now = init.files();
    let renewed =
        now.keys().filter(|path| path.ends_with("/node.pem") && now[*path] != first[*path]);
    assert_eq!(renewed.collect::<Vec<_>>(), ["eu-2/edge/node.pem", "us-2/core/node.pem"]);
    assert_ne!(now["us-2/core/node.pem"], expiring.cert);
}

#[test]
fn a_removed_node_is_revoked_even_if_its_folder_is_gone_and_its_name_returns() {
    let init = Fixture::new();
    let plan = TRIAL.to_owned() + &host("old", "10.1.0.99", "core");
    let mut serials = Vec::new();
    for _ in 0..2 {
        init.run(&plan, false).unwrap();
        serials.extend(mesh::serials_of_pem(&init.files()["old/core-issuer.pem"]).unwrap());
        fs::remove_dir_all(init.path("old")).unwrap();
    }
    assert_eq!(init.files()["secrets/revoked.txt"], "");
    init.run(TRIAL, false).unwrap();
    init.run(&plan, false).unwrap();
    let files = init.files();
    for (path, list) in files.iter().filter(|(path, _)| path.ends_with("/revoked.txt")) {
        let revoked = mesh::Admission::parse_revoked(list).unwrap();
        assert_eq!(revoked, serials.iter().cloned().collect(), "{path}");
    }

    let issuer = &files["old/core-issuer.pem"];
    let serial = mesh::serials_of_pem(issuer).unwrap().concat();
    fs::write(init.path("secrets/revoked.txt"), &serial).unwrap();
    init.run(&plan, false).unwrap();
    assert!(!mesh::serials_of_pem(&init.files()["old/core/node.pem"]).unwrap().contains(&serial));
}

#[test]
fn a_running_node_that_gets_its_first_issuer_must_start_the_renewal() {
    let init = Fixture::new();
    assert!(!init.run(TRIAL, false).unwrap().contains("hearth-certificate"));
    let mut state: serde_json::Value = serde_json::from_str(&init.files()["state.json"]).unwrap();
    state["files"].as_object_mut().unwrap().remove("eu-2/core-issuer.pem").unwrap();
    fs::write(init.path("state.json"), state.to_string()).unwrap();
    fs::remove_file(init.path("eu-2/core-issuer.pem")).unwrap();
    let report = init.run(TRIAL, false).unwrap();
    assert!(
        report.ends_with("On eu-2, run `systemctl start hearth-certificate@core`."),
        "{report}"
    );
}

#[test]
fn an_existing_cluster_needs_agents_of_its_own() {
    let plan = TRIAL.replace("[\"database\"]", "['core']")
        + "[settings.store]\ncontact_points = ['db']\n\
           datacenters = { eu-west = 'a', us-east = 'b', ap-south = 'c' }";
    let init = Fixture::new();
    assert!(init.run(&plan, false).unwrap().contains("`hearth upkeep` for every database server"));
    assert_eq!(init.run(&plan, false).unwrap(), "nothing changed");
}

#[test]
fn a_replaced_database_server_is_erased_last() {
    let init = Fixture::new();
    init.run(TRIAL, false).unwrap();
    let plan = TRIAL.replace("\"eu-1\"", "'b'").replace("10.1.0.11", "10.1.0.8");
    let report = init.run(&plan, false).unwrap();
    let agent = "On eu-1, run `systemctl disable --now hearth-upkeep` and delete";
    let steps =
        ["install.sh as", "#replacing-a-server", "On b, start", "hearth@core", "erase", agent];
    assert!(steps.map(|step| report.find(step).expect(step)).is_sorted(), "{report}");
}

#[test]
fn a_change_that_strands_the_data_needs_force_and_erases_nothing() {
    let first = TRIAL.to_owned() + &host("a", "10.1.0.9", "database");
    let external = "[settings.store]\ncontact_points = ['db']\n\
                    datacenters = { eu-west = 'a', us-east = 'b', ap-south = 'c' }";
    let without_servers =
        first.replace("[\"database\"]", "['core']").replace("'database'", "'core'");
    let more = host("b", "10.2.0.9", "database").replace("eu-west", "us-east")
        + &host("c", "10.3.0.9", "database").replace("eu-west", "ap-south");
    for (plan, at, problem) in [
        (first.replace("= \"cassandra\"", "= 'scylladb'"), "'scylladb'", "type has changed"),
        (first.replace("factor = 1", "factor = 2") + &more, "factor = 2", "factor has changed"),
        (first.replace("'eu-west'", "'us-east'"), "name = 'a'", "cannot leave eu-west/rack1"),
        (first.clone() + "rack = 'other'", "name = 'a'", "cannot leave eu-west/rack1"),
        (first.replace("'a'", "'b'"), "name = 'b'", "address of \"a\""),
        (without_servers + external, "[settings.store]", "keeps no server"),
    ] {
        let init = Fixture::new();
        init.run(&first, false).unwrap();
        let (before, error) = (init.files(), init.run(&plan, false).unwrap_err());
        let line = plan.lines().position(|line| line.contains(at)).unwrap() + 1;
        assert!(error.contains(&format!("line {line}: ")) && error.contains(problem), "{error}");
        assert_eq!(init.files(), before);
        assert!(!init.run(&plan, true).unwrap().contains("erase"), "{problem}");
    }
}

#[test]
fn a_point_of_presence_gets_no_database_secret_and_can_be_removed_again() {
    let init = Fixture::new();
    init.run(TRIAL, false).unwrap();
    let region = "[[region]]\nid = 4\nname = 'rio'\nlat = -23\nlon = -43\ncores = 0\n";
    let plan = |role: &str| {
        let host = host("br-1", "10.4.0.1", role).replace("eu-west", "rio");
        format!("{TRIAL}{region}{host}url = 'http://127.0.0.4:8080'\n")
    };
    assert!(init.run(&plan("core"), false).unwrap_err().contains("has only edges"));
    assert!(init.run(&(TRIAL.to_owned() + region), false).unwrap_err().contains("has no edge"));

    let report = init.run(&plan("edge"), false).unwrap();
    assert!(!report.contains("schema") && !report.contains("hearth region"), "{report}");
    let edge = EdgeConfig::read_as(&init.path("br-1/edge.toml"), None).unwrap();
    NodeContext::read(&edge.common, NodeRole::Edge).unwrap();
    let files = init.files();
    let password = files["secrets/database.password"].trim();
    for (path, text) in files.iter().filter(|(path, _)| path.starts_with("br-1/")) {
        assert!(!path.contains("database") && !text.contains(password), "{path}");
    }
    assert!(init.run(TRIAL, false).unwrap().contains("br-1: removed"));
}

#[test]
fn the_roles_of_cassandra_are_replicated_to_every_region() {
    let init = Fixture::new();
    init.run(TRIAL, false).unwrap();
    let statement = &init.files()[database::REPLICATION_FILE];
    assert_eq!(statement.matches("': 1").count(), 3, "{statement}");
}

#[test]
fn only_a_worker_gets_a_default_services_file() {
    let init = Fixture::new();
    init.run(&(TRIAL.to_owned() + &host("eu-3", "10.1.0.13", "worker")), false).unwrap();
    let files = init.files();
    let services: Vec<_> = files.keys().filter(|path| path.ends_with("/services.toml")).collect();
    assert_eq!(services, ["eu-3/worker/services.toml"]);
    assert!(files["eu-3/worker.toml"].contains("worker/services.toml"));
}

#[test]
fn the_example_backs_up_and_gives_every_database_server_an_agent() {
    let init = Fixture::new();
    let report = init.run(EXAMPLE, false).unwrap();
    assert!(!report.contains("Change the plan") && !report.contains("upkeep"), "{report}");
    let files = init.files();
    for region in ["eu", "us", "ap"] {
        let path = init.path(&format!("{region}-1/worker/services.toml"));
        let services = crate::services::Services::read(Some(&path)).unwrap();
        assert!(services.push.is_some() && services.compliance.unwrap().buckets.len() == 3);
        assert!(fs::read_to_string(path).unwrap().contains("s3://example-backups/hearth"));
        for host in (1..=3).map(|n| format!("{region}-db-{n}")) {
            let config = CoreConfig::read(&init.path(&format!("{host}/upkeep.toml"))).unwrap();
            let world = crate::node_process::read_world(&config.common.who.world).unwrap();
            let region = world.parse_node_name(&config.common.who.node).unwrap().region;
            let options = crate::node_process::store::options(&config, &world, region).unwrap();
            assert_eq!((options.contact_points.len(), options.replication_factor), (9, 3));
            assert!(files[&format!("{host}/systemd/hearth-upkeep.service")].contains("cassandra"));
        }
    }
    let report = init.run(&EXAMPLE.replace("shards = 64", "log_days = 20\nshards = 64"), false);
    assert!(report.unwrap().contains("us-db-3, run `systemctl restart hearth-upkeep`"));
}

#[test]
fn an_unsafe_plan_is_refused_only_for_a_new_deployment_and_unless_it_says_so() {
    let without = |text: &str| {
        let lines = EXAMPLE.lines().filter(|line| !line.contains(text));
        lines.map(|line| format!("{line}\n")).collect::<String>()
    };
    let plain = without("tls_").replace("https://", "http://");
    let no_backups = without("backup = ");
    for (plan, problem) in [
        (&plain, "without TLS"),
        (&no_backups, "zone global has no destination"),
        (&EXAMPLE.replace("s3://example-backups", "example-backups"), "could not write"),
        (&EXAMPLE.replace("s3://example-backups", "file:///srv"), "could not write"),
        (&without("example-media-us"), "lack the media files of us-east"),
        (&EXAMPLE.replacen(", \"worker\"", "", 1), "no node in eu-west runs the compliance"),
    ] {
        let init = Fixture::new();
        for force in [false, true] {
            let error = init.run(plan, force).unwrap_err();
            assert!(error.contains(problem) && !error.contains("line 1:"), "{error}");
        }
        assert!(!init.path("").exists(), "{problem}");
        init.run(EXAMPLE, false).unwrap();
        assert!(init.run(plan, false).unwrap().contains(problem), "{problem}");
    }
    let waived = no_backups.replace("[services]", "[services]\nno_backups = true");
    let folder = EXAMPLE.replace("s3://example-backups", "file:///var/backups");
    for plan in [format!("plain_http = true\n{plain}"), waived, folder] {
        assert!(!Fixture::new().run(&plan, false).unwrap().contains("Change the plan"));
    }
    for (right, wrong, problem) in [
        ("[settings.edge]", "[settings]\nservices.file = '/s'\n[settings.edge]", "to no worker"),
        ("media.bucket", "media.buckit", "did you mean \"bucket\""),
        ("s3://example-backups", "s4://example-backups", "expected file:///DIRECTORY"),
    ] {
        let error = Fixture::new().run(&EXAMPLE.replace(right, wrong), false).unwrap_err();
        assert!(error.contains(problem), "{error}");
    }
}
