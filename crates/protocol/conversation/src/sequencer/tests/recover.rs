//! Tests for recovering changes that were stranded in a lost region.

use super::*;

/// Returns two regions' copies of a group at the point where they fork.
fn forked() -> (Conversation, Conversation) {
    let mut away = group();
    run(&mut away, "ann", send("before", "kept"));
    (away.clone(), away)
}

/// Recovers changes from one region into the other region's copy, as its shard owner does.
fn recover(into: &mut Conversation, stranded: Decision, first_seq: u64) -> Vec<Change> {
    let Decision::Commit(changes) = stranded else { panic!("nothing is stranded: {stranded:?}") };
    for change in &changes {
        if let Some(needed) = into.needs_message_to_recover(change, first_seq) {
            load_stored(into, &needed);
        }
    }
    let recovered = changes
        .iter()
        .filter_map(|change| into.recover(context(NOW + 9, 2), change, None, first_seq));
    let recovered: Vec<Change> = recovered.collect();
    for change in &recovered {
        into.apply(change, at(2, 100 + change.ver)).unwrap();
    }
    recovered
}

#[test]
fn a_stranded_message_is_recovered_once_with_a_new_seq_and_a_flag() {
    let (mut home, mut away) = forked();
    let lost = run(&mut home, "bob", send("m1", "lost"));
    run(&mut away, "ann", send("m2", "meanwhile"));
    let recovered = recover(&mut away, lost.clone(), 2);
    let Event::Message(message) = &recovered[0].event else { panic!("{recovered:?}") };
    assert_eq!(
        (message.seq, message.recovered, message.draft.body.text()),
        (3, true, Some("lost"))
    );
    assert_eq!((recovered[0].epoch, recovered[0].ts_ms), (Epoch(2), NOW + 9));
    assert_eq!(recover(&mut away, lost, 2), [], "the next owner's salvage deduplicates it");
    let retry = away.decide(context(NOW, 2), &actor("bob"), send("m1", "lost"), None);
    assert_eq!(
        (ack(&retry).seq, ack(&retry).duplicate),
        (3, true),
        "the sender's retry is deduplicated too"
    );
}

#[test]
fn fields_from_a_newer_node_are_preserved_in_a_stranded_message() {
    let mut fields = Vec::new();
    draft("m1", "lost").write_fields(&mut fields);
    // No attachments, and no alias.
    fields.extend([0, 0]);
    fields.extend_from_slice(b"of a newer node");
    let newer = Draft::read_fields(&fields).unwrap();
    let (mut home, mut away) = forked();
    let lost = run(&mut home, "bob", UserCommand::Send(newer.clone()));
    let recovered = recover(&mut away, lost, 2);
    assert_eq!(recovered[0].event.message().unwrap().draft, newer);
    let without = run(&mut home, "bob", send("m1", "lost"));
    assert_eq!(code(without), ErrorCode::ClientMsgIdReused);
}

#[test]
fn a_stranded_message_that_was_already_resent_is_not_recovered() {
    let (mut home, mut away) = forked();
    let lost = run(&mut home, "bob", send("m1", "hi"));
    run(&mut away, "bob", send("m1", "hi"));
    assert_eq!(recover(&mut away, lost.clone(), 2), []);
    // The dedupe entry is no longer in memory, but is still in the store.
    let loaded = Conversation::load(away.id(), rows_of(&away));
    let Decision::Commit(changes) = lost else { unreachable!() };
    assert!(loaded.needs_dedupe_lookup_to_recover(&changes[0]));
    let dedupe_entry = *away.dedupe.find(&user("bob"), &ClientMsgId::new("m1").unwrap()).unwrap();
    assert_eq!(loaded.recover(context(NOW, 2), &changes[0], Some(&dedupe_entry), 2), None);
}

