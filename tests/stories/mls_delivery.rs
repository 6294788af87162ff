//! Tests of the MLS delivery service, with clients that share no code with the SDKs.

mod certified;
mod claims;
pub(crate) mod device;
mod hostile;
mod identities;
mod restore;
mod sends;

use std::collections::BTreeSet;

use data_encoding::BASE64;
use futures_util::future::join_all;
use hearth_stories::mesh::{Mesh, load_world, small_world};
use hearth_stories::socket::Socket;
use hearth_stories::user::{Retry, User};
use hearth_stories::{eventually, http, markers};
use mls_member::IdentityKey;
use ring::hmac;
use serde_json::{Value, json};

use self::certified::{Certified, base64, bytes};
use self::device::{Commit, Device, decode, decrypt, encode, encrypt};
use crate::text;
use crate::user::sign_in;

/// Returns a published phone for each of the users.
async fn phones<const N: usize>(mesh: &Mesh, names: [&str; N]) -> [Device; N] {
    let devices = std::array::from_fn(|n| Device::new(mesh, n % 3, names[n], "phone"));
    join_all(devices.iter().map(Device::publish)).await;
    devices
}

#[tokio::test(flavor = "multi_thread")]
async fn the_delivery_service_orders_and_checks_encrypted_conversations() {
    let world = small_world()
        + "\n[[tenant]]\nname = \"strict\"\nzone = \"global\"\ndurability = \"region\"\ne2ee = \"required\"\n\n[[tenant]]\nname = \"open\"\nzone = \"global\"\ndurability = \"region\"\ne2ee = \"off\"\n";
    let mut mesh = Mesh::in_world(&world);
    tokio::join!(
        Box::pin(key_packages_are_validated_and_claimed_once(&mesh)),
        Box::pin(messages_are_checked_against_the_epoch(&mesh)),
        Box::pin(invalid_commits_leave_no_trace(&mesh)),
        Box::pin(removed_members_and_deleted_devices_must_leave(&mesh)),
        Box::pin(devices_rejoin_and_groups_reset(&mesh)),
        Box::pin(reports_are_verified_by_franking(&mesh)),
        Box::pin(creation_follows_settings_and_blocks(&mesh)),
    );
    // Running these at once as well would make a slow machine shed load.
    Box::pin(hostile::a_group_that_cannot_be_joined_is_rejected(&mesh)).await;
    Box::pin(hostile::admins_can_always_reset_and_members_once_in_ten_minutes(&mesh)).await;
    Box::pin(hostile::a_device_cannot_be_removed_and_added_again_without_cause(&mesh)).await;
    Box::pin(hostile::a_key_package_may_list_a_later_version(&mesh)).await;
    Box::pin(identities::a_device_with_only_a_token_is_listed_and_gets_no_leaf(&mesh)).await;
    Box::pin(identities::approvals_are_relayed_and_bounded(&mesh)).await;
    Box::pin(identities::a_replaced_identity_loses_its_packages_and_leaves(&mesh)).await;
    Box::pin(identities::a_deleted_device_id_never_returns(&mesh)).await;
    Box::pin(sends::pipelined_sends_keep_their_order_and_stop_at_a_new_member(&mesh)).await;
    Box::pin(sends::unreadable_messages_are_reported_despite_mutes_and_hidden_history(&mesh)).await;
    Box::pin(one_commit_wins_and_large_ones_survive_a_crash(&mut mesh)).await;
}

