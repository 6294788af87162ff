//! Holds on a whole tenant.

use hearth_stories::backups::Backups;
use hearth_stories::mesh::{load_world, small_world};

use super::*;

async fn hold_tenant(officer: &User) -> String {
    let hold = officer.start_job("legal_hold", json!({"name": "records", "tenant": true})).await;
    assert_eq!(officer.until_job(&hold, "active").await["tenant"], true);
    hold
}

async fn post_and_delete(user: &User, conversation: &str, text: &str) {
    user.unsend_at(&user.post(conversation, text, &[]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_hold_copies_present_and_future_conversations_of_only_that_tenant() {
    let other = "\n[[tenant]]\nname = \"other\"\nzone = \"eu\"\ndurability = \"region\"\n";
    let mesh = Mesh::in_world(&(load_world("one-region") + other));
    let [ann, bob, admin, officer] = people(&mesh);
    let stranger = User::new(&mesh, EU, "other", "ann");
    let (foreign, idle) = (stranger.group(&[]).await, ann.group(&[]).await);
    stranger.send(&foreign, "foreign").await;
    ann.post(&idle, "idle", &[&ann.upload(b"old-file").await]).await;
    let present = [ann.group(&[]).await, ann.create("channel", &[]).await, ann.direct("bob").await];
    for id in &present {
        ann.send(id, "earlier").await;
        post_and_delete(&ann, id, "deleted earlier").await;
    }
    // This direct conversation has changes before its creation.
    ann.request_ok("PUT", "/v1/blocks/cat", Value::Null).await;
    ann.delete("/v1/blocks/cat").await;
    let hold = hold_tenant(&officer).await;

    let future = [ann.group(&[]).await, ann.create("channel", &[]).await, ann.direct("cat").await];
    for id in present.iter().chain(&future) {
        post_and_delete(&ann, id, "later").await;
    }
    stranger.send(&foreign, "foreign").await;
    let erased = bob.group(&[]).await;
    let message = bob.post(&erased, "version-1", &[&bob.upload(b"new-file").await]).await;
    bob.edit_at(&message, "version-2").await;
    let erasure = admin.start_job("erasure", json!({"conversation_id": erased})).await;
    assert_eq!(admin.until_job(&erasure, "hidden").await["kept"], json!(["audit", "legal_hold"]));

    let copy = copy_of(&officer, &hold).await;
    assert_eq!(present.map(|id| copy.texts(&id)), [["earlier", "later"]; 3]);
    assert_eq!(future.map(|id| copy.texts(&id)), [["later"]; 3]);
    assert_eq!(copy.texts(&idle), ["idle"]);
    assert_eq!(copy.texts(&erased), ["version-1", "version-2"]);
    assert_eq!(copy.files(), ["new-file", "old-file"]);
    assert_eq!(copy.manifest["gaps"], json!([]));
    assert!(!copy.entries["records.jsonl"].contains(&foreign));

    officer.delete(&hold).await;
    until_gone(&folder(&mesh, EU, &hold)).await;
    assert_eq!(admin.get(&erasure).await["kept"], json!(["audit"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_tenant_hold_brings_nothing_back_from_a_log_that_its_consumer_reads_late() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, _, _, officer] = people(&mesh);
    let group = ann.group(&[]).await;
    let earlier = hold_tenant(&officer).await;
    let repair = obstruct(&folder(&mesh, EU, &earlier));
    post_and_delete(&ann, &group, "between").await;
    let later = hold_tenant(&officer).await;
    post_and_delete(&ann, &group, "after").await;
    mesh.kill_9();
    repair();
    mesh.start();
    assert_eq!(copy_of(&officer, &earlier).await.texts(&group), ["between", "after"]);
    assert_eq!(copy_of(&officer, &later).await.texts(&group), ["after"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn retention_waits_for_a_tenant_hold_which_resumes_its_first_copy() {
    let grace = "erasure_grace_s = 0\nretention_grace_s = 0\nsweep_s = 1";
    let mesh = Mesh::in_world(&load_world("one-region").replace("erasure_grace_s = 0", grace));
    let [ann, _, admin, officer] = people(&mesh);
    let (stalled, plain) = (ann.group(&[]).await, ann.group(&[]).await);
    ann.post(&stalled, "text", &[&ann.upload(b"file").await]).await;
    ann.send(&plain, "text").await;
    let repair = obstruct(&media_folder(&mesh));
    let hold = officer.start_job("legal_hold", json!({"name": "records", "tenant": true})).await;
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 1})).await;
    until_increased(&mesh, r#"hearth_compliance_job_failures_total{job="legal-holds"}"#, 3).await;
    assert_eq!(officer.get(&hold).await["state"], "placing");
    let segments = fs::read_dir(folder(&mesh, EU, &hold).join("changes").join(&plain)).unwrap();
    assert_eq!(segments.count(), 1);
    repair();

    eventually("the message to expire", || async {
        (ann.get(&format!("/v1/groups/{stalled}")).await["first_seq"] == 2).then_some(())
    })
    .await;
    let copy = copy_of(&officer, &hold).await;
    assert_eq!([stalled, plain].map(|id| copy.texts(&id)), [["text"]; 2]);
    assert_eq!(copy.files(), ["file"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_tenant_hold_survives_the_restore_of_an_earlier_and_of_a_later_backup() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, _, _, officer] = people(&mesh);
    let group = ann.group(&[]).await;
    let (early, late) = (ann.send(&group, "early").await, ann.send(&group, "late").await);
    let mut backups = Backups::of(&mesh);
    ann.unsend(&group, early).await;
    let hold = hold_tenant(&officer).await;
    ann.unsend(&group, late).await;
    let mut expected = vec!["late"];
    for text in ["first restore", "second restore"] {
        backups.restore(&mut mesh, "eu");
        mesh.start();
        officer.until_job(&hold, "active").await;
        post_and_delete(&ann, &group, text).await;
        expected.push(text);
        assert_eq!(copy_of(&officer, &hold).await.texts(&group), expected);
        backups = Backups::of(&mesh);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_tenant_hold_follows_a_move_and_can_be_placed_after_a_failover() {
    let mesh = Mesh::in_world(&small_world());
    let [ann, _, _, officer] = people(&mesh);
    let mut groups = Vec::new();
    for region in mesh.regions() {
        for durability in ["region", "multi-region"] {
            let request = json!({"name": "g", "home_region": region, "durability": durability});
            let group = ann.create_group(request).await;
            ann.send(&group, "earlier").await;
            groups.push(group);
        }
    }
    let before = hold_tenant(&officer).await;
    let moved = ann.group(&[]).await;
    mesh.run_ok(&["conversation", "move", &moved, "--to", "ap-south"]);
    ann.send(&moved, "earlier").await;
    groups.push(moved);
    mesh.run_ok(&["region", "failover", "ap-south"]);
    mesh.run_ok(&["region", "kill", "ap-south"]);
    let after = hold_tenant(&officer).await;
    for group in &groups {
        post_and_delete(&ann, group, "later").await;
    }
    for hold in [before, after] {
        let copy = copy_of(&officer, &hold).await;
        for group in &groups {
            assert_eq!(copy.texts(group), ["earlier", "later"]);
        }
        assert_eq!(copy.manifest["gaps"], json!([]));
    }
}
