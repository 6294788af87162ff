//! Tests of end-to-end encrypted conversations with the Rust SDK.

mod chat;
mod devices;
mod faults;
mod interop;
mod proxy;
mod readable;
mod transport;

use client::Event;
use client::e2ee::{Trust, Wait};
use futures_util::future::{FutureExt as _, join_all};
use hearth_stories::e2ee::{Offline, Online, approve_commit_and_send, text};
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::{eventually, http, markers};
use serde_json::json;
use wire::client::MessageContent;
use wire::{ConversationId, ErrorCode};

const NOT_FOR_DEVICE: &str = "<not_for_device>";

/// Runs the stories that need no faults on one mesh, each with users of its own.
#[tokio::test(flavor = "multi_thread")]
async fn devices_exchange_encrypted_messages() {
    let mesh = Mesh::in_world(&small_world());
    tokio::join!(
        members_read_what_is_sent_while_they_are_members(&mesh).boxed(),
        a_new_device_joins_alone_and_receives_the_history(&mesh).boxed(),
        concurrent_senders_and_commits_lose_nothing(&mesh).boxed(),
        key_packages_are_refilled(&mesh).boxed(),
        a_group_works_although_one_member_has_blocked_another(&mesh).boxed(),
    );
}

/// Few of these stories run at once, because an overloaded node drops receipts and rejects frames.
#[tokio::test]
async fn devices_withstand_attacks_and_report_unreadable_messages() {
    let mesh = Mesh::for_load("one-region");
    let busy = async {
        devices::a_stolen_token_reads_no_backup_history_or_new_message(&mesh).boxed().await;
        devices::a_backup_that_a_thief_deletes_is_reported_and_repaired(&mesh).boxed().await;
        devices::a_deleted_device_cannot_join_again(&mesh).boxed().await;
        devices::a_changed_identity_is_noticed_in_a_new_conversation(&mesh).boxed().await;
        devices::a_restored_key_directory_reuses_no_key(&mesh).boxed().await;
        readable::a_receipt_never_covers_an_unreadable_message(&mesh).boxed().await;
        transport::a_send_is_one_pipelined_frame_and_needs_no_request(&mesh).boxed().await;
        transport::order_holds_through_a_refusal_and_a_reconnect(&mesh).boxed().await;
        transport::an_unreachable_conversation_delays_no_other(&mesh).boxed().await;
        transport::the_server_cannot_supply_text_or_substitute_a_conversation(&mesh).boxed().await;
        approve_commit_and_send(|n| Offline::new(&mesh, &format!("rows-{n}"))).boxed().await;
    };
    let mostly_waiting = async {
        readable::a_direct_message_waits_for_the_first_device_of_its_recipient(&mesh).boxed().await;
        readable::an_offline_device_loses_nothing_when_a_third_member_is_erased(&mesh)
            .boxed()
            .await;
    };
    tokio::join!(busy, mostly_waiting);
}

async fn edit(device: &Online, id: ConversationId, seq: u64, body: &str) {
    let edit = json!({"client_msg_id": device.client.new_message_id().as_str(), "body": body});
    device.http().edit(id, seq, &serde_json::from_str(&edit.to_string()).unwrap()).await.unwrap();
}

