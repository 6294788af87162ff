//! Counts the CQL requests of an inbox page and of a sender's first message, and checks that
//! deduplication survives the overflow of a sender's partitions, and that rows survive an export.

use conversation::log::LogFrame;
use conversation::projection::project;
use conversation::shard::{FenceMode, Lease, Nonce};
use store::Store;
use store::conformance::listed_sends;
use wire::change::{Change, Created, Event, Message, Role};
use wire::command::Draft;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Slot, TenantId, UserId,
};

use super::{World, on_cluster, shard};

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn client_msg_id(seq: u64) -> ClientMsgId {
    ClientMsgId::new(format!("m-{seq}")).unwrap()
}

pub(super) fn group(n: u8) -> ConversationId {
    let shard = shard(Durability::MultiRegion, 1, 31);
    ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] }
}

/// Returns a frame with the given changes of a group. Change 1 creates it, and Ann sends the rest.
pub(super) fn frame(conversation: ConversationId, vers: std::ops::RangeInclusive<u64>) -> LogFrame {
    let (epoch, slot) = (Epoch(1), Slot(*vers.start()));
    let event = |ver: u64| match ver - 1 {
        0 => Event::Created(Created {
            tenant: TenantId::new("demo").unwrap(),
            name: Some("tea".into()),
            by: user("ann"),
            members: vec![(user("ann"), Role::Owner), (user("bob"), Role::Member)],
            follows_members: false,
        }),
        seq => Event::Message(Message {
            seq,
            sender: user("ann"),
            device: None,
            draft: Draft::text(client_msg_id(seq), "x".repeat(256).as_str()),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: None,
            unknown: Default::default(),
        }),
    };
    let change = |ver| Change { conversation, ver, epoch, ts_ms: ver, event: event(ver) }.into();
    LogFrame { epoch, slot, ts_ms: 1, changes: vers.map(change).collect(), receipts: Vec::new() }
}

async fn put(store: &dyn Store, id: ConversationId, vers: std::ops::RangeInclusive<u64>) {
    store.project(id.shard, project(&frame(id, vers))).await.unwrap();
}

#[test]
#[ignore = "ci: cassandra"]
fn exported_rows_are_imported_with_their_stamps_and_a_lease_is_replaced() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        let (store, id) = (&**world.handle(1), group(0xa7));
        let bulk = world.connections[0].bulk(id.shard.zone).await.unwrap();
        put(store, id, 2..=401).await;
        // The rows are imported as another conversation, which avoids creating more keyspaces.
        let (copy, mut cursor) = (group(0xa8), None);
        loop {
            let page = bulk.export(id.shard.durability, cursor).await.unwrap();
            let rows = page.rows.into_iter().filter(|row| row.conversation == id);
            let rows = rows.map(|row| store::ExportedRow { conversation: copy, ..row });
            bulk.import(rows.map(|row| row.into_row().unwrap()).collect()).await.unwrap();
            let Some(next) = page.next else { break };
            cursor = Some(next);
        }
        let far = world.handle(3).local();
        assert_eq!(far.messages(copy, 1, 999).await.unwrap().len(), 400);
        assert!(far.dedupe(copy, &user("ann"), &client_msg_id(7)).await.unwrap().is_some());
        for (ver, head) in [(1, 401), (402, 402)] {
            put(store, copy, ver..=ver).await;
            assert_eq!(store.outline(copy).await.unwrap().head.unwrap().head_ver, head);
        }

        let (shard, node) = (shard(Durability::Region, 1, 977), "r1/core/1".parse().unwrap());
        let lease = Lease::default().claimed(Epoch(0), &node, Nonce(5), FenceMode::Lease).unwrap();
        let sealed = lease.sealed_at(shard.durability, Epoch(1), Nonce(5), Slot(3)).unwrap();
        for lease in [sealed.released_at(Epoch(1), Nonce(5), Slot(9)).unwrap(), lease] {
            bulk.put_lease(shard, &lease).await.unwrap();
            assert_eq!(store.lease(shard).await, Ok(lease));
        }
        world.cleanup().await;
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn an_inbox_page_and_a_first_message_take_few_requests() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        let (store, ann, bob) = (&**world.handle(1), user("ann"), user("bob"));
        let requests = || world.connections[0].requests();
        let ids: Vec<_> = (0..51).map(group).collect();
        for &id in &ids {
            put(store, id, 1..=6).await;
        }

        // A page of 50 reads one more line, to see whether another page follows.
        let before = requests();
        let lines = store.inbox_lines(&bob, &ids).await.unwrap();
        let previews = store.inbox_previews(&bob, &[], &lines[..50]).await.unwrap();
        assert_eq!(requests() - before, 51);
        assert!(previews.iter().all(|it| it.last.as_ref().is_some_and(|last| last.seq == 5)));

        // The store calls of an owner for a first message, including the load. The core's own tests
        // check that it makes no others.
        let (id, before) = (ids[0], requests());
        store.conversation(id).await.unwrap().unwrap();
        assert_eq!(store.dedupe(id, &ann, &client_msg_id(6)).await, Ok(None));
        assert_eq!(store.change_entries(id, 0, 6).await.unwrap().len(), 6);
        assert_eq!(store.messages_at(id, &[1, 2, 3, 4, 5]).await.unwrap().len(), 5);
        let sent = frame(id, 7..=7);
        store.append(id.shard, sent.at(), sent.to_bytes()).await.unwrap();
        store.fence(id.shard).await.unwrap();
        store.project(id.shard, project(&sent)).await.unwrap();
        assert_eq!(requests() - before, 7);

        every_send_is_found_after_an_overflow(&world).await;
        // Channels keep the rows of their members in another table.
        let channel = ConversationId { kind: ConversationKind::Channel, ..group(61) };
        put(store, channel, 1..=3).await;
        assert_eq!(store.inbox_lines(&ann, &[channel]).await.unwrap()[0].read_seq, 2);
        world.cleanup().await;
    });
}

async fn every_send_is_found_after_an_overflow(world: &World) {
    let (store, id, ann) = (&**world.handle(1), group(60), user("ann"));
    for first in (1..1_200).step_by(100) {
        put(store, id, first..=first + 99).await;
    }
    assert_eq!(listed_sends(store, id, &ann).await, None, "some rows are not listed");
    for seq in (1..1_200).step_by(97).chain(1_180..1_200) {
        let found = world.handle(2).dedupe(id, &ann, &client_msg_id(seq)).await.unwrap();
        assert_eq!(found.map(|entry| entry.seq), Some(seq));
    }
    assert_eq!(store.dedupe(id, &ann, &client_msg_id(1_200)).await, Ok(None));
    let query = format!(
        "SELECT count(*) FROM {}z_1.row_by_sender WHERE conv = ? AND sender = 'ann' AND part = 1",
        world.prefix
    );
    let counted = world.session.query_unpaged(query, (id.to_bytes().to_vec(),)).await.unwrap();
    let (rows,): (i64,) = counted.into_rows_result().unwrap().first_row().unwrap();
    assert!((1..=64).contains(&rows), "{rows} rows in one partition");
}