async fn key_packages_are_validated_and_claimed_once(mesh: &Mesh) {
    let (kim, lee) = (Device::new(mesh, 0, "kim", "phone"), Device::new(mesh, 1, "lee", "phone"));
    let mut forged = BASE64.decode(text(&kim.key_package()).as_bytes()).unwrap();
    *forged.last_mut().unwrap() ^= 1;
    for invalid in [lee.key_package(), BASE64.encode(&forged).into(), "AAEABQ==".into(), "?".into()]
    {
        let response = kim.put(json!({"key_packages": [kim.key_package(), invalid]})).await;
        assert_eq!(response.code(), "bad_request");
    }
    assert!(lee.claim(&["kim", "nobody"]).await.is_empty());

    let (packages, last_resort): (Vec<_>, _) =
        ((0..40).map(|_| kim.key_package()).collect(), kim.key_package());
    let body = json!({"key_packages": packages, "last_resort": last_resort});
    assert_eq!(kim.put(body.clone()).await.body["available"], 40);
    let claims =
        join_all((0..44).map(|n| [&kim, &kim, &lee][n % 3].claim(&["kim"]))).await.concat();
    let (fallback, once): (Vec<_>, Vec<_>) = claims.iter().partition(|it| **it == last_resort);
    assert_eq!(
        (fallback.len(), once.into_iter().map(text).collect::<BTreeSet<_>>().len()),
        (4, 40)
    );
    assert_eq!(kim.put(body).await.body["available"], 0, "claimed packages stay claimed");

    kim.publish().await;
    let reinstalled = Device::new(mesh, 0, "kim", "phone");
    let package = reinstalled.key_package();
    let count = reinstalled.put(json!({"key_packages": [package]})).await.body;
    assert_eq!(count, json!({"available": 1, "last_resort": false}));
    assert_eq!(lee.claim(&["kim"]).await, [package]);
}

#[tokio::test(flavor = "multi_thread")]
async fn paced_publications_and_claims_stop_when_their_token_expires() {
    let world = load_world("one-region").replace("sends_per_second = 65535\n", "");
    let mesh = Mesh::in_world(&world);
    let edge = sign_in(&mesh, 0, "kim").edge;
    let token = mesh.run_ok(&["token", "--user", "kim", "--ttl", "3"]);
    // Pacing stretches each of these bursts beyond the token's lifetime.
    let burst = async |method, path, body: Value| {
        let request = |_| http::request(method, &edge, path, Some(token.trim()), body.to_string());
        join_all((0..40).map(request))
            .await
            .into_iter()
            .any(|response| response.unwrap().status == 401)
    };
    let users: Vec<_> = (0..200).map(|n| format!("user-{n}")).collect();
    let packages = json!({"key_packages": vec!["AAEABQ=="; 100]});
    let were_stopped = tokio::join!(
        burst("PUT", "/v1/devices/phone/key-packages", packages),
        burst("POST", "/v1/key-packages/claim", json!({"user_ids": users})),
    );
    assert_eq!(were_stopped, (true, true));
}

async fn messages_are_checked_against_the_epoch(mesh: &Mesh) {
    let [ann, bob] = phones(mesh, ["ann", "bob"]).await;
    let mut socket = Socket::session(&bob.user.edge, &bob.user.token).await;
    let (id, mut group) = ann.create(&["bob"]).await;
    assert_eq!(socket.next_of("conversation.joined").await["payload"]["encryption"], "mls");
    let welcome = socket.next_of("mls.welcome").await["payload"].take();
    assert_eq!(welcome["welcome"], bob.state(&id).await["welcome"]);
    let mut bobs = bob.join(&id).await;

    assert_eq!(ann.send(&id, encrypt(&mut group, "hello")).await.body["seq"], 1);
    assert_eq!(
        decrypt(&mut bobs, &socket.next_of("message.new").await["payload"]["ciphertext"]),
        "hello"
    );
    let edit = json!({"client_msg_id": "e", "ciphertext": encrypt(&mut group, "edited")});
    ann.user.request_ok("PATCH", &format!("/v1/conversations/{id}/messages/1"), edit).await;
    let edited = socket.next_of("message.edited").await["payload"]["ciphertext"].take();
    assert_eq!(decrypt(&mut bobs, &edited), "edited");
    let history = bob.user.get(&format!("/v1/conversations/{id}/messages")).await;
    assert_eq!(history["messages"][0]["ciphertext"], edited);
    let inbox = &bob.user.get("/v1/inbox").await["conversations"][0];
    assert_eq!([&inbox["encryption"], &inbox["last"]["preview"]], ["mls", ""]);

    socket.send_message(&id, "plain", "plaintext").await.unwrap();
    assert_eq!(socket.next_of("error").await["payload"]["code"], "bad_request");
    assert_eq!(bob.send(&id, "AAEAAg==".into()).await.code(), "bad_request");
    let large = encrypt(&mut bobs, &"x".repeat(33 * 1024));
    assert_eq!(bob.send(&id, large).await.code(), "too_large");
    ann.commit(&id, Commit::new(&group, &[], &[])).await;
    assert_eq!(bob.send(&id, encrypt(&mut bobs, "late")).await.code(), "mls_stale_epoch");
    // A client may still name the requirement, and cannot turn it off.
    let ciphertext = encrypt(&mut group, "late");
    let mut late =
        json!({"client_msg_id": "l", "ciphertext": ciphertext, "require_current_epoch": false});
    let path = format!("/v1/conversations/{id}/messages/1");
    assert_eq!(ann.user.code("PATCH", &path, late.clone()).await, "mls_stale_epoch");
    late["conversation_id"] = json!(id);
    assert_eq!(ann.user.code("POST", "/v1/messages", late).await, "mls_stale_epoch");
}

