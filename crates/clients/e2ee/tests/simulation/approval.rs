//! A user's own devices: approval, recovery and deletion.

use hearth_e2ee::{Status, Trust, Wait};
use mls_member::IdentityKey;
use mls_member::crypto::{HpkeKey, hmac, hpke_seal};
use serde_json::json;

use crate::client::text;
use crate::encoding::{Field, Name, base64};
use crate::machine::Operation;
use crate::rogue::Rogue;
use crate::server::Kind::{Direct, Group};
use crate::server::require;
use crate::world::World;

#[test]
fn an_approved_device_gets_the_history_and_keeps_the_safety_number() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    assert!(ann.verify(&id, &bob) && bob.verify(&id, &ann));
    let number = bob.participant(&id, "ann").safety_number;
    ann.send(&id, "before");
    let mut laptop = world.approved_by(&ann, "laptop");
    bob.send(&id, "after");
    assert_eq!(laptop.read(&id), ["before", "after"]);
    assert_eq!(bob.participant(&id, "ann").devices, ["phone", "laptop"]);
    for shown in [bob.participant(&id, "ann"), laptop.participant(&id, "bob")] {
        assert_eq!((shown.trust, &shown.safety_number), (Trust::Verified, &number));
    }
    assert!(bob.warnings().is_empty() && bob.unreadable_for(&id, "ann").is_empty());
}

#[test]
fn an_unapproved_device_neither_reads_nor_sends() {
    let (world, id, [_, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let mut laptop = world.sign_in("ann", "laptop");
    laptop.idle();
    bob.send(&id, "secret");
    assert_eq!(laptop.read(&id), ["<not_approved>"]);
    assert_eq!(laptop.try_send(&id, text("hello")), Ok(Some(Wait::Approval)));
    assert!(!laptop.core.may_acknowledge(&id, 1).done());
}

#[test]
fn a_stolen_token_is_listed_and_gets_no_message_or_backup() {
    let (world, id, [mut ann, _]) = World::with(Group, ["ann", "bob"]);
    world.server().is_lax = true;
    let mut thief = Rogue::new(&world, "ann", "thief");
    thief.publish();
    ann.core.reset(&id).done();
    ann.send(&id, "secret");
    ann.core.back_up(None).done();
    assert!(thief.read().is_empty());
    let listed = ann.core.account().done().devices.pop().unwrap();
    assert_eq!((&*listed.device, listed.is_approved), ("thief", false));
}

#[test]
fn the_key_of_a_backup_is_in_no_message() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    ann.send(&id, "secret");
    let mut approved = Rogue::thief(&world, Name::new("ann", "laptop"), &ann.copy());
    approved.publish();
    ann.core.back_up(None).done();
    let key = base64(&world.server().files.values().next().unwrap().0);
    let [content] = approved.contents().try_into().unwrap();
    assert!(!content.to_string().contains(key.text()));
    assert!(!json!(world.server().transcript).to_string().contains(key.text()));
}

#[test]
fn only_the_recovery_code_opens_a_backup() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    ann.send(&id, "secret");
    let code = ann.core.back_up(None).done();
    world.server().delete_device(&ann.name);
    let mut laptop = world.sign_in("ann", "laptop");
    assert_eq!(laptop.core.restore(&"A".repeat(32)).error_code(), "not_found");
    assert_eq!(laptop.status(), Status::Unapproved);
    assert_eq!(laptop.core.restore(&code).done(), 1);
    laptop.send(&id, "back");
    assert_eq!(laptop.read(&id), ["secret", "back"]);
}

#[test]
fn the_server_cannot_intercept_an_approval() {
    let (world, _, [ann]) = World::with(Group, ["ann"]);
    let [laptop, thief] = ["laptop", "thief"].map(|device| world.sign_in("ann", device));
    let code = laptop.approval_code();
    let genuine = world.server().directory.device(&laptop.name).request.binary();
    let substituted = [&HpkeKey::derive(&[7; 32]).public, &genuine[32..]].concat();
    world.server().directory.device(&laptop.name).request = base64(&substituted);
    world.server().directory.device(&thief.name).request = base64(&genuine);
    assert_eq!(ann.core.approve(&code).error_code(), "not_found");

    ann.core.approve(&laptop.approval_code()).done();
    let grant = world.server().directory.device(&laptop.name).grant.clone();
    world.server().directory.device(&thief.name).grant = grant;
    assert_eq!([thief.status(), laptop.status()], [Status::Unapproved, Status::Approved]);
}

