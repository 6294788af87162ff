//! Races between an erasure and holds, takeouts and files. Each test stalls one side.

use nix::fcntl::{self, OFlag};
use nix::sys::stat::Mode;

use super::*;

const ERASURE_FAILURES: &str = r#"hearth_compliance_job_failures_total{job="erasure-queue"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_before_an_erasure_keeps_its_copy_and_a_later_hold_brings_nothing_back() {
    let mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, officer] = people(&mesh);
    let group = bob.group(&["ann"]).await;
    ann.post(&group, "by ann", &[&ann.upload(b"file of ann").await]).await;
    bob.post(&group, "by bob", &[]).await;

    // The earlier hold cannot copy Ann's file, and the erasure waits for that hold. The later hold
    // therefore becomes active while Ann's message is still stored.
    let repair = obstruct(&media_folder(&mesh));
    let earlier = json!({"name": "earlier", "user_ids": ["ann"], "confidential": true});
    let earlier = officer.start_job("legal_hold", earlier).await;
    let erasure = admin.start_job("erasure", json!({"user_id": "ann"})).await;
    let later = json!({"name": "later", "conversation_ids": [group]});
    let later = officer.start_job("legal_hold", later).await;
    until_increased(&mesh, ERASURE_FAILURES, 1).await;
    officer.until_job(&later, "active").await;
    let history = bob.get(&format!("/v1/conversations/{group}/messages")).await;
    // The edge already hides the message, but a deletion would have taken a `ver`.
    assert_eq!(history["ver"], 3, "{history}");
    assert_eq!(officer.get(&earlier).await["state"], "placing");
    assert_eq!(admin.get(&erasure).await["state"], "pending");
    repair();

    let is_kept = |erasure: Value| erasure["kept"].to_string().contains("legal_hold");
    assert!(is_kept(admin.until_job(&erasure, "hidden").await));
    let (before, after) = tokio::join!(copy_of(&officer, &earlier), copy_of(&officer, &later));
    assert_eq!(before.texts(&group), ["by ann", "by bob"]);
    assert_eq!(after.texts(&group), ["by bob"]);
    assert_eq!((before.files(), after.files()), (vec!["file of ann"], vec![]));
    let names_ann = |copy: &Takeout| copy.entries["records.jsonl"].contains(r#""ann""#);
    assert!(names_ann(&before) && !names_ann(&after), "{}", after.entries["records.jsonl"]);
    officer.delete(&later).await;
    assert!(!is_kept(admin.get(&erasure).await) && is_kept(officer.get(&erasure).await));
    officer.delete(&earlier).await;
    assert!(!is_kept(officer.get(&erasure).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_a_hold_recovers_from_the_log_does_not_name_a_user_who_is_being_erased() {
    let mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, officer] = people(&mesh);
    let group = bob.group(&["ann"]).await;
    let ack = bob.send_fields(&group, json!({"body": "original", "mentions": ["ann"]})).await;
    ann.post(&ann.group(&[]).await, "by ann", &[&ann.upload(b"file of ann").await]).await;

    // The erasure waits for a hold that cannot copy Ann's file.
    let _media = obstruct(&media_folder(&mesh));
    officer.start_job("legal_hold", json!({"name": "earlier", "user_ids": ["ann"]})).await;
    let erasure = admin.start_job("erasure", json!({"user_id": "ann"})).await;
    let later =
        officer.start_job("legal_hold", json!({"name": "later", "user_ids": ["ada"]})).await;
    officer.until_job(&later, "active").await;

    let repair = obstruct(&folder(&mesh, EU, &later));
    bob.change_members(&group, json!({"add": ["ada"]})).await;
    bob.unsend_at(&format!("/v1/conversations/{group}/messages/{}", ack["seq"])).await;
    repair();
    let copy = copy_of(&officer, &later).await;
    assert_eq!(copy.texts(&group), ["original"]);
    assert!(!copy.entries["records.jsonl"].contains(r#""ann""#), "{:?}", copy.entries);
    assert_eq!(admin.get(&erasure).await["state"], "pending");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn an_erasure_waits_for_a_stalled_media_consumer_and_leaves_no_orphaned_file() {
    let mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, officer] = people(&mesh);
    // Bob owns the file, so only the reference of Ann's message connects it with her erasure.
    let (group, file) = (bob.group(&["ann"]).await, bob.upload(b"reposted-file").await);
    let original = bob.post(&group, "original", &[&file]).await;
    ann.post(&group, "repost", &[&file]).await;
    bob.unsend_at(&original).await;
    bob.post(&group, "control", &[&bob.upload(b"control-file").await]).await;
    let hold =
        officer.start_job("legal_hold", json!({"name": "matter", "user_ids": ["bob"]})).await;
    officer.until_job(&hold, "active").await;

    // The media consumer does not process a deletion until the hold has copied it.
    let repair = obstruct(&folder(&mesh, EU, &hold));
    let erasure = admin.start_job("erasure", json!({"user_id": "ann"})).await;
    eventually("the repost to be deleted", || async {
        (admin.get(&erasure).await["counts"]["messages"] == 1).then_some(())
    })
    .await;
    until_increased(&mesh, ERASURE_FAILURES, 1).await;
    assert_eq!(admin.get(&erasure).await["state"], "pending");
    markers::assert_present(&media_folder(&mesh), &["reposted-file"]);
    repair();

    admin.until_job(&erasure, "hidden").await;
    markers::assert_absent(&media_folder(&mesh), &["reposted-file"], "control-file");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_takeout_that_finishes_after_its_users_erasure_request_deletes_its_archive() {
    let mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, officer] = people(&mesh);
    let (first, second) = (ann.upload(b"attachment 1").await, ann.upload(b"attachment 2").await);
    ann.post(&ann.group(&[]).await, "by ann", &[&first, &second]).await;

    // A hold that cannot be placed keeps the erasure job from deleting the takeout itself.
    let repair = obstruct(&mesh.dir().join(EU).join("services/legal-holds"));
    let request = json!({"name": "matter", "conversation_ids": [bob.group(&[]).await]});
    officer.start_job("legal_hold", request).await;
    // The build reads the files last, in the order of their ids. It pauses at each, because opening
    // a named pipe blocks until it has a writer.
    let mut pipes = markers::find(&media_folder(&mesh), &["attachment"]).pop_first().unwrap().1;
    pipes.sort();
    for pipe in &pipes {
        fs::remove_file(pipe).unwrap();
        nix::unistd::mkfifo(pipe, Mode::S_IRWXU).unwrap();
    }
    let takeout = admin.start_job("takeout", json!({"user_id": "ann"})).await;
    let objects = folder(&mesh, EU, &takeout);
    let _first = unblock_reader(&pipes[0]).await;
    let failures = mesh.counter(TAKEOUT_FAILURES).await;

    let erasure = admin.start_job("erasure", json!({"user_id": "ann"})).await;
    until_increased(&mesh, ERASURE_FAILURES, 1).await;
    markers::assert_present(&objects, &["by ann"]);
    let _second = unblock_reader(&pipes[1]).await;

    until_gone(&objects).await;
    assert_eq!(mesh.counter(TAKEOUT_FAILURES).await, failures, "the build failed");
    assert_eq!(admin.status("GET", &takeout, Value::Null).await, 404);
    assert_eq!(admin.get(&erasure).await["state"], "pending");
    repair();
    admin.until_job(&erasure, "hidden").await;
}

/// Waits until a named pipe has a reader, which then sees an empty file. So do later readers, while
/// the result is open.
async fn unblock_reader(pipe: &Path) -> std::os::fd::OwnedFd {
    eventually("a reader of the pipe", || async {
        fcntl::open(pipe, OFlag::O_WRONLY | OFlag::O_NONBLOCK, Mode::empty()).ok()
    })
    .await
}
