//! Tests of who sees a user's presence and profile changes, on every transport.

use hearth_stories::events::Events;
use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use serde_json::{Value, json};

use crate::user::sign_in;
use crate::{group, make_group};

/// Watches a user and returns the reply.
async fn watch(socket: &mut Socket, user: &str) -> Value {
    socket.send(json!({"type": "presence.watch", "payload": {"user_ids": [user]}})).await.unwrap();
    next_presence(socket).await
}

async fn next_presence(socket: &mut Socket) -> Value {
    socket.next_of("presence").await["payload"].clone()
}

async fn next_event(events: &mut Events, kind: &str) -> Value {
    loop {
        let event = events.next().await.unwrap();
        if event["type"] == kind {
            return event["payload"].clone();
        }
    }
}

fn presence(user: &str, state: &str) -> Value {
    json!({"user_id": user, "state": state})
}

#[tokio::test(flavor = "multi_thread")]
async fn presence_and_profile_changes_reach_only_the_users_who_may_see_them() {
    let mesh = Mesh::for_load("three-regions");
    tokio::join!(
        Box::pin(a_watch_follows_memberships(&mesh)),
        Box::pin(presence_needs_consent(&mesh)),
        Box::pin(profiles_need_consent_without_a_directory(&mesh)),
        Box::pin(a_watch_follows_the_setting(&mesh)),
        Box::pin(last_seen_ends_with_the_membership(&mesh)),
        Box::pin(http_transports_watch_too(&mesh)),
        Box::pin(watchers_receive_only_profile_changes(&mesh)),
    );
}

async fn a_watch_follows_memberships(mesh: &Mesh) {
    let (ann, bob) = (sign_in(mesh, 0, "ann"), sign_in(mesh, 2, "bob"));
    let channel = json!({"name": "news", "kind": "channel", "members": ["bob"]});
    make_group(&ann.edge, &ann.token, channel).await;
    let (_ann, mut watcher) = (ann.connect().await, bob.connect().await);
    ann.wait_until_sees("ann", "online").await;
    assert_eq!(bob.look_up("ann").await, presence("ann", "offline"), "a channel does not count");
    assert_eq!(watch(&mut watcher, "ann").await, presence("ann", "offline"));

    let tea = group(&ann.edge, &ann.token, "tea", &["bob"]).await;
    assert_eq!(next_presence(&mut watcher).await, presence("ann", "online"));
    ann.change_members(&tea, json!({"remove": ["bob"]})).await;
    assert_eq!(next_presence(&mut watcher).await, presence("ann", "offline"));
    ann.change_members(&tea, json!({"add": ["bob"]})).await;
    assert_eq!(next_presence(&mut watcher).await, presence("ann", "online"));
    ann.request_ok("POST", &format!("/v1/groups/{tea}/leave"), Value::Null).await;
    assert_eq!(next_presence(&mut watcher).await, presence("ann", "offline"));
    ann.request_ok("POST", "/v1/conversations", json!({"kind": "direct", "user_id": "bob"})).await;
    assert_eq!(next_presence(&mut watcher).await, presence("ann", "online"));
    bob.wait_until_sees("ann", "online").await;
    ann.show_presence("nobody").await;
    assert_eq!(next_presence(&mut watcher).await, presence("ann", "offline"));
    assert_eq!(bob.look_up("ann").await, presence("ann", "offline"));
}

async fn presence_needs_consent(mesh: &Mesh) {
    let (kim, lou) = (sign_in(mesh, 0, "kim"), sign_in(mesh, 2, "lou"));
    let (direct, tea) = (lou.direct("kim").await, lou.group(&["kim"]).await);
    for conversation in [&direct, &tea] {
        kim.until_joined(conversation).await;
    }
    let (_kim, mut watcher) = (kim.connect().await, lou.connect().await);
    sign_in(mesh, 2, "kim").wait_until_sees("kim", "online").await;
    kim.wait_until_sees("lou", "online").await;
    assert_eq!(lou.look_up("kim").await, presence("kim", "offline"));
    assert_eq!(watch(&mut watcher, "kim").await, presence("kim", "offline"));

    // The second round shows that being added again does not restore the consent.
    for _ in 0..2 {
        lou.change_members(&tea, json!({"add": ["kim"]})).await;
        kim.until_joined(&tea).await;
        assert_eq!(lou.look_up("kim").await, presence("kim", "offline"));
        kim.send(&tea, "hello").await;
        assert_eq!(next_presence(&mut watcher).await, presence("kim", "online"));
        kim.request_ok("POST", &format!("/v1/groups/{tea}/leave"), Value::Null).await;
        assert_eq!(next_presence(&mut watcher).await, presence("kim", "offline"));
    }
    kim.join(&lou.invite(&tea).await).await;
    assert_eq!(next_presence(&mut watcher).await, presence("kim", "online"));
    lou.request_ok("PUT", &format!("/v1/groups/{tea}/bans/kim"), json!({"kind": "ban"})).await;
    assert_eq!(next_presence(&mut watcher).await, presence("kim", "offline"));
    kim.send(&direct, "why?").await;
    assert_eq!(next_presence(&mut watcher).await, presence("kim", "online"));
}

