//! A server that changes, moves and repeats what it was given.

use hearth_e2ee::{Outgoing, Undecryptable};
use serde_json::{Value, json};

use crate::client::{Client, edit, text};
use crate::encoding::{Field, Header};
use crate::machine::Operation;
use crate::rogue::Rogue;
use crate::server::Kind::{Direct, Group};
use crate::world::World;

const FORGED: &str = "<not_authentic>";

fn deliver(world: &World, id: &str, sender: &Client, frames: &[&Value]) {
    for frame in frames {
        world.server().at(id).append_message(&sender.name, frame);
    }
}

/// Pretends that the group was reset and that this Welcome is for the new one.
fn repeat_welcome(world: &World, id: &str, welcome: &Value) {
    let mut server = world.server();
    server.at(id).reset();
    server.at(id).append_mls("mls.welcome", welcome.clone());
}

#[test]
fn nothing_is_sent_to_a_conversation_that_was_created_without_encryption() {
    let (world, _, [mut ann]) = World::with(Group, ["ann"]);
    let (plain, requests) =
        ("cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6", world.server().transcript.len());
    assert_eq!(ann.try_send(plain, text("secret")).unwrap_err().code, "bad_request");
    assert_eq!(world.server().transcript.len(), requests);
}

#[test]
fn plain_text_in_an_encrypted_conversation_is_rejected() {
    let (world, id, [ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    deliver(&world, &id, &ann, &[&json!({"client_msg_id": "plain"})]);
    world.server().at(&id).messages[0]["body"] = json!("forged");
    assert_eq!(bob.read(&id), [FORGED]);
}

#[test]
fn two_messages_of_a_device_cannot_be_swapped() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let [first, second] = ["first", "second"].map(|it| ann.intercept(&id, text(it)));
    deliver(&world, &id, &ann, &[&second, &first]);
    assert_eq!([ann.read(&id), bob.read(&id)], [["second", FORGED]; 2]);
}

#[test]
fn two_messages_cannot_be_swapped_together_with_their_groups() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let before = world.server().at(&id).clone();
    let groups = ["first", "second"].map(|body| {
        ann.core.reset(&id).done();
        let frame = ann.intercept(&id, text(body));
        (world.server().at(&id).events("mls.welcome").pop().unwrap(), frame)
    });
    *world.server().at(&id) = before;
    for (welcome, frame) in groups.iter().rev() {
        repeat_welcome(&world, &id, welcome);
        deliver(&world, &id, &ann, &[frame]);
    }
    assert_eq!(bob.read(&id), ["second", FORGED]);
}

#[test]
fn a_history_page_cannot_swap_messages() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ["yes", "no"].iter().for_each(|body| ann.send(&id, body));
    let mut page = world.server().at(&id).history(0, 2);
    page["messages"][0]["seq"] = json!(2);
    page["messages"][1]["seq"] = json!(1);
    let problems = bob.open(&id, &page).unwrap().iter().map(|it| it.opened.problem);
    assert_eq!(Vec::from_iter(problems), [Some(Undecryptable::NotAuthentic); 2]);
}

#[test]
fn an_answer_cannot_take_the_place_of_its_question() {
    let (world, id, [mut ann, mut bob, mut cy]) = World::with(Group, ["ann", "bob", "cy"]);
    let before = world.server().at(&id).clone();
    ann.send(&id, "question");
    bob.listen(&id).unwrap();
    let answer = bob.intercept(&id, text("answer"));
    *world.server().at(&id) = before;
    deliver(&world, &id, &bob, &[&answer]);
    assert_eq!(cy.read(&id), [FORGED]);
}

#[test]
fn a_replayed_message_is_not_shown_again() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let frame = ann.intercept(&id, text("pay"));
    deliver(&world, &id, &ann, &[&frame, &frame]);
    assert_eq!([ann.read(&id), bob.read(&id)], [["pay", "<damaged>"]; 2]);
}

