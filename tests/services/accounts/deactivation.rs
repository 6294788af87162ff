//! The deactivation of an account, which is independent of its suspension.

use hearth_stories::mesh::load_world;

use super::*;

const SUSPENSIONS: &str = "/v1/moderation/suspensions";

async fn start() -> (Mesh, Visitor, Login) {
    let mesh = Mesh::in_world(&(load_world("one-region") + "accounts = true\n"));
    let here = Visitor::at(&mesh, "eu-west");
    assert_eq!(here.register(&operator_code(&mesh, &["setup"]), "root").await, 201);
    let root = here.log_in("root", "laptop").await;
    (mesh, here, root)
}

/// Returns whether an account is listed as deactivated, and as suspended.
async fn state(root: &Login, of: &Login) -> (bool, bool) {
    let is_it = |entry: &&Value| entry["user_id"] == of.id;
    let accounts = root.user.list("/v1/accounts?limit=9", "accounts").await;
    let suspensions = root.user.list(&format!("{SUSPENSIONS}?limit=9"), "suspensions").await;
    let is_deactivated = accounts.iter().find(is_it).unwrap()["deactivated"] == true;
    (is_deactivated, suspensions.iter().any(|it| is_it(&it)))
}

async fn suspend(root: &Login, user: &Login) {
    let path = format!("{SUSPENSIONS}/{}", user.id);
    root.user.request_ok("PUT", &path, json!({"reason": "spam"})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deactivation_and_a_suspension_are_independent_also_after_a_restore() {
    let (mut mesh, here, root) = start().await;
    let (kim, lee) = (here.join(&root, "kim").await, here.join(&root, "lee").await);
    let (backups, target) = (Backups::of(&mesh), tempfile::tempdir().unwrap());

    suspend(&root, &kim).await;
    assert_eq!(root.deactivate(&kim, true).await, 200);
    assert_eq!(root.deactivate(&kim, false).await, 200);
    assert_eq!(state(&root, &kim).await, (false, true));

    assert_eq!(root.deactivate(&lee, true).await, 200);
    assert_eq!(state(&root, &lee).await, (true, false));
    suspend(&root, &lee).await;
    assert_eq!(state(&root, &lee).await, (true, true));
    root.user.delete(&format!("{SUSPENSIONS}/{}", lee.id)).await;
    assert_eq!(state(&root, &lee).await, (true, false));
    for (action, count) in [
        ("account.deactivate", 2),
        ("account.reactivate", 1),
        ("user.suspend", 2),
        ("user.reinstate", 1),
    ] {
        root.user.until_audit_count(action, count).await;
    }

    mesh.kill_9();
    restore(&mesh, &backups, target.path());
    let mesh = Mesh::up_on(target);
    let here = Visitor::at(&mesh, "eu-west");
    let root = here.log_in("root", "laptop").await;
    assert_eq!(
        [state(&root, &kim).await, state(&root, &lee).await],
        [(false, true), (true, false)]
    );
    for (name, detail) in [("kim", "you are suspended"), ("lee", "this account is deactivated")] {
        let login = json!({"username": name, "password": PASSWORD, "device_id": "other"});
        let refused = here.0.request("POST", "/v1/login", login).await;
        assert!(text(&refused.body["detail"]).starts_with(detail), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_session_and_the_counts_of_members_show_a_deactivation_and_its_end() {
    let (_mesh, here, root) = start().await;
    let kim = here.join(&root, "kim").await;
    // With this outsider, the tenant's list of deactivated accounts gets as long as a group's.
    assert_eq!(root.deactivate(&here.join(&root, "lee").await, true).await, 200);
    let mut paths = Vec::new();
    for kind in ["group", "channel"] {
        let body = json!({"name": kind, "kind": kind, "join_policy": "open", "members": [kim.id]});
        let created = root.user.request_ok("POST", "/v1/groups", body).await;
        let group = format!("/v1/groups/{}", text(&created["conversation_id"]));
        let invite = root.user.request_ok("POST", &format!("{group}/invites"), json!({})).await;
        let invite = format!("/v1/invites/{}", text(&invite["code"]));
        paths.push([format!("/v1/groups?query={kind}"), group, invite]);
    }
    let mut socket = root.user.connect().await;
    let watch = json!({"type": "presence.watch", "payload": {"user_ids": [kim.id]}});
    socket.send(watch).await.unwrap();
    socket.next_of("presence").await;
    for deactivated in [true, false] {
        assert_eq!(root.deactivate(&kim, deactivated).await, 200);
        let profile = socket.next_of("user.updated").await["payload"].take();
        assert_eq!(profile["username"], "kim");
        assert_eq!(profile["deactivated"] == true, deactivated);
        for [search, group, invite] in &paths {
            let listed = eventually("the directory entry", || async {
                root.user.get(search).await["groups"].get(0).cloned()
            });
            for counts in [listed.await, root.user.get(group).await, root.user.get(invite).await] {
                assert_eq!(counts["member_count"], 2);
                let expected = json!(deactivated.then_some(1));
                assert_eq!(counts["deactivated_count"], expected, "{counts}");
            }
        }
    }
}