#[test]
fn a_reference_that_cannot_be_translated_is_dropped() {
    let (mut home, mut away) = forked();
    let first = run(&mut home, "bob", send("m1", "lost"));
    let reply = Draft { reply_to: Some(2), thread: Some(1), ..draft("m2", "an answer") };
    let reply = run(&mut home, "ann", UserCommand::Send(reply));
    recover(&mut away, first, 2);
    let recovered = recover(&mut away, reply, 2);
    let Event::Message(message) = &recovered[0].event else { panic!("{recovered:?}") };
    assert_eq!(
        (message.draft.reply_to, message.draft.thread),
        (None, Some(1)),
        "seq 1 is from before the fork"
    );
}

#[test]
fn a_stranded_message_is_recovered_even_if_its_sender_has_left() {
    let (mut home, mut away) = forked();
    let lost = run(&mut home, "bob", send("m1", "lost"));
    run(&mut away, "ann", UserCommand::change_members(vec![], vec![user("bob")], vec![]));
    assert_eq!(recover(&mut away, lost, 2).len(), 1);
}

#[test]
fn a_stranded_membership_change_is_reapplied() {
    let (mut home, mut away) = forked();
    let remove = || UserCommand::change_members(vec![user("dan")], vec![user("bob")], vec![]);
    let lost = run(&mut home, "ann", remove());
    let recovered = recover(&mut away, lost.clone(), 2);
    assert_eq!(recovered.len(), 1);
    assert!(
        away.members().contains_key(&user("dan")) && !away.members().contains_key(&user("bob"))
    );
    assert_eq!(recover(&mut away, lost, 2), [], "the request changes nothing");
}

#[test]
fn a_group_created_in_the_lost_region_is_recovered_with_its_messages() {
    let home = group();
    let mut away = Conversation::empty(home.id());
    let created = Conversation::empty(home.id()).decide(
        context(NOW, 1),
        &actor("ann"),
        UserCommand::create_group("team", vec![user("bob")]),
        None,
    );
    let sent = run(&mut home.clone(), "bob", send("m1", "first"));
    assert_eq!(
        recover(&mut away, sent.clone(), 1),
        [],
        "a message is not recovered before its group"
    );
    assert_eq!(recover(&mut away, created.clone(), 1).len(), 1);
    assert_eq!(recover(&mut away, sent, 1).len(), 1);
    assert_eq!(recover(&mut away, created, 1), []);
    assert_eq!(away.head_seq(), 1);
}

#[test]
fn the_stranded_changes_of_the_backend_are_recovered_without_a_membership() {
    let (mut home, mut away) = forked();
    let roles = vec![(user("bob"), Role::Admin)];
    let change = UserCommand::ChangeMembers {
        add: vec![user("cid")],
        remove: vec![],
        roles,
        barred: vec![],
    };
    let stranded = [run(&mut home, "app:", send("m1", "paid")), run(&mut home, "app:", change)];
    for name in ["bob", "ann"] {
        run(&mut away, name, UserCommand::Leave { barred: vec![] });
    }
    for decision in stranded {
        assert_eq!(recover(&mut away, decision, 2).len(), 1);
    }
    assert_eq!(Vec::from_iter(away.members().keys()), [&user("cid")]);
}

#[test]
fn a_stranded_reply_and_follow_come_after_the_replies_sent_since() {
    let (mut home, mut away) = forked();
    let reply = |name| UserCommand::Send(Draft { thread: Some(1), ..draft(name, "re") });
    let replied = run(&mut home, "bob", reply("lost"));
    let followed = run(&mut home, "bob", UserCommand::Follow { root: 1 });
    run(&mut away, "ann", reply("meanwhile"));
    assert_eq!(recover(&mut away, replied, 2)[0].event.message().unwrap().reply_no, Some(2));
    let recovered = recover(&mut away, followed, 2);
    assert!(matches!(&recovered[0].event, Event::Followed(it) if (it.root, it.from_seq) == (1, 4)));
}
