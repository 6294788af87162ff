use client::Ack;
use serde_json::json;
use wire::ClientMsgId;
use wire::client::event::{GroupPayload, MessagePayload};

use super::*;

fn id(n: u8) -> ConversationId {
    let mut bytes = [0; 23];
    (bytes[0], bytes[22]) = (0x11, n);
    ConversationId::from_bytes(&bytes).unwrap()
}

fn model() -> Model {
    let mut model =
        Model::new(UserId::new("ann").unwrap(), TenantId::new("demo").unwrap(), UtcOffset::UTC);
    let n = model.upsert(&group(1, &["ann", "bob"]));
    model.switch(n);
    model.upsert(&group(2, &["ann", "cid"]));
    model
}

fn group(n: u8, members: &[&str]) -> GroupPayload {
    let members: Vec<_> = members
        .iter()
        .map(|user| json!({"user_id": user, "role": "member", "joined_seq": 1}))
        .collect();
    serde_json::from_value(json!({"conversation_id": id(n), "kind": "group", "name": format!("room{n}"), "zone": "z",
        "home_region": "r", "acting_region": "r", "durability": "multi-region", "epoch": 1, "head_seq": 0,
        "member_count": members.len(), "members": members}))
    .unwrap()
}

fn message(seq: u64, sender: &str, message_id: &str, body: &str) -> MessagePayload {
    serde_json::from_value(
        json!({"message_id": message_id, "seq": seq, "ver": seq, "epoch": 1, "sender": sender,
        "device_id": "", "ts_ms": 45_000_000, "body": body}),
    )
    .unwrap()
}

fn ack(seq: u64) -> Ack {
    serde_json::from_value(json!({"message_id": "m", "seq": seq, "epoch": 1, "ts_ms": 45_000_000,
        "durability": "multi-region", "duplicate": false}))
    .unwrap()
}

#[test]
fn an_own_message_is_printed_once_whether_ack_or_delivery_comes_first() {
    for ack_first in [true, false] {
        let mut model = model();
        let cmid = ClientMsgId::new("x").unwrap();
        let message_id = model.add_pending(id(1), &cmid, "hi");
        assert_eq!(model.rooms[0].pending[0].state, Delivery::Sending);
        let echo = message(1, "ann", &message_id, "hi");
        if ack_first {
            model.on_send_result(id(1), &message_id, Ok(&ack(1)));
            model.add_message(id(1), &echo, true);
        } else {
            model.add_message(id(1), &echo, true);
            model.on_send_result(id(1), &message_id, Ok(&ack(1)));
        }
        let output: Vec<_> = model.take_output().collect();
        let delivered = OutputLine::Delivered {
            seq: 1,
            time: "12:30".into(),
            body: "hi".into(),
            durability: Durability::MultiRegion,
        };
        assert_eq!(output, [delivered]);
        let room = model.room().unwrap();
        assert!(room.pending.is_empty() && room.messages[&1].delivery.is_some());
    }
}

#[test]
fn a_message_in_another_room_is_unread_until_that_room_is_opened() {
    let mut model = model();
    model.add_message(id(2), &message(1, "cid", "a", "psst\x1b[2J"), true);
    model.add_message(id(2), &message(1, "cid", "a", "psst"), true);
    assert_eq!(model.rooms[1].unread, 1);
    let output: Vec<_> = model.take_output().collect();
    assert!(
        matches!(&output[..], [OutputLine::Message { room: Some(room), body, .. }] if room == "#room2" && !body.contains('\x1b'))
    );
    let n = model.find("room2").unwrap();
    assert_eq!((Some(n), Some(n)), (model.find("2"), model.find("#room2")));
    model.switch(n);
    assert_eq!(model.rooms[1].unread, 0);
    assert_eq!((model.find("3"), model.find("0"), model.find("nowhere")), (None, None, None));
}

#[test]
fn deleted_messages_and_those_of_blocked_users_are_not_unread() {
    let mut model = model();
    model.blocked.insert("eve".to_owned());
    for (seq, sender) in [(1, "cid"), (2, "eve"), (3, "cid")] {
        model.add_message(id(2), &message(seq, sender, &format!("m{seq}"), "hi"), true);
    }
    assert_eq!(model.rooms[1].unread, 2);
    for (seq, unread) in [(2, 2), (3, 1)] {
        let deletion = json!({"seq": seq, "ver": 9, "epoch": 1, "sender": "cid", "ts_ms": 0});
        model.on_delete(id(2), &serde_json::from_value(deletion).unwrap());
        assert_eq!(model.rooms[1].unread, unread);
    }
}