#[test]
fn the_server_cannot_forge_an_approval_without_the_code() {
    const LABEL: &[u8] = b"hearth approval grant v1";
    let (world, key) = (World::new(), IdentityKey::generate());
    world.server().directory.user("ann").identity_key = base64(&key.public);
    let laptop = world.sign_in("ann", "laptop");
    let grant = json!({"identity": {"public": base64(&key.public), "secret": base64(&key.secret)}});
    let forge = |code: Option<&[u8]>| {
        let public = &world.server().directory.device(&laptop.name).request.binary()[..32];
        let psk = code.map(|code| hmac(code, &[LABEL, public, b"ann\0laptop"].concat()));
        let sealed = hpke_seal(public, LABEL, psk.as_deref(), grant.to_string().as_bytes());
        world.server().directory.device(&laptop.name).grant = base64(&sealed.unwrap());
        laptop.status()
    };
    assert_eq!([forge(None), forge(Some(&[0; 10]))], [Status::Unapproved; 2]);
    let code = laptop.approval_code().replace('-', "");
    let code = data_encoding::BASE32_NOPAD.decode(code.as_bytes()).unwrap();
    assert_eq!(forge(Some(&code)), Status::Approved, "the code was all that the forgery lacked");
}

#[test]
fn a_deleted_device_does_not_join_again_after_a_restart() {
    let (world, id, [ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    let mut laptop = world.approved_by(&ann, "laptop");
    world.server().delete_device(&laptop.name);
    bob.idle();
    world.server().is_lax = true;
    laptop.restart();
    laptop.idle();
    assert_eq!(laptop.status(), Status::Deleted);
    assert_eq!(laptop.try_send(&id, text("hello")).unwrap_err().code, "forbidden");
    bob.send(&id, "secret");
    assert_eq!(bob.participant(&id, "ann").devices, ["phone"]);
    assert_eq!(laptop.read(&id), ["<not_approved>"]);
}

#[test]
fn an_identity_that_a_thief_replaces_is_noticed_and_can_be_reinstated() {
    let (world, id, [mut ann, mut bob]) = World::with(Direct, ["ann", "bob"]);
    assert!(bob.verify(&id, &ann));
    bob.send(&id, "before");
    let mut thief = world.sign_in("ann", "thief");
    thief.core.reset_identity().done();
    thief.idle();
    let wait = Wait::Confirmation { users: vec!["ann".into()] };
    assert_eq!(bob.try_send(&id, text("after")), Ok(Some(wait)));
    assert_eq!(ann.status(), Status::Replaced);
    ann.core.reinstate_identity().done();
    assert_eq!(ann.read(&id), ["before"]);
    ann.idle();
    bob.idle();
    assert_eq!(bob.flush(&id), Ok(None));
    assert_eq!(ann.read(&id), ["before", "after"]);
    assert_eq!(thief.read(&id), ["<not_for_device>"; 2]);
}

#[test]
fn the_account_lists_each_device_once_and_no_deleted_one() {
    let (world, _, [ann]) = World::with(Group, ["ann"]);
    let [laptop, _] = ["laptop", "tablet"].map(|device| world.approved_by(&ann, device));
    world.server().delete_device(&laptop.name);
    let devices = ann.core.account().done().devices;
    assert_eq!(Vec::from_iter(devices.iter().map(|it| &*it.device)), ["phone", "tablet"]);
}

#[test]
fn a_refused_reset_of_the_identity_reports_the_reason_and_changes_nothing() {
    let (world, _, [ann]) = World::with(Group, ["ann"]);
    let before = world.server().directory.user("ann").identity_key.clone();
    world.server().refusal = Some(|_, body| require(body["replaces"].is_null(), "rate_limited"));
    assert_eq!(ann.core.reset_identity().error_code(), "rate_limited");
    world.server().refusal = None;
    assert_eq!(ann.status(), Status::Approved);
    assert_eq!(world.server().directory.user("ann").identity_key, before);
}

#[test]
fn junk_or_a_backup_of_a_former_identity_does_not_count_as_a_backup() {
    let (world, _, [ann]) = World::with(Group, ["ann"]);
    let code = ann.core.back_up(None).done();
    assert!(ann.core.account().done().has_backup);
    ann.core.reset_identity().done();
    assert!(!ann.core.account().done().has_backup);
    for length in [0, 63, 300] {
        world.server().directory.user("ann").recovery = base64(&vec![7; length]);
        assert!(!ann.core.account().done().has_backup);
        assert_eq!(ann.core.restore(&code).error_code(), "not_found");
    }
}

#[test]
fn a_recovery_that_is_interrupted_after_the_approval_still_imports_the_history() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    ann.send(&id, "secret");
    let code = ann.core.back_up(None).done();
    let mut laptop = world.sign_in("ann", "laptop");
    world.server().refusal = Some(|path, _| require(!path.ends_with("key-packages"), "internal"));
    assert_eq!(laptop.core.restore(&code).error_code(), "internal");
    world.server().refusal = None;
    laptop.restart();
    laptop.idle();
    assert_eq!(laptop.read(&id), ["secret"]);
}