/// Waits until `viewer` sees this name of `pat`, and checks that the other routes agree.
async fn expect_profile(viewer: &User, name: Option<&str>, avatar: &str) {
    let read = || async {
        Some(viewer.get("/v1/users/pat").await).filter(|it| it["display_name"].as_str() == name)
    };
    let profile = eventually("pat's profile", read).await;
    let mut users = viewer.get("/v1/users?ids=pat,nobody").await["users"].take();
    users[1]["user_id"] = json!("pat");
    assert_eq!(users[0], profile);
    assert_eq!(users[1] == profile, name.is_none(), "{profile}");
    let status = viewer.status("GET", &format!("/v1/media/{avatar}"), Value::Null).await;
    assert_eq!(status, if name.is_some() { 200 } else { 404 });
}

async fn profiles_need_consent_without_a_directory(mesh: &Mesh) {
    let [pat, quin] = ["pat", "quin"].map(|name| User::with_roles(mesh, "demo-eu", name, &[]));
    let direct = quin.direct("pat").await;
    pat.until_joined(&direct).await;
    let mut watcher = quin.connect().await;
    watch(&mut watcher, "pat").await;
    let avatar = pat.upload(b"portrait").await;
    let profile = json!({"display_name": "Pat", "avatar_media_id": avatar});
    pat.request_ok("PATCH", "/v1/users/me", profile).await;
    // The lookup brings the change to the watcher's edge.
    quin.look_up("pat").await;
    expect_profile(&quin, None, &avatar).await;
    for (role, name) in
        [("moderator", Some("Pat")), ("tenant_admin", Some("Pat")), ("compliance", None)]
    {
        expect_profile(&User::with_roles(mesh, "demo-eu", role, &[role]), name, &avatar).await;
    }

    // The readers of a channel see the profile of an author, and nothing else of each other.
    let reader = User::with_roles(mesh, "demo-eu", "reader", &[]);
    reader.request_ok("PATCH", "/v1/users/me", json!({"display_name": "Rae"})).await;
    let news = json!({"name": "news", "kind": "channel", "members": ["reader"]});
    let news = pat.create_group(news).await;
    reader.until_joined(&news).await;
    expect_profile(&reader, None, &avatar).await;
    pat.send(&news, "extra").await;
    expect_profile(&reader, Some("Pat"), &avatar).await;
    assert!(pat.get("/v1/users/reader").await["display_name"].is_null());

    pat.send(&direct, "hello").await;
    expect_profile(&quin, Some("Pat"), &avatar).await;
    pat.request_ok("PATCH", "/v1/users/me", json!({"display_name": "Pat B."})).await;
    assert_eq!(watcher.next_of("user.updated").await["payload"]["display_name"], "Pat B.");
    pat.request_ok("PUT", "/v1/blocks/quin", Value::Null).await;
    expect_profile(&quin, None, &avatar).await;
}