async fn invalid_commits_leave_no_trace(mesh: &Mesh) {
    let [cat, dan, eve] = phones(mesh, ["cat", "dan", "eve"]).await;
    let (id, group) = cat.create(&["dan"]).await;
    let before = cat.state(&id).await;
    let valid = Commit::new(&group, &[], &[]);
    let with = |field: &str, value: &Value| {
        let mut body = valid.body.clone();
        body[field] = value.clone();
        body
    };
    let mut unsigned = BASE64.decode(text(&valid.body["commit"]).as_bytes()).unwrap();
    unsigned[100] ^= 1;
    let impostor = Device::new(mesh, 0, "dan", "tablet").key_package();
    let mut unwelcome =
        Commit::new(&group, &[Device::new(mesh, 0, "cat", "tablet").key_package()], &[]).body;
    unwelcome["welcome"] = Value::Null;
    for (by, body, code) in [
        (&cat, with("commit", &BASE64.encode(&unsigned).into()), "bad_request"),
        (&cat, with("commit", &valid.body["group_info"]), "bad_request"),
        (&cat, with("group_info", &before["group_info"]), "bad_request"),
        (&cat, with("group_info", &"A".repeat(1024 * 1024).into()), "too_large"),
        (&cat, unwelcome, "bad_request"),
        (&dan, valid.body.clone(), "forbidden"),
        (&eve, valid.body.clone(), "not_a_member"),
        (&cat, Commit::new(&group, &[eve.key_package()], &[]).body, "mls_client_mismatch"),
        (&cat, Commit::new(&group, &[impostor], &[]).body, "mls_client_mismatch"),
        (&cat, Commit::new(&group, &[], &[&dan]).body, "mls_client_mismatch"),
    ] {
        let response = by.post(&id, "", &body).await;
        assert_eq!(response.code(), code, "{response:?}");
    }
    assert_eq!(cat.state(&id).await, before);
    cat.commit(&id, valid).await;
}

async fn removed_members_and_deleted_devices_must_leave(mesh: &Mesh) {
    let [fay, gus, hal] = phones(mesh, ["fay", "gus", "hal"]).await;
    let (id, mut group) = fay.create(&["gus", "hal"]).await;
    fay.user.request_ok("PUT", &format!("/v1/groups/{id}/bans/gus"), json!({"kind": "ban"})).await;
    hal.until_listed().await;
    hal.user.request_ok("DELETE", "/v1/devices/phone", Value::Null).await;
    let proposals = fay.events(&id, "mls.proposal").await;
    let proposed: Vec<_> = proposals.iter().map(|it| [&it["kind"], &it["user_id"]]).collect();
    assert_eq!(proposed, [["remove", "gus"], ["remove", "hal"]]);
    assert!(fay.claim(&["hal"]).await.is_empty());
    assert_eq!(fay.send(&id, encrypt(&mut group, "no")).await.code(), "mls_client_mismatch");
    let partial = Commit::new(&group, &[], &[&gus]).body;
    assert_eq!(fay.post(&id, "", &partial).await.code(), "mls_client_mismatch");

    let mut group = fay.commit(&id, Commit::new(&group, &[], &[&gus, &hal])).await;
    assert_eq!(fay.state(&id).await["devices"], json!([{"user_id": "fay", "device_id": "phone"}]));
    assert_eq!(fay.send(&id, encrypt(&mut group, "yes")).await.code(), "");
    let again = Commit::new(&group, &[hal.key_package()], &[]);
    assert_eq!(fay.post(&id, "", &again.body).await.code(), "mls_client_mismatch");
}

