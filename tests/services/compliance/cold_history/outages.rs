//! Objects that are unavailable or lost.

use hearth_stories::doctor::failed_checks;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn replies_recent_changes_and_the_inbox_need_no_object() {
    let mut mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let chat = Chat::in_mesh(&mesh, "region").await;
    assert_eq!(mesh.purge("eu")["archived_rows"], 2_048);
    chat.react(&officer(&mesh)).await;
    for seq in [20, 30] {
        officer(&mesh).edit(&chat.id, seq, "edited").await;
    }
    assert_eq!(mesh.purge("eu")["archived_rows"], 0);
    mesh.stop();
    let repair = obstruct(&folder(&mesh, EU));
    mesh.start();
    let (olga, bob) = (officer(&mesh), User::new(&mesh, EU, "demo", "zq-bob"));
    olga.send(&chat.id, "the shard is served").await;
    let once = olga.clone().retrying(Retry::Never);
    for root in [1, 9, 9] {
        let reply = json!({"body": "reply", "thread": root, "mentions": ["zq-bob"]});
        once.send_fields(&chat.id, reply).await;
    }
    let nested = json!({"conversation_id": chat.id, "client_msg_id": "nested", "body": "nested", "thread": 5});
    assert_eq!(once.code("POST", "/v1/messages", nested).await, "home_unavailable");
    chat.assert_only_old_messages_fail(&olga).await;
    once.get(&chat.path(&format!("changes?after_ver={MESSAGES}"))).await;
    let follows_both = || async { bob.get("/v1/threads").await["threads"].get(1).cloned() };
    eventually("both threads to be listed", follows_both).await;
    bob.get("/v1/inbox").await;

    repair();
    olga.edit(&chat.id, 9, "edited").await;
    olga.send_fields(&chat.id, json!({"body": "reply", "thread": 9})).await;
    let page = &chat.pages(&olga).await[0];
    assert!(page[0]["thread_replies"] == 2 && page[8]["thread_replies"] == 3, "{page}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn a_stray_copy_and_a_missing_folder_are_named() {
    let mut mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let (chat, olga) = (Chat::in_mesh(&mesh, "region").await, officer(&mesh));
    let (history, purge) = (folder(&mesh, EU), ["admin", "purge", "--zone", "eu"]);
    mesh.purge("eu");
    replace(&history.join("z1"), &history.join("old"));
    let erasure = chat.hide(&olga).await;
    assert_fails(mesh.command(&purge), "history/old/").await;
    assert_eq!(hearth_stories::erasure::show(&olga, &erasure).await["state"], "hidden");
    fs::remove_dir_all(history.join("old")).unwrap();
    mesh.purge("eu");
    until_state(&olga, &erasure, "purged").await;

    mesh.stop();
    fs::remove_dir_all(&history).unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    mesh.start_logging_to(log.path());
    officer(&mesh).send(&chat.id, "the shard is served").await;
    let once = officer(&mesh).retrying(Retry::Never);
    for _ in 0..20 {
        let code = once.code("GET", &chat.path("messages?after=0"), Value::Null).await;
        assert_eq!(code, "home_unavailable");
    }
    for reason in ["services/history/z1 of eu-west is missing", "cold-history.md#failures"] {
        assert_fails(mesh.command(&purge), reason).await;
    }
    let log = fs::read_to_string(log).unwrap();
    let parts = ["ERROR", "failed to read cold history", &chat.id];
    let entries = log.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
    assert!((1..20).contains(&entries.count()), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn an_object_on_an_unmounted_disk_or_in_the_wrong_place_is_not_given_up() {
    let mesh = Mesh::in_world(&with_cold_history(&small_world()));
    let (chat, olga) = (Chat::in_mesh(&mesh, "region").await, officer(&mesh));
    let other = olga.create("channel", &[]).await;
    fill(&olga, &other, &vec!["filler"; MESSAGES]).await;
    let before = chat.pages(&olga).await;
    mesh.purge("global");
    let (history, disk) = (folder(&mesh, EU).join("z1"), tempfile::tempdir().unwrap());
    replace(&history, &disk.path().join("z1"));
    for region in mesh.regions() {
        let lost = if region == EU { "" } else { &chat.id };
        fs::remove_dir_all(folder(&mesh, &region).join("z1").join(lost)).unwrap();
    }

    // Each attempt also runs a purge, which could refill the folder with the channel's object.
    let accept = ["admin", "purge", "--zone", "global", "--accept-loss", &chat.id];
    for _ in 0..2 {
        assert_fails(mesh.command(&accept), "z1 of eu-west is missing").await;
        assert!(!history.exists());
    }
    fs::create_dir(&history).unwrap();
    replace(&disk.path().join("z1"), &history.join("z1"));
    assert_fails(mesh.command(&accept), "gave up 0 messages").await;

    replace(&disk.path().join("z1"), &history);
    mesh.purge("global");
    assert_eq!(chat.pages(&olga).await, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn accepting_the_loss_of_objects_unblocks_pages_erasures_and_purges() {
    let mut mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let chat = Chat::in_mesh(&mesh, "region").await;
    officer(&mesh).expect_hits(KEPT, &[KEPT]).await;
    mesh.purge("eu");
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "");
    mesh.stop();
    fs::remove_dir_all(folder(&mesh, EU)).unwrap();
    mesh.start();
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "bucket");
    let olga = officer(&mesh);
    let generation = async || olga.get("/v1/search/status").await["generation"].clone();
    let with_lost_text = generation().await;

    let accept = ["admin", "purge", "--zone", "eu", "--accept-loss", &chat.id];
    assert_fails(mesh.command(&accept), "create it as an empty folder").await;
    fs::create_dir_all(folder(&mesh, EU).join("z1")).unwrap();
    let output = mesh.run(&accept);
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && notes.contains("gave up 2048 messages"), "{notes}");
    assert_ne!(generation().await, with_lost_text);
    assert_eq!(failed_checks(mesh.command(&[]), &[]), "");
    assert_eq!(olga.message(&chat.id, 2_048).await["deleted"], true);
    assert_eq!(olga.message(&chat.id, 2_049).await["body"], "filler");
    let page = olga.get(&chat.path("changes?after_ver=2030&limit=50")).await;
    assert_eq!(page["changes"].as_array().unwrap().len(), 50);
    let erasure = request(&olga, json!({"user_id": "zq-bob"})).await;
    until_state(&olga, &erasure, "hidden").await;
    mesh.purge("eu");
    until_state(&olga, &erasure, "purged").await;
    markers::assert_absent(mesh.dir(), &HIDDEN[2..], "filler");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn a_lost_message_leaves_no_file_and_no_pin_and_is_a_gap_in_a_hold() {
    let mut mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let olga = officer(&mesh);
    let id = olga.create_group(json!({"name": "files", "members": []})).await;
    let post_file = async |content: &str| {
        let file = olga.upload(content.as_bytes()).await;
        olga.send_fields(&id, json!({"body": "file", "attachments": [{"media_id": file}]})).await;
    };
    post_file("zqlostfile").await;
    let pin = format!("/v1/conversations/{id}/pins/1");
    olga.request_ok("PUT", &pin, Value::Null).await;
    fill(&olga, &id, &vec!["filler"; MESSAGES]).await;
    post_file("zqkeptfile").await;
    mesh.purge("eu");
    mesh.stop();
    fs::remove_file(files::list(&folder(&mesh, EU)).remove(0)).unwrap();
    mesh.start();
    let olga = officer(&mesh);
    let hold =
        olga.start_job("legal_hold", json!({"name": "case", "conversation_ids": [id]})).await;

    mesh.run_ok(&["admin", "purge", "--zone", "eu", "--accept-loss", &id]);
    let media = mesh.dir().join(EU).join("services/media");
    markers::assert_present(&media, &["zqlostfile", "zqkeptfile"]);
    olga.request_ok("DELETE", &pin, Value::Null).await;
    let pins = olga.get(&format!("/v1/groups/{id}")).await["pins"].take();
    assert!(pins.as_array().is_none_or(Vec::is_empty), "{pins}");
    olga.until_job(&hold, "active").await;
    let manifest = copy_of(&olga, &hold).await.manifest;
    assert_eq!(manifest["gaps"][0]["first_ver"], 2, "{manifest}");
    let takeout = olga.start_job("takeout", json!({"user_id": "olga"})).await;
    let manifest = download(&olga, &takeout).await.manifest;
    assert_eq!(manifest["unposted_files"].as_object().unwrap().len(), 1, "{manifest}");

    olga.request_ok("DELETE", &hold, Value::Null).await;
    eventually("a purge after the release of the hold", || async {
        mesh.purge("eu");
        markers::find(&media, &["zqlostfile"]).is_empty().then_some(())
    })
    .await;
    markers::assert_present(&media, &["zqkeptfile"]);
}
