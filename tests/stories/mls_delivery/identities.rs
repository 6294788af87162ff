//! Identity keys, approvals, and the devices that may have a leaf.

use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use mls_member::IdentityKey;
use serde_json::{Value, json};

use super::certified::{Certified, base64, identity, replacement};
use super::device::{Commit, Device};
use super::phones;
use crate::text;

const MISMATCH: &str = "mls_client_mismatch";

pub(super) async fn identity_of(by: &Device, user: &str) -> Value {
    let query = json!({"user_ids": [user]});
    by.user.request_ok("POST", "/v1/identities/query", query).await["identities"][0].take()
}

async fn listed_devices(device: &Device) -> Vec<String> {
    let list = device.user.get("/v1/devices").await;
    let mut ids: Vec<_> =
        list["devices"].as_array().unwrap().iter().map(|it| text(&it["device_id"])).collect();
    ids.sort();
    ids
}

/// Returns the device's entry in `GET /v1/identity`.
async fn own_entry(device: &Device) -> Value {
    let identity = device.user.get(&format!("/v1/identity?device_id={}", device.id)).await;
    let mut devices = identity["devices"].as_array().unwrap().iter();
    devices.find(|it| it["device_id"] == device.id).cloned().unwrap_or_default()
}

async fn approval(by: &Device, device: &str, body: Value) -> String {
    by.user.code("PUT", &format!("/v1/devices/{device}/approval?device_id={}", by.id), body).await
}

async fn request_join(by: &Device, id: &str, package: &Value) -> String {
    let join = json!({"client_msg_id": "join", "key_package": package});
    by.post(id, "/join", &join).await.code().to_owned()
}

pub(super) async fn a_device_with_only_a_token_is_listed_and_gets_no_leaf(mesh: &Mesh) {
    let (peer, early) =
        (Device::new(mesh, 1, "peer", "phone"), Device::new(mesh, 2, "robbed", "early"));
    early.publish().await;
    let (id, group) = peer.create(&["robbed"]).await;
    let phone = Certified::first(mesh, "robbed", &IdentityKey::generate()).await;
    let plain = Device::new(mesh, 1, "robbed", "plain");
    let forged = Certified::new(mesh, "robbed", "forged", &IdentityKey::generate());
    tokio::join!(plain.publish(), forged.publish());
    let downgrade = json!({"last_resort": phone.device.key_package()});
    assert_eq!(phone.device.put(downgrade).await.code(), "forbidden");
    assert_eq!(listed_devices(&phone.device).await, ["early", "forged", "phone", "plain"]);

    for package in [plain.key_package(), forged.key_package()] {
        assert_eq!(request_join(&plain, &id, &package).await, MISMATCH);
        assert_eq!(
            peer.post(&id, "", &Commit::new(&group, &[package], &[]).body).await.code(),
            MISMATCH
        );
    }
    assert_eq!(plain.post(&id, "", &plain.external_commit(&id).await.body).await.code(), MISMATCH);
    assert_eq!(forged.join_externally(&id).await.code(), MISMATCH);

    // A leaf from before the identity cannot change its key, and any member may remove it.
    let mut after = early.join(&id).await;
    let keys = mls_member::Identity::generate(Vec::new());
    let mut signer = after.current_member_signing_identity().unwrap().clone();
    signer.signature_key = keys.public_key.into();
    let output = after
        .commit_builder()
        .set_new_signing_identity(keys.secret_key.into(), signer)
        .build()
        .unwrap();
    after.apply_pending_commit().unwrap();
    assert_eq!(
        early.post(&id, "", &Commit::of(&output.commit_message, after).body).await.code(),
        MISMATCH
    );
    let packages = peer.claim(&["robbed"]).await;
    assert_eq!(packages.len(), 1);
    let group = peer.commit(&id, Commit::new(&group, &packages, &[&early])).await;
    assert_eq!(
        peer.post(&id, "", &Commit::new(&group, &[], &[&phone.device]).body).await.code(),
        MISMATCH
    );
}

pub(super) async fn approvals_are_relayed_and_bounded(mesh: &Mesh) {
    let key = IdentityKey::generate();
    let phone = Certified::first(mesh, "approver", &key).await.device;
    let laptop = Certified::new(mesh, "approver", "laptop", &key);
    let (request, grant) = (json!({"request": "AQ=="}), json!({"grant": "Ag=="}));
    for (by, body, code) in [
        (&phone, grant.clone(), "not_found"),
        (&phone, request.clone(), "forbidden"),
        (&laptop.device, json!({}), "bad_request"),
        (&laptop.device, json!({"request": base64(&[0; 2049])}), "too_large"),
        (&laptop.device, request.clone(), "ok"),
        (&phone, grant, "ok"),
    ] {
        assert_eq!(approval(by, "laptop", body).await, code);
    }
    assert_eq!(listed_devices(&phone).await, ["laptop", "phone"]);
    let entry = own_entry(&laptop.device).await;
    assert_eq!([&entry["request"], &entry["grant"]], ["AQ==", "Ag=="]);
    approval(&laptop.device, "laptop", request.clone()).await;
    assert_eq!(own_entry(&laptop.device).await["grant"], Value::Null);
    laptop.publish().await;
    assert_eq!(
        own_entry(&laptop.device).await,
        json!({"device_id": "laptop", "deleted": false, "identity_key": base64(&key.public)})
    );

    for n in 0..17 {
        phone.user.request_ok("PUT", &format!("/v1/devices/d{n}/approval"), request.clone()).await;
    }
    let devices = listed_devices(&phone).await;
    assert_eq!((devices.len(), devices[0].as_str()), (2 + 16, "d1"));
    for user in ["nobody", "erased:", "hook:1", "@all", ""] {
        assert_eq!(
            identity_of(&phone, user).await,
            json!({"user_id": user, "former_keys": [], "deleted_devices": []})
        );
    }
}

