//! An honest server, and the accidents of ordinary use.

use hearth_e2ee::{Notice, Outgoing, Undecryptable, WINDOW, Wait};
use serde_json::json;

use crate::client::{Client, edit, text};
use crate::encoding::Header;
use crate::machine::{Fault, Operation};
use crate::random::Random;
use crate::rogue::Rogue;
use crate::server::Kind::{Direct, Group, RegionalGroup};
use crate::server::require;
use crate::world::{DAY_MS, HOUR_MS, World};

#[test]
fn a_direct_message_waits_for_the_first_device_of_its_recipient() {
    let world = World::new();
    let mut ann = world.sign_in("ann", "phone");
    let id = world.server().create(Direct, &["ann", "bob"]);
    let wait = Wait::NoDevice { users: vec!["bob".into()] };
    assert_eq!(ann.try_send(&id, text("hello")), Ok(Some(wait)));
    let mut bob = world.sign_in("bob", "phone");
    world.pass(5_000);
    assert_eq!(ann.flush(&id), Ok(None));
    assert_eq!(bob.read(&id), ["hello"]);
}

#[test]
fn a_group_message_names_the_members_without_a_device() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    world.server().at(&id).add("bob");
    ann.send(&id, "early");
    assert_eq!(ann.acknowledged[0].unreachable, ["bob"]);
    let mut bob = world.sign_in("bob", "phone");
    assert!(bob.core.may_acknowledge(&id, 1).done());
    assert_eq!(world.server().at(&id).events("mls.unreadable").len(), 1);
    bob.idle();
    ann.send(&id, "late");
    assert_eq!(bob.read(&id), ["<not_for_device>", "late"]);
    assert_eq!(ann.unreadable_for(&id, "bob"), [(1, 1)]);
}

#[test]
fn an_offline_device_reads_on_after_1030_edits() {
    let (_, id, [mut ann, mut bot]) = World::with(Direct, ["ann", "bot"]);
    bot.send(&id, "progress");
    (1..=1_030).for_each(|number| bot.enqueue(&id, edit(1, &number.to_string())));
    bot.send(&id, "done");
    assert_eq!([ann.read(&id), bot.read(&id)], [["1030", "done"]; 2]);
}

#[test]
fn an_offline_device_loses_no_message_when_a_third_member_is_erased() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    Rogue::member(&world, &id, "eve").send(&id, "erased");
    bob.send(&id, "during");
    world.server().at(&id).remove("eve");
    bob.send(&id, "after");
    world.server().erase("eve");
    assert!(world.server().at(&id).events("mls.commit")[1]["commit"].is_null());
    assert_eq!(ann.read(&id), ["", "during", "after"]);
    bob.idle();
    assert_eq!(bob.core.search(&|text| text == "erased", 1).done(), []);
}

/// Restores a copy from before `use_keys`, and checks that the next message is in a new epoch.
fn assert_no_key_reuse(use_keys: fn(&World, &str, &mut Client)) {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ann.send(&id, "first");
    let copy = ann.copy();
    use_keys(&world, &id, &mut ann);
    ann.restore(copy);
    ann.send(&id, "restored");
    let mut epochs = ann.encrypted.iter().rev().map(|it| Header::of(&it.frame["ciphertext"]).epoch);
    assert!(epochs.next() > epochs.max());
    assert_eq!(bob.read(&id).pop().unwrap(), "restored");
}

#[test]
fn a_restored_copy_learns_from_the_log_that_its_keys_are_used() {
    assert_no_key_reuse(|_, id, ann| ann.send(id, "second"));
    assert_no_key_reuse(|_, id, ann| drop(ann.core.post(id, edit(1, "edited")).done()));
    assert_no_key_reuse(|world, id, ann| {
        ann.core.post(id, edit(1, "edited")).done();
        world.server().at(id).delete(1);
    });
    assert_no_key_reuse(|world, id, ann| {
        world.pass(7 * DAY_MS);
        ann.send(id, "after a commit");
    });
}

#[test]
fn a_restored_copy_with_another_storage_id_replaces_its_keys_whatever_the_log_shows() {
    assert_no_key_reuse(|_, id, ann| {
        ann.intercept(id, text("hidden"));
        ann.options.storage_id = "copy".into();
    });
}

#[test]
fn a_wrong_clock_does_not_stop_a_device() {
    for error_ms in [2 * HOUR_MS as i64, 400 * DAY_MS as i64] {
        let world = World::new();
        let [mut ann, mut bob] = [("ann", error_ms), ("bob", -error_ms)].map(|(user, error_ms)| {
            let client = Client::new(&world, user, "phone");
            client.machine.state().clock_error_ms = error_ms;
            client.status();
            client
        });
        let id = world.server().create(Direct, &["ann", "bob"]);
        ann.send(&id, "fast");
        bob.core.reset(&id).done();
        bob.send(&id, "slow");
        assert_eq!([ann.read(&id), bob.read(&id)], [["fast", "slow"]; 2]);
    }
}