#[test]
fn a_false_rejection_does_not_duplicate_a_message() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let first = ann.intercept(&id, text("pay"));
    assert!(ann.core.rejected(&id, &["pay".into()], "mls_stale_epoch").done());
    let second = ann.intercept(&id, text("pay"));
    deliver(&world, &id, &ann, &[&first, &second]);
    assert_eq!(bob.read(&id), ["pay", FORGED]);
}

#[test]
fn a_false_rejection_does_not_duplicate_a_message_of_the_backup() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let first = ann.intercept(&id, text("pay"));
    deliver(&world, &id, &ann, &[&first]);
    bob.idle();
    let mut laptop = world.approved_by(&bob, "laptop");
    bob.idle();
    laptop.idle();
    assert!(ann.core.rejected(&id, &["pay".into()], "mls_stale_epoch").done());
    let second = ann.intercept(&id, text("pay"));
    deliver(&world, &id, &ann, &[&second]);
    assert_eq!(laptop.read(&id), ["pay", FORGED]);
}

#[test]
fn a_false_rejection_does_not_swap_two_messages() {
    // With no final rejection, the first was rate limited and the second was accepted.
    for rejections in 0..=2 {
        let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
        let bodies = ["first", "second"].map(String::from);
        ann.enqueue(&id, text("first"));
        let old_second = ann.intercept(&id, text("second"));
        assert!(ann.core.rejected(&id, &bodies[..rejections], "mls_stale_epoch").done());
        let shown_early = Vec::from_iter((rejections == 0).then_some(&old_second));
        deliver(&world, &id, &ann, &shown_early);
        let new_first = ann.intercept(&id, text("first"));
        deliver(&world, &id, &ann, &[&old_second, &new_first][shown_early.len()..]);
        assert_eq!(bob.read(&id), ["second", FORGED], "{rejections} rejections");
    }
}

#[test]
fn a_message_cannot_be_moved_to_another_conversation_together_with_its_group() {
    let (world, other, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let id = world.server().create(Group, &["ann", "bob"]);
    let frame = ann.intercept(&id, text("yes"));
    let welcome = world.server().at(&id).events("mls.welcome").remove(0);
    repeat_welcome(&world, &other, &welcome);
    deliver(&world, &other, &ann, &[&frame]);
    assert_eq!(bob.read(&other), [FORGED]);
}

#[test]
fn the_server_cannot_change_add_or_strip_a_reply_or_a_thread() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ["tea?", "resign?"].iter().for_each(|body| bob.send(&id, body));
    for field in ["reply_to", "thread"] {
        for (sent, claimed) in [(Some(1), Some(2)), (None, Some(2)), (Some(1), None)] {
            let body = format!("{field} {sent:?} {claimed:?}");
            let mut frame =
                ann.intercept(&id, Outgoing { reply_to: sent, thread: sent, ..text(&body) });
            frame[field] = json!(claimed);
            deliver(&world, &id, &ann, &[&frame]);
            bob.listen(&id).unwrap();
            let opened = bob.shown.pop().unwrap().opened;
            match claimed {
                Some(_) => assert_eq!(opened.problem, Some(Undecryptable::NotAuthentic)),
                None => assert_eq!([opened.reply_to, opened.thread], [sent; 2]),
            }
        }
    }
}

#[test]
fn a_reply_is_rejected_if_its_sender_saw_another_message_at_that_position() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let before = world.server().at(&id).clone();
    let [tea, resign] = ["tea?", "resign?"].map(|it| bob.intercept(&id, text(it)));
    deliver(&world, &id, &bob, &[&tea]);
    let reply = ann.intercept(&id, Outgoing { reply_to: Some(1), ..text("yes") });
    *world.server().at(&id) = before;
    deliver(&world, &id, &bob, &[&resign]);
    deliver(&world, &id, &ann, &[&reply]);
    assert_eq!(bob.read(&id), ["resign?", FORGED]);
}

