//! Takeouts and erasures find a user's messages and files through indexes.

use hearth_stories::backups::Backups;
use hearth_stories::socket::Socket;

use super::*;

/// Sends more messages than a bucket has.
async fn fill(user: &User, group: &str) {
    let mut socket = Socket::session(&user.edge, &user.token).await;
    let frame = |n: usize| {
        let (id, payload) = (n.to_string(), json!({"body": "x"}));
        json!({"type": "message.send", "conversation_id": group, "client_msg_id": id, "payload": payload})
    };
    for first in (0..2_050).step_by(50) {
        socket.send_together((first..first + 50).map(frame).collect()).await.unwrap();
        for _ in 0..50 {
            while socket.next_where("a frame", |_| true).await["type"] != "message.ack" {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn the_indexes_by_user_are_complete_after_a_restore() {
    let mut mesh = Mesh::for_load("one-region");
    let [_, bob, admin, _] = people(&mesh);
    let eve = User::with_roles(&mesh, "demo", "zq-eve", &[]);
    let group = bob.group(&["zq-eve"]).await;
    fill(&bob, &group).await;
    eve.post(&group, "zqtext", &[&eve.upload(b"zq-posted").await]).await;
    eve.upload(b"zq-loose").await;
    bob.mention(&group, "zqcontrol", &["zq-eve"]).await;
    let backups = Backups::of(&mesh);
    backups.restore(&mut mesh, "eu");
    mesh.start();

    let takeout = download(&eve, &eve.start_job("takeout", json!({})).await).await;
    assert_eq!(takeout.texts(&group), ["zqtext"]);
    assert_eq!(takeout.files(), ["zq-loose", "zq-posted"]);
    mesh.purge("eu");
    let erasure = admin.start_job("erasure", json!({"user_id": "zq-eve"})).await;
    assert_eq!(admin.until_job(&erasure, "hidden").await["counts"]["messages"], 1);
    mesh.purge("eu");
    let erased = ["zq-eve", "zqtext", "zq-posted", "zq-loose"];
    markers::assert_absent(&mesh.dir().join(EU), &erased, "zqcontrol");
    markers::assert_present(&mesh.dir().join(EU), &["indexed-era"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn takeouts_and_erasures_do_not_list_the_files_of_others() {
    let mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, _] = people(&mesh);
    let (shared, empty) = (bob.group(&["ann"]).await, bob.group(&[]).await);
    bob.post(&shared, "file", &[&bob.upload(b"file of bob").await]).await;
    // Only a listing of the markers and files leads to all records.
    let repair = obstruct(&media_folder(&mesh).with_file_name("due"));
    download(&ann, &ann.start_job("takeout", json!({})).await).await;
    for target in [json!({"conversation_id": empty}), json!({"user_id": "ann"})] {
        admin.until_job(&admin.start_job("erasure", target).await, "hidden").await;
    }
    repair();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn the_file_of_a_failed_send_is_purged_with_its_conversation() {
    let mesh = Mesh::for_load("one-region");
    let [_, bob, admin, _] = people(&mesh);
    let groups = [bob.group(&[]).await, bob.group(&[]).await];
    for (group, content) in groups.iter().zip([b"zq-gone", b"zq-kept"]) {
        let files = json!([{"media_id": bob.upload(content).await}]);
        let send = json!({"conversation_id": group, "client_msg_id": "m", "body": "x", "thread": 9, "attachments": files});
        assert!(bob.request("POST", "/v1/messages", send).await.status >= 400);
    }
    let erasure = admin.start_job("erasure", json!({"conversation_id": groups[0]})).await;
    admin.until_job(&erasure, "hidden").await;
    mesh.purge("eu");
    markers::assert_absent(&mesh.dir().join(EU), &["zq-gone"], "zq-kept");
}
