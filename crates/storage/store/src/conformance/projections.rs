//! Cases for the projections that readers query.

use conversation::log::LogFrame;
use conversation::projection::{
    ChangeRow, Content, FactsRow, HeadRow, MessageRow, Projection, StampedRow, project,
};
use wire::change::{
    Change, Created, Event, Home, Joined, Left, MembersChanged, Message, MovedIn, MovedOut,
    Recorded, Role, UserEvent,
};
use wire::command::Draft;
use wire::receipt::Receipt;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, DeviceId, Durability, Epoch, ShardId, Slot,
    TenantId, UserId,
};

use super::{Fixture, REGIONS, at, conversation};
use crate::contract::Store;

pub(super) async fn cases(fixture: &Fixture<'_>) {
    reads_of_an_unknown_conversation_return_nothing(fixture).await;
    a_conversation_is_read_as_it_was_projected(fixture).await;
    projecting_a_frame_is_idempotent(fixture).await;
    pages_of_messages_are_inclusive_and_in_order(fixture).await;
    changes_start_after_a_ver_and_end_at_the_limit(fixture).await;
    pages_continue_in_the_next_bucket(fixture).await;
    changes_end_at_the_first_that_is_missing(fixture).await;
    rows_of_a_later_version_are_read(fixture).await;
    a_late_projection_of_a_lost_term_changes_nothing(fixture).await;
    a_user_stream_lists_joined_and_left_conversations(fixture).await;
    heads_and_read_cursors_are_returned_in_request_order(fixture).await;
    a_cursor_never_moves_back_in_any_write_order(fixture).await;
    replies_of_a_thread_are_found_among_other_messages(fixture).await;
    rows_from_two_shards_are_ordered_by_conversation_epoch(fixture).await;
    a_scan_finds_native_and_moved_conversations(fixture).await;
}

pub(super) fn user(name: &str) -> UserId {
    UserId::new(name).expect("valid user id")
}

pub(super) fn created(members: &[&str]) -> Event {
    let members = members.iter().map(|name| (user(name), Role::Member)).collect();
    let tenant = TenantId::new("demo").expect("valid tenant id");
    Event::Created(Created {
        tenant,
        name: Some("tea".into()),
        by: user("ann"),
        members,
        follows_members: false,
    })
}

pub(super) fn message(seq: u64, sender: &str, body: &str) -> Event {
    Event::Message(Message {
        seq,
        sender: user(sender),
        device: None,
        draft: Draft::text(ClientMsgId::new(format!("m{seq}")).expect("valid id"), body),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    })
}

pub(super) fn change(id: ConversationId, ver: u64, event: Event) -> Recorded {
    Change { conversation: id, ver, epoch: Epoch(1), ts_ms: 1000 + ver, event }.into()
}

/// Projects a frame with these changes.
pub(super) async fn put(
    store: &dyn Store,
    shard: ShardId,
    epoch: u64,
    slot: u64,
    changes: Vec<Recorded>,
) {
    let frame =
        LogFrame { epoch: Epoch(epoch), slot: Slot(slot), ts_ms: 1000, changes, receipts: vec![] };
    store.project(shard, project(&frame)).await.expect("projected");
}

/// Creates a group with `messages` messages. Ver 1 creates the group, and message n is ver n + 1.
async fn group(store: &dyn Store, id: ConversationId, messages: u64) -> Vec<Recorded> {
    let mut changes = vec![change(id, 1, created(&["ann", "bob"]))];
    changes.extend(
        (1..=messages).map(|seq| change(id, seq + 1, message(seq, "ann", &format!("hello {seq}")))),
    );
    for (slot, chunk) in (0..).zip(changes.chunks(100)) {
        put(store, id.shard, 1, slot, chunk.to_vec()).await;
    }
    changes
}

