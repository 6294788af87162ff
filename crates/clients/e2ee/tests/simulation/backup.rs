//! The continuous backup, and the trust that must not depend on it.

use hearth_e2ee::{ARCHIVE_NAME, Outgoing, Status, Trust, Wait};

use crate::client::{Client, edit, text};
use crate::machine::{Fault, Machine, Operation};
use crate::random::Random;
use crate::server::Conversation;
use crate::server::Kind::{Direct, Group};
use crate::world::{HOUR_MS, World};

fn archive_group(world: &World) -> String {
    let server = world.server();
    server.conversations.iter().find(|(_, it)| it.name == ARCHIVE_NAME).unwrap().0.clone()
}

/// Returns the `seq`s of the messages that carry parts.
fn parts(world: &World) -> Vec<u64> {
    let id = archive_group(world);
    let messages = world.server().at(&id).messages.clone();
    (1..).zip(messages).filter(|(_, it)| it["deleted"] != true).map(|(seq, _)| seq).collect()
}

fn delete_part(world: &World, seq: u64) {
    let id = archive_group(world);
    world.server().at(&id).delete(seq);
}

/// Stops a machine at its first request after a part has been posted.
fn crash_after_part(machine: Machine, seq: u64) {
    let watched = machine.clone();
    let check = move || {
        if parts(&watched.world).contains(&seq) {
            watched.state().has_crashed = true;
        } else {
            crash_after_part(watched, seq);
        }
    };
    machine.state().race = Some((0, Box::new(check)));
}

/// Replaces the conversations with an earlier copy, as a restore of the server does.
fn restore_server(world: &World, copy: impl IntoIterator<Item = (String, Conversation)>) {
    for (id, earlier) in copy {
        world.server().at(&id).fail_over(earlier);
        world.server().at(&id).group.needs_reset = true;
    }
}

/// Returns a new device of Ann, and the outcome of its restore.
fn restored(world: &World, device: &str, code: &str) -> (Client, Result<usize, String>) {
    let client = world.sign_in("ann", device);
    let outcome = client.core.restore(code).attempt().map_err(|error| error.code.clone());
    (client, outcome)
}

#[test]
fn a_recovery_code_restores_later_messages_edits_and_verifications() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let code = ann.core.back_up(None).done();
    for body in ["one", "two", "three"] {
        bob.send(&id, body);
        ann.idle();
    }
    bob.core.post(&id, edit(1, "first")).done();
    world.server().at(&id).delete(2);
    assert!(ann.verify(&id, &bob));
    ann.idle();
    assert!(world.server().live_files().all(|file| !file.contains("two")));
    let (mut laptop, outcome) = restored(&world, "laptop", &code);
    assert_eq!(outcome, Ok(2));
    assert_eq!(laptop.read(&id), ["first", "", "three"]);
    assert_eq!(laptop.participant(&id, "bob").trust, Trust::Verified);
}

#[test]
fn the_text_before_an_edit_leaves_a_part_that_is_too_large_to_be_merged() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let message = Outgoing { client_msg_id: "m".into(), ..text("regretted") };
    assert_eq!(ann.try_send(&id, message), Ok(None));
    (0..100).for_each(|n| ann.send(&id, &n.to_string()));
    let code = ann.core.back_up(None).done();
    assert!(world.server().live_files().any(|file| file.contains("regretted")));
    world.pass(HOUR_MS);
    ann.core.post(&id, edit(1, "first")).done();
    ann.idle();
    assert!(world.server().live_files().all(|file| !file.contains("regretted")));
    assert_eq!(restored(&world, "laptop", &code).1, Ok(101));
}

#[test]
fn an_edit_from_the_backup_reaches_a_device_that_can_no_longer_read_the_log() {
    let (world, id, [mut bob, mut ann]) = World::with(Group, ["bob", "ann"]);
    bob.send(&id, "one");
    ann.idle();
    let code = ann.core.back_up(None).done();
    let (mut laptop, outcome) = restored(&world, "laptop", &code);
    assert_eq!(outcome, Ok(1));
    bob.core.post(&id, edit(1, "first")).done();
    ann.idle();
    world.server().conversations.remove(&id);
    laptop.idle();
    assert_eq!(laptop.core.search(&|text| text == "first", 1).done().len(), 1);
}

