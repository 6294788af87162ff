//! The form of reactions, listing who reacted, and removal by admins.

use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::users;

const NONE: Value = Value::Null;

fn path(group: &str, emoji: &str) -> String {
    let encoded: Vec<String> = emoji.bytes().map(|byte| format!("%{byte:02X}")).collect();
    format!("/v1/conversations/{group}/messages/1/reactions/{}", encoded.concat())
}

/// Returns the reactions to the first message, as of the change that `ack` acknowledges.
async fn shown(user: &User, group: &str, ack: &Value) -> Value {
    let path = format!("/v1/conversations/{group}/messages?at_least_ver={}", ack["ver"]);
    user.get(&path).await["messages"][0]["reactions"].clone()
}

pub(super) async fn a_reaction_is_one_emoji_and_a_user_has_ten(mesh: &Mesh) {
    let [fan] = users(mesh, ["fan"]);
    let group = fan.create("group", &[]).await;
    fan.try_send(&group).await;
    for text in ["buy now", "👍👍", ":unknown:", "spam ".repeat(20).as_str()] {
        for method in ["PUT", "DELETE", "GET"] {
            assert_eq!(fan.code(method, &path(&group, text), NONE).await, "bad_request", "{text}");
        }
    }
    fan.request_ok("PUT", &path(&group, "\u{2764}"), NONE).await;
    let ack = fan.request_ok("PUT", &path(&group, "\u{2764}\u{fe0f}"), NONE).await;
    let heart = json!([{"emoji": "\u{2764}\u{fe0f}", "count": 1, "me": true}]);
    assert_eq!(shown(&fan, &group, &ack).await, heart);
    for emoji in ["👍🏽", "🇯🇵", "1\u{20e3}", "👩\u{200d}🚀", "🎉", "🔥", "👀", "🙏", "✅"]
    {
        fan.request_ok("PUT", &path(&group, emoji), NONE).await;
    }
    assert_eq!(fan.code("PUT", &path(&group, "🌙"), NONE).await, "too_large");
    fan.request_ok("DELETE", &path(&group, "\u{2764}"), NONE).await;
    fan.request_ok("PUT", &path(&group, "🌙"), NONE).await;
}

pub(super) async fn admins_remove_reactions(mesh: &Mesh) {
    let [boss, u1, u2, u3] = users(mesh, ["boss", "u1", "u2", "u3"]);
    let group = boss.create("group", &["u1", "u2", "u3"]).await;
    boss.try_send(&group).await;
    let mut socket = Socket::session(&u1.edge, &u1.token).await;
    let thumb = path(&group, "👍");
    for user in [&u3, &u2, &u1] {
        user.request_ok("PUT", &thumb, NONE).await;
    }
    let first = json!({"users": ["u1", "u2"], "next": "u2"});
    assert_eq!(u3.get(&format!("{thumb}?limit=2")).await, first);
    assert_eq!(u3.get(&format!("{thumb}?cursor=u2")).await, json!({"users": ["u3"], "next": null}));
    for query in ["user_id=u1", "all=true"] {
        assert_eq!(u2.code("DELETE", &format!("{thumb}?{query}"), NONE).await, "forbidden");
    }
    assert_eq!(
        boss.code("DELETE", &format!("{thumb}?user_id=u1&all=true"), NONE).await,
        "bad_request"
    );

    let ack = boss.request_ok("DELETE", &format!("{thumb}?user_id=u1"), NONE).await;
    assert_eq!(shown(&u1, &group, &ack).await, json!([{"emoji": "👍", "count": 2, "me": false}]));
    assert_eq!(u1.get(&thumb).await["users"], json!(["u2", "u3"]));
    let clear = format!("{thumb}?all=true&client_msg_id=clear");
    boss.request_ok("DELETE", &clear, NONE).await;
    assert_eq!(u1.get(&thumb).await["users"], json!([]));
    let last = u2.request_ok("PUT", &thumb, NONE).await;
    assert_eq!(boss.request_ok("DELETE", &clear, NONE).await["duplicate"], true);
    assert_eq!(shown(&u3, &group, &last).await, json!([{"emoji": "👍", "count": 1, "me": false}]));
    assert_eq!(u1.get(&thumb).await["users"], json!(["u2"]));

    let summary = |event: &Value| {
        let it = &event["payload"];
        json!([it["sender"], it["active"], it["count"], it["removed_by"], it["all"]])
    };
    let expected = json!([
        ["u1", false, 2, "boss", null],
        ["boss", false, 0, "boss", true],
        ["u2", true, 1, null, null]
    ]);
    let after_ver = ack["ver"].as_u64().unwrap() - 1;
    let changes = format!(
        "/v1/conversations/{group}/changes?after_ver={after_ver}&at_least_ver={}",
        last["ver"]
    );
    let changes = u1.get(&changes).await;
    assert_eq!(
        changes["changes"].as_array().unwrap().iter().map(summary).collect::<Value>(),
        expected
    );
    let mut live = Vec::new();
    while live.len() < 3 {
        let event = socket.next_of("reaction").await;
        live.extend((event["payload"]["ver"].as_u64() > Some(after_ver)).then(|| summary(&event)));
    }
    assert_eq!(Value::from(live), expected);

    boss.request_ok("DELETE", &format!("/v1/conversations/{group}/messages/1"), NONE).await;
    assert_eq!(u1.code("GET", &thumb, NONE).await, "not_found");
}

pub(super) async fn a_channel_reader_cannot_list_other_readers(mesh: &Mesh) {
    let [editor, r1, r2, stranger] = users(mesh, ["editor", "r1", "r2", "stranger"]);
    let channel = editor.create("channel", &["r1", "r2"]).await;
    editor.try_send(&channel).await;
    let thumb = path(&channel, "👍");
    for reader in [&r1, &r2] {
        reader.request_ok("PUT", &thumb, NONE).await;
    }
    assert_eq!(editor.get(&thumb).await["users"], json!(["r1", "r2"]));
    assert_eq!(r2.get(&thumb).await["users"], json!(["r2"]));
    assert_eq!(stranger.code("GET", &thumb, NONE).await, "not_a_member");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_can_define_custom_reactions() {
    let custom = "[[tenant]]\ncustom_reactions = ['party', ':ship_it:']\n";
    let world = load_world("one-region").replace("[[tenant]]\n", custom);
    let mesh = Mesh::in_world_with(&world, &["--no-services"]);
    let [ann] = users(&mesh, ["ann"]);
    let group = ann.create("group", &[]).await;
    ann.try_send(&group).await;
    for (text, code) in
        [(":party:", "ok"), (":ship_it:", "ok"), ("party", "bad_request"), (":x:", "bad_request")]
    {
        assert_eq!(ann.code("PUT", &path(&group, text), NONE).await, code, "{text}");
    }
    assert_eq!(ann.get(&path(&group, ":party:")).await["users"], json!(["ann"]));
    assert_eq!(ann.get("/v1/limits").await["custom_reactions"], json!([":party:", ":ship_it:"]));
}
