//! A restore repeats the decisions that followed its backup, even if every region was lost.

use hearth_stories::backups::Backups;
use hearth_stories::erasure::{request, show, until_state};
use hearth_stories::mesh::{load_world, small_world};
use hearth_stories::process::run_ok;
use hearth_stories::user::text;

use super::*;
use crate::compliance::grace::{mesh_with_grace, path};

const SUSPENSIONS: &str = "/v1/moderation/suspensions";

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_repeats_a_hold_between_the_deletions_and_erasures_around_it() {
    let mut mesh = Mesh::in_world(&small_world());
    let [ann, bob, admin, officer] = people(&mesh);
    let group = bob.group(&["ann"]).await;
    ann.send(&group, "evidence").await;
    let (early, late) = (bob.send(&group, "early").await, bob.send(&group, "late").await);
    let backups = Backups::of(&mesh);
    bob.unsend(&group, early).await;
    let hold = officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["ann"]})).await;
    let placed = officer.until_job(&hold, "active").await;
    bob.unsend(&group, late).await;
    let erasure = admin.start_job("erasure", json!({"user_id": "ann"})).await;
    admin.until_job(&erasure, "hidden").await;

    let repeated = backups.restore(&mut mesh, "global");
    mesh.start();
    assert_eq!(officer.get(&hold).await, placed);
    for seq in 1..=3 {
        assert_eq!(bob.message(&group, seq).await["deleted"], true);
    }
    assert_eq!(admin.get(&erasure).await["kept"], json!(["audit", "legal_hold"]));
    assert_eq!(copy_of(&officer, &hold).await.texts(&group), ["evidence", "late"]);
    assert_eq!(["erasures", "holds", "message_deletions"].map(|kind| &repeated[kind]), [1, 1, 2]);
    officer.until_audit_count("mesh.restore", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_restored_hold_does_not_copy_a_user_who_was_erased_before_it() {
    use hearth_stories::erasure::{ADMIN, CONTROL, DEVICE, MARKERS, Scenario, USER};

    let mut mesh = Mesh::in_world(&small_world());
    let officer = User::with_roles(&mesh, "demo", ADMIN, &["tenant_admin", "compliance"]);
    let token = mesh.run_ok(&["token", "--user", USER, "--device", DEVICE]);
    let user = User::with_token(officer.edge.clone(), token.trim().to_owned());
    let scenario = Box::pin(Scenario::plant(user, officer.clone())).await;
    // The deletions in a moved conversation name their files.
    mesh.run_ok(&["conversation", "move", &scenario.conversations[0], "--to", "us-east"]);
    let group = scenario.user.group(&[]).await;
    let seq = scenario.user.send(&group, "draft").await;
    let backups = Backups::of(&mesh);
    scenario.user.edit(&group, seq, MARKERS[0]).await;
    let erasure = request(&officer, json!({"user_id": USER})).await;
    until_state(&officer, &erasure, "hidden").await;
    let hold = officer.start_job("legal_hold", json!({"name": "books", "tenant": true})).await;
    officer.until_job(&hold, "active").await;

    backups.restore(&mut mesh, "global");
    mesh.start();
    until_state(&officer, &erasure, "hidden").await;
    let copy = copy_of(&officer, &hold).await;
    let records = &copy.entries["records.jsonl"];
    assert!(records.contains(CONTROL) && copy.files().is_empty(), "{:?}", copy.files());
    let is_personal = |line: &&str| MARKERS.iter().any(|marker| line.contains(marker));
    assert_eq!(records.lines().filter(is_personal).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_restore_repeats_cancellations_and_policies_and_restarts_every_grace_period() {
    let mut mesh = mesh_with_grace(3_600);
    let [ann, bob, admin, officer] = people(&mesh);
    let hold = officer.start_job("legal_hold", json!({"name": "old", "user_ids": ["ann"]})).await;
    let cancelled = request(&admin, json!({"user_id": "ann"})).await;
    let earlier = request(&admin, json!({"user_id": "cat"})).await;
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 1})).await;
    let backups = Backups::of(&mesh);
    admin.delete(&path(&cancelled)).await;
    officer.delete(&hold).await;
    let policy = admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 500})).await;
    let later = request(&admin, json!({"user_id": "bob"})).await;

    let counts = json!({
        "erasures": 1, "cancellations": 1, "holds": 0, "releases": 1, "retention_policies": 1
    });
    assert_eq!(backups.restore(&mut mesh, "eu"), counts);
    // This backup is newer than the decisions, but no node has repeated them yet.
    Backups::of(&mesh).restore(&mut mesh, "eu");
    mesh.start();
    assert_eq!(bob.code("GET", "/v1/inbox", Value::Null).await, "erased");
    ann.get("/v1/inbox").await;
    assert_eq!(show(&admin, &cancelled).await["state"], "cancelled");
    assert_eq!(officer.code("GET", &hold, Value::Null).await, "not_found");
    let restored = admin.get("/v1/retention").await;
    assert_eq!(restored["keep_s"], 500);
    assert!(restored["effective_ms"].as_u64() > policy["effective_ms"].as_u64());
    for erasure in [&earlier, &later] {
        let restored = show(&admin, erasure).await;
        assert_eq!(restored["requested_ms"], erasure["requested_ms"]);
        assert!(restored["effective_ms"].as_u64() > later["effective_ms"].as_u64());
    }
    admin.delete(&path(&later)).await;

    // A restart repeats nothing.
    let pending = show(&admin, &earlier).await;
    mesh.kill_9();
    mesh.start();
    bob.get("/v1/inbox").await;
    assert_eq!(show(&admin, &earlier).await, pending);
    officer.until_audit_count("mesh.restore", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_restore_repeats_suspensions_bans_blocks_and_revocations() {
    let mut mesh = Mesh::for_load("one-region");
    let ada = User::with_roles(&mesh, "demo", "zq-ada", &["tenant_admin", "moderator"]);
    let names = ["zq-banned", "zq-removed", "zq-muted", "zq-back", "zq-spammer", "zq-new"];
    let [banned, removed, muted, back, spammer, new] =
        names.map(|it| User::new(&mesh, EU, "demo", it));
    let group = ada.group(&names[..5]).await;
    let (link, direct) = (ada.invite(&group).await, ada.direct("zq-removed").await);
    let (hooks, bans) =
        (format!("/v1/conversations/{group}/hooks"), format!("/v1/groups/{group}/bans"));
    let hook = ada.request_ok("POST", &hooks, json!({})).await;
    let bot = ada.request_ok("POST", "/v1/bots", json!({})).await;
    let subscription = json!({"url": "http://127.0.0.1:9/zq-", "events": ["user.erased"]});
    let subscription = ada.request_ok("POST", "/v1/subscriptions", subscription).await;
    ada.register("zq-phone", json!({"provider": "fcm", "token": "zq-token"})).await;
    let reason = json!({"reason": "zq-reason"});
    ada.request_ok("PUT", &format!("{SUSPENSIONS}/zq-back"), reason.clone()).await;
    let mut backups = Backups::of(&mesh);
    // The second backup has both changes, so the removal must not be repeated.
    ada.change_members(&group, json!({"remove": ["zq-back"]})).await;
    ada.change_members(&group, json!({"add": ["zq-back"], "roles": {"zq-muted": "admin"}})).await;
    backups.id = backups.add(&mesh);

    let change = json!({"remove": ["zq-removed"], "roles": {"zq-muted": "member"}});
    ada.change_members(&group, change).await;
    for (path, body) in [
        (format!("{bans}/zq-banned"), json!({"kind": "ban"})),
        (format!("{bans}/zq-muted"), json!({"kind": "mute"})),
        (format!("{SUSPENSIONS}/zq-spammer"), reason.clone()),
        (format!("{SUSPENSIONS}/zq-new"), reason),
        ("/v1/blocks/zq-removed".to_owned(), Value::Null),
    ] {
        ada.request_ok("PUT", &path, body).await;
    }
    for path in [
        format!("/v1/groups/{group}/invites"),
        format!("{SUSPENSIONS}/zq-back"),
        format!("{hooks}/{}", text(&hook["hook_id"])),
        format!("/v1/bots/{}", text(&bot["user_id"])),
        format!("/v1/subscriptions/{}", text(&subscription["subscription_id"])),
        "/v1/devices/zq-phone".to_owned(),
    ] {
        ada.delete(&path).await;
    }
    let thief = User::new(&mesh, EU, "demo", "zq-robbed");
    ada.request_ok("POST", "/v1/users/zq-robbed/sign-out", Value::Null).await;

    for _ in 0..2 {
        let repeated = backups.restore(&mut mesh, "eu");
        mesh.start();
        assert_eq!(thief.code("GET", "/v1/inbox", Value::Null).await, "unauthenticated");
        for user in [&spammer, &new] {
            assert_eq!(user.code("GET", "/v1/inbox", Value::Null).await, "forbidden");
        }
        back.send(&group, "still a member").await;
        assert_eq!(banned.try_send(&group).await, "not_a_member");
        assert_eq!(
            ada.try_change_members(&group, json!({"add": ["zq-banned"]})).await,
            "forbidden"
        );
        assert_eq!(removed.try_send(&group).await, "not_a_member");
        assert_eq!(removed.join(&link).await, "not_found");
        assert_eq!(removed.try_send(&direct).await, "blocked");
        assert_eq!(muted.try_send(&group).await, "forbidden");
        assert_eq!(muted.code("GET", &bans, Value::Null).await, "forbidden");
        for list in [hooks.as_str(), "/v1/bots", "/v1/subscriptions", "/v1/devices"] {
            assert_eq!(ada.get(list).await[id_of(list)], json!([]), "{list}");
        }
        for kind in ["bans", "mutes", "removals", "role_changes", "blocks", "invite_revocations"] {
            assert_eq!(repeated[kind], 1, "{kind} in {repeated}");
        }
        // The deleted bot is deactivated too.
        assert_eq!([&repeated["suspensions"], &repeated["token_revocations"]], [4, 2]);
        markers::assert_absent(&mesh.dir().join(EU).join("ledger"), &["zq-"], "backup_id");
    }
    ada.delete(&format!("{SUSPENSIONS}/zq-new")).await;
    eventually("the end of a suspension", || async {
        (new.status("GET", "/v1/inbox", Value::Null).await == 200).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn skipped_decisions_stay_skipped_in_a_second_restore() {
    let mut mesh = mesh_with_grace(1);
    let [ann, bob, admin, officer] = people(&mesh);
    let group = bob.group(&["ann"]).await;
    let (early, late) = (bob.send(&group, "early").await, bob.send(&group, "late").await);
    let hold = officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["bob"]})).await;
    officer.until_job(&hold, "active").await;
    let mut backups = Backups::of(&mesh);
    let first = backups.id.clone();
    bob.unsend(&group, early).await;
    let erasure = request(&admin, json!({"user_id": "ann"})).await;
    bob.unsend(&group, late).await;
    until_state(&admin, &erasure, "hidden").await;
    // The release deletes the hold's objects, which a running backup would have shipped.
    copy_of(&officer, &hold).await;
    backups.add(&mesh);
    officer.delete(&hold).await;

    backups.restore(&mut mesh, "eu");
    mesh.start();
    assert_eq!(show(&admin, &erasure).await["state"], "hidden");
    mesh.kill_9();
    backups.add(&mesh);
    fs::remove_dir_all(mesh.dir()).unwrap();
    let skip = format!("--skip-decisions-since={}", erasure["requested_ms"]);
    run_ok(backups.command(&mesh, mesh.dir()).args([&skip, "--tenant", "demo"]));
    backups.id = backups.add(&mesh);
    backups.restore(&mut mesh, "eu");
    mesh.start();
    assert_eq!(ann.message(&group, early).await["deleted"], true);
    assert_eq!(ann.message(&group, late).await["body"], "late");
    assert_eq!(officer.get(&hold).await["state"], "active");
    assert_eq!(show(&admin, &erasure).await["state"], "cancelled");
    let audited = format!(r#"skipped_since_ms\":{}"#, erasure["requested_ms"]);
    eventually("the audit entry", || async {
        officer.get("/v1/audit").await.to_string().contains(&audited).then_some(())
    })
    .await;

    // The void entry does not mask a new erasure of the same user.
    backups.id = first;
    until_state(&admin, &request(&admin, json!({"user_id": "ann"})).await, "hidden").await;
    backups.restore(&mut mesh, "eu");
    mesh.start();
    assert_eq!(ann.code("GET", "/v1/inbox", Value::Null).await, "erased");
    assert_eq!(bob.message(&group, late).await["body"], "late");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn expired_messages_stay_expired_although_the_policy_was_lengthened() {
    let grace = "erasure_grace_s = 0\nretention_grace_s = 0\nsweep_s = 1";
    let mut mesh = Mesh::in_world(&load_world("one-region").replace("erasure_grace_s = 0", grace));
    let [ann, _, admin, _] = people(&mesh);
    let (short, long) = (ann.group(&[]).await, ann.group(&[]).await);
    ann.send(&short, "expired").await;
    ann.send(&long, "kept").await;
    let backups = Backups::of(&mesh);
    admin.request_ok("PUT", "/v1/retention", json!({"conversations": {&short: 1}})).await;
    let page = format!("/v1/conversations/{short}/messages");
    eventually("the expiry", || async {
        (ann.get(&page).await["messages"] == json!([])).then_some(())
    })
    .await;
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": null})).await;

    assert_eq!(backups.restore(&mut mesh, "eu")["expiries"], 1);
    mesh.start();
    assert_eq!(ann.get(&page).await["messages"], json!([]));
    assert_eq!(ann.message(&long, 1).await["body"], "kept");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_later_retention_period_that_was_in_force_gets_no_new_grace_period() {
    let grace = "erasure_grace_s = 0\nretention_grace_s = 1";
    let mut mesh = Mesh::in_world(&load_world("one-region").replace("erasure_grace_s = 0", grace));
    let [_, _, admin, _] = people(&mesh);
    let backups = Backups::of(&mesh);
    let policy = admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 500})).await;
    let is_in_force = || Some(tasks::clock::unix_ms()) > policy["effective_ms"].as_u64();
    eventually("the end of the grace period", || async { is_in_force().then_some(()) }).await;
    backups.restore(&mut mesh, "eu");
    mesh.start();
    assert_eq!(admin.get("/v1/retention").await, policy);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_restored_hold_covers_the_groups_that_its_user_joined_after_the_backup() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, _, _, officer] = people(&mesh);
    let groups = [ann.group(&[]).await, ann.group(&[]).await];
    for group in &groups {
        ann.send(group, "deleted before the hold covered it").await;
        ann.send(group, "evidence").await;
    }
    let backups = Backups::of(&mesh);
    ann.change_members(&groups[0], json!({"add": ["sus"]})).await;
    ann.unsend(&groups[0], 1).await;
    let hold = officer.start_job("legal_hold", json!({"name": "case", "user_ids": ["sus"]})).await;
    officer.until_job(&hold, "active").await;
    ann.unsend(&groups[1], 1).await;
    ann.change_members(&groups[1], json!({"add": ["sus"]})).await;
    for group in &groups {
        ann.unsend(group, 2).await;
        ann.send(group, "lost").await;
        assert_eq!(copy_of(&officer, &hold).await.texts(group), ["evidence", "lost"]);
    }

    let counts = json!({"erasures": 0, "holds": 1, "message_deletions": 4});
    assert_eq!(backups.restore(&mut mesh, "eu"), counts);
    mesh.start();
    for group in &groups {
        assert_eq!(ann.message(group, 2).await["deleted"], true);
        ann.send(group, "later").await;
        let mut texts = copy_of(&officer, &hold).await.texts(group);
        texts.sort();
        assert_eq!(texts, ["evidence", "later", "lost"]);
    }
}

