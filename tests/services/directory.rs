//! Finding people and groups, and the first sign-in.

use std::sync::Arc;

use client::{Http, HttpError, Options};
use hearth_stories::mesh::{Mesh, load_world, small_world};
use hearth_stories::user::{User, text};
use hearth_stories::{erasure, eventually, markers};
use serde_json::{Value, json};
use wire::ErrorCode;

/// Waits until the pages of `users` or `groups` contain exactly these ids or names.
async fn until_listed(viewer: &User, list: &str, params: &str, expected: &[&str]) {
    let path = format!("/v1/{list}?limit=2&{params}");
    let field = if list == "users" { "user_id" } else { "name" };
    eventually(&format!("{expected:?} in {path}"), || async {
        let rows = viewer.list(&path, list).await;
        let found: Vec<String> = rows.iter().map(|row| text(&row[field])).collect();
        (found == expected).then_some(())
    })
    .await;
}

fn sdk(user: &User) -> Http {
    let edges = client::fixed(vec![user.edge.clone()]);
    Http::new(&Options::new(Arc::new(net::OsNet), edges, client::fixed_token(user.token.clone())))
}

async fn the_sdk_finds_people_and_joins_open_groups(root: &User, ann: &User) {
    let [admin, member] = [root, ann].map(sdk);
    let people = member.find_users("ann & ö", None).await.unwrap();
    assert_eq!(people.users[0].display_name.as_deref(), Some("Ann Öst"));
    let first = ann.get("/v1/users?limit=1").await;
    let rest = member.find_users("", first["next"].as_str()).await.unwrap();
    assert_eq!((rest.users[0].user_id.as_str(), rest.next.as_deref()), ("root", None));

    let first = ann.get("/v1/groups?limit=1").await;
    let open = member.find_groups("", first["next"].as_str()).await.unwrap().groups.remove(0);
    assert_eq!((open.name.as_str(), open.joined), ("gonename", false));
    for _ in 0..2 {
        member.join_group(open.conversation_id).await.unwrap();
    }
    let open = member.find_groups("gonen", None).await.unwrap().groups.remove(0);
    assert_eq!((open.member_count, open.joined), (2, true));

    assert!(member.find_groups("tea", None).await.unwrap().groups.is_empty());
    let closed = admin.find_all_groups("tea", None).await.unwrap().groups.remove(0);
    for error in [
        member.find_all_groups("", None).await.unwrap_err(),
        member.join_group(closed.conversation_id).await.unwrap_err(),
    ] {
        assert!(matches!(error, HttpError::Refused { code: ErrorCode::Forbidden, .. }), "{error}");
    }
}