async fn reads_of_an_unknown_conversation_return_nothing(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        let store = fixture.store(1);
        assert_eq!(store.conversation(id).await, Ok(None));
        assert_eq!(store.messages(id, 1, 10).await, Ok(vec![]));
        assert_eq!(store.changes(id, 0, 10).await, Ok(vec![]));
        assert_eq!(store.inbox_lines(&user("ann"), &[id]).await.expect("readable")[0].heads, None);
        assert_eq!(store.inbox(id).await, Ok(vec![]));
        let cmid = ClientMsgId::new("m1").expect("valid id");
        assert_eq!(store.dedupe(id, &user("ann"), &cmid).await, Ok(None));
    }
}

async fn a_conversation_is_read_as_it_was_projected(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        group(&*fixture.store(1), id, 3).await;
        // Adjacent conversations, which must not appear in the results.
        group(&*fixture.store(1), conversation(shard, 0, ConversationKind::Group), 1).await;
        group(&*fixture.store(1), conversation(shard, 2, ConversationKind::Group), 1).await;
        let members = MembersChanged {
            by: user("ann"),
            added: vec![(user("cem"), Role::Admin)],
            removed: vec![user("bob")],
            roles: vec![(user("ann"), Role::Owner)],
            head_seq: 3,
            member_count: 3,
            invite: None,
            authority: wire::change::Authority::Member,
            restated: Vec::new(),
            recovered_from: None,
            restriction: None,
        };
        put(&*fixture.store(1), shard, 1, 9, vec![change(id, 5, Event::MembersChanged(members))])
            .await;
        for region in REGIONS {
            let loaded =
                fixture.store(region.0).conversation(id).await.expect("readable").expect("exists");
            assert_eq!(loaded.facts.map(|facts| facts.by), Some(user("ann")));
            assert_eq!(loaded.head.map(|head| (head.head_ver, head.ts_ms)), Some((5, 1005)));
            assert_eq!(loaded.last_message.map(|last| (last.seq, last.ts_ms)), Some((3, 1004)));
            let members: Vec<_> =
                loaded.members.iter().map(|m| (m.user.as_str(), m.joined_seq, m.gone)).collect();
            assert_eq!(members, vec![("ann", 1, false), ("bob", 0, true), ("cem", 4, false)]);
            let roles: Vec<_> =
                loaded.roles.iter().map(|row| (row.user.as_str(), row.role)).collect();
            assert_eq!(
                roles,
                vec![("ann", Role::Owner), ("bob", Role::Member), ("cem", Role::Admin)]
            );
            assert_eq!(loaded.inbox, vec![]);
        }
    }
}

async fn projecting_a_frame_is_idempotent(fixture: &Fixture<'_>) {
    let id = conversation(fixture.shard(Durability::MultiRegion), 1, ConversationKind::Group);
    let changes = group(&*fixture.store(1), id, 5).await;
    let before = fixture.store(1).conversation(id).await;
    group(&*fixture.store(2), id, 5).await;
    assert_eq!(fixture.store(1).conversation(id).await, before);
    assert_eq!(fixture.store(1).messages(id, 1, 100).await, Ok(changes[1..].to_vec()));
}

async fn pages_of_messages_are_inclusive_and_in_order(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        let changes = group(&*fixture.store(1), id, 260).await;
        let store = fixture.store(2);
        assert_eq!(store.messages(id, 100, 200).await, Ok(changes[100..=200].to_vec()));
        assert_eq!(
            store.messages(id, 255, 259).await,
            Ok(changes[255..=259].to_vec()),
            "the range crosses a byte boundary of the key"
        );
        assert_eq!(store.messages(id, 260, 400).await, Ok(changes[260..].to_vec()));
        assert_eq!(store.messages(id, 300, 200).await, Ok(vec![]));
        assert_eq!(store.messages(id, 1, u64::MAX).await, Ok(changes[1..].to_vec()));
    }
}

async fn changes_start_after_a_ver_and_end_at_the_limit(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        let changes = group(&*fixture.store(1), id, 30).await;
        let store = fixture.store(3);
        assert_eq!(store.changes(id, 0, 100).await, Ok(changes.clone()));
        assert_eq!(store.changes(id, 10, 5).await, Ok(changes[10..15].to_vec()));
        assert_eq!(store.changes(id, 31, 5).await, Ok(vec![]));
        // A field that only a newer node knows is preserved.
        let known = change(id, 32, message(31, "ann", "more"));
        let longer = Recorded::from_bytes([known.bytes(), &b"later"[..]].concat().into());
        let longer = vec![longer.expect("valid change")];
        put(&*fixture.store(1), shard, 1, 9, longer.clone()).await;
        assert_eq!(store.changes(id, 31, 5).await, Ok(longer.clone()));
        assert_eq!(store.messages(id, 31, 31).await, Ok(longer));
    }
}

