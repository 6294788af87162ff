//! Attacks that succeed. The threat model lists them, and must change if one of these tests fails.

use hearth_e2ee::{Notice, Trust};
use serde_json::json;

use crate::client::{edit, text};
use crate::encoding::{Header, Name};
use crate::machine::Operation;
use crate::rogue::Rogue;
use crate::server::Kind::{Direct, Group, RegionalGroup};
use crate::world::World;

#[test]
fn only_the_safety_number_reveals_an_impostor_at_first_contact() {
    let world = World::new();
    let [mut ann, bob] = ["ann", "bob"].map(|user| world.sign_in(user, "phone"));
    let [id, hidden] = [(); 2].map(|()| world.server().create(Direct, &["ann", "bob"]));
    bob.core.prepare(&hidden).done();
    let mut impostor = Rogue::new(&world, "bob", "phone");
    impostor.list_identity();
    impostor.publish();
    ann.send(&id, "secret");
    assert_eq!(impostor.read(), ["secret"]);
    assert!(ann.warnings().is_empty());
    assert!(!ann.verify(&hidden, &bob));
}

#[test]
fn an_impostor_of_an_unverified_contact_reads_on_after_the_warning() {
    let (world, id, [mut ann, _]) = World::with(Direct, ["ann", "bob"]);
    let mut impostor = Rogue::new(&world, "bob", "phone");
    impostor.list_identity();
    impostor.join(&id).unwrap();
    ann.send(&id, "secret");
    assert_eq!([impostor.read(), ann.warnings()], [["secret"], ["changed bob"]]);
}

#[test]
fn the_server_can_add_a_visible_member_to_a_group() {
    let (world, id, [mut ann, _]) = World::with(Group, ["ann", "bob"]);
    let mut eve = Rogue::member(&world, &id, "eve");
    ann.send(&id, "secret");
    assert_eq!(eve.read(), ["secret"]);
    assert_eq!(ann.participant(&id, "eve").devices, ["phone"]);
    assert!(
        ann.has_noticed(&Notice::RecipientsChanged { conversation: id, added: vec!["eve".into()] })
    );
}

#[test]
fn the_server_can_hide_a_removal_and_the_member_then_stays_visible() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let mut eve = Rogue::member(&world, &id, "eve");
    ann.idle();
    world.server().at(&id).remove("eve");
    world.server().is_lax = true;
    ann.send(&id, "secret");
    assert_eq!(eve.read(), ["secret"]);
    assert_eq!(ann.participant(&id, "eve").devices, ["phone"]);
}

#[test]
fn the_server_can_drop_and_delete_messages_and_withhold_edits() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ann.send(&id, "original");
    ann.intercept(&id, text("dropped"));
    ann.intercept(&id, edit(1, "withheld"));
    ann.send(&id, "last");
    assert_eq!(bob.read(&id), ["original", "last"]);
    world.server().at(&id).delete(2);
    assert_eq!(bob.read(&id), ["original", ""]);
    assert!(bob.warnings().is_empty());
}

#[test]
fn the_server_can_delay_a_message_past_those_of_other_devices_or_a_restart() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let delayed = ann.intercept(&id, text("first"));
    bob.send(&id, "second");
    ann.restart();
    ann.send(&id, "third");
    world.server().at(&id).append_message(&ann.name, &delayed);
    assert_eq!(bob.read(&id), ["second", "third", "first"]);
}

#[test]
fn only_region_durability_lets_the_server_reorder_a_message_as_recovered() {
    for (kind, expected) in [(RegionalGroup, "first"), (Group, "<not_authentic>")] {
        let (world, id, [mut ann, mut bob]) = World::with(kind, ["ann", "bob"]);
        let mut delayed = ann.intercept(&id, text("first"));
        ann.send(&id, "second");
        delayed["recovered"] = json!(true);
        world.server().at(&id).append_message(&ann.name, &delayed);
        assert_eq!(bob.read(&id), ["second", expected]);
        assert_eq!(bob.shown[1].opened.recovered, kind == RegionalGroup);
    }
}

#[test]
fn a_deleted_device_keeps_the_identity_key_until_the_user_starts_a_new_identity() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    assert!(bob.verify(&id, &ann));
    let laptop = world.approved_by(&ann, "laptop");
    world.server().delete_device(&laptop.name);
    let mut thief = Rogue::thief(&world, Name::new("ann", "tablet"), &laptop.copy());
    thief.join(&id).unwrap();
    bob.send(&id, "exposed");
    assert_eq!(bob.participant(&id, "ann").trust, Trust::Verified);
    ann.core.reset_identity().done();
    ann.idle();
    bob.idle();
    assert!(bob.verify(&id, &ann));
    thief.intrude(&id);
    bob.listen(&id).unwrap();
    bob.send(&id, "safe");
    assert_eq!(thief.read(), ["exposed"]);
}

#[test]
fn a_copy_with_the_same_storage_id_reuses_a_key_whose_message_the_server_hides() {
    let (_, id, [mut ann, _]) = World::with(Direct, ["ann", "bob"]);
    let copy = ann.copy();
    let epochs = ["hidden", "restored"].map(|body| {
        ann.restore(copy.clone());
        Header::of(&ann.intercept(&id, text(body))["ciphertext"]).epoch
    });
    assert_eq!(epochs, [1, 1]);
}