pub(super) async fn a_replaced_identity_loses_its_packages_and_leaves(mesh: &Mesh) {
    let keys: [_; 7] = std::array::from_fn(|_| IdentityKey::generate());
    let old = Certified::first(mesh, "renewer", &keys[0]).await;
    let (contact, user) = (Device::new(mesh, 1, "contact", "phone"), &old.device.user);
    let (id, _) = contact.create(&["renewer"]).await;
    old.device.until_listed().await;
    approval(&old.device, "phone", json!({"request": "AQ=="})).await;
    approval(&old.device, "phone", json!({"grant": "Ag=="})).await;
    for (body, code) in [
        (json!({"identity_key": "AQID"}), "bad_request"),
        (json!({"identity_key": base64(&keys[1].public)}), "conflict"),
        (json!({"identity_key": base64(&keys[0].public), "recovery": "AQID"}), "bad_request"),
        (replacement(&keys[2], &keys[1]), "conflict"),
        (replacement(&keys[0], &keys[1]), "ok"),
        (replacement(&keys[0], &keys[1]), "ok"),
    ] {
        assert_eq!(user.code("PUT", "/v1/identity", body).await, code);
    }
    let public = identity_of(&contact, "renewer").await;
    assert_eq!(public["identity_key"], base64(&keys[1].public));
    assert_eq!(public["former_keys"], json!([base64(&keys[0].public)]));
    assert_eq!(
        user.get("/v1/identity").await["recovery"],
        identity(&keys[0], b"backup")["recovery"]
    );
    assert_eq!(own_entry(&old.device).await["grant"], Value::Null);
    assert!(contact.claim(&["renewer"]).await.is_empty());
    assert_eq!(contact.events(&id, "mls.proposal").await.len(), 1);
    assert_eq!(old.join_externally(&id).await.code(), MISMATCH);
    assert_eq!(
        Certified::new(mesh, "renewer", "phone", &keys[1]).join_externally(&id).await.status,
        201
    );
    // Anyone with a token can repeat the request, which must not remove the new leaf.
    user.request_ok("PUT", "/v1/identity", replacement(&keys[0], &keys[1])).await;
    assert_eq!(contact.state(&id).await["proposals"], json!([]));

    for (pair, status) in keys[1..].windows(2).zip([204, 204, 204, 204, 429]) {
        let body = replacement(&pair[0], &pair[1]).to_string();
        let response =
            http::request("PUT", &user.edge, "/v1/identity", Some(&user.token), body).await;
        assert_eq!(response.unwrap().status, status);
    }
}

pub(super) async fn a_deleted_device_id_never_returns(mesh: &Mesh) {
    let [host, phone] = phones(mesh, ["host", "deleter"]).await;
    let (id, group) = host.create(&["deleter"]).await;
    let own_commit = Commit::new(&phone.join(&id).await, &[], &[]);
    phone.until_listed().await;
    phone.user.delete("/v1/devices/phone").await;
    phone.user.delete("/v1/devices/unpublished").await;
    assert_eq!(phone.post(&id, "", &own_commit.body).await.code(), MISMATCH);
    host.commit(&id, Commit::new(&group, &[], &[&phone])).await;

    for name in ["phone", "unpublished"] {
        let restarted = Device::new(mesh, 2, "deleter", name);
        let package = restarted.key_package();
        assert_eq!(own_entry(&restarted).await, json!({"device_id": name, "deleted": true}));
        assert_eq!(restarted.put(json!({"last_resort": package})).await.code(), "forbidden");
        assert_eq!(approval(&restarted, name, json!({"request": "AQ=="})).await, "forbidden");
        let (path, identity) =
            (format!("/v1/identity?device_id={name}"), json!({"identity_key": base64(&[7; 32])}));
        assert_eq!(restarted.user.code("PUT", &path, identity).await, "forbidden");
        assert_eq!(request_join(&restarted, &id, &package).await, MISMATCH);
        assert_eq!(
            restarted.post(&id, "", &restarted.external_commit(&id).await.body).await.code(),
            MISMATCH
        );
    }
    assert_eq!(identity_of(&host, "deleter").await["deleted_devices"], json!(["phone"]));
    assert!(listed_devices(&phone).await.is_empty());
}
