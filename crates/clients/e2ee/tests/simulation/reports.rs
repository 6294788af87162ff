//! Reports of unreadable messages, and their withdrawal.

use crate::client::edit;
use crate::machine::Operation;
use crate::server::Kind::Direct;
use crate::world::World;

#[test]
fn an_unreadable_edit_is_reported_although_a_lost_device_has_read_the_original() {
    let (world, id, [mut ann, bob]) = World::with(Direct, ["ann", "bob"]);
    let code = bob.core.back_up(None).done();
    ann.send(&id, "one");
    ann.core.post(&id, edit(1, "edited in time")).done();
    ann.send(&id, "two");
    ann.core.post(&id, edit(1, "edited again in time")).done();
    ann.send(&id, "three");
    world.server().at(&id).receipts.insert(bob.name.clone(), 3);
    ann.core.post(&id, edit(2, "edited too late")).done();
    world.server().delete_device(&bob.name);
    let mut laptop = world.sign_in("bob", "laptop");
    laptop.core.restore(&code).done();
    laptop.idle();
    ann.idle();
    assert_eq!(ann.unreadable_for(&id, "bob"), [(2, 2)]);
}

#[test]
fn a_report_is_withdrawn_when_another_device_shows_the_message() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let code = bob.core.back_up(None).done();
    ann.send(&id, "hello");
    let mut laptop = world.sign_in("bob", "laptop");
    laptop.core.restore(&code).done();
    laptop.idle();
    ann.idle();
    assert_eq!(ann.unreadable_for(&id, "bob"), [(1, 1)]);
    for _ in 0..2 {
        assert_eq!(bob.read(&id), ["hello"]);
        bob.idle();
    }
    ann.idle();
    assert_eq!(ann.unreadable_for(&id, "bob"), []);
    assert_eq!(world.server().at(&id).events("mls.unreadable").len(), 2);
}

#[test]
fn a_report_is_withdrawn_if_another_device_is_already_showing_the_message() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let code = bob.core.back_up(None).done();
    ann.send(&id, "hello");
    assert_eq!(bob.read(&id), ["hello"]);
    let mut laptop = world.sign_in("bob", "laptop");
    laptop.core.restore(&code).done();
    for client in [&mut laptop, &mut bob, &mut ann] {
        client.idle();
    }
    assert_eq!(ann.unreadable_for(&id, "bob"), []);
}

#[test]
fn a_report_is_withdrawn_when_a_confirmation_reveals_the_message() {
    let (_, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    assert!(bob.verify(&id, &ann));
    ann.core.reset_identity().done();
    ann.send(&id, "new keys");
    assert_eq!(bob.read(&id), ["<unconfirmed>"]);
    bob.idle();
    ann.idle();
    assert_eq!(ann.unreadable_for(&id, "bob"), [(1, 1)]);
    assert!(bob.core.confirm("ann", None).done());
    assert_eq!(bob.read(&id), ["new keys"]);
    bob.idle();
    ann.idle();
    assert_eq!(ann.unreadable_for(&id, "bob"), []);
}

#[test]
fn an_unapproved_device_does_not_claim_that_every_message_is_readable() {
    let (world, id, [mut ann, _]) = World::with(Direct, ["ann", "bob"]);
    ann.send(&id, "hello");
    let laptop = world.sign_in("ann", "laptop");
    laptop.core.catch_up(&id).done();
    assert_eq!(laptop.core.unreadable(&id).attempt().unwrap_err().code, "forbidden");
}