#[test]
fn a_clock_that_is_corrected_while_the_device_runs_excludes_nobody() {
    let (world, _, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let id = world.server().create(Group, &["ann"]);
    ann.send(&id, "alone");
    ann.machine.state().clock_error_ms = -2 * HOUR_MS as i64;
    world.server().at(&id).add("bob");
    ann.send(&id, "hello");
    assert_eq!(bob.read(&id)[1], "hello");
}

#[test]
fn steady_sending_and_receiving_make_no_request_and_fill_the_window() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let requests = [&ann, &bob].map(|it| it.machine.state().requests);
    for number in 0..WINDOW {
        ann.enqueue(&id, text(&number.to_string()));
        if number % 16 == 15 {
            ann.seal(&id).unwrap();
        }
    }
    assert_eq!((ann.encrypted.len(), world.server().at(&id).messages.len()), (WINDOW, 0));
    ann.transmit(&id).unwrap();
    bob.listen(&id).unwrap();
    bob.send(&id, "answer");
    ann.listen(&id).unwrap();
    assert_eq!(bob.shown.iter().filter(|it| it.opened.problem.is_none()).count(), WINDOW);
    assert_eq!([&ann, &bob].map(|it| it.machine.state().requests), requests);
}

#[test]
fn pipelined_messages_keep_their_order_and_reach_a_member_who_was_just_added() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let mut bob = world.sign_in("bob", "phone");
    ann.enqueue(&id, text("one"));
    ann.seal(&id).unwrap();
    world.server().at(&id).add("bob");
    ann.idle();
    ann.core.prepare(&id).done();
    ann.send(&id, "two");
    assert_eq!(bob.read(&id), ["one", "two"]);
}

#[test]
fn a_failover_recovers_a_message_or_reports_its_loss_despite_a_crash() {
    let (world, id, [mut ann, mut bob]) = World::with(RegionalGroup, ["ann", "bob"]);
    let copy = world.server().at(&id).clone();
    ann.send(&id, "recovered");
    ann.core.reset(&id).done();
    ann.send(&id, "lost");
    let stranded = world.server().at(&id).fail_over(copy);
    bob.send(&id, "meanwhile");
    ann.listen(&id).unwrap();
    world.server().at(&id).salvage(stranded);
    assert_eq!(bob.read(&id), ["meanwhile", "recovered"]);
    let storage = ann.copy();
    for attempt in 0..60 {
        ann.restore(storage.clone());
        ann.machine.state().notices.clear();
        let fault =
            Fault { calls_before: attempt / 6, is_crash: true, random: Random(attempt as u64) };
        ann.machine.state().fault = Some(fault);
        _ = ann.core.catch_up(&id).attempt();
        ann.machine.state().fault = None;
        ann.restart();
        ann.core.catch_up(&id).done();
        assert!(
            ann.has_noticed(&Notice::Lost {
                conversation: id.clone(),
                client_msg_id: "lost".into()
            })
        );
    }
}

#[test]
fn a_post_that_is_retried_after_a_later_message_is_readable_once() {
    let (_, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ann.intercept(&id, text("timed out"));
    for body in ["later", "timed out", "later"] {
        ann.core.post(&id, text(body)).done();
    }
    assert_eq!(bob.read(&id), ["later", "timed out"]);
}

#[test]
fn a_large_welcome_is_found_after_its_commit_was_erased() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let mut bob = world.sign_in("bob", "phone");
    world.server().at(&id).add("bob");
    ann.send(&id, "hello");
    world.server().refusal = Some(|path, _| require(!path.contains("/commits/"), "not_found"));
    world.tamper(|path, response| {
        if path.contains("/changes") {
            let changes = response.as_mut().unwrap()["changes"].as_array_mut().unwrap();
            changes.iter_mut().for_each(|it| it["payload"]["welcome"] = json!(null));
        }
    });
    assert_eq!(bob.read(&id), ["hello"]);
}

#[test]
fn a_message_does_not_inherit_the_mark_of_a_lost_one_with_its_seq() {
    let (world, id, [mut ann, bob]) = World::with(RegionalGroup, ["ann", "bob"]);
    let copy = world.server().at(&id).clone();
    ann.send(&id, "lost");
    let report = json!({"user_id": bob.name.user, "from_seq": 1, "to_seq": 1});
    world.server().at(&id).append("mls.unreadable", report);
    ann.listen(&id).unwrap();
    assert_eq!(ann.unreadable_for(&id, "bob"), [(1, 1)]);
    world.server().at(&id).fail_over(copy);
    ann.send(&id, "readable");
    assert_eq!(ann.read(&id), ["readable"]);
    assert_eq!(ann.unreadable_for(&id, "bob"), []);
}

#[test]
fn a_lost_message_is_reported_after_many_later_ones() {
    let (world, id, [mut ann]) = World::with(RegionalGroup, ["ann"]);
    let copy = world.server().at(&id).clone();
    ann.core.reset(&id).done();
    ann.send(&id, "lost");
    let stranded = world.server().at(&id).fail_over(copy);
    ann.listen(&id).unwrap();
    (0..WINDOW).for_each(|number| ann.enqueue(&id, text(&number.to_string())));
    ann.send(&id, "last");
    world.server().at(&id).salvage(stranded);
    ann.listen(&id).unwrap();
    assert!(ann.has_noticed(&Notice::Lost { conversation: id, client_msg_id: "lost".into() }));
}

