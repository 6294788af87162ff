//! Tests of stolen tokens, changed identities, and deleted or copied devices.

use client::e2ee::{DeviceError, Keys, Status, Trust, Wait};
use client::{Event, SendError};
use data_encoding::BASE64;
use futures_util::FutureExt as _;
use hearth_stories::e2ee::{Offline, Online};
use hearth_stories::mesh::Mesh;
use hearth_stories::{eventually, http, markers};
use mls_member::Identity;
use serde_json::json;
use wire::client::event::ReceiptKind;
use wire::{ErrorCode, UserId};

pub(super) async fn a_stolen_token_reads_no_backup_history_or_new_message(mesh: &Mesh) {
    let (ann, bob) = (Online::new(mesh, "token-ann").await, Online::new(mesh, "token-bob").await);
    let id = ann.group(&["token-bob"]).await;
    ann.send(id, "zqpast91").await;
    let thief = Online::new(mesh, "token-ann").await;
    let package =
        Identity::generate(b"token-ann\0raw".to_vec()).key_package(tasks::clock::unix_ms());
    let body = json!({"key_packages": [BASE64.encode(&package.unwrap().message)]});
    let Offline { edges, token, .. } = &thief.offline;
    // It makes no difference whether the server accepts them.
    http::call("PUT", &edges[0], "/v1/devices/raw/key-packages", token, body).await;

    ann.device().back_up().await.unwrap();
    let later = bob.group(&["token-ann"]).await;
    bob.send(later, "zqnext92").await;
    let listed = || async { Some(ann.http().inbox().await.unwrap()).filter(|it| it.len() == 3) };
    for entry in eventually("both groups and the archive", listed).boxed().await {
        let id = entry.conversation_id;
        let own = ann.device().participants(id).await.unwrap().remove(0);
        assert_eq!((own.devices, own.rejected), (vec![ann.device_id()], vec![]));
        assert_eq!(thief.device().prepare(id).await.unwrap_err().code(), ErrorCode::Forbidden);
        assert!(thief.read(id).await.iter().all(|text| text == "<not_approved>"));
    }
    assert!(thief.http().send_receipt(later, ReceiptKind::Read, 1).await.is_err());
    assert!(markers::find(thief.offline.dir(), &["zqpast91", "zqnext92"]).is_empty());
    let devices = ann.device().account().await.unwrap().devices;
    assert!(devices.iter().any(|it| it.device == thief.device_id() && it.is_waiting));
}

pub(super) async fn a_backup_that_a_thief_deletes_is_reported_and_repaired(mesh: &Mesh) {
    let ann = Online::new(mesh, "backup-ann").await;
    let id = ann.group(&[]).await;
    let code = ann.device().back_up().await.unwrap();
    ann.send(id, "after the code").await;
    ann.device().sync_backup().await.unwrap();
    let archive = || async {
        let inbox = ann.http().inbox().await.unwrap();
        inbox.into_iter().find(|it| it.conversation_id != id && it.head_seq == 2)
    };
    let archive = eventually("the second part", archive).boxed().await.conversation_id;
    let ann = ann.close().await;

    let mut laptop = Online::new(mesh, "backup-ann").await;
    laptop.http().delete(archive, 2, &laptop.client.new_message_id()).await.unwrap();
    let error = laptop.device().restore(&code).await.unwrap_err();
    assert!(matches!(error, DeviceError::IncompleteBackup(_)), "{error}");
    let _ann = ann.connect().await;
    laptop.expect(Event::Imported { messages: 1 }).await;
    assert_eq!(laptop.read(id).await, ["after the code"]);
}