#[test]
fn an_edit_cannot_be_rolled_back() {
    for fakes_deletion in [false, true] {
        let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
        ann.send(&id, "original");
        let original = world.server().at(&id).history(0, 1);
        let [older, newer] = ["older", "newer"].map(|it| ann.intercept(&id, edit(1, it)));
        world.server().at(&id).edit(&ann.name, 1, &newer).unwrap();
        assert_eq!(bob.read(&id), ["newer"]);
        assert_eq!(bob.open(&id, &original).unwrap()[0].opened.body, "newer");
        if fakes_deletion {
            world.server().at(&id).append("message.deleted", json!({"seq": 1}));
        }
        world.server().at(&id).edit(&ann.name, 1, &older).unwrap();
        assert_eq!(bob.read(&id), [FORGED]);
    }
}

#[test]
fn an_edit_applies_only_to_its_own_message() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ["one", "two"].iter().for_each(|body| ann.send(&id, body));
    let [moved, as_new] = ["moved", "as new"].map(|it| ann.intercept(&id, edit(1, it)));
    world.server().at(&id).edit(&ann.name, 2, &moved).unwrap();
    deliver(&world, &id, &ann, &[&as_new]);
    assert_eq!(bob.read(&id), ["one", FORGED, FORGED]);
}

#[test]
fn a_live_edit_cannot_be_moved_to_another_message() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ["one", "two"].iter().for_each(|body| ann.send(&id, body));
    bob.read(&id);
    let moved = ann.intercept(&id, edit(1, "moved"));
    world.server().at(&id).edit(&ann.name, 2, &moved).unwrap();
    assert_eq!(bob.read(&id), ["one", FORGED]);
}

#[test]
fn a_member_and_the_server_cannot_write_or_edit_as_another_member() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let mut eve = Rogue::member(&world, &id, "eve");
    ann.send(&id, "genuine");
    let mut content = eve.compose(&id, "forged");
    deliver(&world, &id, &ann, &[&eve.encrypt(&id, &content).unwrap()]);
    content["edit_of"] = json!(1);
    content["client_msg_id"] = json!("genuine");
    let frame = eve.encrypt(&id, &content).unwrap();
    world.server().at(&id).edit(&ann.name, 1, &frame).unwrap();
    assert_eq!(bob.read(&id), [FORGED; 2]);
}

#[test]
fn a_replayed_welcome_does_not_bring_back_used_keys() {
    for is_last_resort in [false, true] {
        let (world, _, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
        world.server().directory.device(&bob.name).packages.retain(|_| !is_last_resort);
        let id = world.server().create(Group, &["ann", "bob"]);
        ann.send(&id, "pay");
        let first = bob.intercept(&id, text("first"));
        let welcome = world.server().at(&id).events("mls.welcome").remove(0);
        repeat_welcome(&world, &id, &welcome);
        deliver(&world, &id, &ann, &[&ann.encrypted[0].frame]);
        assert_eq!(bob.read(&id), ["pay", "<not_for_device>"]);
        let frames = [first, bob.intercept(&id, text("second"))];
        let [first, second] = frames.map(|it| Header::of(&it["ciphertext"]).group_id);
        assert_ne!(first, second);
    }
}

#[test]
fn a_list_without_an_end_fails_the_operation() {
    let (world, id, [ann]) = World::with(Group, ["ann"]);
    let mut cursor = 0;
    world.tamper(move |_, response| {
        cursor += 1;
        let page = response.as_mut().unwrap();
        if !page["members"].list().is_empty() || !page["conversations"].list().is_empty() {
            page["members_next"] = json!(cursor.to_string());
            page["next"] = json!(cursor.to_string());
        }
    });
    assert_eq!(ann.core.prepare(&id).error_code(), "internal");
    assert_eq!(ann.core.run(&hearth_e2ee::Job::Inbox).error_code(), "internal");
}