/// R5: stamps are ordered by epoch first, regardless of the slots.
async fn a_late_projection_of_a_lost_term_changes_nothing(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        let store = fixture.store(1);
        let row = |text: &str, stamp| {
            let change = change(id, 2, message(1, "ann", text));
            let row = MessageRow { conversation: id, seq: 1, change: change.to_bytes().into() };
            StampedRow::new(&row, stamp)
        };
        let head = |ver, epoch, stamp| {
            let (epoch, at) = (Epoch(epoch), at(epoch, ver));
            let row = HeadRow { conversation: id, head_ver: ver, epoch, ts_ms: 5, at };
            StampedRow::new(&row, stamp)
        };
        let (kept, lost, newer) = (at(2, 5), at(1, 900), at(2, 6));
        store.project(shard, vec![row("kept", kept), head(2, 2, kept)]).await.expect("projected");
        store.project(shard, vec![row("zombie", lost), head(9, 1, lost)]).await.expect("projected");
        assert_eq!(
            store.messages(id, 1, 1).await,
            Ok(vec![change(id, 2, message(1, "ann", "kept"))])
        );
        let lines = store.inbox_lines(&user("ann"), &[id]).await.expect("readable");
        assert_eq!(lines[0].heads.as_ref().map(|heads| heads.head.head_ver), Some(2));
        store.project(shard, vec![row("newer", newer)]).await.expect("projected");
        assert_eq!(
            store.messages(id, 1, 1).await,
            Ok(vec![change(id, 2, message(1, "ann", "newer"))])
        );
    }
}

/// A bucket holds 2,048 numbers. A page continues across a bucket boundary and ends at the last
/// existing row.
async fn pages_continue_in_the_next_bucket(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        let store = fixture.store(1);
        let all: Vec<Recorded> = (2_040..=2_060)
            .map(|seq| change(id, seq, message(seq, "ann", &format!("hello {seq}"))))
            .collect();
        let rows = all.iter().flat_map(|change| {
            let (seq, at) = (change.ver, at(1, change.ver));
            let bytes = change.to_bytes().into();
            let message = MessageRow { conversation: id, seq, change: bytes };
            let content = Content::Message(seq);
            let change = ChangeRow { conversation: id, ver: seq, at, content };
            [StampedRow::new(&message, at), StampedRow::new(&change, at)]
        });
        store.project(shard, rows.collect()).await.expect("projected");
        assert_eq!(store.messages(id, 2_045, 2_055).await, Ok(all[5..=15].to_vec()));
        assert_eq!(store.messages(id, 2_049, 9_000).await, Ok(all[9..].to_vec()));
        assert_eq!(store.changes(id, 2_039, 100).await, Ok(all.clone()));
        assert_eq!(store.changes(id, 2_047, 3).await, Ok(all[8..11].to_vec()));
        assert_eq!(store.changes(id, 2_048, 3).await, Ok(all[9..12].to_vec()));
    }
}

/// While a row is still in flight, the changes after it are not returned.
async fn changes_end_at_the_first_that_is_missing(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        let changes = [1, 2, 4].map(|ver| change(id, ver, created(&["ann"])));
        for (slot, change) in (0..).zip(&changes) {
            put(&*fixture.store(1), shard, 1, slot, vec![change.clone()]).await;
        }
        assert_eq!(fixture.store(1).changes(id, 0, 10).await, Ok(changes[..2].to_vec()));
        assert_eq!(fixture.store(1).changes(id, 3, 10).await, Ok(changes[2..].to_vec()));
    }
}