async fn devices_rejoin_and_groups_reset(mesh: &Mesh) {
    let [ida, jon] = phones(mesh, ["ida", "jon"]).await;
    let (id, group) = ida.create(&["jon"]).await;
    let wiped = Device::new(mesh, 1, "jon", "phone");
    let join = json!({"client_msg_id": "join", "key_package": wiped.key_package()});
    assert_eq!(ida.post(&id, "/join", &join).await.code(), "bad_request");
    assert_eq!(wiped.post(&id, "/join", &join).await.status, 200);
    let package = ida.state(&id).await["proposals"][0]["key_package"].take();
    ida.commit(&id, Commit::new(&group, &[package], &[&jon])).await;
    assert_eq!(wiped.join(&id).await.current_epoch(), 2);

    let tablet = Device::new(mesh, 2, "jon", "tablet");
    let group = tablet.commit(&id, tablet.external_commit(&id).await).await;

    // The first report is about a commit before the device rejoined, and the last is a retry.
    for (mls_epoch, generation) in [(1, 0), (3, 1), (3, 1)] {
        let report = json!({"generation": 0, "mls_epoch": mls_epoch, "device_id": "phone"});
        assert_eq!(wiped.post(&id, "/unprocessable", &report).await.status, 204);
        assert_eq!(ida.state(&id).await["generation"], generation);
    }
    let late = tablet.post(&id, "", &Commit::new(&group, &[], &[]).body).await;
    assert_eq!((late.code(), &late.body["mls_epoch"]), ("mls_stale_epoch", &json!(0)));
    tablet.start(&id, &[]).await;
    // No device would be left to commit the removal.
    tablet.user.request_ok("POST", &format!("/v1/groups/{id}/leave"), json!({})).await;
    assert_eq!(ida.events(&id, "mls.reset").await.len(), 2);
}

