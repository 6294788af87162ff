//! A restore repeats the decisions that followed its backup, even if every region was lost.

use hearth_stories::erasure::{request, show, until_state};
use hearth_stories::mesh::{assert_fails, load_world, small_world};
use hearth_stories::user::text;
use tempfile::TempDir;

use super::*;
use crate::compliance::grace::{mesh_with_grace, path};

const SUSPENSIONS: &str = "/v1/moderation/suspensions";

pub(super) struct Backups(TempDir);

impl Backups {
    pub(super) fn of(mesh: &Mesh) -> Self {
        let backups = Self(tempfile::tempdir().unwrap());
        mesh.run_ok(&["backup", "create", "--to", &backups.url()]);
        backups
    }

    fn url(&self) -> String {
        format!("file://{}", self.0.path().display())
    }

    /// Replaces the whole data directory, and returns the counts that are printed for a zone.
    pub(super) fn restore(&self, mesh: &Mesh, zone: &str) -> Value {
        fs::remove_dir_all(mesh.dir()).unwrap();
        let output = mesh.run_ok(&["backup", "restore", "--from", &self.url(), "--json"]);
        let mut zones = output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        zones.find(|it| it["zone"] == zone).unwrap()["repeated"].take()
    }

    /// Waits for a mirrored entry of the zone `eu` that contains a text, and returns its file.
    pub(super) async fn until_mirrored(&self, text: &str) -> PathBuf {
        eventually(&format!("{text} in the mirror"), || async {
            let files = fs::read_dir(self.0.path().join("eu/ledger/decisions.z1/demo")).ok()?;
            let files = files.map(|file| file.unwrap().path());
            let mut entries = files.filter(|it| it.extension().is_some_and(|it| it == "entry"));
            entries.find(|file| fs::read_to_string(file).is_ok_and(|it| it.contains(text)))
        })
        .await
    }
}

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

    mesh.kill_9();
    let repeated = backups.restore(&mesh, "global");
    mesh.start();
    assert_eq!(officer.get(&hold).await, placed);
    for seq in 1..=3 {
        assert_eq!(bob.message(&group, seq).await["deleted"], true);
    }
    assert_eq!(admin.get(&erasure).await["kept"], json!(["audit", "legal_hold"]));
    assert_eq!(copy_of(&officer, &hold).await.texts(&group), ["evidence", "late"]);
    assert_eq!(repeated, json!({"erasures": 1, "holds": 1, "message_deletions": 2}));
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
    let backups = Backups::of(&mesh);
    let erasure = scenario.erase().await;
    let hold = officer.start_job("legal_hold", json!({"name": "books", "tenant": true})).await;
    officer.until_job(&hold, "active").await;

    mesh.kill_9();
    backups.restore(&mesh, "global");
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

    mesh.kill_9();
    let counts = json!({
        "erasures": 1, "cancellations": 1, "holds": 0, "releases": 1, "retention_policies": 1
    });
    assert_eq!(backups.restore(&mesh, "eu"), counts);
    // This backup is newer than the decisions, but no node has repeated them yet.
    Backups::of(&mesh).restore(&mesh, "eu");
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
    let backups = Backups::of(&mesh);
    // The second backup has both changes, so the removal must not be repeated.
    ada.change_members(&group, json!({"remove": ["zq-back"]})).await;
    ada.change_members(&group, json!({"add": ["zq-back"], "roles": {"zq-muted": "admin"}})).await;
    mesh.run_ok(&["backup", "create", "--to", &backups.url()]);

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
    backups.until_mirrored(r#""device":null"#).await;
    backups.until_mirrored("revoke_invite").await;
    backups.until_mirrored("block").await;
    backups.until_mirrored("device_deletion").await;
    markers::assert_absent(&mesh.dir().join(EU).join("ledger"), &["zq-"], "suspension");

    for _ in 0..2 {
        mesh.kill_9();
        let repeated = backups.restore(&mesh, "eu");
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
        let counts = json!({
            "erasures": 0, "holds": 0, "suspensions": 2, "reinstatements": 1, "bans": 1, "mutes": 1,
            "removals": 1, "role_changes": 1, "blocks": 1, "invite_revocations": 1,
            "hook_revocations": 1, "bot_revocations": 1, "subscription_revocations": 1,
            "device_removals": 1, "device_deletions": 1, "token_revocations": 2,
        });
        assert_eq!(repeated, counts);
    }
    ada.delete(&format!("{SUSPENSIONS}/zq-new")).await;
    eventually("the end of a suspension by subject", || async {
        (new.status("GET", "/v1/inbox", Value::Null).await == 200).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_failed_copy_to_the_mirror_is_retried_and_a_damaged_one_is_detected() {
    let mut mesh = Mesh::for_load("one-region");
    let [_, _, admin, _] = people(&mesh);
    let backups = Backups::of(&mesh);
    let mirror = backups.0.path().join("eu/ledger");
    let repair = obstruct(&mirror);
    let erasure = admin.start_job("erasure", json!({"user_id": "ann"})).await;
    admin.until_job(&erasure, "hidden").await;
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": 500})).await;
    mesh.stop();
    repair();
    mesh.start();
    let effective_ms = admin.get(&erasure).await["effective_ms"].take();
    let entry = mirror.join(format!("demo/{}.{effective_ms}.json", id_of(&erasure)));
    eventually("the erasure in the mirror", || async { entry.exists().then_some(()) }).await;
    let policy = backups.until_mirrored("keep_s").await;
    mesh.stop();

    let verify = ["backup", "verify", "--from", &backups.url()];
    mesh.run_ok(&verify);
    fs::write(&policy, fs::read_to_string(&policy).unwrap().replace(":500", ":5")).unwrap();
    assert_fails(mesh.command(&verify), "is damaged").await;
    mesh.run_ok(&["backup", "create", "--to", &backups.url()]);
    mesh.run_ok(&verify);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_region_that_has_lost_its_ledger_still_stores_and_mirrors_decisions() {
    let mut mesh = Mesh::for_load("one-region");
    let [_, _, admin, _] = people(&mesh);
    let backups = Backups::of(&mesh);
    let ledger = mesh.dir().join(EU).join("ledger");
    // A starting node publishes the destination.
    for (keep_s, is_lost) in [(500, false), (600, true)] {
        mesh.stop();
        if is_lost {
            fs::remove_dir_all(&ledger).unwrap();
        }
        mesh.start();
        admin.request_ok("PUT", "/v1/retention", json!({"keep_s": keep_s})).await;
        assert!(ledger.join("decisions.z1/demo").exists());
        backups.until_mirrored(&format!(r#""keep_s":{keep_s}"#)).await;
    }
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
    let backups = Backups::of(&mesh);
    bob.unsend(&group, early).await;
    backups.until_mirrored("delete").await;
    let erasure = request(&admin, json!({"user_id": "ann"})).await;
    bob.unsend(&group, late).await;
    officer.delete(&hold).await;
    until_state(&admin, &erasure, "hidden").await;

    mesh.kill_9();
    backups.restore(&mesh, "eu");
    mesh.start();
    assert_eq!(show(&admin, &erasure).await["state"], "hidden");
    mesh.kill_9();
    fs::remove_dir_all(mesh.dir()).unwrap();
    let skip = format!("--skip-decisions-since={}", erasure["requested_ms"]);
    mesh.run_ok(&["backup", "restore", "--from", &backups.url(), &skip, "--tenant", "demo"]);
    mesh.run_ok(&["backup", "create", "--to", &backups.url()]);
    backups.restore(&mesh, "eu");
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
    mesh.run_ok(&["backup", "create", "--to", &backups.url()]);
    until_state(&admin, &request(&admin, json!({"user_id": "ann"})).await, "hidden").await;
    mesh.kill_9();
    backups.restore(&mesh, "eu");
    mesh.start();
    assert_eq!(ann.code("GET", "/v1/inbox", Value::Null).await, "erased");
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
    backups.until_mirrored("expiry").await;
    admin.request_ok("PUT", "/v1/retention", json!({"keep_s": null})).await;

    mesh.kill_9();
    assert_eq!(backups.restore(&mesh, "eu")["expiries"], 1);
    mesh.start();
    assert_eq!(
        ann.get(&format!("/v1/conversations/{short}/messages")).await["messages"],
        json!([])
    );
    assert_eq!(ann.message(&long, 1).await["body"], "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_repeats_edits_settings_and_the_bans_and_blocks_of_unknown_users() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, troll, new] =
        ["zq-ann", "zq-troll", "zq-new"].map(|it| User::new(&mesh, EU, "demo", it));
    let group = ann.group(&[]).await;
    let (link, seq) = (ann.invite(&group).await, ann.send(&group, "zq-secret").await);
    let lobby = ann.create_group(json!({"name": "lobby", "join_policy": "open"})).await;
    let lobby = format!("/v1/groups/{lobby}");
    let backups = Backups::of(&mesh);
    ann.request_ok("PATCH", &lobby, json!({"join_policy": "invite"})).await;
    ann.edit(&group, seq, "zq-harmless").await;
    let settings = format!("/v1/groups/{group}");
    ann.request_ok("PATCH", &settings, json!({"history_visibility": "joined"})).await;
    ann.request_ok("PUT", &format!("{settings}/bans/zq-troll"), json!({"kind": "ban"})).await;
    ann.show_presence("nobody").await;
    new.request_ok("PUT", "/v1/blocks/zq-troll", Value::Null).await;
    for text in ["restrict", "nobody", "block", "invite"] {
        backups.until_mirrored(text).await;
    }
    markers::assert_absent(&mesh.dir().join(EU).join("ledger"), &["zq-"], "edit");

    mesh.kill_9();
    let counts =
        json!({"erasures": 0, "holds": 0, "edits": 1, "settings": 3, "bans": 1, "blocks": 1});
    assert_eq!(backups.restore(&mesh, "eu"), counts);
    mesh.start();
    assert!(text(&ann.message(&group, seq).await["body"]).contains("lost in a restore"));
    let changes = ann.get(&format!("/v1/conversations/{group}/changes?after_ver=0")).await;
    assert!(!changes.to_string().contains("zq-secret"), "{changes}");
    assert_eq!(ann.get("/v1/users/me").await["settings"]["show_presence"], "nobody");
    assert_eq!(new.code("POST", &format!("{lobby}/join"), Value::Null).await, "forbidden");
    new.join(&link).await;
    assert_eq!(
        new.get(&format!("/v1/conversations/{group}/messages")).await["messages"],
        json!([])
    );
    troll.join(&link).await;
    eventually("the ban and the block", || async {
        let is_blocked = new.get("/v1/blocks").await["user_ids"] == json!(["zq-troll"]);
        (is_blocked && troll.join(&link).await == "forbidden").then_some(())
    })
    .await;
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
        assert_eq!(copy_of(&officer, &hold).await.texts(group), ["evidence"]);
    }

    mesh.stop();
    let counts = json!({"erasures": 0, "holds": 1, "message_deletions": 4});
    assert_eq!(backups.restore(&mesh, "eu"), counts);
    mesh.start();
    for group in &groups {
        assert_eq!(ann.message(group, 2).await["deleted"], true);
        ann.send(group, "later").await;
        assert_eq!(copy_of(&officer, &hold).await.texts(group), ["evidence", "later"]);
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
    eventually("the decisions in the mirror", || async {
        let files = fs::read_dir(backups.0.path().join("eu/ledger/decisions.z1/demo")).ok()?;
        let all: String = files.filter_map(|it| fs::read_to_string(it.ok()?.path()).ok()).collect();
        (all.matches("remove").count() >= 3).then_some(())
    })
    .await;

    mesh.stop();
    backups.restore(&mesh, "eu");
    mesh.start();
    for (members, group) in &expected {
        let waiting = members.to_string().replace("new", "erased:owner");
        assert_eq!(roles(&bob, group).await, waiting.parse::<Value>().unwrap());
    }
    bob.direct("new").await;
    admin.start_job("erasure", json!({"user_id": "gone"})).await;
    expected.push((json!({"bob": "owner"}), orphaned));
    expected.push((json!({"ann": "owner", "bob": "member"}), shared));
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
    let backups = Backups(tempfile::tempdir().unwrap());
    let back_up = |mesh: &Mesh| {
        let output = mesh.run_ok(&["backup", "create", "--to", &backups.url(), "--json"]);
        output.parse::<Value>().unwrap()["backup_id"].as_str().unwrap().to_owned()
    };
    let restore = |mesh: &mut Mesh, id: &str| {
        mesh.stop();
        fs::remove_dir_all(mesh.dir()).unwrap();
        mesh.run_ok(&["backup", "restore", "--from", &backups.url(), "--backup", id]);
        mesh.start();
    };
    let wrong = back_up(&mesh);
    ann.edit(&group, seq, "final").await;
    ann.change_members(&group, json!({"remove": ["bob"]})).await;
    ann.change_members(&group, json!({"add": ["bob"]})).await;
    backups.until_mirrored("remove").await;
    let right = back_up(&mesh);

    restore(&mut mesh, &wrong);
    assert_eq!(bob.try_send(&group).await, "not_a_member");
    // A decision that follows the replay still counts.
    ann.request_ok("PUT", &format!("/v1/groups/{group}/bans/cat"), json!({"kind": "ban"})).await;
    back_up(&mesh);
    backups.until_mirrored("restrict").await;
    restore(&mut mesh, &right);
    assert_eq!(ann.message(&group, seq).await["body"], "final");
    assert_eq!(roles(&ann, &group).await, json!({"ann": "owner", "bob": "member"}));
}
