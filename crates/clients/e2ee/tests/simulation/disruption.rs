//! Members who try to make a conversation unusable.

use hearth_e2ee::Notice;
use mls_member::Commit;
use serde_json::json;

use crate::client::text;
use crate::encoding::{Field, base64};
use crate::machine::Operation;
use crate::rogue::Rogue;
use crate::server::Kind::Group;
use crate::server::{Refusal, require};
use crate::world::World;

fn spoil(mut bytes: Vec<u8>) -> Vec<u8> {
    *bytes.last_mut().unwrap() ^= 1;
    bytes
}

#[test]
fn the_owner_resets_a_group_that_nobody_can_join() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    Rogue::member(&world, &id, "eve").recreate(&id, &[]).unwrap();
    let info = world.server().at(&id).group.info.binary();
    world.server().at(&id).group.info = base64(&spoil(info));
    assert!(bob.try_send(&id, text("blocked")).is_err());
    ann.core.reset(&id).done();
    bob.send(&id, "repaired");
    assert_eq!(ann.read(&id), ["repaired"]);
}

#[test]
fn sending_continues_after_unprocessable_commits_even_if_resets_are_limited() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let mut eve = Rogue::member(&world, &id, "eve");
    eve.publish();
    for body in ["after a reset", "without a reset"] {
        let commit = eve.current(&id).unwrap().commit(&[], &[], world.now_ms()).unwrap();
        eve.submit(&id, Commit { message: spoil(commit.message), ..commit }).unwrap();
        bob.send(&id, body);
        assert_eq!(world.server().at(&id).group.generation, 1);
    }
    ann.idle();
    bob.idle();
    assert_eq!(ann.read(&id), ["after a reset", "<not_for_device>"]);
    assert_eq!(bob.unreadable_for(&id, "ann"), [(2, 2)]);
}

#[test]
fn a_device_with_a_spoilt_welcome_joins_by_itself_and_the_sender_is_told() {
    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let mut eve = Rogue::member(&world, &id, "eve");
    let group = eve.current(&id).unwrap();
    let commit = eve.add_again(group, &["bob"]).unwrap();
    world.server().is_lax = true;
    eve.submit(&id, Commit { welcome: commit.welcome.map(spoil), ..commit }).unwrap();
    world.server().is_lax = false;
    ann.send(&id, "missed");
    bob.idle();
    ann.send(&id, "received");
    assert_eq!(bob.read(&id), ["<not_for_device>", "received"]);
    let notice =
        Notice::Unreadable { conversation: id, user: "bob".into(), from_seq: 1, to_seq: 1 };
    assert!(ann.has_noticed(&notice));
}

#[test]
fn a_key_package_that_also_lists_a_later_version_causes_no_reset() {
    use mls_rs::identity::SigningIdentity;
    use mls_rs::identity::basic::{BasicCredential, BasicIdentityProvider};

    let (world, id, [mut ann, mut bob]) = World::with(Group, ["ann", "bob"]);
    let Rogue { name, identity, .. } = Rogue::new(&world, "eve", "phone");
    let credential = BasicCredential::new(identity.credential).into_credential();
    let signer = SigningIdentity::new(credential, identity.public_key.into());
    let client = mls_rs::Client::builder()
        .crypto_provider(mls_rs_crypto_rustcrypto::RustCryptoProvider::new())
        .identity_provider(BasicIdentityProvider)
        .protocol_versions([1.into(), 2.into()])
        .signing_identity(signer, identity.secret_key.into(), 1.into())
        .build();
    let (none, now) = (mls_rs::ExtensionList::new, (world.now_ms() / 1_000 - 60).into());
    let package = client.generate_key_package_message(none(), none(), Some(now)).unwrap();
    let body = json!({"last_resort": base64(&package.to_bytes().unwrap())});
    world.server().directory.publish(&name, &body).unwrap();
    world.server().at(&id).add("eve");
    ann.send(&id, "hello");
    assert_eq!(bob.read(&id), ["hello"]);
    assert_eq!(bob.participant(&id, "eve").devices, ["phone"]);
    assert_eq!(world.server().at(&id).group.generation, 0);
}

#[test]
fn an_invalid_key_package_excludes_only_its_own_device() {
    let (world, id, [mut ann, bob, mut cy]) = World::with(Group, ["ann", "bob", "cy"]);
    for package in &mut world.server().directory.device(&bob.name).packages {
        *package = base64(&spoil(package.binary()));
    }
    ann.core.reset(&id).done();
    ann.send(&id, "hello");
    assert_eq!(cy.read(&id), ["hello"]);
    assert_eq!(ann.acknowledged[0].unreachable, ["bob"]);
}

#[test]
fn refused_claims_and_additions_do_not_block_sends() {
    let refusals: [Refusal; 3] = [
        |path, _| require(!path.ends_with("/claim"), "rate_limited"),
        |_, body| require(body["welcome"].is_null(), "quota_exceeded"),
        |_, body| require(body["welcome"].is_null(), "too_large"),
    ];
    for refusal in refusals {
        let (world, id, [mut ann]) = World::with(Group, ["ann"]);
        let mut bob = world.sign_in("bob", "phone");
        world.server().at(&id).add("bob");
        world.server().refusal = Some(refusal);
        ann.send(&id, "refused");
        assert_eq!(ann.acknowledged[0].unreachable, ["bob"]);
        world.server().refusal = None;
        ann.idle();
        ann.send(&id, "invites");
        ann.idle();
        ann.send(&id, "added");
        assert_eq!(bob.read(&id)[2], "added");
    }
}

#[test]
fn a_member_cannot_grow_the_state_of_others_by_skipping_keys() {
    let (world, id, [mut ann]) = World::with(Group, ["ann"]);
    let mut eve = Rogue::member(&world, &id, "eve");
    for (skipped, body) in [(1_000, "1,000"), (1_000, "2,001"), (46, "2,048")] {
        eve.skip_keys(&id, skipped);
        eve.send(&id, body);
    }
    assert_eq!(ann.read(&id), ["1,000", "2,001", "<damaged>"]);
}