async fn inbox(user: &User) -> Vec<String> {
    let rows = user.list("/v1/inbox?limit=9", "conversations").await;
    rows.iter().map(|row| text(&row["name"])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_is_listed_and_joins_the_auto_join_groups_once() {
    let mut mesh = Mesh::in_world(&small_world());
    let root = User::with_roles(&mesh, "demo", "root", &["tenant_admin"]);
    let [ann, bob, cem, dan, eve] =
        ["ann", "bob", "cem", "dan", "eve"].map(|it| User::new(&mesh, "us-east", "demo", it));
    let id = ann.group(&["absent", "eve"]).await;
    let group = format!("/v1/groups/{id}");
    ann.change_members(&id, json!({"remove": ["eve"]})).await;
    ann.request_ok("PUT", &format!("{group}/bans/dan"), json!({"kind": "ban"})).await;
    until_listed(&root, "users", "", &["ann", "root"]).await;

    let settings = json!({"join_policy": "open", "auto_join": true});
    assert_eq!(ann.code("PATCH", &group, settings.clone()).await, "forbidden");
    let mut session = ann.connect().await;
    assert_eq!(root.request_ok("PATCH", &group, settings).await["auto_join"], true);
    assert_eq!(inbox(&bob).await, ["tea"]);
    assert_eq!(session.next_of("conversation.updated").await["payload"]["auto_join"], true);
    root.until_audited(&["group.administer"]).await;
    let smuggled = json!({"auto_join": true, "name": "mine"});
    assert_eq!(root.code("PATCH", &group, smuggled).await, "not_a_member");

    bob.request_ok("POST", &format!("{group}/leave"), Value::Null).await;
    let outline = bob.get(&group).await;
    assert_eq!((&outline["name"], &outline["members"]), (&json!("tea"), &json!([])));
    let closed = format!("/v1/groups/{}", ann.group(&[]).await);
    assert_eq!(bob.code("GET", &closed, Value::Null).await, "not_a_member");
    let _session = cem.connect().await;
    dan.get("/v1/limits").await;
    eve.get("/v1/limits").await;
    until_listed(&root, "users", "", &["ann", "bob", "cem", "dan", "eve", "root"]).await;
    let takeout = root.request_ok("POST", "/v1/takeouts", json!({"user_id": "dan"})).await;
    assert_eq!(takeout["unknown_user_ids"], json!([]));

    mesh.kill_9();
    mesh.start();
    for user in [&bob, &dan, &eve, &root] {
        assert!(inbox(user).await.is_empty());
    }
    assert_eq!(inbox(&cem).await, ["tea"]);
    mesh.run_ok(&["conversation", "move", &id, "--to", "eu-west"]);
    bob.request_ok("POST", &format!("{group}/join"), Value::Null).await;
    let row = &bob.get("/v1/groups").await["groups"][0];
    assert_eq!((&row["joined"], &row["member_count"]), (&json!(true), &json!(4)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_turned_on_later_follows_renames_and_erasures() {
    let world = load_world("one-region");
    let mut mesh = Mesh::in_world(&world.replace("directory = \"on\"", ""));
    let root = User::with_roles(&mesh, "demo", "root", &["tenant_admin"]);
    let ann = User::new(&mesh, "eu-west", "demo", "goneuser");
    let open = |name: &str| json!({"name": name, "join_policy": "open", "kind": "channel"});
    root.group(&[]).await;
    assert_eq!(ann.code("POST", "/v1/groups", open("early")).await, "forbidden");
    assert_eq!(ann.code("GET", "/v1/groups", Value::Null).await, "forbidden");
    mesh.stop();
    std::fs::write(mesh.dir().join("world.toml"), world).unwrap();
    mesh.start();

    let renamed = root.create_group(open("gonename")).await;
    let erased = root.create_group(open("gonegroup")).await;
    let secret = json!({"name": "secret", "join_policy": "open", "encryption": "mls"});
    assert_eq!(ann.code("POST", "/v1/groups", secret).await, "unsupported");
    assert_eq!(ann.code("GET", "/v1/groups?all=true", Value::Null).await, "forbidden");
    assert_eq!(ann.code("GET", "/v1/users?cursor=x", Value::Null).await, "bad_request");
    until_listed(&root, "groups", "all=true", &["gonegroup", "gonename", "tea"]).await;
    until_listed(&ann, "groups", "", &["gonegroup", "gonename"]).await;
    ann.request_ok("PATCH", "/v1/users/me", json!({"display_name": "Ann Öst"})).await;
    until_listed(&root, "users", "query=os", &["goneuser"]).await;
    until_listed(&root, "users", "", &["goneuser", "root"]).await;
    Box::pin(the_sdk_finds_people_and_joins_open_groups(&root, &ann)).await;

    let name = "keptname Café";
    root.request_ok("PATCH", &format!("/v1/groups/{renamed}"), json!({"name": name})).await;
    for target in [json!({"conversation_id": erased}), json!({"user_id": "goneuser"})] {
        erasure::until_state(&root, &erasure::request(&root, target).await, "hidden").await;
    }
    until_listed(&root, "groups", "query=CAFE", &[name]).await;
    until_listed(&root, "groups", "all=true&query=gone", &[]).await;
    until_listed(&root, "users", "", &["root"]).await;
    mesh.purge("eu");
    markers::assert_absent(
        &mesh.dir().join("eu-west"),
        &["gonename", "gonegroup", "goneuser"],
        "keptname",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_in_counts_while_the_directory_is_off() {
    let world = load_world("one-region");
    let mut mesh = Mesh::in_world(&world.replace("directory = \"on\"", ""));
    let root = User::with_roles(&mesh, "demo", "root", &["tenant_admin"]);
    let [early, late] = ["early", "late"].map(|it| User::new(&mesh, "eu-west", "demo", it));
    root.get("/v1/limits").await;
    drop(early.connect().await);
    eventually("a user who has only connected to be known", || async {
        let takeout = root.request_ok("POST", "/v1/takeouts", json!({"user_id": "early"})).await;
        (takeout["unknown_user_ids"] == json!([])).then_some(())
    })
    .await;
    mesh.stop();
    std::fs::write(mesh.dir().join("world.toml"), world).unwrap();
    mesh.start();

    until_listed(&root, "users", "", &["early", "root"]).await;
    let group = format!("/v1/groups/{}", root.group(&[]).await);
    root.request_ok("PATCH", &group, json!({"join_policy": "open", "auto_join": true})).await;
    assert_eq!((inbox(&early).await.len(), inbox(&late).await.len()), (0, 1));
}