#[test]
fn two_devices_upload_each_change_about_once_and_keep_few_parts() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let code = ann.core.back_up(None).done();
    let mut laptop = world.approved_by(&ann, "laptop");
    for round in 0..20 {
        (0..32).for_each(|n| bob.enqueue(&id, text(&format!("{round}/{n}"))));
        assert_eq!(bob.flush(&id), Ok(None));
        world.pass(HOUR_MS);
        ann.idle();
        laptop.idle();
    }
    let uploaded: usize = world.server().files.values().map(|(_, file)| file.len()).sum();
    let stored: usize = world.server().live_files().map(String::len).sum();
    assert!(uploaded < 6 * stored, "{uploaded} bytes were uploaded for {stored}");
    assert!(world.server().files.len() <= 24 && parts(&world).len() <= 4);
    assert_eq!(restored(&world, "tablet", &code).1, Ok(640));
}

#[test]
fn a_restore_reports_any_deleted_part_until_a_device_has_uploaded_it_again() {
    for part in 0..2 {
        let (world, id, [mut ann]) = World::with(Group, ["ann"]);
        (0..100).for_each(|n| ann.send(&id, &n.to_string()));
        let code = ann.core.back_up(None).done();
        ann.send(&id, "last");
        ann.idle();
        delete_part(&world, parts(&world)[part]);
        // The first restored device writes a consistent backup of what remains.
        for device in ["laptop", "tablet"] {
            let (mut client, outcome) = restored(&world, device, &code);
            assert_eq!(
                (outcome, client.status()),
                (Err("backup_incomplete".into()), Status::Approved)
            );
            client.idle();
        }
        ann.idle();
        assert_eq!(restored(&world, "watch", &code).1, Ok(101));
    }
}

#[test]
fn a_device_has_no_backup_from_the_deletion_until_the_repair() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    ann.send(&id, "secret");
    let code = ann.core.back_up(None).done();
    ann.idle();
    let archive = archive_group(&world);
    world.server().at(&archive).remove("ann");
    ann.core.run(&hearth_e2ee::Job::Import).done();
    assert!(!ann.core.account().done().has_backup);
    ann.idle();
    assert!(ann.core.account().done().has_backup);
    assert_eq!(restored(&world, "laptop", &code).1, Ok(1));
}

#[test]
fn a_device_cannot_vouch_for_what_others_had_added_to_a_group_that_is_gone() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let code = ann.core.back_up(None).done();
    let mut laptop = world.approved_by(&ann, "laptop");
    laptop.idle();
    ann.send(&id, "only on the phone");
    ann.idle();
    let archive = archive_group(&world);
    world.server().at(&archive).remove("ann");
    laptop.restart();
    laptop.idle();
    assert!(!laptop.core.account().done().has_backup);
    assert_eq!(restored(&world, "tablet", &code).1, Err("backup_incomplete".into()));
    let code = laptop.core.back_up(None).done();
    assert!(laptop.core.account().done().has_backup && restored(&world, "watch", &code).1.is_ok());
}

#[test]
fn a_part_that_could_not_be_downloaded_once_is_restored_later() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    ann.send(&id, "secret");
    let code = ann.core.back_up(None).done();
    let files = world.server().files.clone();
    world.server().files.values_mut().for_each(|(key, _)| key.0.clear());
    restored(&world, "laptop", &code).0.idle();
    world.server().files.extend(files);
    assert_eq!(restored(&world, "tablet", &code).0.read(&id), ["secret"]);
}

#[test]
fn a_backup_is_incomplete_until_its_last_part_is_written() {
    let (world, _, [mut ann]) = World::with(Group, ["ann"]);
    let code = ann.core.back_up(None).done();
    for _ in 0..70 {
        let id = world.server().create(Group, &["ann"]);
        ann.send(&id, "hello");
        ann.read(&id);
    }
    crash_after_part(ann.machine.clone(), 2);
    assert_eq!(ann.core.sync_backup().error_code(), "interrupted");
    assert_eq!(restored(&world, "laptop", &code).1, Err("backup_incomplete".into()));
}

