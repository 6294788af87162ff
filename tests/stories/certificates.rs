//! The renewal of node certificates, on the output of `hearth init`. Edges need no database.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use hearth_stories::doctor::failed_checks;
use hearth_stories::mesh::hearth;
use hearth_stories::process::{Process, run_ok, try_run};
use hearth_stories::{eventually, http};

const DAY_S: u64 = 24 * 60 * 60;
const EXPIRY: &str = r#"hearth_certificate_expiry_seconds{certificate="mesh"}"#;

/// The folders of the hosts `h1` and `h2`, whose processes share a clock.
struct Hosts {
    dir: tempfile::TempDir,
    faketime: String,
}

impl Hosts {
    fn init(faketime: &str) -> Self {
        let hosts = Self { dir: tempfile::tempdir().unwrap(), faketime: faketime.trim().into() };
        hosts.set_day(0);
        let mut plan = include_str!("../../topology/worlds/team.toml").to_owned();
        plan +=
            "[settings.store]\ncontact_points = ['127.0.0.1:1']\ndatacenters = { main = 'a' }\n";
        for host in [1, 2] {
            let address = address(host);
            plan += &format!(
                "[[host]]\nname = 'h{host}'\nregion = 'main'\naddress = '{address}'\n\
                 roles = ['edge', 'core']\nurl = 'http://{address}:8080'\n"
            );
        }
        fs::write(hosts.path("plan.toml"), plan).unwrap();
        run_ok(hosts.command().args(["init", "plan.toml", "--out", "."]));
        hosts
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    fn set_day(&self, day: u64) {
        fs::write(self.path("clock.new"), format!("+{day}d")).unwrap();
        fs::rename(self.path("clock.new"), self.path("clock")).unwrap();
    }

    fn command(&self) -> Command {
        let mut command = Command::new(hearth());
        command.current_dir(self.dir.path()).env("LD_PRELOAD", &self.faketime);
        command.env("FAKETIME_TIMESTAMP_FILE", self.path("clock"));
        command.envs([("FAKETIME_CACHE_DURATION", "1"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")]);
        command
    }

    /// Runs the command of a unit in a host's folder, which stands for /etc/hearth.
    fn start(&self, host: u8, unit: &str) -> Process {
        let unit = fs::read_to_string(self.path(&format!("h{host}/systemd/{unit}@.service")));
        let unit = unit.unwrap().replace("%i", "edge").replace("/etc/hearth", &format!("h{host}"));
        let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
        let child = self.command().args(line.split(' ').skip(1)).stderr(Stdio::null()).spawn();
        Process::new(child.unwrap())
    }

    fn doctor_accepts_certificate(&self) -> bool {
        !failed_checks(self.command(), &["--config", "h1/edge.toml"]).contains("certificates")
    }
}

/// Returns a loopback address that no other test process uses.
fn address(host: u8) -> String {
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.{}.{high}.{low}", 100 + host)
}

async fn until_status_has(host: u8, field: &str, text: &str) {
    let admin = format!("http://{}:9400", address(host));
    eventually(&format!("{text} in {field} of h{host}"), || async {
        let status = http::request("GET", &admin, "/status", None, "").await.ok()?.body;
        status[field].to_string().contains(text).then_some(())
    })
    .await;
}

/// Waits until the gauge of the alert shows a certificate that was issued on this day.
async fn until_issued_on(host: u8, day: u64) {
    until_status_has(host, "state", "serving").await;
    let admin = format!("http://{}:9400", address(host));
    let expected =
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + (day + 90) * DAY_S;
    eventually(&format!("h{host} to use a certificate of day {day}"), || async {
        let expiry = *http::series(&admin).await.get(EXPIRY)?;
        ((expiry - expected as f64).abs() < DAY_S as f64).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn certificates_are_renewed_also_on_a_host_that_was_off_for_a_year() {
    let Some(faketime) = try_run("faketime", &["-m", "now", "printenv", "LD_PRELOAD"]) else {
        return test_cluster::skip("the test of renewals needs `faketime`");
    };
    let hosts = Hosts::init(&faketime);
    fs::remove_dir_all(hosts.path("secrets")).unwrap();
    let key = hosts.path("h1/edge/node.key.pem");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o400)).unwrap();
    let first_key = fs::read(&key).unwrap();
    let _edge = hosts.start(1, "hearth");
    until_issued_on(1, 0).await;

    hosts.set_day(80);
    assert!(!hosts.doctor_accepts_certificate(), "the doctor reports a missed renewal");
    let renewal = hosts.start(1, "hearth-certificate");
    until_issued_on(1, 80).await;
    assert!(hosts.doctor_accepts_certificate());
    assert_ne!(fs::read(&key).unwrap(), first_key);
    assert_eq!(key.metadata().unwrap().permissions().mode() & 0o777, 0o400);

    // A clock that was wrong leaves a certificate that is not valid yet.
    for day in [3_000, 400] {
        hosts.set_day(day);
        until_issued_on(1, day).await;
    }
    let _returning = hosts.start(2, "hearth");
    until_issued_on(2, 0).await;
    let _its_renewal = hosts.start(2, "hearth-certificate");
    until_status_has(1, "peers_up", "main/edge/h2").await;
    assert!(renewal.stop().success());
}