/// A later version may append fields to a row.
async fn rows_of_a_later_version_are_read(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::MultiRegion);
    let id = conversation(shard, 1, ConversationKind::Group);
    group(&*fixture.store(1), id, 1).await;
    let before = fixture.store(1).conversation(id).await.expect("readable").expect("exists");
    let facts: FactsRow = before.facts.clone().expect("created");
    let (stamp, value) = (at(1, 50), facts.value());
    let longer = [&value[..], b"fields of a later version"].concat().into();
    let row = StampedRow { value: longer, ..StampedRow::new(&facts, stamp) };
    fixture.store(1).project(shard, vec![row]).await.expect("projected");
    assert_eq!(fixture.store(2).conversation(id).await, Ok(Some(before.clone())));
}

async fn a_user_stream_lists_joined_and_left_conversations(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let stream = conversation(shard, 9, ConversationKind::User);
        let [a, b] = [1, 2].map(|n| conversation(shard, n, ConversationKind::Group));
        let joined = |id, ver| {
            Event::User(UserEvent::Joined(Joined {
                conversation: id,
                name: None,
                joined_seq: 1,
                at_ver: ver,
                since: Default::default(),
            }))
        };
        let store = fixture.store(1);
        put(
            &*store,
            shard,
            1,
            0,
            vec![change(stream, 1, created(&["ann"])), change(stream, 2, joined(a, 1))],
        )
        .await;
        put(&*store, shard, 1, 1, vec![change(stream, 3, joined(b, 1))]).await;
        let left = Left { conversation: a, at_ver: 4, since: Default::default() };
        let left = Event::User(UserEvent::Left(left));
        put(&*store, shard, 1, 2, vec![change(stream, 4, left)]).await;
        let inbox = fixture.store(2).inbox(stream).await.expect("readable");
        let items: Vec<_> =
            inbox.iter().map(|row| (row.conversation, row.at_ver, row.left)).collect();
        assert_eq!(items, vec![(a, 4, true), (b, 1, false)]);
        let loaded =
            fixture.store(2).conversation(stream).await.expect("readable").expect("exists");
        assert_eq!(loaded.inbox, inbox);
    }
}

async fn heads_and_read_cursors_are_returned_in_request_order(fixture: &Fixture<'_>) {
    let [one, two] = fixture.shards();
    let a = conversation(one, 1, ConversationKind::Group);
    let b = conversation(two, 1, ConversationKind::Group);
    let none = conversation(two, 2, ConversationKind::Group);
    group(&*fixture.store(1), a, 3).await;
    group(&*fixture.store(1), b, 0).await;
    let lines = fixture.store(2).inbox_lines(&user("ann"), &[b, none, a]).await.expect("readable");
    let heads: Vec<_> = lines.into_iter().map(|line| line.heads).collect();
    let vers: Vec<_> =
        heads.iter().map(|heads| heads.as_ref().map(|heads| heads.head.head_ver)).collect();
    assert_eq!(vers, vec![Some(1), None, Some(4)]);
    let seqs: Vec<_> =
        heads.iter().flatten().map(|heads| heads.last_message.map(|last| last.seq)).collect();
    assert_eq!(seqs, vec![None, Some(3)]);
    let lines = fixture.store(2).inbox_lines(&user("ann"), &[none, a, b]).await.expect("readable");
    let read = lines.iter().map(|it| (it.read_seq, it.last.as_ref().map(|last| last.seq)));
    assert!(read.eq([(0, None), (3, Some(3)), (0, None)]), "{lines:?}");
    let lines = fixture.store(2).inbox_lines(&user("bob"), &[a]).await.expect("readable");
    assert_eq!((lines[0].read_seq, &lines[0].heads), (0, &heads[2]));
}

