//! Histories that lose changes: a restore from backup, and a failover.

use futures_util::FutureExt as _;
use hearth_stories::backups::Backups;
use hearth_stories::e2ee::Online;
use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, small_world};
use mls_member::IdentityKey;
use serde_json::json;

use super::certified::{Certified, base64, replacement};
use super::device::{Commit, Device, decode};
use super::identities::identity_of;
use super::sends::{encrypt_at, position};
use crate::text;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_repeats_the_deletion_of_a_device_and_the_replacement_of_an_identity() {
    let mut mesh = Mesh::for_load("one-region");
    let [fay, hal] = ["fay", "hal"].map(|name| Device::new(&mesh, 0, name, "phone"));
    let keys: [_; 3] = std::array::from_fn(|_| IdentityKey::generate());
    let ivy = Certified::first(&mesh, "ivy", &keys[0]).await;
    hal.publish().await;
    Device::new(&mesh, 0, "joy", "tablet").publish().await;
    let (id, group) = fay.create(&["hal", "ivy"]).await;
    tokio::join!(hal.until_listed(), ivy.device.until_listed());
    let kim = Online::new(&mesh, "kim").boxed().await;
    let notes = kim.group(&[]).await;
    kim.send(notes, "kept").await;
    let code = kim.device().back_up().await.unwrap();
    let backups = Backups::of(&mesh);
    kim.send(notes, "lost, like the part that replaces the first").await;
    kim.device().sync_backup().await.unwrap();
    kim.close().await;
    let later = Device::new(&mesh, 0, "hal", "tablet");
    later.publish().await;
    let first = IdentityKey::generate();
    Certified::first(&mesh, "joy", &first).await;
    for device in [hal.id, later.id] {
        hal.user.delete(&format!("/v1/devices/{device}")).await;
    }
    for pair in keys.windows(2) {
        ivy.device.user.request_ok("PUT", "/v1/identity", replacement(&pair[0], &pair[1])).await;
    }

    backups.restore(&mut mesh, "eu");
    mesh.start();
    let state = fay.state(&id).await;
    assert_eq!([0, 1].map(|n| &state["proposals"][n]["user_id"]), ["hal", "ivy"]);
    assert_eq!([&state["needs_commit"], &state["needs_reset"]], [true; 2]);
    assert!(fay.claim(&["hal", "ivy"]).await.is_empty());
    assert_eq!(identity_of(&fay, "ivy").await["identity_key"], base64(&keys[2].public));
    assert_eq!(identity_of(&fay, "joy").await["identity_key"], base64(&first.public));
    for device in [&hal, &later] {
        assert_eq!(
            device.put(json!({"last_resort": device.key_package()})).await.code(),
            "forbidden"
        );
    }
    fay.commit(&id, Commit::new(&group, &[], &[&hal, &ivy.device])).await;
    assert_eq!(fay.state(&id).await.get("needs_commit"), None);
    let laptop = Online::new(&mesh, "kim").boxed().await;
    assert_eq!(laptop.device().restore(&code).boxed().await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn a_failover_stops_sends_until_a_member_commits() {
    let mesh = Mesh::in_world(&small_world());
    let [phone, tablet] = ["phone", "tablet"].map(|id| Device::new(&mesh, 1, "ann", id));
    let home = &mesh.regions()[0];
    let request = json!({"name": "g", "encryption": "mls", "durability": "region"});
    let id = text(&phone.user.request_ok("POST", "/v1/groups", request).await["conversation_id"]);
    let mut group = phone.start(&id, &[]).await;
    // A move completes only when every region has the conversation's earlier changes.
    mesh.run_ok(&["conversation", "move", &id, "--to", home]);
    assert_eq!(phone.state(&id).await.get("needs_commit"), None);
    mesh.run_ok(&["region", "kill", home]);
    mesh.run_ok(&["region", "failover", home, "--accept-loss"]);

    let path = format!("/v1/conversations/{id}/mls");
    let state = eventually("the new home", || async {
        phone.user.attempt("GET", &path, &json!(null)).await.filter(|it| it.status == 200)
    })
    .await;
    assert!(state.body["needs_commit"] == true && state.body["needs_reset"].is_null());
    let external = tablet.external_commit(&id).await;
    group.process_incoming_message(decode(&external.body["commit"])).unwrap();
    tablet.commit(&id, external).await;
    let message = encrypt_at(&mut group, "early", position(&phone, &id).await);
    assert_eq!(phone.send(&id, message).await.code(), "mls_client_mismatch");
    let mut group = phone.commit(&id, Commit::new(&group, &[], &[])).await;
    let message = encrypt_at(&mut group, "checked", position(&phone, &id).await);
    assert_eq!(phone.send(&id, message).await.code(), "");
}
