//! A wrong wall clock destroys nothing, and locks nobody out after a restore.

use std::fs;

use hearth_stories::doctor::failed_checks;
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually, http};
use serde_json::{Value, json};

const FAILURES: &str = "hearth_compliance_job_failures_total";

fn admin(mesh: &Mesh) -> User {
    User::with_roles(mesh, "demo", "root", &["tenant_admin"])
}

fn back_up(mesh: &Mesh, url: &str) -> Value {
    serde_json::from_str(&mesh.run_ok(&["backup", "create", "--full", "--json", "--to", url]))
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn nothing_is_deleted_by_its_age_until_the_time_is_confirmed() {
    let world = load_world("one-region").replace("erasure_grace_s = 0", "erasure_grace_s = 600");
    let (mut mesh, folder) = (Mesh::in_world(&world), tempfile::tempdir().unwrap());
    let (url, root) = (folder.path().to_str().unwrap(), admin(&mesh));
    let group = root.group(&["bob"]).await;
    root.send(&group, "recent").await;
    root.request_ok("PUT", "/v1/retention", json!({"keep_s": 30 * 86_400})).await;
    let request = erasure::request(&root, json!({"user_id": "bob"})).await;
    let first = back_up(&mesh, url);
    let first = folder.path().join("eu/backups").join(first["backup_id"].as_str().unwrap());

    mesh.restart_with_clock("+365d");
    let root = admin(&mesh);
    assert!(back_up(&mesh, url)["prune_error"].as_str().unwrap().contains("clock confirm"));
    for job in ["retention", "erasure-grace"] {
        let series = format!("{FAILURES}{{job=\"{job}\"}}");
        eventually(job, || async { (mesh.counter(&series).await > 0).then_some(()) }).await;
    }
    assert!(first.exists());
    assert_eq!(http::history(&root.edge, &group, &root.token).await.len(), 1);
    assert_eq!(erasure::show(&root, &request).await["state"], "pending");
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "clocks");

    mesh.run_ok(&["admin", "clock", "confirm"]);
    back_up(&mesh, url);
    assert!(!first.exists());
    mesh.restart_with_clock("+365d");
    erasure::until_state(&root, &request, "hidden").await;
    let history = format!("/v1/conversations/{group}/messages");
    eventually("the expiry", || async {
        (root.get(&history).await["first_seq"] == 2).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn logins_work_after_the_restore_of_a_decision_from_the_future() {
    let world = load_world("one-region") + "accounts = true\n";
    let (mut mesh, folder) = (Mesh::in_world(&world), tempfile::tempdir().unwrap());
    let url = folder.path().to_str().unwrap();
    let code = &admin(&mesh).request_ok("POST", "/v1/invitations", json!({})).await["code"];
    let password = "a lantern by the window";
    let account = json!({"code": code, "username": "ann", "password": password});
    admin(&mesh).request_ok("POST", "/v1/accounts", account).await;
    back_up(&mesh, url);

    mesh.restart_with_clock("+1d");
    let root = admin(&mesh);
    let group = root.group(&[]).await;
    root.edit(&group, root.send(&group, "draft").await, "final").await;
    let mirror = folder.path().join("eu/ledger/decisions.z1/demo");
    let tomorrow = (tasks::clock::unix_ms() + 80_000_000).to_string();
    eventually("the mirrored edit", || async {
        let mut names = fs::read_dir(&mirror).ok()?.flatten().map(|it| it.file_name());
        names.find(|name| *name.to_string_lossy() > *tomorrow)
    })
    .await;
    mesh.restart_with_clock("+0");
    back_up(&mesh, url);
    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", url]);
    mesh.start();
    let login =
        json!({"tenant": "demo", "username": "ann", "password": password, "device_id": "pc"});
    let token = admin(&mesh).request_ok("POST", "/v1/login", login).await["token"].take();
    let ann = User::with_token(root.edge, token.as_str().unwrap().to_owned());
    assert_eq!(ann.status("GET", "/v1/inbox", Value::Null).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_backup_from_the_future_does_not_bring_back_a_deleted_message() {
    let (mut mesh, folder) = (Mesh::for_load("one-region"), tempfile::tempdir().unwrap());
    let url = folder.path().to_str().unwrap();
    let group = admin(&mesh).group(&[]).await;
    let seq = admin(&mesh).send(&group, "secret").await;
    mesh.restart_with_clock("+1d");
    back_up(&mesh, url);

    mesh.restart_with_clock("+0");
    admin(&mesh).unsend(&group, seq).await;
    let mirror = folder.path().join("eu/ledger/decisions.z1/demo");
    eventually("the mirrored deletion", || async { fs::read_dir(&mirror).ok()?.next() })
        .await
        .unwrap();
    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", url]);
    mesh.start();
    let history = admin(&mesh).get(&format!("/v1/conversations/{group}/messages")).await;
    assert_eq!(history["messages"][0]["deleted"], true);
}
