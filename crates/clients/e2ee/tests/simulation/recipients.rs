//! The recipients of a message: checks of leaves, pinned identities, removals and key updates.

use hearth_e2ee::{Trust, Wait};

use crate::client::text;
use crate::machine::Operation;
use crate::rogue::Rogue;
use crate::server::Kind::{Direct, Group, RegionalGroup};
use crate::server::require;
use crate::world::{DAY_MS, World};

#[test]
fn a_third_user_in_a_direct_conversation_neither_reads_nor_writes() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    world.server().is_lax = true;
    let mut eve = Rogue::member(&world, &id, "eve");
    eve.publish();
    eve.send(&id, "forged");
    ann.listen(&id).unwrap();
    ann.send(&id, "secret");
    assert!(eve.read().is_empty());
    assert_eq!(ann.warnings(), ["intruder eve"]);
    assert_eq!(bob.read(&id), ["<not_authentic>", "secret"]);
}

#[test]
fn another_conversation_cannot_pass_for_the_direct_one() {
    for kind in [Direct, Group] {
        let (_, id, [mut ann, _]) = World::with(kind, ["ann", "eve"]);
        assert_eq!(ann.core.bind_direct(&id, "bob").error_code(), "forbidden");
        assert_eq!(ann.try_send(&id, text("secret")).unwrap_err().code, "forbidden");
    }
}

fn assert_leaf_is_rejected(user: &str) {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let mut rogue = Rogue::new(&world, user, "rogue");
    rogue.intrude(&id);
    rogue.send(&id, "forged");
    ann.listen(&id).unwrap();
    assert_eq!(ann.participant(&id, user).rejected, ["rogue"]);
    ann.send(&id, "secret");
    assert!(rogue.read().is_empty());
    assert_eq!(ann.warnings(), [format!("intruder {user}")]);
    assert_eq!([ann.read(&id), bob.read(&id)], [["<not_authentic>", "secret"]; 2]);
}

#[test]
fn the_leaf_of_a_non_member_neither_reads_nor_writes() {
    assert_leaf_is_rejected("eve");
}

#[test]
fn an_unapproved_leaf_of_a_member_neither_reads_nor_writes() {
    assert_leaf_is_rejected("bob");
    assert_leaf_is_rejected("ann");
}

#[test]
fn nothing_is_encrypted_while_the_server_refuses_to_remove_an_intruder() {
    let (world, id, [mut ann, _]) = World::with(Group, ["ann", "bob"]);
    let mut eve = Rogue::new(&world, "eve", "phone");
    eve.list_identity();
    eve.intrude(&id);
    world.server().is_lax = false;
    ann.listen(&id).unwrap();
    assert_eq!(ann.try_send(&id, text("secret")).unwrap_err().code, "forbidden");
    assert!(ann.encrypted.is_empty());
}

#[test]
fn another_identity_in_a_new_conversation_gives_a_warning_in_both() {
    let (world, old, [ann, _]) = World::with(Direct, ["ann", "bob"]);
    let number = ann.participant(&old, "bob").safety_number;
    let mut impostor = Rogue::new(&world, "bob", "phone");
    impostor.list_identity();
    impostor.publish();
    let new = world.server().create(Group, &["ann", "bob"]);
    ann.core.prepare(&new).done();
    assert_eq!(ann.warnings(), ["changed bob"]);
    for shown in [ann.participant(&old, "bob"), ann.participant(&new, "bob")] {
        assert_eq!(shown.trust, Trust::Changed);
        assert_ne!(shown.safety_number, number);
    }
}

#[test]
fn a_downgrade_to_a_device_without_a_certificate_gives_a_warning() {
    let (world, id, [mut ann, _]) = World::with(Direct, ["ann", "bob"]);
    let mut impostor = Rogue::new(&world, "bob", "phone");
    impostor.identity.certificate.clear();
    world.server().directory.user("bob").identity_key.take();
    impostor.intrude(&id);
    ann.idle();
    assert_eq!(ann.participant(&id, "bob").trust, Trust::Changed);
}

#[test]
fn messages_wait_until_the_new_identity_of_a_verified_contact_is_confirmed() {
    let (_, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    assert!(ann.verify(&id, &bob));
    let old_number = ann.participant(&id, "bob").safety_number;
    bob.core.reset_identity().done();
    let waiting = Ok(Some(Wait::Confirmation { users: vec!["bob".into()] }));
    assert_eq!(ann.try_send(&id, text("secret")), waiting);
    ann.restart();
    assert!(!ann.core.confirm("bob", Some(&old_number)).done());
    assert_eq!(ann.flush(&id), waiting);
    assert!(ann.core.confirm("bob", None).done());
    assert_eq!(ann.flush(&id), Ok(None));
    assert_eq!(bob.read(&id), ["secret"]);
    assert_eq!(ann.participant(&id, "bob").trust, Trust::Unverified);
    assert_eq!(ann.participant(&id, "ann").trust, Trust::Verified);
}

#[test]
fn a_forgery_stays_hidden_when_the_server_changes_a_verified_identity_back() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    assert!(ann.verify(&id, &bob));
    let directory = world.server().directory.clone();
    let mut impostor = Rogue::new(&world, "bob", "rogue");
    impostor.list_identity();
    impostor.intrude(&id);
    impostor.send(&id, "forged");
    ann.listen(&id).unwrap();
    world.server().directory = directory;
    bob.idle();
    bob.send(&id, "genuine");
    ann.idle();
    assert!(ann.core.confirm("bob", None).done());
    assert_eq!(ann.participant(&id, "bob").trust, Trust::Verified);
    assert_eq!(ann.read(&id), ["<unconfirmed>", "genuine"]);
    assert_eq!(ann.core.search(&|text| text == "forged", 1).done(), []);
}

