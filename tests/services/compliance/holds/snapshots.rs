//! A zone that is too large for `hearth backup` to copy is restored from Cassandra's own snapshot.

use std::process::Command;

use hearth_stories::deployment::{Deployment, Node};
use hearth_stories::mesh::assert_fails;

use super::*;
use crate::compliance::deployed::sign_in;

const ROW_TABLES: [&str; 3] = ["row_by_conversation", "row_by_bucket", "row_by_sender"];

async fn succeeds(mut command: Command) {
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn shell_line(command: &Command) -> String {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    Vec::from_iter(words.map(|word| format!("\"{}\"", word.display()))).join(" ")
}

/// Loads the rows of a keyspace's snapshot into the keyspace of the same name with the prefix `r`.
fn load(server: &test_cluster::Node, keyspace: &str, name: &str) {
    for table in fs::read_dir(server.dir().unwrap().join("data").join(keyspace)).unwrap() {
        let table = table.unwrap();
        let directory = table.file_name().into_string().unwrap();
        if let Some(rows) = ROW_TABLES.iter().find(|it| directory.starts_with(**it)) {
            let snapshot = table.path().join("snapshots").join(name);
            server
                .nodetool(&format!("import --copy-data r{keyspace} {rows} {}", snapshot.display()));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: backup"]
async fn a_restore_from_a_database_snapshot_repeats_later_erasures_and_holds() {
    let deployment = Deployment::in_one_region("[media]\n[compliance]\n");
    deployment.until_healthy().await;
    let (core, server) = (&deployment.nodes[0], &deployment.cluster.nodes[0]);
    let [_, keyspace] = deployment.keyspaces();
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let hearth = |arguments: &[&str]| {
        let mut command = deployment.command(1);
        command.args(arguments).arg("--config").arg(core.config());
        command
    };
    let create = |snapshot: &str| {
        hearth(&["backup", "create", "--to", &url, "--zone", "eu", "--snapshot-command", snapshot])
    };
    let [ann, bob] = ["ann", "bob"].map(|name| sign_in(&deployment, name, "desk", &[]));
    let officer =
        sign_in(&deployment, "olga", "desk", &["tenant_admin", "compliance"].map(Into::into));
    let group = bob.group(&["ann"]).await;
    server.nodetool(&format!("snapshot -t older {keyspace}"));
    let file = bob.upload(b"a file").await;
    ann.send(&group, "evidence").await;
    bob.post(&group, "before", &[&file]).await;

    assert_fails(create("false"), "the snapshot command failed").await;
    // The third message follows the snapshot, so only the logs in the backup have it.
    let snapshot = server.nodetool_command(&format!("snapshot -t $HEARTH_BACKUP_ID {keyspace}"));
    let script =
        "echo $HEARTH_BACKUP_ID > id.new; mv id.new id; until [ -e sent ]; do sleep 0.1; done";
    let script =
        format!("cd {} && {} && {script}", deployment.dir().display(), shell_line(&snapshot));
    let running = tokio::spawn(succeeds(create(&script)));
    let id = || async { fs::read_to_string(deployment.dir().join("id")).ok() };
    let id = eventually("the snapshot", id).await;
    bob.send(&group, "during").await;
    fs::write(deployment.dir().join("sent"), "").unwrap();
    running.await.unwrap();
    assert_fails(hearth(&["backup", "drill", "--from", &url]), "database snapshot").await;

    bob.send(&group, "lost").await;
    let hold = officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["ann"]})).await;
    let placed = officer.until_job(&hold, "active").await;
    let erasure = officer.start_job("erasure", json!({"user_id": "ann"})).await;
    officer.until_job(&erasure, "hidden").await;

    deployment.nodes.iter().for_each(Node::kill);
    let config = fs::read_to_string(core.config()).unwrap();
    fs::write(core.config(), config.replace("prefix = \"", "prefix = \"r")).unwrap();
    succeeds(hearth(&["admin", "schema", "apply"])).await;
    let restore = ["backup", "restore", "--from", &url];
    for name in ["older", id.trim()] {
        assert_fails(hearth(&restore), "load the database snapshot").await;
        load(server, &keyspace, name);
    }
    succeeds(hearth(&restore)).await;
    deployment.repair().await;

    assert_eq!(officer.get(&hold).await, placed);
    assert_eq!(ann.code("GET", "/v1/inbox", Value::Null).await, "erased");
    assert_eq!(bob.message(&group, 1).await["deleted"], true);
    assert_eq!(bob.send(&group, "after").await, 4);
    assert_eq!(bob.message(&group, 3).await["body"], "during");
    assert_eq!(&bob.download(&file).await.body()[..], b"a file");
    eventually("the hold's copy", || async {
        let texts = copy_of(&officer, &hold).await.texts(&group);
        (texts == ["evidence", "before", "during", "after"]).then_some(())
    })
    .await;
}