#[test]
fn a_removed_member_who_has_missed_a_commit_sees_no_forgery() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    world.pass(8 * DAY_MS);
    ann.send(&id, "after a key update");
    let frames = bob.poll(&id);
    world.server().at(&id).remove("bob");
    let last = frames.as_array().unwrap().last().unwrap();
    bob.receive(&id, std::slice::from_ref(last)).unwrap();
    assert_eq!(bob.shown[0].opened.problem, Some(Undecryptable::NotForDevice));
}

#[test]
fn a_message_stays_in_the_outbox_while_the_keys_are_contended() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let mut bob = world.sign_in("bob", "phone");
    world.server().at(&id).add("bob");
    world.server().refusal =
        Some(|path, body| require(!path.contains("/mls") || body.is_null(), "mls_stale_epoch"));
    assert_eq!(ann.try_send(&id, text("hello")).unwrap_err().code, "overloaded");
    world.server().refusal = None;
    assert_eq!(ann.flush(&id), Ok(None));
    assert_eq!(bob.read(&id), ["hello"]);
}

#[test]
fn a_late_edit_of_a_deleted_message_is_no_forgery() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ann.send(&id, "original");
    bob.listen(&id).unwrap();
    ann.core.post(&id, edit(1, "edited")).done();
    world.server().at(&id).delete(1);
    bob.listen(&id).unwrap();
    let shown = &bob.shown.last().unwrap().opened;
    assert_eq!((shown.body.as_str(), shown.problem), ("", None));
}

#[test]
fn a_reply_without_content_stays_in_its_thread() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    ann.send(&id, "root");
    for body in ["deleted", "unreadable"] {
        ann.core.post(&id, Outgoing { thread: Some(1), ..text(body) }).done();
    }
    world.server().at(&id).delete(2);
    world.server().at(&id).add("bob");
    let mut bob = world.sign_in("bob", "phone");
    assert_eq!(bob.read(&id), ["<not_for_device>", "", "<not_for_device>"]);
    assert_eq!(
        Vec::from_iter(bob.shown.iter().map(|it| it.opened.thread)),
        [None, Some(1), Some(1)]
    );
}

#[test]
fn a_former_member_forgets_the_conversation_only_if_configured_to() {
    for forget_left in [false, true] {
        let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
        ann.send(&id, "secret");
        bob.listen(&id).unwrap();
        world.server().at(&id).remove("bob");
        bob.options.forget_left = forget_left;
        bob.restart();
        bob.idle();
        let found = bob.core.search(&|text| text == "secret", 1).done();
        assert_eq!(found.is_empty(), forget_left);
    }
}

#[test]
fn a_commit_whose_devices_are_refused_is_retried_a_few_times() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    world.sign_in("bob", "phone");
    world.server().at(&id).add("bob");
    world.server().transcript.clear();
    world.server().refusal =
        Some(|_, body| require(body["commit"].is_null(), "mls_client_mismatch"));
    assert_eq!(ann.try_send(&id, text("hello")).unwrap_err().code, "mls_client_mismatch");
    assert_eq!(world.server().transcript.iter().filter(|it| it["commit"].is_string()).count(), 9);
}

#[test]
fn reports_in_any_order_mark_only_their_own_messages() {
    let (world, id, [mut ann, _]) = World::with(Group, ["ann", "bob"]);
    ["one", "two", "three"].iter().for_each(|body| ann.send(&id, body));
    for seq in [3, 1] {
        let report = json!({"user_id": "bob", "from_seq": seq, "to_seq": seq});
        world.server().at(&id).append("mls.unreadable", report);
    }
    ann.listen(&id).unwrap();
    assert_eq!(ann.unreadable_for(&id, "bob"), [(1, 1), (3, 3)]);
}

#[test]
fn a_sender_keeps_no_text_that_an_edit_has_replaced() {
    let (_, id, [mut ann, _]) = World::with(Direct, ["ann", "bob"]);
    let is_stored = |ann: &Client, text| ann.copy().values().any(|value| value.contains(text));
    ann.send(&id, "original");
    ann.core.post(&id, Outgoing { body: "regretted".into(), ..edit(1, "first") }).done();
    ann.listen(&id).unwrap();
    assert!(is_stored(&ann, "regretted"));
    ann.core.post(&id, edit(1, "second")).done();
    ann.listen(&id).unwrap();
    assert!(!is_stored(&ann, "regretted"));
}

#[test]
fn a_device_with_a_new_identity_replaces_its_leaf_although_a_failover_lost_the_proposal() {
    let (world, id, [mut ann, mut bob]) = World::with(RegionalGroup, ["ann", "bob"]);
    ann.send(&id, "old keys");
    let copy = world.server().at(&id).clone();
    ann.core.reset_identity().done();
    world.server().at(&id).fail_over(copy);
    ann.send(&id, "new keys");
    assert_eq!(bob.read(&id), ["old keys", "new keys"]);
}
