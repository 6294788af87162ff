//! Members who try to lock others out of a group.

use hearth_stories::mesh::Mesh;
use mls_rs::extension::ExtensionType;
use mls_rs::extension::built_in::RequiredCapabilitiesExt;
use mls_rs::{Extension, ExtensionList, ProtocolVersion};
use serde_json::json;

use super::certified::{base64, bytes};
use super::device::{Commit, Device, decrypt, encode, encrypt};
use super::phones;
use crate::text;

const PRIVATE: ExtensionType = ExtensionType::new(0xf0e1);

pub(super) async fn a_group_that_cannot_be_joined_is_rejected(mesh: &Mesh) {
    let mal = Device::configured(mesh, 0, "locker", "phone", |it| it.extension_type(PRIVATE));
    let id = mal.open(&[]).await;
    let mut group = mal.client.group_builder().unwrap().build().unwrap();
    let assert_rejected = async |body, reason: &str| {
        let response = mal.post(&id, "", &body).await;
        assert_eq!(response.code(), "bad_request", "{reason}");
        assert!(text(&response.body["detail"]).contains(reason), "{response:?}");
    };
    // The first commit of a group is verified differently from later ones.
    for _ in 0..2 {
        let valid = Commit::new(&group, &[], &[]);
        let with_key = |length: u8, byte: u8| {
            let data = [vec![length], vec![byte; length.into()]].concat();
            let extensions = vec![Extension::new(ExtensionType::EXTERNAL_PUB, data)];
            valid.after.group_info_message_internal(extensions.into(), true)
        };
        for (group_info, reason) in [
            (valid.after.group_info_message(true), "external_pub"),
            (valid.after.group_info_message_allowing_ext_commit(false), "tree"),
            (with_key(31, 9), "X25519"),
            (with_key(32, 0), "X25519"),
        ] {
            let mut body = valid.body.clone();
            body["group_info"] = encode(&group_info.unwrap());
            assert_rejected(body, reason).await;
        }
        let mut required = ExtensionList::new();
        required.set_from(RequiredCapabilitiesExt::new(vec![PRIVATE], vec![], vec![])).unwrap();
        for extensions in [required, vec![Extension::new(PRIVATE, vec![])].into()] {
            let mut after = group.clone();
            let output =
                after.commit_builder().set_group_context_ext(extensions).unwrap().build().unwrap();
            after.apply_pending_commit().unwrap();
            assert_rejected(Commit::of(&output.commit_message, after).body, "cannot be joined")
                .await;
        }
        group = mal.commit(&id, valid).await;
    }

    let padding = vec![Extension::new(PRIVATE, vec![0; 2048])].into();
    let output = group.commit_builder().set_leaf_node_extensions(padding).build().unwrap();
    group.apply_pending_commit().unwrap();
    let bloated = Commit::of(&output.commit_message, group);
    assert_eq!(mal.post(&id, "", &bloated.body).await.code(), "too_large");

    // These bytes are the leaf's encryption key, which is checked before the signature.
    let mut package = bytes(&mal.key_package());
    package[42..74].fill(0);
    let response = mal.put(json!({"last_resort": base64(&package)})).await;
    assert!(text(&response.body["detail"]).contains("X25519"), "{response:?}");
}

pub(super) async fn admins_can_always_reset_and_members_once_in_ten_minutes(mesh: &Mesh) {
    let [owner, mal, other] = phones(mesh, ["reset-owner", "resetter", "reset-other"]).await;
    let (id, _) = owner.create(&["resetter", "reset-other"]).await;
    let request = |route: &str, generation: u64| match route {
        "/reset" => json!({"generation": generation}),
        _ => json!({"generation": generation, "mls_epoch": 1, "device_id": "phone"}),
    };
    assert_eq!(mal.post(&id, "/unprocessable", &request("/unprocessable", 0)).await.status, 204);
    for (route, generation) in [("/reset", 1), ("/unprocessable", 2)] {
        // The owner gets no leaf.
        mal.start(&id, &["reset-other"]).await;
        let (path, body) =
            (format!("/v1/conversations/{id}/mls{route}"), request(route, generation));
        for member in [&mal.user, &other.user] {
            let response =
                hearth_stories::http::post(&member.edge, &path, &member.token, body.clone()).await;
            assert_eq!(response.code(), "rate_limited");
            assert!(response.body["retry_after_ms"].as_u64() > Some(60_000));
        }
        assert_eq!(mal.post(&id, route, &request(route, 0)).await.status, 204, "a retry");
        assert_eq!(owner.state(&id).await["generation"], generation);
        assert_eq!(owner.post(&id, route, &body).await.status, 204);
        assert_eq!(owner.state(&id).await["generation"], generation + 1);
    }
}

pub(super) async fn a_device_cannot_be_removed_and_added_again_without_cause(mesh: &Mesh) {
    let [mal, victim] = phones(mesh, ["spoiler", "spoilt"]).await;
    let (id, group) = mal.create(&["spoilt"]).await;
    let swap = Commit::new(&group, &mal.claim(&["spoilt"]).await, &[&victim]);
    assert_eq!(mal.post(&id, "", &swap.body).await.code(), "mls_client_mismatch");
    assert_eq!(victim.join(&id).await.current_epoch(), 1);
}

pub(super) async fn a_key_package_may_list_a_later_version(mesh: &Mesh) {
    let versions = [ProtocolVersion::MLS_10, ProtocolVersion::from(2)];
    let modern =
        Device::configured(mesh, 1, "modern", "phone", |it| it.protocol_versions(versions));
    modern.publish().await;
    let stock = Device::new(mesh, 0, "stock", "phone");
    let (id, mut group) = stock.create(&["modern"]).await;
    assert_eq!(group.member_at_index(1).unwrap().capabilities.protocol_versions, versions);
    assert_eq!(decrypt(&mut modern.join(&id).await, &encrypt(&mut group, "hello")), "hello");
    let tablet = Device::new(mesh, 0, "stock", "tablet");
    tablet.commit(&id, tablet.external_commit(&id).await).await;
    assert_eq!(stock.state(&id).await["generation"], 0);
}