async fn a_cursor_never_moves_back_in_any_write_order(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 3, ConversationKind::Group);
        let store = fixture.store(1);
        group(&*store, id, 3).await;
        let cursor = |name: &str, device: Option<&str>, seq| Receipt {
            conversation: id,
            user: user(name),
            read: device.is_none(),
            device: device.map(|device| DeviceId::new(device).expect("valid device id")),
            seq,
            private: false,
            away: false,
            epoch: Epoch(1),
        };
        // The later frames and higher epochs carry lower cursors.
        for (epoch, slot, seq) in [(1, 5, 9), (2, 7, 4), (1, 6, 10), (3, 8, 2)] {
            let receipts = vec![
                cursor("bob", None, seq),
                cursor("bob", Some("phone"), seq + 1),
                cursor("bobby", Some("phone"), 1),
            ];
            let (epoch, slot) = (Epoch(epoch), Slot(slot));
            let frame = LogFrame { epoch, slot, ts_ms: 1000, changes: vec![], receipts };
            store.project(shard, project(&frame)).await.expect("projected");
        }
        let store = fixture.store(2);
        assert_eq!(store.reads(id, Some(user("bob"))).await, Ok(vec![cursor("bob", None, 10)]));
        let phone = cursor("bob", Some("phone"), 11);
        assert_eq!(store.delivered(id, Some(user("bob"))).await, Ok(vec![phone]));
        assert_eq!(store.delivered(id, None).await.expect("readable").len(), 2);
        let mut reads = store.reads(id, None).await.expect("readable");
        reads.sort_by_key(|read| read.seq);
        let expected = [cursor("ann", None, 3), cursor("bob", None, 10)];
        assert_eq!(reads, expected, "own messages count as read");
        assert_eq!(store.inbox_lines(&user("bob"), &[id]).await.expect("readable")[0].read_seq, 10);
    }
}

async fn replies_of_a_thread_are_found_among_other_messages(fixture: &Fixture<'_>) {
    let id = conversation(fixture.shard(Durability::MultiRegion), 1, ConversationKind::Group);
    let store = &*fixture.store(1);
    let mut written = group(store, id, 3).await;
    for (n, (seq, thread)) in [(4, 2), (5, 1), (6, 2), (7, 2)].into_iter().enumerate() {
        let Event::Message(mut message) = written[1].event.clone() else { panic!("not a message") };
        message.seq = seq;
        message.draft.client_msg_id = wire::ClientMsgId::new(format!("t-{seq}")).expect("valid id");
        (message.draft.thread, message.reply_no) = (Some(thread), Some(1));
        if thread == 2 {
            message.draft.mentions = vec![user("bob"), user("stranger")];
        }
        let reply = change(id, seq + 1, Event::Message(message));
        written.push(reply.clone());
        put(store, id.shard, 1, 20 + n as u64, vec![reply]).await;
    }
    let store = fixture.store(2);
    let replies = async |root, from, to, limit| store.replies(id, root, from, to, limit).await;
    assert_eq!(replies(2, 3, 7, 10).await, Ok(vec![4, 6, 7]));
    assert_eq!(replies(2, 5, 6, 10).await, Ok(vec![6]), "both bounds are inclusive");
    assert_eq!(replies(2, 1, 7, 2).await, Ok(vec![4, 6]));
    assert_eq!((replies(1, 2, 7, 10).await, replies(3, 4, 7, 10).await), (Ok(vec![5]), Ok(vec![])));
    let found = store.messages_at(id, &[2, 4, 7, 9]).await.expect("readable");
    let seqs: Vec<_> = found.iter().filter_map(|it| it.event.message()).map(|it| it.seq).collect();
    assert_eq!(seqs, [2, 4, 7]);
    for (root, last_seq, users) in
        [(1, 5, vec![user("ann")]), (2, 7, vec![user("ann"), user("bob")])]
    {
        let followers = store.followers(id, root).await.expect("readable");
        assert_eq!(followers.last_seq, last_seq);
        assert_eq!(followers.users.into_keys().collect::<Vec<_>>(), users);
    }
}

