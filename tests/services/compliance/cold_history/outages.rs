//! Objects that are unavailable or lost.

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
async fn accepting_the_loss_of_objects_unblocks_pages_erasures_and_purges() {
    let mut mesh = Mesh::in_world(&with_cold_history(&load_world("one-region")));
    let chat = Chat::in_mesh(&mesh, "region").await;
    officer(&mesh).expect_hits(KEPT, &[KEPT]).await;
    mesh.purge("eu");
    mesh.stop();
    fs::remove_dir_all(folder(&mesh, EU)).unwrap();
    mesh.start();
    let olga = officer(&mesh);
    let generation = async || olga.get("/v1/search/status").await["generation"].clone();
    let with_lost_text = generation().await;

    mesh.run_ok(&["admin", "purge", "--zone", "eu", "--accept-loss", &chat.id]);
    assert_ne!(generation().await, with_lost_text);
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