#[test]
fn messages_under_the_new_identity_of_a_verified_contact_appear_after_confirmation() {
    let (_, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    assert!(ann.verify(&id, &bob));
    bob.core.reset_identity().done();
    bob.send(&id, "new phone");
    assert_eq!(ann.read(&id), ["<unconfirmed>"]);
    assert!(ann.core.confirm("bob", None).done());
    assert_eq!(ann.read(&id), ["new phone"]);
}

#[test]
fn an_alleged_former_identity_is_rejected_if_verified_and_otherwise_gives_a_warning() {
    let (world, id, [mut ann, bob, mut cy]) = World::with(Group, ["ann", "bob", "cy"]);
    assert!(ann.verify(&id, &bob));
    let mut impostor = Rogue::new(&world, "bob", "rogue");
    impostor.list_as_former_identity();
    impostor.intrude(&id);
    impostor.send(&id, "forged");
    assert_ne!(ann.read(&id), ["forged"]);
    cy.listen(&id).unwrap();
    assert_eq!(cy.warnings(), ["changed bob"]);
    cy.send(&id, "secret");
    assert!(impostor.read().is_empty());
}

#[test]
fn a_member_reads_nothing_from_before_joining_or_after_a_known_removal() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    ann.send(&id, "before");
    let mut eve = Rogue::member(&world, &id, "eve");
    ann.send(&id, "during");
    // The server omits the proposal that goes with a removal.
    world.server().is_lax = true;
    world.server().at(&id).members.remove("eve");
    world.server().at(&id).append("conversation.updated", serde_json::json!({"removed": ["eve"]}));
    ann.listen(&id).unwrap();
    ann.send(&id, "after");
    assert_eq!(eve.read(), ["during"]);
}

#[test]
fn a_message_that_races_with_a_removal_is_encrypted_again() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let mut eve = Rogue::member(&world, &id, "eve");
    ann.idle();
    world.server().at(&id).remove("eve");
    ann.send(&id, "secret");
    let [stored] = world.server().at(&id).messages.clone().try_into().unwrap();
    assert_eq!((ann.encrypted.len(), eve.decrypt(&stored["ciphertext"])), (2, None));
}

#[test]
fn a_removal_that_a_failover_has_lost_is_made_again() {
    for has_seen_removal in [false, true] {
        let (world, id, [mut ann, mut bob]) = World::with(RegionalGroup, ["ann", "bob"]);
        let laptop = world.approved_by(&bob, "laptop");
        let mut thief = Rogue::new(&world, "bob", "laptop");
        thief.steal_group(&id, &laptop.copy());
        ann.send(&id, "before");
        let copy = world.server().at(&id).clone();
        world.server().delete_device(&laptop.name);
        if has_seen_removal {
            ann.idle();
        }
        world.server().at(&id).fail_over(copy);
        ann.send(&id, "after");
        let stored = world.server().at(&id).messages.clone();
        let is_readable = stored.iter().map(|it| thief.decrypt(&it["ciphertext"]).is_some());
        assert_eq!(Vec::from_iter(is_readable), [true, false]);
        assert_eq!(bob.read(&id), ["before", "after"]);
        assert!(ann.warnings().is_empty());
    }
}

#[test]
fn the_weekly_key_update_ends_the_use_of_stolen_group_secrets() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    ann.send(&id, "read before the theft");
    bob.idle();
    let mut thief = Rogue::new(&world, "bob", "phone");
    thief.steal_group(&id, &bob.copy());
    for (days, body) in [(6, "in the same week"), (1, "after the update")] {
        world.pass(days * DAY_MS);
        bob.idle();
        ann.send(&id, body);
    }
    assert_eq!(thief.read(), ["in the same week"]);
    assert_eq!(bob.read(&id)[2], "after the update");
}

#[test]
fn a_server_that_refuses_a_due_key_update_gets_no_message() {
    let (world, id, [mut ann, _]) = World::with(Direct, ["ann", "bob"]);
    world.pass(7 * DAY_MS);
    world.server().refusal = Some(|_, body| require(body["commit"].is_null(), "forbidden"));
    assert!(ann.try_send(&id, text("secret")).is_err());
    assert!(ann.encrypted.is_empty());
}

#[test]
fn a_deleted_device_leaves_a_new_conversation_that_its_deletion_missed() {
    let world = World::new();
    let [mut ann, mut bob] = ["ann", "bob"].map(|user| world.sign_in(user, "phone"));
    let laptop = world.approved_by(&bob, "laptop");
    let id = world.server().create(Direct, &["ann", "bob"]);
    ann.send(&id, "hello");
    let unaware = world.server().at(&id).clone();
    world.server().delete_device(&laptop.name);
    *world.server().at(&id) = unaware;
    bob.idle();
    ann.idle();
    assert_eq!(ann.participant(&id, "bob").devices, ["phone"]);
}