/// Returns an object with the role of each member.
async fn roles(user: &User, group: &str) -> Value {
    let view = user.get(&format!("/v1/groups/{group}")).await;
    let members = view["members"].as_array().unwrap().iter();
    members.map(|it| (it["user_id"].as_str().unwrap(), it["role"].clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_group_stays_with_an_owner_who_was_added_after_the_backup() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, bob, admin, _] = people(&mesh);
    bob.direct("known").await;
    let mut cases = Vec::new();
    for owner in ["known", "new"] {
        for ending in ["ban", "demotion", "leave"] {
            cases.push((owner, ending, ann.group(&["bob"]).await));
        }
    }
    let (shared, orphaned) = (ann.group(&["bob"]).await, ann.group(&["bob"]).await);
    let backups = Backups::of(&mesh);
    let appoint = |name: &str| json!({"add": [name], "roles": {name: "owner"}});
    ann.change_members(&shared, appoint("new")).await;
    ann.change_members(&orphaned, appoint("gone")).await;
    ann.change_members(&orphaned, json!({"remove": ["ann"]})).await;
    let mut expected = Vec::new();
    for (name, ending, group) in cases {
        let (owner, path) = (User::new(&mesh, EU, "demo", name), format!("/v1/groups/{group}"));
        ann.change_members(&group, appoint(name)).await;
        let (by, method, action, body) = match ending {
            "ban" => (&owner, "PUT", "bans/ann", json!({"kind": "ban"})),
            "demotion" => (&owner, "POST", "members", json!({"roles": {"ann": "member"}})),
            _ => (&ann, "POST", "leave", Value::Null),
        };
        by.request_ok(method, &format!("{path}/{action}"), body).await;
        expected.push((roles(&bob, &group).await, group));
    }

    backups.restore(&mut mesh, "eu");
    mesh.start();
    for (members, group) in &expected {
        assert_eq!(roles(&bob, group).await, *members);
    }
    admin.start_job("erasure", json!({"user_id": "gone"})).await;
    expected.push((json!({"bob": "owner"}), orphaned));
    expected.push((json!({"ann": "owner", "bob": "member", "new": "owner"}), shared));
    for (members, group) in &expected {
        eventually(&format!("the members {members}"), || async {
            (roles(&bob, group).await == *members).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn restoring_the_wrong_backup_first_does_not_change_the_right_one() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, bob, _, _] = people(&mesh);
    let group = ann.group(&["bob", "cat"]).await;
    let seq = ann.send(&group, "typo").await;
    let mut backups = Backups::of(&mesh);
    ann.edit(&group, seq, "final").await;
    ann.change_members(&group, json!({"remove": ["bob"]})).await;
    ann.change_members(&group, json!({"add": ["bob"]})).await;
    let right = backups.add(&mesh);

    backups.restore(&mut mesh, "eu");
    mesh.start();
    assert_eq!(bob.try_send(&group).await, "not_a_member");
    // A decision that follows the replay still counts.
    ann.request_ok("PUT", &format!("/v1/groups/{group}/bans/cat"), json!({"kind": "ban"})).await;
    backups.id = right;
    backups.restore(&mut mesh, "eu");
    mesh.start();
    assert_eq!(ann.message(&group, seq).await["body"], "final");
    assert_eq!(roles(&ann, &group).await, json!({"ann": "owner", "bob": "member"}));
}