#[test]
fn a_new_device_reads_what_is_sent_between_its_approval_and_its_join() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let mut laptop = world.sign_in("ann", "laptop");
    ann.core.approve(&laptop.approval_code()).done();
    bob.send(&id, "meanwhile");
    laptop.idle();
    ann.idle();
    laptop.idle();
    assert_eq!(laptop.read(&id), ["meanwhile"]);
}

#[test]
fn a_connected_device_joins_at_once_when_it_is_approved() {
    let (world, id, [ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let mut laptop = world.sign_in("ann", "laptop");
    laptop.work();
    ann.core.approve(&laptop.approval_code()).done();
    laptop.listen(&archive_group(&world)).unwrap();
    assert_eq!(laptop.work(), []);
    bob.send(&id, "at once");
    assert_eq!(laptop.read(&id), ["at once"]);
}

#[test]
fn a_new_device_recognizes_an_impostor_although_the_backup_is_withheld() {
    for uses_code in [false, true] {
        let (world, id, [mut ann, bob]) = World::with(Direct, ["ann", "bob"]);
        let code = ann.core.back_up(None).done();
        assert!(ann.verify(&id, &bob));
        ann.idle();
        let impostor = world.sign_in("bob", "impostor");
        let mut laptop = world.sign_in("ann", "laptop");
        if !uses_code {
            ann.core.approve(&laptop.approval_code()).done();
        }
        world.server().files.clear();
        impostor.core.reset_identity().done();
        if uses_code {
            assert_eq!(laptop.core.restore(&code).error_code(), "backup_incomplete");
        }
        laptop.idle();
        let wait = Wait::Confirmation { users: vec!["bob".into()] };
        assert_eq!(laptop.try_send(&id, text("secret")), Ok(Some(wait)));
    }
}

#[test]
fn the_last_decision_about_a_contact_reaches_every_device() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let mut laptop = world.approved_by(&ann, "laptop");
    assert!(laptop.verify(&id, &bob));
    laptop.idle();
    ann.idle();
    assert_eq!(ann.participant(&id, "bob").trust, Trust::Verified);
    bob.core.reset_identity().done();
    bob.send(&id, "new keys");
    assert_eq!([ann.read(&id), laptop.read(&id)], [["<unconfirmed>"]; 2]);
    assert!(ann.core.confirm("bob", None).done());
    for _ in 0..2 {
        for client in [&mut laptop, &mut ann] {
            client.idle();
        }
    }
    assert_eq!([ann.read(&id), laptop.read(&id)], [["new keys"]; 2]);
    assert_eq!(ann.participant(&id, "bob").trust, Trust::Unverified);
}

#[test]
fn a_replayed_recovery_code_is_replaced_by_the_newest() {
    let (world, _, [mut ann]) = World::with(Group, ["ann"]);
    let leaked = ann.core.back_up(None).done();
    let earlier = world.server().directory.user("ann").recovery.clone();
    let code = ann.core.back_up(None).done();
    world.server().directory.user("ann").recovery = earlier;
    ann.restart();
    ann.idle();
    assert_eq!(restored(&world, "thief", &leaked).1, Err("not_found".into()));
    assert_eq!(restored(&world, "laptop", &code).1, Ok(0));
}

#[test]
fn the_code_of_a_former_identity_restores_only_the_history() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let code = ann.core.back_up(None).done();
    ann.send(&id, "secret");
    ann.idle();
    ann.core.reset_identity().done();
    ann.idle();
    let (mut laptop, outcome) = restored(&world, "laptop", &code);
    assert_eq!((outcome, laptop.status()), (Ok(1), Status::Unapproved));
    assert_eq!(laptop.read(&id), ["secret"]);
    ann.core.back_up(None).done();
    assert_eq!(parts(&world).len(), 1);
}