async fn reports_are_verified_by_franking(mesh: &Mesh) {
    let [mal, ned] = phones(mesh, ["mal", "ned"]).await;
    let (id, mut group) = mal.create(&["ned"]).await;
    let (key, content) = ([9; 32], br#"{"body":"a threat"}"#);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), content).as_ref().to_vec();
    // The sender's position follows the tag.
    let tag = [tag, vec![0xff; 16]].concat();
    let message = group.encrypt_application_message(&[&key[..], content].concat(), tag).unwrap();
    mal.send(&id, encode(&message)).await;
    for (plaintext, status) in [(br#"{"body":"invented"}"#, 400), (content, 201)] {
        let franking = json!({"plaintext": BASE64.encode(plaintext), "key": BASE64.encode(&key)});
        let report =
            json!({"conversation_id": id, "seq": 1, "reason": "abuse", "franking": franking});
        assert_eq!(ned.user.request("POST", "/v1/reports", report).await.status, status);
    }
    let token = mesh.token_with_roles("demo", "mod", &["moderator"]);
    let reports = User::with_token(ned.user.edge, token)
        .retrying(Retry::RateLimited)
        .get("/v1/moderation/reports")
        .await;
    assert_eq!(reports["reports"][0]["message"]["body"], "a threat");
}

async fn creation_follows_settings_and_blocks(mesh: &Mesh) {
    let [oli, pam] = phones(mesh, ["oli", "pam"]).await;
    for (tenant, kind, encryption, code) in [
        ("demo", "channel", Some("mls"), "unsupported"),
        ("open", "group", Some("mls"), "unsupported"),
        ("strict", "group", None, "forbidden"),
        ("strict", "group", Some("mls"), ""),
    ] {
        let user = User::with_token(oli.user.edge.clone(), mesh.tenant_token(tenant, "oli"))
            .retrying(Retry::RateLimited);
        let request = json!({"name": "g", "kind": kind, "encryption": encryption});
        assert_eq!(user.request("POST", "/v1/groups", request).await.code(), code, "{tenant}");
    }
    let direct = |with, encryption: Option<&str>| json!({"kind": "direct", "user_id": with, "encryption": encryption});
    let plain = oli.user.request_ok("POST", "/v1/conversations", direct("pam", None)).await;
    oli.user.request_ok("PUT", "/v1/blocks/pam", Value::Null).await;
    let refused = pam.user.request("POST", "/v1/conversations", direct("oli", Some("mls"))).await;
    assert_eq!(refused.code(), "blocked");
    let opened = oli.user.request_ok("POST", "/v1/conversations", direct("pam", Some("mls"))).await;
    let id = text(&opened["conversation_id"]);
    assert_ne!(plain["conversation_id"], id);
    let mut group = pam.start(&id, &["oli"]).await;
    assert_eq!(pam.send(&id, encrypt(&mut group, "hi")).await.code(), "blocked");
    group = pam.commit(&id, Commit::new(&group, &[], &[])).await;
    assert_eq!(oli.events(&id, "mls.commit").await.len(), 2);
    oli.user.request_ok("DELETE", "/v1/blocks/pam", Value::Null).await;
    assert_eq!(pam.send(&id, encrypt(&mut group, "hi")).await.code(), "");
    oli.user.request_ok("PUT", "/v1/blocks/pam", Value::Null).await;
    let report = json!({"device_id": "phone", "from_seq": 1, "to_seq": 1});
    assert_eq!(oli.post(&id, "/unreadable", &report).await.status, 204);
    assert!(pam.events(&id, "mls.unreadable").await.is_empty());
    oli.user.request_ok("DELETE", "/v1/blocks/pam", Value::Null).await;
    let misplaced = pam.send(&text(&plain["conversation_id"]), encrypt(&mut group, "hi")).await;
    assert_eq!(misplaced.code(), "bad_request");
}

async fn one_commit_wins_and_large_ones_survive_a_crash(mesh: &mut Mesh) {
    let [mut ray, sue] = phones(mesh, ["ray", "sue"]).await;
    let (id, group) = ray.create(&["sue"]).await;
    let [rays, sues] = [group, sue.join(&id).await].map(|group| Commit::new(&group, &[], &[]));
    let (first, second) =
        tokio::join!(ray.post(&id, "", &rays.body), sue.post(&id, "", &sues.body));
    let codes = BTreeSet::from([first.code(), second.code()]);
    assert_eq!(codes, BTreeSet::from(["", "mls_stale_epoch"]));
    assert_eq!([&first.body["mls_epoch"], &second.body["mls_epoch"]], [2, 2]);
    let (name, group) = if first.status < 300 { ("ray", rays.after) } else { ("sue", sues.after) };

    let large = Commit::padded(&group, &[], &[], 760 * 1024);
    ray.user = sign_in(mesh, 0, name);
    let mut ack = ray.post(&id, "", &large.body).await.body;
    assert_eq!(ray.events(&id, "mls.commit").await[2].get("commit"), None);
    mesh.kill_9();
    mesh.start();
    ray.user = sign_in(mesh, 1, name);
    ack["duplicate"] = true.into();
    assert_eq!(ray.post(&id, "", &large.body).await.body, ack);
    let stored = ray.user.get(&format!("/v1/conversations/{id}/mls/commits/{}", ack["ver"])).await;
    assert!(stored["commit"] == large.body["commit"]);
    ray.commit(&id, Commit::new(&large.after, &[], &[])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn an_erased_user_is_in_no_handshake_or_key_package() {
    const ERASED: &str = "leaver-7c3f9a";
    const DEVICE: &str = "tablet-5e1b2d";
    let mesh = Mesh::in_world(&small_world());
    let [ann, leaver] = phones(&mesh, ["keptcontrol", ERASED]).await;
    let (active, mut group) = ann.create(&[ERASED]).await;
    let own = Commit::padded(&leaver.join(&active).await, &[], &[], 40 * 1024);
    group.process_incoming_message(decode(&own.body["commit"])).unwrap();
    leaver.commit(&active, own).await;
    let (idle, _) = leaver.create(&["keptcontrol"]).await;
    ann.send(&active, encrypt(&mut group, "hello")).await;
    let report = json!({"device_id": DEVICE, "from_seq": 1, "to_seq": 1});
    assert_eq!(leaver.post(&active, "/unreadable", &report).await.status, 204);
    let (lagging, lagged, missed) = Box::pin(commit_missed_by_a_member(&mesh, ERASED)).await;
    let approval = format!("/v1/devices/{DEVICE}/approval");
    leaver.user.request_ok("PUT", &approval, json!({"request": base64(ERASED.as_bytes())})).await;
    leaver.user.delete(&format!("/v1/devices/{DEVICE}")).await;
    let identity = certified::identity(&IdentityKey::generate(), ERASED.as_bytes());
    leaver.user.request_ok("PUT", "/v1/identity", identity).await;
    markers::assert_present(mesh.dir(), &[ERASED]);

    let token = mesh.token_with_roles("demo", "ada", &["tenant_admin"]);
    let admin = User::with_token(ann.user.edge.clone(), token).retrying(Retry::RateLimited);
    let erasure = admin.request_ok("POST", "/v1/erasures", json!({"user_id": ERASED})).await;
    eventually("the proposal", || async { ann.state(&active).await["proposals"].get(0).map(drop) })
        .await;
    let group = ann.commit(&active, Commit::new(&group, &[], &[&leaver])).await;
    let path = format!("/v1/erasures/{}", text(&erasure["erasure_id"]));
    let is_hidden = || async { (admin.get(&path).await["state"] == "hidden").then_some(()) };
    hearth_stories::eventually_within(3 * hearth_stories::HANG_TIMEOUT, "the erasure", is_hidden)
        .await;
    assert_eq!(ann.state(&idle).await["generation"], 1);
    ann.commit(&active, Commit::new(&group, &[], &[])).await;
    let commits = ann.events(&active, "mls.commit").await;
    assert_eq!(
        Vec::from_iter(commits.iter().map(|it| it.get("commit").is_some())),
        [false, false, true, true]
    );
    mesh.purge("global");
    markers::assert_absent(mesh.dir(), &[ERASED, DEVICE], "keptcontrol");
    assert!(ann.events(&active, "mls.unreadable").await.is_empty());
    assert_eq!(
        identities::identity_of(&ann, ERASED).await,
        json!({"user_id": ERASED, "former_keys": [], "deleted_devices": []})
    );

    assert_eq!(lagging.code("GET", &missed, Value::Null).await, "not_found");
    let sealed = bytes(&lagging.get(&format!("{missed}/sealed")).await["sealed_commit"]);
    let commit = lagged.unseal_commit(&sealed).unwrap();
    assert_eq!(lagged.apply(&commit).unwrap().unwrap().epoch(), 2);
}

/// Returns a member, their group, and the path of a commit by `other` that they have not applied.
async fn commit_missed_by_a_member(mesh: &Mesh, other: &str) -> (User, mls_member::Group, String) {
    let member = Certified::first(mesh, "lagging", &IdentityKey::generate()).await;
    let (id, group) = member.create(&[other]).await;
    let other = Device::new(mesh, 0, other, "laptop");
    let ack = other.post(&id, "", &other.external_commit(&id).await.body).await.body;
    (member.device.user, group, format!("/v1/conversations/{id}/mls/commits/{}", ack["ver"]))
}