async fn members_read_what_is_sent_while_they_are_members(mesh: &Mesh) {
    let (ann, mut bob) = (Online::new(mesh, "ann").await, Online::new(mesh, "bob").await);
    let away = Online::new(mesh, "away").await.close().await;
    let cat = Online::new(mesh, "cat").await;
    let id = ann.group(&["bob", "away", "keyless"]).await;
    assert_eq!(ann.prepare(id).await, ["keyless"]);
    let first = ann.send(id, "frist").await;
    let received = bob.next_message().await;
    assert_eq!((text(&received).as_str(), received.sender.as_str()), ("frist", "ann"));
    edit(&ann, id, first, "first").await;
    let edited = bob.until(|event| match event {
        Event::Edited { edit, .. } => Some(edit.content.body),
        _ => None,
    });
    assert_eq!(edited.await, "first");

    let (mut all, mut cats) = (vec!["first".to_owned()], vec![NOT_FOR_DEVICE.to_owned()]);
    // More epochs than a device keeps keys for, and Cat is removed by both ways.
    for round in 0..3 {
        ann.change_members(id, &["cat"], &[]).await;
        let (with, without) = (format!("with {round}"), format!("without {round}"));
        cat.send(id, &with).await;
        if round == 1 {
            cat.http().leave(id).await.unwrap();
        } else {
            ann.change_members(id, &[], &["cat"]).await;
        }
        bob.send(id, &without).await;
        all.extend([with.clone(), without]);
        cats.extend([with, NOT_FOR_DEVICE.to_owned()]);
    }
    ann.change_members(id, &["cat"], &[]).await;
    assert_eq!(cat.read(id).await, cats);
    let away = away.connect().await;
    for member in [&ann, &bob, &away] {
        assert_eq!(member.read(id).await, all, "{}", member.offline.user);
    }

    let hits = away.device().search("WITHOUT 2", 10).await.unwrap();
    assert_eq!(hits.iter().map(|hit| hit.seq).collect::<Vec<_>>(), [7]);
    bob.http().delete(id, 7, &bob.client.new_message_id()).await.unwrap();
    eventually("the local copy to be deleted", || async {
        away.read(id).await;
        away.device().search("without 2", 10).await.unwrap().is_empty().then_some(())
    })
    .await;
}

async fn a_new_device_joins_alone_and_receives_the_history(mesh: &Mesh) {
    const FILE: &str = "zqfile3c1d";
    let (dan, eve) = (Online::new(mesh, "dan").await, Online::new(mesh, "eve").await);
    let id = dan.http().open_encrypted_direct("eve").await.unwrap().conversation_id;
    let picture = b"\xff\xd8\xff\xfe\0\x0752.52\xff\xd9".to_vec();
    let stripped = dan.device().upload("a.jpg", "image/jpeg", picture, |_, _| {}).await.unwrap();
    assert_eq!(stripped.bytes, Some(4), "the comment with the location is removed");
    let file = dan.device().upload("plan.txt", "text/plain", FILE.into(), |_, _| {}).await.unwrap();
    let content = MessageContent { attachments: vec![file.clone()], ..MessageContent::text("old") };
    let name = dan.client.new_message_id();
    for is_retry in [false, true] {
        let ack = dan.client.queue(id, name.clone(), content.clone()).await.unwrap().await.unwrap();
        assert_eq!((ack.seq, ack.duplicate), (1, is_retry));
    }
    assert_eq!(eve.http().history_after(id, 0).await.unwrap()[0].content, content);
    let number = dan.device().participants(id).await.unwrap().remove(1).safety_number;
    eve.device().verify(id, "dan", &number).await.unwrap();
    let code = dan.device().back_up().await.unwrap();
    let eve = eve.close().await;

    let mut laptop = Online::new(mesh, "dan").await;
    let pending = laptop.queue(id, "new");
    laptop.expect(Event::Waiting { conversation: id, reason: Wait::Approval }).await;
    assert_eq!(
        dan.device().approve(&"A".repeat(16)).await.unwrap_err().code(),
        ErrorCode::NotFound
    );
    dan.approve(&laptop).await;
    dan.close().await;
    pending.await.unwrap();
    let eve = eve.connect().await;
    assert_eq!([laptop.read(id).await, eve.read(id).await], [["old", "new"]; 2]);
    let seen = eve.device().participants(id).await.unwrap().remove(0);
    assert_eq!((seen.devices.len(), seen.trust, seen.safety_number), (2, Trust::Verified, number));
    let download = laptop.device().download(id, 1, &file.media_id, |_, _| {}).await;
    assert_eq!(download.unwrap(), FILE.as_bytes());
    assert!(markers::find(mesh.dir(), &[FILE, "plan.txt"]).is_empty());

    let mut tablet = Online::new(mesh, "dan").await;
    assert_eq!(
        tablet.device().restore(&"A".repeat(32)).await.unwrap_err().code(),
        ErrorCode::NotFound
    );
    laptop.device().sync_backup().await.unwrap();
    assert_eq!(tablet.device().restore(&code.to_lowercase()).await.unwrap(), 2);
    tablet.expect(Event::Imported { messages: 2 }).await;
    assert_eq!(tablet.read(id).await, ["old", "new"]);

    eve.http().report(id, 1, "abuse", None).await.unwrap();
    let moderator = mesh.token_with_roles("demo", "mod", &["moderator"]);
    let reports = http::get(&eve.offline.edges[0], "/v1/moderation/reports", &moderator).await;
    assert_eq!(reports.body["reports"][0]["message"]["body"], "old", "{}", reports.body);
}