#[test]
fn an_offline_member_reads_on_after_a_restore_has_lost_her_epoch() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ann.send(&id, "kept");
    let copy = world.server().conversations.clone();
    world.pass(8 * 24 * HOUR_MS);
    bob.send(&id, "lost with its commit");
    restore_server(&world, copy);
    ann.send(&id, "while she is away");
    bob.restart();
    bob.idle();
    assert_eq!(bob.read(&id), ["kept", "while she is away"]);
}

#[test]
fn a_failed_request_does_not_skip_the_reset_that_an_offline_member_needs() {
    for requests_before in 0..12 {
        let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
        let copy = world.server().conversations.clone();
        world.pass(8 * 24 * HOUR_MS);
        bob.send(&id, "lost with its commit");
        restore_server(&world, copy);
        // With this seed, the failed request has no effect.
        let fault = Fault { calls_before: 0, is_crash: false, random: Random(2) };
        let machine = ann.machine.clone();
        let fail = move || machine.state().fault = Some(fault);
        ann.machine.state().race = Some((requests_before, Box::new(fail)));
        _ = ann.core.prepare(&id).attempt();
        ann.machine.state().race = None;
        ann.send(&id, "while she is away");
        bob.restart();
        bob.idle();
        assert_eq!(bob.read(&id), ["while she is away"], "{requests_before}");
    }
}

#[test]
fn a_message_that_the_server_has_lost_does_not_take_the_place_of_a_later_one() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    bob.send(&id, "kept");
    let copy = world.server().conversations.clone();
    bob.send(&id, "lost");
    let code = ann.core.back_up(None).done();
    restore_server(&world, copy);
    bob.send(&id, "later");
    let (mut laptop, outcome) = restored(&world, "laptop", &code);
    assert_eq!(outcome, Ok(1));
    ann.idle();
    laptop.idle();
    assert_eq!(laptop.read(&id), ["kept", "later"]);
}

#[test]
fn a_connection_costs_no_request_for_a_quiet_conversation() {
    let (world, first, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    for _ in 0..10 {
        let id = world.server().create(Group, &["ann", "bob"]);
        bob.send(&id, "hello");
    }
    ann.idle();
    bob.send(&first, "news");
    ann.restart();
    ann.machine.state().requests = 0;
    assert_eq!(ann.work(), []);
    assert_eq!(ann.machine.state().requests, 4, "identity, key packages, inbox, and the news");
    assert_eq!(ann.core.search(&|text| text == "news", 1).done().len(), 1);
}

#[test]
fn nothing_is_sent_to_a_member_or_device_whose_removal_the_server_has_only_acknowledged() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let mut laptop = world.approved_by(&ann, "laptop");
    ann.idle();
    ann.core.on_device_deleted("laptop").done();
    ann.send(&id, "not for the laptop");
    assert_eq!(laptop.read(&id), ["<not_for_device>"]);
    ann.core.on_removed(&id, &["bob".into()]).done();
    assert_eq!(ann.try_send(&id, text("not for Bob")).unwrap_err().code, "forbidden");
    world.server().at(&id).remove("bob");
    world.server().at(&id).add("bob");
    ann.idle();
    ann.send(&id, "welcome back");
    assert_eq!(bob.read(&id), ["not for the laptop", "welcome back"]);
}

#[test]
fn a_deletion_that_a_removed_member_has_skipped_takes_effect_when_they_return() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    ann.send(&id, "regretted");
    bob.listen(&id).unwrap();
    let page = world.server().at(&id).history(0, 1);
    world.server().at(&id).delete(1);
    ann.send(&id, "later");
    let frames = bob.poll(&id);
    world.server().at(&id).remove("bob");
    bob.receive(&id, std::slice::from_ref(frames.as_array().unwrap().last().unwrap())).unwrap();
    world.server().at(&id).add("bob");
    bob.idle();
    // Otherwise his other devices would remove it from the backup, and this one upload it again.
    assert_ne!(bob.open(&id, &page).unwrap()[0].opened.body, "regretted");
}
