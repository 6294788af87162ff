//! A restore of an earlier backup takes back new content, and no other change.

use hearth_stories::backups::Backups;
use hearth_stories::mesh::{assert_fails, load_world, small_world, with_encryption};
use hearth_stories::process::run_ok;

use super::*;

const THUMBS_UP: &str = "reactions/%F0%9F%91%8D";

/// The zone is encrypted, so that no later text may appear in a ledger or at the destination.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_later_edits_names_settings_and_the_bans_and_blocks_of_unknown_users() {
    let mut mesh = Mesh::in_world(&with_encryption(&load_world("one-region")));
    let [ann, troll, new] =
        ["zq-ann", "zq-troll", "zq-new"].map(|it| User::new(&mesh, EU, "demo", it));
    let group = ann.group(&[]).await;
    let (link, seq) = (ann.invite(&group).await, ann.send(&group, "zq-secret").await);
    let reaction = format!("/v1/conversations/{group}/messages/{seq}/{THUMBS_UP}?client_msg_id=");
    ann.request_ok("PUT", &format!("{reaction}1"), Value::Null).await;
    ann.request_ok("PATCH", "/v1/users/me", json!({"display_name": "zq-former"})).await;
    let open = ann.create_group(json!({"name": "open", "join_policy": "open"})).await;
    let (open, settings) = (format!("/v1/groups/{open}"), format!("/v1/groups/{group}"));
    let (lobby, root) =
        (ann.group(&[]).await, User::with_roles(&mesh, "demo", "root", &["tenant_admin"]));
    let auto_join = json!({"join_policy": "open", "auto_join": true});
    root.request_ok("PATCH", &format!("/v1/groups/{lobby}"), auto_join).await;
    let once = ann.request_ok("POST", &format!("{settings}/invites"), json!({"max_uses": 1})).await;
    let once = once["code"].as_str().unwrap();
    let backups = Backups::of(&mesh);

    root.join(once).await;
    ann.request_ok("PATCH", &open, json!({"join_policy": "invite"})).await;
    ann.edit(&group, seq, "zq-draft").await;
    ann.edit(&group, seq, "zq-harmless").await;
    ann.request_ok("DELETE", &format!("{reaction}2"), Value::Null).await;
    ann.edit(&group, ann.send(&group, "lost").await, "lost too").await;
    let change = json!({"history_visibility": "joined", "name": "zq-name", "topic": "zq-topic"});
    ann.request_ok("PATCH", &settings, change).await;
    ann.request_ok("PUT", &format!("{settings}/bans/zq-troll"), json!({"kind": "ban"})).await;
    ann.request_ok("PATCH", "/v1/users/me", json!({"display_name": "zq-later"})).await;
    ann.show_presence("nobody").await;
    let guest = User::new(&mesh, EU, "demo", "zq-guest");
    guest.join(&link).await;
    ann.change_members(&group, json!({"remove": ["zq-guest"]})).await;
    let refusal = guest.join(&link).await;
    assert_ne!(refusal, "");
    new.request_ok("PUT", "/v1/blocks/zq-troll", Value::Null).await;
    new.until_joined(&lobby).await;
    new.request_ok("POST", &format!("/v1/groups/{lobby}/leave"), Value::Null).await;
    eventually("the note of the departure", || async {
        inbox(&new).await.is_empty().then_some(())
    })
    .await;

    let counts = backups.restore(&mut mesh, "eu");
    let kinds = ["edits", "reaction_removals", "bans", "blocks"];
    assert_eq!(kinds.map(|kind| &counts[kind]), [1; 4], "{counts}");
    mesh.start();
    assert_eq!(troll.join(&link).await, "forbidden");
    assert_eq!(guest.join(&link).await, refusal);
    assert_eq!(new.join(once).await, "not_found");
    assert_eq!(new.get("/v1/blocks").await["user_ids"], json!(["zq-troll"]));
    assert_eq!(new.try_send(&lobby).await, "not_a_member");
    let history = ann.get(&format!("/v1/conversations/{group}/messages")).await["messages"].take();
    assert_eq!(
        (history.as_array().unwrap().len(), &history[0]["body"]),
        (1, &json!("zq-harmless"))
    );
    assert_eq!(history[0].get("reactions"), None);
    let changes = ann.get(&format!("/v1/conversations/{group}/changes?after_ver=0")).await;
    assert!(
        ["zq-secret", "zq-draft"].iter().all(|it| !changes.to_string().contains(it)),
        "{changes}"
    );
    let (view, me) = (ann.get(&settings).await, ann.get("/v1/users/me").await);
    assert_eq!([&view["name"], &view["topic"]], ["zq-name", "zq-topic"]);
    assert_eq!([&me["display_name"], &me["settings"]["show_presence"]], ["zq-later", "nobody"]);
    assert_eq!(new.code("POST", &format!("{open}/join"), Value::Null).await, "forbidden");
    new.join(&link).await;
    let visible = new.get(&format!("/v1/conversations/{group}/messages")).await;
    assert_eq!(visible["messages"], json!([]));
    for dir in [mesh.dir().join(EU).join("ledger"), backups.path()] {
        assert!(markers::find(&dir, &["zq-harmless", "zq-later", "zq-troll"]).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_restore_that_replays_an_attested_purge_is_purged_again() {
    let destination = tempfile::tempdir().unwrap();
    let (url, folder) = (destination.path().to_str().unwrap(), destination.path().join("eu"));
    let mut mesh = Mesh::for_load_with("one-region", &["--backup-to", url]);
    let [ann, bob, admin, _] = people(&mesh);
    let latest = || async { fs::read_to_string(folder.join("latest")).ok() };
    let first = eventually("the first backup", latest).await;
    let group = bob.group(&["ann"]).await;
    ann.send(&group, "zq-erased").await;
    bob.send(&group, "zq-control").await;
    let erasure = admin.start_job("erasure", json!({"user_id": "ann"})).await;
    admin.until_job(&erasure, "hidden").await;
    mesh.purge("eu");
    mesh.stop();
    // The server is lost before the full backup that follows a purge.
    for backup in fs::read_dir(folder.join("backups")).unwrap().map(Result::unwrap) {
        if backup.file_name() != *first {
            fs::remove_dir_all(backup.path()).unwrap();
        }
    }
    fs::write(folder.join("latest"), first).unwrap();
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.run_ok(&["backup", "restore", "--from", url]);
    markers::assert_present(mesh.dir(), &["zq-erased"]);

    mesh.start();
    admin.until_job(&erasure, "purged").await;
    eventually("the purge", || async {
        markers::find(mesh.dir(), &["zq-erased"]).is_empty().then_some(())
    })
    .await;
    mesh.stop();
    markers::assert_absent(mesh.dir(), &["zq-erased"], "zq-control");
}

async fn inbox(user: &User) -> Vec<String> {
    let entries = user.get("/v1/inbox").await["conversations"].take();
    let ids = entries.as_array().unwrap().iter().map(|it| it["conversation_id"].as_str().unwrap());
    ids.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_completes_and_marks_only_tenants_that_have_data() {
    let mut mesh = Mesh::in_world(
        &(small_world()
            + "[[tenant]]\nname = \"idle\"\nzone = \"global\"\ndurability = \"region\"\n"),
    );
    let [ann, bob, admin, _] = people(&mesh);
    let moved = ann.create_group(json!({"name": "g", "members": ["bob"], "durability": "region"}));
    let groups = [moved.await, ann.group(&["bob"]).await];
    for group in &groups {
        ann.send(group, "secret").await;
        ann.send(group, "typo").await;
    }
    mesh.run_ok(&["conversation", "move", &groups[0], "--to", "us-east"]);
    let backups = Backups::of(&mesh);
    for group in &groups {
        ann.unsend(group, 1).await;
        ann.edit(group, 2, "corrected").await;
        ann.change_members(group, json!({"remove": ["bob"]})).await;
    }
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 500})).await;
    mesh.kill_9();
    backups.add(&mesh);
    fs::remove_dir_all(mesh.dir()).unwrap();

    // The markers are written after the changes have been carried.
    let markers = mesh.dir().join(EU).join("ledger/restores.z1");
    fs::create_dir_all(markers.parent().unwrap()).unwrap();
    fs::write(markers.with_file_name("hearth.format"), format!("{}\n", wire::version::STAMP))
        .unwrap();
    fs::create_dir(&markers).unwrap();
    fs::write(markers.join("demo"), "").unwrap();
    assert_fails(backups.command(&mesh, mesh.dir()), "partly restored").await;
    assert_fails(mesh.command(&["up"]), "has not finished").await;
    fs::remove_file(markers.join("demo")).unwrap();
    run_ok(&mut backups.command(&mesh, mesh.dir()));
    assert!(markers.join("demo").exists() && !markers.join("idle").exists());
    mesh.start();
    for group in &groups {
        assert_eq!(ann.message(group, 1).await["deleted"], true);
        assert_eq!(ann.message(group, 2).await["body"], "corrected");
        assert_eq!(bob.try_send(group).await, "not_a_member");
        assert_eq!(ann.send(group, "next").await, 3);
    }
    assert_eq!(inbox(&bob).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_gap_in_the_later_log_is_refused_unless_it_is_allowed() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, _, _, _] = people(&mesh);
    let group = ann.group(&[]).await;
    let (early, late) = (ann.send(&group, "early").await, ann.send(&group, "late").await);
    let backups = Backups::of(&mesh);
    ann.unsend(&group, early).await;
    mesh.purge("eu");
    backups.add(&mesh);
    ann.unsend(&group, late).await;
    mesh.stop();
    backups.add(&mesh);
    fs::remove_dir_all(mesh.dir()).unwrap();
    assert_fails(backups.command(&mesh, mesh.dir()), "this would undo deletions").await;
    let output = backups.command(&mesh, mesh.dir()).arg("--allow-incomplete").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("may be undone"), "{output:?}");
    mesh.start();
    assert_eq!(ann.message(&group, late).await["deleted"], true);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn the_decisions_of_an_abandoned_copy_are_never_repeated() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, _, _, _] = people(&mesh);
    let group = ann.group(&[]).await;
    let seq = ann.send(&group, "kept").await;
    let (backups, target) = (Backups::of(&mesh), tempfile::tempdir().unwrap());
    run_ok(&mut backups.command(&mesh, target.path()));
    let mut copy = Mesh::up_on(target);
    let [other_ann, _, admin, _] = people(&copy);
    backups.add(&copy);
    other_ann.unsend(&group, seq).await;
    admin.until_job(&admin.start_job("erasure", json!({"user_id": "ann"})).await, "hidden").await;
    copy.stop();
    let abandoned = backups.add(&copy);

    mesh.run_ok(&["backup", "create", "--to", backups.url(), "--supersede", &abandoned]);
    assert!(!mesh.run_ok(&["backup", "list", "--from", backups.url()]).contains(&abandoned));
    assert_eq!(backups.restore(&mut mesh, "eu"), json!({"erasures": 0, "holds": 0}));
    mesh.start();
    assert_eq!(ann.message(&group, seq).await["body"], "kept");
}