/// Two of the clients share one device. The third joins by its own commit while they send.
async fn concurrent_senders_and_commits_lose_nothing(mesh: &Mesh) {
    let (fay, gus) = (Online::new(mesh, "fay").await, Online::new(mesh, "gus").await);
    let (twin, _hal) = (fay.offline.connect().await, Online::new(mesh, "hal").await);
    let id = fay.group(&["gus"]).await;
    let send = async |sender: &Online, name: &str| {
        for n in 0..6 {
            sender.send(id, &format!("{name} {n}")).await;
        }
    };
    let churn = async {
        for _ in 0..3 {
            twin.change_members(id, &["hal"], &[]).await;
            fay.change_members(id, &[], &["hal"]).await;
        }
    };
    let senders = [(&fay, "fay"), (&twin, "twin"), (&gus, "gus")];
    tokio::join!(join_all(senders.map(|(sender, name)| send(sender, name).boxed())), churn.boxed());
    let history = gus.read(id).await;
    for (reader, name) in senders {
        let own: Vec<_> = history.iter().filter(|body| body.starts_with(name)).cloned().collect();
        assert_eq!(own, (0..6).map(|n| format!("{name} {n}")).collect::<Vec<_>>(), "{history:?}");
        assert_eq!(reader.read(id).await, history);
    }
}

async fn a_group_works_although_one_member_has_blocked_another(mesh: &Mesh) {
    let [host, blocker, blocked] = ["host", "blocker", "blocked"];
    let (host, blocked) = (Online::new(mesh, host).await, Online::new(mesh, blocked).await);
    let blocker = Online::new(mesh, blocker).await.close().await;
    let block =
        http::call("PUT", &blocker.edges[0], "/v1/blocks/blocked", &blocker.token, json!({}));
    assert_eq!(block.await.status, 204);
    let id = host.group(&["blocker", "blocked"]).await;
    blocked.send(id, "first").await;
    host.send(id, "second").await;
    let blocker = blocker.connect().await;
    blocker.send(id, "third").await;
    blocked.send(id, "fourth").await;
    for member in [&host, &blocked] {
        assert_eq!(member.read(id).await, ["first", "second", "third", "fourth"]);
    }
    assert_eq!(blocker.read(id).await[1..], ["second", "third", "fourth"]);
}

async fn key_packages_are_refilled(mesh: &Mesh) {
    let (ivy, joe) = (Online::new(mesh, "ivy").await, Online::new(mesh, "joe").await);
    let path = format!("/v1/devices/{}/key-packages", joe.device().keys().device());
    let joe = joe.close().await;
    let available =
        async || http::get(&joe.edges[0], &path, &joe.token).await.body["available"].clone();
    eventually("all key packages to be claimed", || async {
        let claim = json!({"user_ids": ["joe"]});
        http::post(&joe.edges[0], "/v1/key-packages/claim", &joe.token, claim).await;
        (available().await == 0).then_some(())
    })
    .await;
    // Both groups use the last-resort key package.
    let groups = [ivy.group(&["joe"]).await, ivy.group(&["joe"]).await];
    for id in groups {
        ivy.send(id, "hello").await;
    }
    let online = joe.connect().await;
    for id in groups {
        assert_eq!(online.read(id).await, ["hello"]);
    }
    assert_eq!(available().await, 20);
}
