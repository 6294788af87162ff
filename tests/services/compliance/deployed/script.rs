//! Runs `deploy/purge-cql.sh` against one server.

use std::fs;
use std::process::Command;
use std::time::Duration;

use hearth_stories::deployment::Deployment;
use hearth_stories::erasure::{self, ADMIN, DEVICE, TEXT, USER, group, send};
use hearth_stories::mesh::hearth;
use hearth_stories::{http, markers};
use serde_json::json;

use super::sign_in;

const ZONE: &str = "eu";
const METRIC: &str = "hearth_purge_last_success_timestamp_seconds{zone=\"eu\"}";
/// Takes the place of SSH, and passes the commands to the test, which controls the server.
const ON_SERVER: &str = r#"
relay() {
    [[ $* != "$FAILING"* ]] || return 1
    echo "$*" >request.new && mv request.new request
    while [ -e request ]; do sleep 0.1; done
    cat response
}
nodetool() { relay nodetool "$@"; }
cqlsh() { relay cqlsh "$2"; }
sudo() { relay "$@"; }
eval "$2"
"#;

/// Returns whether the script succeeded. Commands that start with `failing` fail.
async fn run_script(
    deployment: &Deployment,
    servers: &[&str],
    failing: &str,
    mut after_compaction: impl AsyncFnMut(),
) -> bool {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), &deployment.cluster);
    fs::write(dir.path().join("on-server"), ON_SERVER).unwrap();
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/purge-cql.sh"));
    script.arg(ZONE).args(servers).current_dir(&dir).env("HEARTH", hearth());
    script.envs([("ON_SERVER", "bash on-server"), ("FAILING", failing)]);
    script.env("ADMIN_URL", deployment.nodes[0].admin());
    script.env("TOKEN_FILE", deployment.dir().join("admin.token"));
    let mut script = tokio::process::Command::from(script).kill_on_drop(true).spawn().unwrap();
    loop {
        if let Ok(status) = tokio::time::timeout(Duration::from_millis(100), script.wait()).await {
            return status.unwrap().success();
        }
        let Ok(request) = fs::read_to_string(dir.path().join("request")) else { continue };
        let (server, mut response) = (&cluster.nodes[0], String::new());
        match request.trim().split_once(' ').unwrap() {
            ("nodetool", arguments) => response = server.nodetool_output(arguments),
            ("cqlsh", statement) => cluster.execute(statement),
            ("systemctl", "restart cassandra") => {
                server.kill();
                server.start();
                cluster.wait_ready();
            }
            _ => panic!("unknown command: {request}"),
        }
        if request.starts_with("nodetool compact") {
            after_compaction().await;
        }
        fs::write(dir.path().join("response"), response).unwrap();
        fs::remove_file(dir.path().join("request")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn the_purge_script_attests_an_erasure_only_after_every_step_has_succeeded() {
    let deployment = Deployment::in_one_region("[compliance]\n[media]\n");
    deployment.until_healthy().await;
    let core = &deployment.nodes[0];
    let succeeds = |args: &[&str]| {
        let output = deployment.command(1).args(args).arg("--config").arg(core.config()).output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    };
    let user = sign_in(&deployment, USER, DEVICE, &[]);
    let admin = sign_in(&deployment, ADMIN, "desk", &["tenant_admin".into()]);
    let id = group(&admin, json!({"name": "tea", "members": [USER]})).await;
    send(&user, &id, "1", json!({"body": TEXT})).await;
    admin.upload(b"kept").await;
    succeeds(&["backup", "create", "--to", "backups"]);
    let request = erasure::request(&admin, json!({"user_id": USER})).await;
    erasure::until_state(&admin, &request, "hidden").await;
    let files = deployment.cluster.nodes[0].dir().unwrap();
    markers::assert_present(files, &[TEXT]);
    let first_start = http::counter(&core.admin(), METRIC).await;

    assert!(!run_script(&deployment, &["db", "db"], "nothing", async || ()).await);
    assert!(!run_script(&deployment, &["db"], "nodetool flush", async || ()).await);
    succeeds(&["admin", "schema", "check"]);
    assert_eq!(erasure::show(&admin, &request).await["state"], "hidden");
    assert_eq!(http::counter(&core.admin(), METRIC).await, first_start);

    let purge = ["admin", "purge", "--zone", ZONE, "--compacted"];
    let mut late = json!(null);
    let purge_again = async || {
        // The grace periods are still lowered.
        core.stop();
        core.start();
        deployment.until_healthy().await;
        late = erasure::request(&admin, json!({"user_id": "late"})).await;
        erasure::until_state(&admin, &late, "hidden").await;
        let (report, _) = deployment.admin_command(core, &purge[..4]).await;
        assert!(report["commands"][0].is_string(), "{report}");
        assert!(
            !deployment.admin_command(core, &purge).await.1,
            "it is unclear which run is meant"
        );
    };
    assert!(Box::pin(run_script(&deployment, &["db"], "nothing", purge_again)).await);
    for _ in 0..2 {
        assert!(!deployment.admin_command(core, &purge).await.1, "nothing is left to confirm");
    }
    assert_eq!(erasure::show(&admin, &late).await["state"], "hidden");
    erasure::until_state(&admin, &request, "purged").await;
    markers::assert_absent(files, &[TEXT, USER], ADMIN);
    assert!(http::counter(&core.admin(), METRIC).await > first_start);
    succeeds(&["backup", "create", "--to", "backups"]);
}

/// Stands in for `hearth`, `sleep` and a ScyllaDB server, and logs their calls.
const SCYLLADB: &str = r#"#!/usr/bin/env bash
echo "${0##*/} $*" >>calls
case "${0##*/} $*" in
hearth*--compacted*) ;;
hearth*) printf '%s\n' '# confirm with --run 7' 'sleep 3900' 'nodetool cluster repair z_1' \
    'cqlsh gc_grace_seconds = $age' 'nodetool compact z_1' 'cqlsh gc_grace_seconds = 9' ;;
*info) echo 'ID : 00000000-0000-0000-0000-000000000000' ;;
*statusbinary) echo running ;;
*status*) echo 'UN db 100% 00000000-0000-0000-0000-000000000000' ;;
*compact*) [ "$COMPACTION_SECONDS" != 1 ] || exec tail -f /dev/null ;;
esac
"#;

#[test]
fn on_scylladb_the_compaction_must_end_within_the_time_that_the_script_has_waited() {
    for (limit, is_in_time) in [(600, true), (1, false)] {
        let dir = tempfile::tempdir().unwrap();
        for name in ["hearth", "sleep", "server"] {
            let mut install = Command::new("sh");
            install.args(["-c", "printf %s \"$0\" >$1 && chmod +x $1", SCYLLADB, name]);
            assert!(install.current_dir(&dir).status().unwrap().success());
        }
        let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap());
        let mut script =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/purge-cql.sh"));
        script.args([ZONE, "db"]).current_dir(&dir).env("PATH", path).env("HEARTH", "hearth");
        script.envs([("ON_SERVER", "server"), ("ADMIN_URL", "unused"), ("TOKEN_FILE", "unused")]);
        let output = script.env("COMPACTION_SECONDS", limit.to_string()).output().unwrap();
        assert_eq!(output.status.success(), is_in_time, "{output:?}");

        let calls = fs::read_to_string(dir.path().join("calls")).unwrap();
        let steps = [&format!("sleep {}", limit + 300), "repair", "compact z_1", "seconds = 9"];
        assert!(steps.map(|step| calls.find(step).expect(step)).is_sorted(), "{calls}");
        assert_eq!(calls.contains("--compacted"), is_in_time, "{calls}");
    }
}