#[test]
fn member_changes_are_shown_and_a_left_room_is_removed() {
    let mut model = model();
    let update = json!({"ver": 5, "epoch": 1, "by": "ann", "removed": ["bob"],
        "added": [{"user_id": "cid", "role": "member"}], "member_count": 2});
    model.on_updated(id(1), &serde_json::from_value(update).unwrap());
    assert_eq!(model.rooms[0].members.keys().collect::<Vec<_>>(), ["ann", "cid"]);
    assert!(
        model.take_output().any(|output| output == OutputLine::Status("#room1: +cid -bob".into()))
    );
    model.on_left(id(1));
    assert_eq!((model.current, model.rooms.len()), (None, 1));
    model.on_left(id(1));
}

#[test]
fn a_rejected_message_is_replaced_by_its_error() {
    let mut model = model();
    let message_id = model.add_pending(id(1), &ClientMsgId::new("x").unwrap(), "hi");
    model.on_send_result(id(1), &message_id, Err("not_a_member: no".into()));
    model.add_message(id(1), &message(1, "bob", "a", "later"), true);
    let room = model.room().unwrap();
    assert!(room.pending.is_empty());
    assert_eq!(room.status_lines[0], (0, "✗ not sent: hi (not_a_member: no)".into()));
}

#[test]
fn a_reply_quotes_its_parent_and_mentions_match_members() {
    let mut model = model();
    model.add_message(id(1), &message(1, "bob", "a", "who lights\nthe lamp?"), true);
    let mut reply = message(2, "ann", "b", "I do");
    reply.content.reply_to = Some(1);
    model.add_message(id(1), &reply, true);
    let room = model.room().unwrap();
    let quote = Some("↳ bob: who lights the lamp? ·".to_owned());
    assert_eq!(room.messages[&2].replies_to, quote);
    assert_eq!((room.find_message("", true), room.last_incoming()), (Some(2), Some(1)));
    assert_eq!(model.find_mentions("thanks, @bob! and @nobody"), ["bob"]);
}

#[test]
fn a_pinned_room_moves_to_the_top_and_the_current_room_stays_open() {
    let mut model = model();
    model.move_to_top(id(2));
    let titles: Vec<_> = model.rooms.iter().map(|room| room.title.as_str()).collect();
    assert_eq!((titles, model.current), (vec!["#room2", "#room1"], Some(1)));
}

#[test]
fn a_higher_epoch_triggers_one_refresh_of_the_room() {
    let mut model = model();
    let mut taken_over = message(1, "bob", "a", "hi");
    assert!(!model.add_message(id(1), &taken_over, true), "nothing has changed");
    (taken_over.seq, taken_over.epoch) = (2, 7);
    assert!(model.add_message(id(1), &taken_over, true));
    taken_over.seq = 3;
    assert!(!model.add_message(id(1), &taken_over, true), "the refresh was already requested");
}

#[test]
fn edits_and_reactions_are_shown_with_their_message() {
    let mut model = model();
    model.add_message(id(1), &message(1, "bob", "m1", "helo"), true);
    let change = |extra: serde_json::Value| {
        let mut change = json!({"seq": 1, "ver": 5, "epoch": 1, "sender": "bob", "ts_ms": 0});
        change.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        change
    };
    model.on_edit(id(1), &serde_json::from_value(change(json!({"body": "hello"}))).unwrap());
    for (active, count) in [(true, 1), (true, 2), (false, 1)] {
        let reaction = change(json!({"emoji": "👍", "active": active, "count": count}));
        model.on_reaction(id(1), &serde_json::from_value(reaction).unwrap());
    }
    let shown = &model.rooms[0].messages[&1];
    assert_eq!(
        (shown.body.as_str(), shown.amendments.summary()),
        ("hello", Some("edited 👍 1".into()))
    );
    model.on_delete(id(1), &serde_json::from_value(change(json!({}))).unwrap());
    let shown = &model.rooms[0].messages[&1];
    assert_eq!((shown.body.as_str(), shown.amendments.summary()), ("", Some("deleted".into())));
    assert!(
        model
            .take_output()
            .any(|output| output == OutputLine::Status("bob edited message 1: hello".into()))
    );
}