async fn a_watch_follows_the_setting(mesh: &Mesh) {
    let (cid, eve) = (sign_in(mesh, 1, "cid"), sign_in(mesh, 0, "eve"));
    let (_cid, mut watcher) = (cid.connect().await, eve.connect().await);
    cid.wait_until_sees("cid", "online").await;
    assert_eq!(watch(&mut watcher, "cid").await, presence("cid", "offline"));
    for (audience, state) in [("everyone", "online"), ("shared", "offline"), ("everyone", "online")]
    {
        cid.show_presence(audience).await;
        assert_eq!(next_presence(&mut watcher).await, presence("cid", state), "{audience}");
        assert_eq!(eve.look_up("cid").await, presence("cid", state), "{audience}");
    }
    cid.request_ok("PUT", "/v1/blocks/eve", Value::Null).await;
    assert_eq!(next_presence(&mut watcher).await, presence("cid", "offline"));
    assert_eq!(eve.look_up("cid").await, presence("cid", "offline"));

    let unknown = json!({"settings": {"show_presence": "friends"}});
    assert_eq!(cid.request("PATCH", "/v1/users/me", unknown).await.code(), "bad_request");
    let many = vec!["u"; 201].join(",");
    for path in ["presence?ids", "poll?watch", "events?watch"] {
        let refused = eve.request("GET", &format!("/v1/{path}={many}"), Value::Null).await;
        assert_eq!(refused.code(), "too_large", "{path}");
    }
}

async fn last_seen_ends_with_the_membership(mesh: &Mesh) {
    let (dan, fay) = (sign_in(mesh, 2, "dan"), sign_in(mesh, 1, "fay"));
    let tea = group(&fay.edge, &fay.token, "tea", &["dan"]).await;
    let socket = dan.connect().await;
    dan.send(&tea, "hello").await;
    fay.wait_until_sees("dan", "online").await;
    drop(socket);
    let last_seen = || async { fay.look_up("dan").await["last_seen_ms"].as_u64() };
    eventually("dan's last-seen time", last_seen).await;
    assert_eq!(sign_in(mesh, 2, "stranger").look_up("dan").await, presence("dan", "offline"));
    let mut watcher = fay.connect().await;
    // If the hub is slow, the first reply has no last-seen time.
    let mut attempts = 0..100;
    while !watch(&mut watcher, "dan").await["last_seen_ms"].is_u64() {
        attempts.next().expect("a reply with a last-seen time");
    }

    // No edge follows the stream of dan, so the hubs do not learn of this.
    fay.change_members(&tea, json!({"remove": ["dan"]})).await;
    eventually("dan's stream to record the removal", || async {
        let inbox = dan.get("/v1/inbox").await;
        (inbox["conversations"] == json!([])).then_some(())
    })
    .await;
    assert_eq!(watch(&mut watcher, "dan").await, presence("dan", "offline"));
    assert_eq!(fay.look_up("dan").await, presence("dan", "offline"));
}

async fn http_transports_watch_too(mesh: &Mesh) {
    let (gus, hal) = (sign_in(mesh, 0, "gus"), sign_in(mesh, 1, "hal"));
    gus.show_presence("everyone").await;
    let mut events = Events::open_with(&hal.edge, "?watch=gus", &hal.token, None).await;
    assert_eq!(next_event(&mut events, "presence").await, presence("gus", "offline"));
    let mut socket = gus.connect().await;
    assert_eq!(next_event(&mut events, "presence").await, presence("gus", "online"));
    gus.request_ok("PATCH", "/v1/users/me", json!({"status_text": "here"})).await;
    assert_eq!(next_event(&mut events, "user.updated").await["status_text"], "here");

    let polled = hal.get("/v1/poll?wait_ms=0&watch=gus,nobody").await;
    let snapshot: Vec<_> =
        polled["events"].as_array().unwrap().iter().map(|it| &it["payload"]).collect();
    assert!(snapshot.contains(&&presence("gus", "online")), "{polled}");
    assert!(snapshot.contains(&&presence("nobody", "offline")), "{polled}");

    // The first change ends a poll, so it returns the snapshot and one more event.
    let changing = async {
        for state in ["away", "dnd"].into_iter().cycle() {
            socket
                .send(json!({"type": "presence.set", "payload": {"state": state}}))
                .await
                .unwrap();
            assert_eq!(next_event(&mut events, "presence").await, presence("gus", state));
        }
    };
    let poll = hal.get("/v1/poll?wait_ms=30000&watch=gus");
    tokio::select! {
        polled = poll => assert!((2..=3).contains(&polled["events"].as_array().unwrap().len()), "{polled}"),
        () = changing => {}
    }
}

