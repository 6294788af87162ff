//! Tests that a message is readable, or waits, or is reported to its sender as unreadable.

use client::Event;
use client::e2ee::Wait;
use futures_util::FutureExt as _;
use hearth_stories::e2ee::Online;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;
use hearth_stories::{erasure, eventually};
use serde_json::{Value, json};
use wire::ConversationId;
use wire::client::event::ReceiptKind;

use super::{NOT_FOR_DEVICE, edit};

pub(super) async fn a_direct_message_waits_for_the_first_device_of_its_recipient(mesh: &Mesh) {
    let mut ann = Online::new(mesh, "first-ann").await;
    let id = ann.http().open_encrypted_direct("first-bob").await.unwrap().conversation_id;
    let pending = ann.queue(id, "welcome");
    let reason = Wait::NoDevice { users: vec!["first-bob".into()] };
    ann.expect(Event::Waiting { conversation: id, reason }).await;
    let bob = Online::new(mesh, "first-bob").await;
    pending.await.unwrap();
    assert_eq!(bob.read(id).await, ["welcome"]);
    bob.client.read(id, 1);
    let is_bobs = |event| matches!(event, Event::Receipt { receipt, .. } if receipt.user_id == "first-bob" && receipt.seq == 1);
    ann.until(|event| is_bobs(event).then_some(())).await;
}

pub(super) async fn a_receipt_never_covers_an_unreadable_message(mesh: &Mesh) {
    let mut ann = Online::new(mesh, "ticks-ann").await;
    let id = ann.group(&["ticks-bob"]).await;
    ann.send(id, "too early").await;
    ann.expect(Event::Unreachable { conversation: id, users: vec!["ticks-bob".into()] }).await;
    let bob = Online::new(mesh, "ticks-bob").await;
    let keyless = client::Http::new(&bob.offline.options());
    assert!(keyless.send_receipt(id, ReceiptKind::Read, 1).await.is_err());
    bob.prepare(id).await;
    ann.send(id, "in time").await;
    assert_eq!(bob.read(id).await, [NOT_FOR_DEVICE, "in time"]);
    bob.client.read(id, 2);
    assert_eq!(exceptions(&mut ann, id, 2).await, [(1, 1)]);

    // Ann cannot know that Bob has lost this device, so his next one has to report that.
    let code = bob.device().back_up().await.unwrap();
    bob.close().await;
    ann.send(id, "for a lost device").await;
    let bob = Online::new(mesh, "ticks-bob").await;
    bob.device().restore(&code).await.unwrap();
    bob.http().send_receipt(id, ReceiptKind::Read, 3).await.unwrap();
    assert_eq!(exceptions(&mut ann, id, 3).await, [(1, 1), (3, 3)]);
}

/// Waits for Bob's receipt, and returns the ranges that it excludes.
async fn exceptions(ann: &mut Online, id: ConversationId, seq: u64) -> Vec<(u64, u64)> {
    let except = ann.until(|event| match event {
        Event::Receipt { receipt, .. } if receipt.user_id == "ticks-bob" => panic!("{receipt:?}"),
        Event::PartialReceipt { receipt, except, .. } if receipt.seq == seq => Some(except),
        _ => None,
    });
    let except = except.await;
    let bob = ann.http().receipts(id).await.unwrap().members.remove(1);
    assert_eq!((bob.read_seq.unwrap_or(0), bob.delivered_seq), (0, 0));
    except
}

pub(super) async fn an_offline_device_loses_nothing_when_a_third_member_is_erased(mesh: &Mesh) {
    let ann = Online::new(mesh, "erase-ann").await.close().await;
    let (bob, cat) = (Online::new(mesh, "erase-bob").await, Online::new(mesh, "erase-cat").await);
    let id = bob.group(&["erase-ann"]).await;
    bob.send(id, "before").await;
    bob.change_members(id, &["erase-cat"], &[]).await;
    bob.send(id, "with cat").await;
    cat.close().await;

    let admin = User::with_roles(mesh, "demo", "erase-admin", &["tenant_admin", "compliance"]);
    let request = erasure::request(&admin, json!({"user_id": "erase-cat"})).await;
    erasure::until_state(&admin, &request, "hidden").boxed().await;
    let reader = User::with_token(ann.edges[0].clone(), ann.token.clone());
    let has_no_commit =
        |it: &Value| it["type"] == "mls.commit" && it["payload"]["commit"].is_null();
    let is_scrubbed = || async {
        let page = reader.get(&format!("/v1/conversations/{id}/changes?after_ver=0")).await;
        page["changes"].as_array().unwrap().iter().any(has_no_commit).then_some(())
    };
    eventually("the erasure of the commit", is_scrubbed).boxed().await;
    bob.send(id, "after").await;
    assert_eq!(ann.connect().await.read(id).await, ["before", "with cat", "after"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn an_offline_device_reads_the_messages_after_1030_edits() {
    let mesh = Mesh::for_load("one-region");
    let (ann, bot) =
        (Online::new(&mesh, "ann").await.close().await, Online::new(&mesh, "bot").await);
    let id = bot.group(&["ann"]).await;
    let seq = bot.send(id, "0").await;
    for n in 1..=1_030 {
        edit(&bot, id, seq, &n.to_string()).await;
    }
    bot.send(id, "later").await;
    assert_eq!(ann.connect().await.read(id).await, ["1030", "later"]);
}