/// The conversation moves from a shard with a high epoch and slot to a shard with low ones.
async fn rows_from_two_shards_are_ordered_by_conversation_epoch(fixture: &Fixture<'_>) {
    let origin = fixture.shard(Durability::MultiRegion);
    let target = Home { generation: 1, shard: ShardId { n: origin.n + 1, ..origin } };
    let id = conversation(origin, 1, ConversationKind::Group);
    let in_epoch = |ver, epoch, event| {
        let in_epoch = change(id, ver, event).into_change();
        Recorded::from(Change { epoch: Epoch(epoch), ..in_epoch })
    };
    let out = MovedOut { to: target, head_seq: 0, tenures: vec![], followed_ms: None };
    let moved = MovedIn {
        here: target,
        from: origin,
        epoch_base: Epoch(7),
        tenures: vec![],
        followed_ms: None,
    };
    put(
        &*fixture.store(1),
        origin,
        7,
        900,
        vec![in_epoch(1, 7, created(&["ann"])), in_epoch(2, 7, Event::MovedOut(out))],
    )
    .await;
    let left = fixture
        .store(2)
        .conversation(id)
        .await
        .expect("readable")
        .expect("exists")
        .placement
        .expect("placed");
    assert_eq!((left.location.placement, left.location.arrived), (target, false));
    let at_target =
        vec![in_epoch(3, 8, Event::MovedIn(moved)), in_epoch(4, 8, message(1, "ann", "hello"))];
    put(&*fixture.store(2), target.shard, 1, 3, at_target).await;
    let loaded = fixture.store(1).conversation(id).await.expect("readable").expect("exists");
    let location = loaded.placement.expect("placed").location;
    assert!(location.arrived && location.epoch_base == Epoch(7), "{location:?}");
    assert_eq!(loaded.head.map(|head| (head.head_ver, head.epoch)), Some((4, Epoch(8))));
    assert_eq!(fixture.store(1).changes(id, 0, 9).await.map(|changes| changes.len()), Ok(4));
}

async fn a_scan_finds_native_and_moved_conversations(fixture: &Fixture<'_>) {
    // More than one page.
    const NATIVE: u16 = 1_100;
    for shard in fixture.shards() {
        let other = fixture.shard(shard.durability);
        let numbered = |n: u16| {
            let [high, low] = n.to_be_bytes();
            let mut unique = [0; 16];
            unique[..2].copy_from_slice(&[high, low]);
            ConversationId { kind: ConversationKind::Group, shard, unique }
        };
        let store = fixture.store(1);
        for chunk in (0..NATIVE).collect::<Vec<_>>().chunks(100) {
            let changes =
                chunk.iter().map(|&n| change(numbered(n), 1, created(&["ann"]))).collect();
            put(&*store, shard, 1, 4, changes).await;
        }
        let stream = conversation(shard, 9, ConversationKind::User);
        put(&*store, shard, 1, 5, vec![change(stream, 1, created(&["ann"]))]).await;
        // Two conversations in another shard: one stays there, and one moves to a third shard.
        let [stays, leaves] = [1, 2].map(|n| conversation(other, n, ConversationKind::Group));
        let to = Home { generation: 1, shard: ShardId { n: 999, ..other } };
        let out = Event::MovedOut(MovedOut { to, head_seq: 0, tenures: vec![], followed_ms: None });
        let changes = [
            change(stays, 1, created(&["ann"])),
            change(leaves, 1, created(&["ann"])),
            change(leaves, 2, out),
        ];
        put(&*store, other, 1, 0, changes.to_vec()).await;

        let mut scanned = Vec::new();
        let mut after = None;
        loop {
            let page = fixture.store(2).conversations(shard, after).await.expect("readable");
            scanned.extend(page.found);
            match page.next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        assert!(
            scanned.iter().all(|scanned| scanned.moved || scanned.head.conversation.shard == shard),
            "no unrelated conversations"
        );
        let find = |id| {
            scanned
                .iter()
                .find(|scanned| scanned.head.conversation == id)
                .map(|scanned| (scanned.head.head_ver, scanned.moved))
        };
        let native = (0..NATIVE).map(numbered).chain([stream]);
        for id in native {
            assert_eq!(find(id), Some((1, false)), "{id}");
        }
        assert_eq!((find(leaves), find(stays)), (Some((2, true)), None));
        let mut ids: Vec<_> =
            scanned.iter().map(|scanned| scanned.head.conversation.to_bytes()).collect();
        let all = ids.len();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), all, "each conversation appears once");
        assert!(
            scanned
                .iter()
                .all(|scanned| scanned.head.conversation != stream || scanned.head.at == at(1, 5)),
            "the head has its log position"
        );
    }
}
