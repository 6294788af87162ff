//! Attacks on the MLS delivery service, which verifies signatures and ratchet trees.

use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::crowd::LegitimateUsers;
use super::{SERIAL, flood_requests, run_attack, start_target};
use crate::mls_delivery::device::{Commit, Device};

/// The default limit of open requests per user.
const REQUESTS: usize = 32;
const ADDITIONS_PER_COMMIT: usize = 100;
const MEMBERS: usize = 2 * ADDITIONS_PER_COMMIT;

/// Creates a large encrypted group, and returns the path and body of a commit to it. The commit is
/// valid, but comes with the `GroupInfo` of another, so the edge rejects it only after all its work.
async fn expensive_commit(mesh: &Mesh, attacker: &Device) -> (String, Value) {
    let names: Vec<_> = (0..MEMBERS).map(|n| format!("member-{n}")).collect();
    for name in &names {
        Device::new(mesh, 0, name, "phone").publish().await;
    }
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let (first, rest) = names.split_at(ADDITIONS_PER_COMMIT);
    let id = attacker.open(&names).await;
    let group = attacker.start(&id, first).await;
    let group = attacker.commit(&id, Commit::new(&group, &attacker.claim(rest).await, &[])).await;
    let mut commit = Commit::new(&group, &[], &[]).body;
    commit["group_info"] = Commit::new(&group, &[], &[]).body["group_info"].take();
    assert_eq!(attacker.post(&id, "", &commit).await.code(), "bad_request");
    (format!("/v1/conversations/{id}/mls"), commit)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_on_the_mls_delivery_service() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    let [committer, publisher, claimer] =
        ["committer", "publisher", "claimer"].map(|name| Device::new(&mesh, 0, name, "phone"));
    let (commits, commit) = expensive_commit(&mesh, &committer).await;
    let packages: Vec<_> = (0..100).map(|_| publisher.key_package()).collect();
    let packages = json!({"key_packages": packages});
    assert_eq!(publisher.put(packages.clone()).await.status, 200);
    let members: Vec<_> = (0..MEMBERS).map(|n| format!("member-{n}")).collect();
    let claim = json!({"user_ids": members});
    assert_eq!(claimer.user.status("POST", "/v1/key-packages/claim", claim.clone()).await, 200);
    let attacks: [(&str, &User, &'static str, &str, Value); 3] = [
        ("invalid commits to 200 members", &committer.user, "POST", &commits, commit),
        ("100 key packages", &publisher.user, "PUT", "/v1/devices/phone/key-packages", packages),
        ("claims for 200 users", &claimer.user, "POST", "/v1/key-packages/claim", claim),
    ];
    for (label, user, method, path, body) in attacks {
        run_attack(&mesh, &mut users, &format!("MLS: {label}"), async || {
            (0..REQUESTS).map(|_| flood_requests(user, method, path, &body)).collect()
        })
        .await;
    }
    users.assert_unharmed().await;
}
