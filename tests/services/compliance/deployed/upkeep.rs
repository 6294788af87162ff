//! Runs `hearth upkeep` against one server.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use hearth_stories::deployment::Deployment;
use hearth_stories::erasure::{self, ADMIN, DEVICE, TEXT, USER, group, send};
use hearth_stories::{eventually_within, http, markers};
use serde_json::json;
use tokio::process::{Child, Command};

use super::sign_in;

const PURGE: [&str; 4] = ["admin", "purge", "--zone", "eu"];
const METRIC: &str = "hearth_purge_last_success_timestamp_seconds{zone=\"eu\"}";
const TIMEOUT: Duration = Duration::from_secs(240);

/// Starts an agent. While the file `failing` exists in `dir`, its compactions fail.
fn start_agent(deployment: &Deployment, dir: &Path) -> Child {
    let nodetool = deployment.cluster.nodes[0].nodetool_command("version");
    let words = std::iter::once(nodetool.get_program()).chain(nodetool.get_args());
    let mut words: Vec<_> = words.map(|word| format!("'{}'", word.display())).collect();
    words.pop();
    let script = format!(
        "cd {}; shift; echo \"$*\" >>calls; [ $1 != compact ] || [ ! -e failing ] || exit 2\n\
         exec {} \"$@\"",
        dir.display(),
        words.join(" ")
    );
    fs::write(dir.join("server"), script).unwrap();
    let mut agent = deployment.command(1);
    agent.args(["upkeep", "--interval", "1", "--config"]).arg(deployment.nodes[0].config());
    agent.arg("--via").arg(format!("sh {}/server", dir.display()));
    agent.stderr(File::create(dir.join("log")).unwrap());
    Command::from(agent).kill_on_drop(true).spawn().unwrap()
}

async fn until_logged(dir: &Path, text: &str) {
    let has_line = || fs::read_to_string(dir.join("log")).unwrap().contains(text).then_some(());
    eventually_within(TIMEOUT, text, || std::future::ready(has_line())).await;
}

/// Returns the output of a command that takes the core's configuration.
fn run(deployment: &Deployment, args: &[&str]) -> String {
    let config = deployment.nodes[0].config();
    let output = deployment.command(1).args(args).arg("--config").arg(config).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn upkeep_purges_without_a_restart_and_attests_only_what_it_has_done() {
    let deployment = Deployment::in_one_region("[compliance]\n[media]\n");
    deployment.until_healthy().await;
    let (core, server) = (&deployment.nodes[0], &deployment.cluster.nodes[0]);
    let user = sign_in(&deployment, USER, DEVICE, &[]);
    let admin = sign_in(&deployment, ADMIN, "desk", &["tenant_admin".into()]);
    let id = group(&admin, json!({"name": "tea", "members": [USER]})).await;
    send(&user, &id, "1", json!({"body": TEXT})).await;
    server.nodetool("flush");
    let request = erasure::request(&admin, json!({"user_id": USER})).await;
    erasure::until_state(&admin, &request, "hidden").await;
    let (files, pid) = (server.dir().unwrap(), server.pid());
    markers::assert_present(&files.join("commitlog"), &[TEXT, USER]);
    let first_start = http::counter(&core.admin(), METRIC).await;
    let absent = "`hearth upkeep` is not running";
    assert!(run(&deployment, &["doctor"]).contains(absent));

    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    fs::write(dir.join("failing"), "").unwrap();
    let agent = start_agent(&deployment, dir);
    until_logged(dir, "repaired the zone").await;
    let doctor = run(&deployment, &["doctor"]);
    assert!(doctor.contains("ok     store") && !doctor.contains(absent), "{doctor}");

    let (report, is_done) = deployment.admin_command(core, &PURGE).await;
    assert!(!is_done && report["purged"] == json!([]), "{report}");
    until_logged(dir, "Compact failed").await;
    drop(agent);
    assert!(run(&deployment, &["admin", "schema", "check"]).contains("the store check passed"));
    assert_eq!(erasure::show(&admin, &request).await["state"], "hidden");
    assert_eq!(http::counter(&core.admin(), METRIC).await, first_start);

    // As after the loss of the leader's machine. The next agent continues without a new request.
    let table = format!("{}z_1.row_by_bucket", deployment.prefix);
    let claim = "gc_grace_seconds = 5 AND comment = 'purging until 1'";
    deployment.cluster.execute(&format!("ALTER TABLE {table} WITH {claim}"));
    let is_restored = || run(&deployment, &["admin", "schema", "check"]).contains("check passed");
    assert!(!is_restored() || core.log_tail().contains("after an interrupted purge"));
    let restored = || std::future::ready(is_restored().then_some(()));
    eventually_within(TIMEOUT, "the core to restore the table", restored).await;
    fs::remove_file(dir.join("failing")).unwrap();
    let _agent = start_agent(&deployment, dir);
    until_logged(dir, "purged the zone").await;
    markers::assert_absent(files, &[TEXT, USER], ADMIN);
    let is_purged =
        || async { (erasure::show(&admin, &request).await["state"] == "purged").then_some(()) };
    eventually_within(TIMEOUT, "the attestation", is_purged).await;

    let late = erasure::request(&admin, json!({"user_id": "late"})).await;
    erasure::until_state(&admin, &late, "hidden").await;
    let (report, is_done) = deployment.admin_command(core, &PURGE).await;
    assert!(is_done && report["purged"] == json!(["eu-west"]), "{report}");
    assert_eq!(erasure::show(&admin, &late).await["state"], "purged");
    assert!(http::counter(&core.admin(), METRIC).await > first_start);
    assert!(run(&deployment, &["admin", "schema", "check"]).contains("the store check passed"));
    assert_eq!(server.pid(), pid);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_manual_confirmation_attests_only_the_purge_that_it_names() {
    let deployment = Deployment::in_one_region("[compliance]\n");
    deployment.until_healthy().await;
    let core = &deployment.nodes[0];
    let admin = sign_in(&deployment, ADMIN, "desk", &["tenant_admin".into()]);
    let mut runs = Vec::new();
    for user in ["early", "late"] {
        let request = erasure::request(&admin, json!({"user_id": user})).await;
        erasure::until_state(&admin, &request, "hidden").await;
        let (report, _) = deployment.admin_command(core, &PURGE).await;
        let last = report["commands"].as_array().unwrap().last().unwrap().as_str().unwrap();
        runs.push((request, last.rsplit(' ').next().unwrap().to_owned()));
    }
    let table = format!("{}z_1.row_by_bucket", deployment.prefix);
    let lowered = "gc_grace_seconds = 5 AND comment = 'purging'";
    deployment.cluster.execute(&format!("ALTER TABLE {table} WITH {lowered}"));
    core.stop();
    core.start();
    deployment.until_healthy().await;

    let confirm = [&PURGE[..], &["--compacted", "--run", &runs[0].1]].concat();
    assert!(!deployment.admin_command(core, &confirm[..5]).await.1, "it is unclear which is meant");
    assert!(deployment.admin_command(core, &confirm).await.1);
    assert!(!deployment.admin_command(core, &confirm).await.1, "nothing is left to confirm");
    let purged = erasure::show(&admin, &runs[0].0).await;
    assert_eq!(purged["state"], "purged");
    let jws = purged["attestations"][0]["jws"].as_str().unwrap();
    let claims = BASE64URL_NOPAD.decode(jws.split('.').nth(1).unwrap().as_bytes()).unwrap();
    assert!(String::from_utf8(claims).unwrap().contains("\"database_tombstones\""));
    assert_eq!(erasure::show(&admin, &runs[1].0).await["state"], "hidden");
}