pub(super) async fn a_deleted_device_cannot_join_again(mesh: &Mesh) {
    let ann = Online::new(mesh, "deleted-ann").await;
    let phone = Online::new(mesh, "deleted-ann").await;
    ann.approve(&phone).await;
    let id = ann.group(&[]).await;
    phone.send(id, "before").await;
    phone.read(id).await;
    let (device, phone) = (phone.device_id(), phone.close().await);
    ann.http().remove_device(&device).await.unwrap();
    ann.send(id, "after").await;

    let phone = phone.start().await;
    assert_eq!(phone.device().account().await.unwrap().status, Status::Deleted);
    assert_eq!(phone.device().prepare(id).await.unwrap_err().code(), ErrorCode::Forbidden);
    let sent = phone.client.send(id, "again").await;
    assert!(matches!(sent, Err(SendError::Refused { code: ErrorCode::Forbidden, .. })), "{sent:?}");
    assert_eq!(phone.read(id).await, ["before", "<not_approved>"]);
    assert_eq!(ann.device().participants(id).await.unwrap()[0].devices, [ann.device_id()]);
}

pub(super) async fn a_changed_identity_is_noticed_in_a_new_conversation(mesh: &Mesh) {
    let (mut ann, bob) = (Online::new(mesh, "id-ann").await, Online::new(mesh, "id-bob").await);
    let old = ann.group(&["id-bob"]).await;
    let number = bob.device().participants(old).await.unwrap().remove(0).safety_number;
    ann.device().verify(old, "id-bob", &number).await.unwrap();
    ann.change_members(old, &[], &["id-bob"]).await;
    let impostor = Online::new(mesh, "id-bob").await;
    impostor.device().reset_identity().await.unwrap();

    let id = ann.group(&["id-bob"]).await;
    ann.expect(Event::IdentityChanged { user: "id-bob".into() }).await;
    let pending = ann.queue(id, "confirmed");
    let reason = Wait::Confirmation { users: vec!["id-bob".into()] };
    ann.expect(Event::Waiting { conversation: id, reason }).await;
    let seen = ann.device().participants(id).await.unwrap().remove(1);
    assert_eq!((seen.trust, impostor.read(id).await.len()), (Trust::NeedsConfirmation, 0));
    assert!(ann.device().verify(id, "id-bob", &number).await.is_err());
    ann.device().confirm("id-bob", Some(&seen.safety_number)).await.unwrap();
    pending.await.unwrap();
    assert_eq!(impostor.read(id).await, ["confirmed"]);

    assert_eq!(bob.device().account().await.unwrap().status, Status::Replaced);
    bob.device().reinstate_identity().await.unwrap();
    bob.prepare(id).await;
    ann.send(id, "reinstated").await;
    assert_eq!(bob.read(id).await[1], "reinstated");
    assert_ne!(impostor.read(id).await[1], "reinstated");
}

/// Bob could not decrypt a message that reuses a key.
pub(super) async fn a_restored_key_directory_reuses_no_key(mesh: &Mesh) {
    let (ann, bob) = (Online::new(mesh, "copy-ann").await, Online::new(mesh, "copy-bob").await);
    let id = ann.group(&["copy-bob"]).await;
    let epoch = async || {
        let path = format!("/v1/conversations/{id}/mls");
        let Offline { edges, token, .. } = &bob.offline;
        let epoch =
            || async { http::get(&edges[0], &path, token).await.body["mls_epoch"].as_u64() };
        eventually("the epoch", epoch).await
    };
    let (mut ann, mut expected) = (ann.close().await, Vec::new());
    // A copy cannot rely on the log, because the server may withhold what the original has sent.
    for original_sends in [true, false] {
        let (copy, before) = (ann.copy(), epoch().await);
        if original_sends {
            let original = ann.connect().await;
            original.send(id, "original").await;
            original.close().await;
            expected.push("original");
            assert_eq!(epoch().await, before, "a restart needs no commit");
        }
        let restored = copy.connect().await;
        restored.send(id, "restored").await;
        expected.push("restored");
        assert_ne!(epoch().await, before);
        assert_eq!(bob.read(id).await, expected);
        ann = restored.close().await;
    }
}

#[tokio::test]
async fn a_key_directory_of_the_earlier_format_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("identity"), "{}").unwrap();
    let error = Keys::open(dir.path(), &UserId::new("ann").unwrap()).await.unwrap_err();
    assert!(error.to_string().contains("earlier version"), "{error}");
}