async fn watchers_receive_only_profile_changes(mesh: &Mesh) {
    let ida = sign_in(mesh, 0, "ida");
    let mut watchers = Vec::new();
    for region in 0..3 {
        let mut watcher = sign_in(mesh, region, "jon").connect().await;
        watch(&mut watcher, "ida").await;
        watchers.push(watcher);
    }
    let mut rename = async |name: &str| {
        ida.request_ok("PATCH", "/v1/users/me", json!({"display_name": name})).await;
        let expected = json!({
            "user_id": "ida", "display_name": name, "avatar_media_id": null, "status_text": null,
        });
        for watcher in &mut watchers {
            assert_eq!(watcher.next_of("user.updated").await["payload"], expected);
        }
    };
    rename("Ida").await;
    // Neither a new setting nor a connection causes an event.
    ida.show_presence("nobody").await;
    let _socket = ida.connect().await;
    ida.wait_until_sees("ida", "online").await;
    rename("Ida B.").await;
    // With the directory on, a block hides the profile from neither events nor reads.
    ida.request_ok("PUT", "/v1/blocks/jon", Value::Null).await;
    rename("Ida C.").await;
    assert_eq!(sign_in(mesh, 0, "jon").get("/v1/users/ida").await["display_name"], "Ida C.");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_has_a_visible_character_and_no_padding() {
    let mesh = Mesh::for_load("one-region");
    let token = mesh.token_with_roles("demo", "ann", &["tenant_admin"]);
    let ann = User { token, ..sign_in(&mesh, 0, "ann") };
    let tea = group(&ann.edge, &ann.token, "tea", &[]).await;
    let invisible = [
        " ",
        "\u{a0}\u{3000}",
        "\u{200b}",
        "\u{200d}\u{2060}\u{feff}",
        "\u{3164}",
        "\u{115f}\u{1160}",
        "\u{ffa0}",
        "\u{2800}",
        "\u{ad}",
        "\u{fe0f}",
        "\u{34f} ",
        "\u{e0041}",
        "\u{180e}",
        "\u{301}",
    ];
    let visible =
        ["李", "می\u{200c}خواهم", "क्\u{200d}ष", "👩\u{200d}💻", "❤\u{fe0f}", "Zoe\u{308}", "."];
    let cases =
        invisible.map(|name| (name, false)).into_iter().chain(visible.map(|name| (name, true)));
    for (name, is_valid) in cases {
        for (method, path, body) in [
            ("PATCH", "/v1/users/me".to_owned(), json!({"display_name": name})),
            ("POST", "/v1/groups".to_owned(), json!({"name": name, "members": []})),
            ("PATCH", format!("/v1/groups/{tea}"), json!({"name": name})),
            ("POST", format!("/v1/conversations/{tea}/hooks"), json!({"name": name})),
            ("POST", "/v1/bots".to_owned(), json!({"name": name})),
        ] {
            let expected = if is_valid { "" } else { "bad_request" };
            assert_eq!(ann.request(method, &path, body).await.code(), expected, "{path} {name:?}");
        }
    }
    let wales = "🏴\u{e0067}\u{e0062}\u{e0077}\u{e006c}\u{e0073}\u{e007f}";
    let unchanged = visible.into_iter().chain([wales, "山田\u{3000}太郎", "🏳\u{fe0f}\u{200d}🌈"]);
    let padded = [
        ("  Ann      Lee ", "Ann Lee"),
        ("\u{3164}Ann\u{2800}\u{200b}\u{a0}\u{301} Lee\u{200d}\u{200b}", "Ann Lee"),
        ("\u{feff}A\u{2060}\u{2060}nn\u{e0041}", "Ann"),
    ];
    for (name, stored) in unchanged.map(|name| (name, name)).chain(padded) {
        for (method, path, field) in [
            ("PATCH", "/v1/users/me".to_owned(), "display_name"),
            ("POST", "/v1/groups".to_owned(), "name"),
            ("PATCH", format!("/v1/groups/{tea}"), "name"),
            ("POST", "/v1/bots".to_owned(), "name"),
        ] {
            let named = ann.request_ok(method, &path, json!({field: name})).await;
            assert_eq!(named[field], stored, "{path} {name:?}");
        }
    }
    let cleared = ann.request_ok("PATCH", "/v1/users/me", json!({"display_name": ""})).await;
    assert_eq!(cleared["display_name"], Value::Null);
}
