//! Tests of group membership and permissions.

use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

use crate::{group, text};

async fn change_members(
    edge: &str,
    conversation: &str,
    token: &str,
    change: Value,
) -> HttpResponse {
    http::post(edge, &format!("/v1/groups/{conversation}/members"), token, change).await
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_determine_what_each_member_may_do() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let [ann, bob, cid] = ["ann", "bob", "cid"].map(|user| mesh.token(user));
    let conversation = group(&edge, &ann, "tea", &["bob", "cid"]).await;

    // An ordinary member may not add, remove or promote other users.
    for change in
        [json!({"add": ["dan"]}), json!({"remove": ["cid"]}), json!({"roles": {"bob": "admin"}})]
    {
        let refused = change_members(&edge, &conversation, &bob, change).await;
        assert_eq!((refused.status, refused.code()), (403, "forbidden"));
    }
    assert_eq!(
        change_members(&edge, &conversation, &ann, json!({"roles": {"bob": "admin"}})).await.status,
        200
    );
    assert_eq!(
        change_members(&edge, &conversation, &bob, json!({"add": ["dan"]})).await.status,
        200
    );
    let refused = change_members(&edge, &conversation, &bob, json!({"remove": ["ann"]})).await;
    assert_eq!((refused.status, refused.code()), (403, "forbidden"));

    // The change is atomic, so the forbidden part also prevents the allowed part.
    let refused =
        change_members(&edge, &conversation, &bob, json!({"add": ["fay"], "remove": ["ann"]}))
            .await;
    assert_eq!(refused.status, 403);
    let view = http::get(&edge, &format!("/v1/groups/{conversation}"), &cid).await.body;
    let members: Vec<_> = view["members"]
        .as_array()
        .unwrap()
        .iter()
        .map(|m| m["user_id"].as_str().unwrap())
        .collect();
    assert_eq!(members, ["ann", "bob", "cid", "dan"]);
    assert_eq!(view["members"][1]["role"], "admin");

    // Any member may leave, and can then neither read nor write.
    assert_eq!(
        change_members(&edge, &conversation, &cid, json!({"remove": ["cid"]})).await.status,
        200
    );
    let after_leave = http::get(&edge, &format!("/v1/groups/{conversation}"), &cid).await;
    assert_eq!((after_leave.status, after_leave.code()), (403, "not_a_member"));
    let body =
        json!({"conversation_id": conversation, "client_msg_id": "1", "body": "still here?"});
    let after_leave = http::post(&edge, "/v1/messages", &cid, body).await;
    assert_eq!((after_leave.status, after_leave.code()), (403, "not_a_member"));
    for bad in [
        json!({"add": [""]}),
        json!({"nonsense": []}),
        json!({"roles": {"bob": "king"}}),
        json!([]),
    ] {
        let refused = change_members(&edge, &conversation, &ann, bad).await;
        assert_eq!((refused.status, refused.code()), (400, "bad_request"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_receives_events_from_being_added_until_being_removed() {
    let mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[1]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let mut bob_socket = Socket::session(&far, &bob).await;
    let conversation = group(&near, &ann, "tea", &[]).await;
    let mut ann_socket = Socket::session(&near, &ann).await;
    ann_socket.send_message(&conversation, "1", "to myself").await.unwrap();
    let first_ack = ann_socket.next_of("message.ack").await;

    assert_eq!(
        change_members(&near, &conversation, &ann, json!({"add": ["bob"]})).await.status,
        200
    );
    let joined = bob_socket.next_of("conversation.joined").await;
    let (payload, membership) = (&joined["payload"], json!({"role": "member", "joined_seq": 2}));
    assert_eq!((&payload["ver"], &payload["member_count"]), (&json!(3), &json!(2)));
    assert_eq!(json!({"role": payload["role"], "joined_seq": payload["joined_seq"]}), membership);
    let updated = ann_socket.next_of("conversation.updated").await;
    let added = json!([{"user_id": "bob", "role": "member"}]);
    let epoch = &updated["payload"]["epoch"];
    let expected =
        json!({"ver": 3, "epoch": epoch, "by": "ann", "added": added, "member_count": 2});
    assert_eq!(updated["payload"], expected, "the event contains only the fields that changed");
    ann_socket.send_message(&conversation, "2", "welcome").await.unwrap();
    let received = bob_socket.next_of("message.new").await;
    assert_eq!((&received["payload"]["seq"], &received["payload"]["ver"]), (&json!(2), &json!(4)));
    // A takeover may raise the epoch at any time.
    let epochs =
        [&first_ack, &updated, &received].map(|it| it["payload"]["epoch"].as_u64().unwrap());
    assert!(epochs[0] >= 1 && epochs.is_sorted(), "{epochs:?}");

    assert_eq!(
        change_members(&near, &conversation, &ann, json!({"remove": ["bob"]})).await.status,
        200
    );
    bob_socket.next_of("conversation.left").await;
    ann_socket.send_message(&conversation, "3", "without bob").await.unwrap();
    ann_socket
        .next_where("its ack", |frame| frame["type"] == "message.ack" && frame["re"] == "3")
        .await;
    // Bob's next frame is the pong, which shows that the message was not delivered.
    bob_socket.send(json!({"id": "p", "type": "ping"})).await.unwrap();
    let next = bob_socket
        .next_where("anything", |frame| frame["type"] == "pong" || frame["type"] == "message.new")
        .await;
    assert_eq!(next["type"], "pong");
    let refused =
        http::get(&far, &format!("/v1/conversations/{conversation}/messages"), &bob).await;
    assert_eq!((refused.status, refused.code()), (403, "not_a_member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_can_require_that_members_have_connected_before() {
    let strict =
        load_world("one-region").replace("[[tenant]]\n", "[[tenant]]\nknown_members_only = true\n");
    let mesh = Mesh::in_world(&strict);
    let edge = mesh.edge(&mesh.regions()[0]);
    let [ann, bob, cid] = ["ann", "bob", "cid"].map(|user| mesh.token(user));
    let create = async |members: &[&str]| {
        http::post(&edge, "/v1/groups", &ann, json!({"name": "tea", "members": members})).await
    };
    let open = async |with: &str| {
        let with = json!({"kind": "direct", "user_id": with});
        http::post(&edge, "/v1/conversations", &ann, with).await
    };
    let assert_unknown = |response: &HttpResponse, who: &str| {
        assert_eq!((response.status, response.code()), (404, "not_found"));
        assert!(response.body["detail"].as_str().unwrap().starts_with(who), "{}", response.body);
    };
    assert_unknown(&create(&["bob"]).await, "bob");
    assert_unknown(&open("bob").await, "bob");

    let _bob = Socket::session(&edge, &bob).await;
    let group = create(&["bob", "ann"]).await;
    assert_eq!((group.status, open("bob").await.status), (201, 201));
    let group = text(&group.body["conversation_id"]);
    assert_unknown(
        &change_members(&edge, &group, &ann, json!({"add": ["bob", "cid"]})).await,
        "cid",
    );

    // Reading the inbox also counts as connecting.
    assert_eq!(http::get(&edge, "/v1/inbox", &cid).await.status, 200);
    assert_eq!(change_members(&edge, &group, &ann, json!({"add": ["cid"]})).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_who_is_removed_between_two_polls_is_notified_once() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let (edge, ann, bob) = (mesh.edge(&mesh.regions()[0]), mesh.token("ann"), mesh.token("bob"));
    let has_conversations = async |count: usize| {
        hearth_stories::eventually("the inbox", || async {
            let inbox = http::get(&edge, "/v1/inbox", &bob).await.body;
            (inbox["conversations"].as_array()?.len() == count).then_some(())
        })
        .await;
    };
    let tea = group(&edge, &ann, "tea", &["bob"]).await;
    has_conversations(1).await;
    let mut last = http::get(&edge, "/v1/poll?wait_ms=0", &bob).await.body;
    http::post(&edge, &format!("/v1/groups/{tea}/members"), &ann, json!({"remove": ["bob"]})).await;
    has_conversations(0).await;
    for expected in [&["conversation.left"][..], &[], &[]] {
        let path = format!("/v1/poll?wait_ms=0&cursor={}", last["cursor"].as_str().unwrap());
        last = http::get(&edge, &path, &bob).await.body;
        let kinds = last["events"].as_array().unwrap().iter().map(|event| &event["type"]);
        assert!(kinds.eq(expected), "{last}");
    }
}
