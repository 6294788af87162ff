//! Tests of group settings, pins and invites, and of reading threads and changes.

use hearth_stories::http::{self, HttpResponse, call};
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use crate::{group, text};

async fn send_message(
    edge: &str,
    token: &str,
    conversation: &str,
    name: &str,
    fields: Value,
) -> HttpResponse {
    let mut body = json!({"conversation_id": conversation, "client_msg_id": name, "body": "x"});
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    http::post(edge, "/v1/messages", token, body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_settings_pins_and_invites_reach_all_members_and_survive_a_region_loss() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let [ann, bob, cid, dan, eve] =
        ["ann", "bob", "cid", "dan", "eve"].map(|user| mesh.token(user));
    let id = group(&near, &ann, "tea", &["bob"]).await;
    let (group_path, pins) = (format!("/v1/groups/{id}"), format!("/v1/conversations/{id}/pins"));
    let mut bob_socket = Socket::session(&far, &bob).await;
    for n in 1..=2 {
        assert_eq!(send_message(&near, &ann, &id, &format!("m-{n}"), json!({})).await.status, 201);
    }

    // Name, topic and policies. The event contains only the fields that changed.
    let refused = call("PATCH", &far, &group_path, &bob, json!({"name": "coffee"})).await;
    assert_eq!((refused.status, refused.code()), (403, "forbidden"));
    let patch =
        json!({"name": "Tee", "topic": "green", "post_policy": "admins", "join_policy": "invite"});
    let changed = call("PATCH", &near, &group_path, &ann, patch).await;
    assert_eq!((changed.status, &changed.body["topic"]), (200, &json!("green")));
    let event = bob_socket.next_of("conversation.updated").await["payload"].clone();
    let expected_event = json!({"ver": 4, "epoch": event["epoch"], "by": "ann", "name": "Tee", "topic": "green",
                      "post_policy": "admins"});
    assert_eq!(event, expected_event);
    let inbox = http::get(&far, "/v1/inbox", &bob).await.body;
    assert_eq!(inbox["conversations"][0]["name"], "Tee", "{inbox}");
    let refused = send_message(&far, &bob, &id, "b-1", json!({})).await;
    assert_eq!((refused.status, refused.code()), (403, "forbidden"));

    // Pins.
    for seq in [2, 1] {
        assert_eq!(
            call("PUT", &near, &format!("{pins}/{seq}"), &ann, Value::Null).await.status,
            200
        );
    }
    assert_eq!(bob_socket.next_of("conversation.updated").await["payload"]["pins"], json!([2]));
    assert_eq!(bob_socket.next_of("conversation.updated").await["payload"]["pins"], json!([2, 1]));
    let message = format!("/v1/conversations/{id}/messages/2");
    assert_eq!(call("DELETE", &near, &message, &ann, Value::Null).await.status, 200);
    assert_eq!(bob_socket.next_of("message.deleted").await["payload"]["pins"], json!([1]));

    // An invite with two uses. One user joins before the region is lost, and one after.
    let invites = format!("{group_path}/invites");
    let created = call("POST", &near, &invites, &ann, json!({"max_uses": 2})).await;
    assert_eq!(created.status, 201, "{}", created.body);
    let join = format!("/v1/invites/{}", text(&created.body["code"]));
    assert!(text(&created.body["url"]).ends_with(&join));
    let joined = call("POST", &far, &join, &cid, Value::Null).await;
    assert_eq!((joined.status, &joined.body["member_count"]), (200, &json!(3)));
    mesh.run_ok(&["region", "kill", &regions[0]]);
    let group_view = http::get(&far, &group_path, &bob).await.body;
    let expected = json!(["Tee", "green", "admins", [1], 3]);
    let actual =
        ["name", "topic", "post_policy", "pins", "member_count"].map(|key| &group_view[key]);
    assert_eq!(json!(actual), expected);
    assert_eq!(call("POST", &far, &join, &dan, Value::Null).await.status, 200);
    assert_eq!(
        call("POST", &far, &join, &dan, Value::Null).await.status,
        200,
        "joining again does not consume a use"
    );
    let refused = call("POST", &far, &join, &eve, Value::Null).await;
    assert_eq!((refused.status, refused.code()), (410, "invite_used_up"));

    // When the owner leaves, another member becomes the owner.
    assert_eq!(
        call("POST", &far, &format!("{group_path}/leave"), &ann, Value::Null).await.status,
        204
    );
    let after_leave = http::get(&far, &group_path, &bob).await.body;
    assert_eq!(
        after_leave["members"][0],
        json!({"user_id": "bob", "role": "owner", "joined_seq": 1})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invite_code_works_only_for_its_tenant_and_until_it_is_revoked() {
    let mesh = Mesh::up();
    let edge = mesh.edge(&mesh.regions()[0]);
    let [ann, bob] = ["ann", "bob"].map(|user| mesh.token(user));
    let id = group(&edge, &ann, "tea", &[]).await;
    let created = call("POST", &edge, &format!("/v1/groups/{id}/invites"), &ann, Value::Null).await;
    let code = text(&created.body["code"]);
    let join = async |code: &str, token: &str| {
        call("POST", &edge, &format!("/v1/invites/{code}"), token, Value::Null).await
    };
    let wrong = join(&format!("{}aaaa", &code[..code.len() - 4]), &bob).await;
    assert_eq!((wrong.status, wrong.code()), (404, "not_found"));
    // The response must not reveal which part of a guessed code was correct.
    let other_tenant = mesh.tenant_token("demo-eu", "eva");
    for refused in
        [join("inv_", &bob).await, join("tea", &bob).await, join(&code, &other_tenant).await]
    {
        assert_eq!((refused.status, &refused.body), (404, &wrong.body));
    }
    assert_eq!(
        call("DELETE", &edge, &format!("/v1/invites/{code}"), &ann, Value::Null).await.status,
        204
    );
    assert_eq!(join(&code, &bob).await.body, wrong.body, "revoked");
}

#[tokio::test(flavor = "multi_thread")]
async fn threads_and_changes_are_read_page_by_page() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let id = group(&edge, &ann, "tea", &["bob"]).await;
    for n in 1..=9 {
        let fields = if n % 2 == 0 { json!({"thread": 1}) } else { json!({}) };
        assert_eq!(send_message(&edge, &ann, &id, &format!("m-{n}"), fields).await.status, 201);
    }
    let seqs = |page: &Value| -> Vec<u64> {
        page["messages"].as_array().unwrap().iter().map(|it| it["seq"].as_u64().unwrap()).collect()
    };
    for (bounds, expected, has_more) in [
        ("", vec![1, 2, 4, 6, 8], false),
        ("?limit=2", vec![6, 8], true),
        ("?limit=3&before=6", vec![1, 2, 4], false),
        ("?limit=2&after=0", vec![1, 2], true),
        ("?limit=2&after=4", vec![6, 8], false),
    ] {
        let path = format!("/v1/conversations/{id}/threads/1/messages{bounds}");
        let page = http::get(&edge, &path, &bob).await.body;
        assert_eq!((seqs(&page), &page["has_more"]), (expected, &json!(has_more)), "{bounds}");
        assert_eq!((&page["head_seq"], &page["ver"]), (&json!(9), &json!(10)));
    }
    let missing =
        http::get(&edge, &format!("/v1/conversations/{id}/threads/10/messages"), &bob).await;
    assert_eq!((missing.status, missing.code()), (404, "not_found"));

    let (mut after, mut vers) = (0, Vec::new());
    loop {
        let path = format!("/v1/conversations/{id}/changes?after_ver={after}&limit=4");
        let page = http::get(&edge, &path, &bob).await.body;
        for change in page["changes"].as_array().unwrap() {
            assert_eq!(change["conversation_id"], *id);
            vers.push(change["payload"]["ver"].as_u64().unwrap());
        }
        after = page["ver"].as_u64().unwrap();
        if page["has_more"] == false {
            break;
        }
    }
    assert_eq!(vers, (1..=10).collect::<Vec<_>>());
    let path = format!("/v1/conversations/{id}/messages?at_least_ver=10");
    assert_eq!(http::get(&edge, &path, &bob).await.body["ver"], 10);
}