#[test]
fn a_typing_indicator_ends_on_send_or_expiry() {
    let mut model = model();
    let now = Instant::now();
    let typing = |user: &str| {
        let typing = json!({"user_id": user, "state": "start", "expires_ms": 6_000});
        serde_json::from_value(typing).unwrap()
    };
    model.on_typing(id(1), &typing("bob"), now);
    model.on_typing(id(1), &typing("cid"), now);
    assert_eq!(model.typing_indicator(now).as_deref(), Some("bob and cid are typing…"));
    model.add_message(id(1), &message(1, "bob", "m1", "hi"), true);
    assert_eq!(model.typing_indicator(now).as_deref(), Some("cid is typing…"));
    let until = model.typing_expiry(now).unwrap();
    assert_eq!((model.typing_indicator(until), model.typing_expiry(until)), (None, None));
    let draft = json!({"client_msg_id": "r", "offset": 0, "text": "one\ntwo"});
    let mut streaming = typing("bot:1");
    streaming.draft = serde_json::from_value(draft).unwrap();
    model.on_typing(id(1), &streaming, until);
    assert_eq!(model.typing_indicator(until).as_deref(), Some("bot:1: one two…"));
}

#[test]
fn a_mention_rings_once_in_a_burst_and_never_in_a_muted_room() {
    let mut model = model();
    model.rooms[1].muted_until_ms = u64::MAX;
    let mentions = [(1, "cid", 0), (2, "ann", 0), (1, "ann", 0), (1, "ann", 10), (1, "ann", 9_000)];
    let rings = mentions.map(|(room, user, ts_ms)| {
        let mut message = MessagePayload { ts_ms, ..message(1, "bob", "m", "hi") };
        message.content.mentions.push(user.into());
        model.ring_for(id(room), &message);
        std::mem::take(&mut model.bell.is_due)
    });
    assert_eq!(rings, [false, false, true, false, true]);
}

#[test]
fn the_messages_of_a_blocked_user_are_folded_until_they_are_unblocked() {
    let mut model = model();
    let group = ConversationId { kind: wire::ConversationKind::Group, ..id(1) };
    let n = model.ensure_room(group, group.kind, None);
    model.add_message(group, &message(1, "bob", "a", "before"), true);
    model.set_blocked("bob", true);
    model.take_output().for_each(drop);
    model.add_message(group, &message(2, "bob", "b", "after"), true);
    model.add_message(group, &message(3, "cid", "c", "other"), true);
    let printed = format!("{:?}", model.take_output().collect::<Vec<_>>());
    assert!(!printed.contains("after") && printed.contains("other"), "{printed}");
    let texts = |model: &Model| -> Vec<String> {
        model.rooms[n].messages.values().map(|shown| shown.text().to_owned()).collect()
    };
    assert_eq!(texts(&model), [blocks::FOLDED, blocks::FOLDED, "other"]);
    model.set_blocked("bob", false);
    assert_eq!(texts(&model), ["before", "after", "other"]);
}

#[test]
fn a_blocked_sender_is_recognised_by_id_and_not_by_display_name() {
    let mut model = model();
    model.set_blocked("eve", true);
    for (seq, sender) in [(1, "cid"), (2, "cid"), (3, "eve")] {
        let message =
            MessagePayload { bot: true, ..message(seq, sender, &format!("m{seq}"), "hi") };
        model.add_message(id(2), &message, true);
    }
    let receipt = json!({"user_id": "ann", "kind": "read", "seq": 1});
    model.on_receipt(id(2), &serde_json::from_value(receipt).unwrap());
    assert_eq!(model.rooms[1].unread, 1);
    let deletion = json!({"seq": 3, "ver": 9, "epoch": 1, "sender": "eve", "ts_ms": 0});
    model.on_delete(id(2), &serde_json::from_value(deletion).unwrap());
    assert_eq!(model.rooms[1].unread, 1);
}

#[test]
fn a_block_covers_the_users_webhooks() {
    let mut model = model();
    let group = ConversationId { kind: wire::ConversationKind::Group, ..id(1) };
    let n = model.ensure_room(group, group.kind, None);
    let hook = |by: &str| format!("hook:{}", UserId::new(by).unwrap().hook_id("0123456789abcdef"));
    model.add_message(group, &message(1, &hook("bob"), "a", "before"), true);
    model.set_blocked("bob", true);
    let unread = model.rooms[n].unread;
    model.add_message(group, &message(2, &hook("bob"), "b", "after"), true);
    assert_eq!(model.rooms[n].unread, unread);
    model.add_message(group, &message(3, &hook("cid"), "c", "other"), true);
    let texts = Vec::from_iter(model.rooms[n].messages.values().map(DisplayedMessage::text));
    assert_eq!(texts, [blocks::FOLDED, blocks::FOLDED, "other"]);
}
