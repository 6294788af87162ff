//! Tests of the lifecycle of a message, including retries.

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::{Received, Socket};
use hearth_stories::{eventually, http};
use serde_json::json;

use crate::group;

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_delivered_across_regions_and_survives_a_restart() {
    let mut mesh = Mesh::up();
    let regions = mesh.regions();
    let (near, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[2]));
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let mut near_socket = Socket::session(&near, &ann).await;
    let mut far_socket = Socket::session(&far, &bob).await;
    let conversation = group(&near, &ann, "tea", &["bob"]).await;

    // Both users are notified of the new group.
    for socket in [&mut near_socket, &mut far_socket] {
        let joined = socket.next_of("conversation.joined").await;
        assert_eq!(joined["conversation_id"], conversation);
        assert_eq!(joined["payload"]["ver"], 1);
        assert_eq!(joined["payload"]["member_count"], 2);
    }

    near_socket.send_message(&conversation, "m-1", "Schöne Grüße 🫖").await.unwrap();
    let ack = near_socket.next_of("message.ack").await;
    assert_eq!(ack["re"], "m-1");
    assert_eq!(ack["client_msg_id"], "m-1");
    assert_eq!(ack["payload"]["seq"], 1);
    assert_eq!(ack["payload"]["durability"], "multi-region");
    assert_eq!(ack["payload"]["duplicate"], false);
    for socket in [&mut near_socket, &mut far_socket] {
        let new = socket.next_of("message.new").await;
        assert_eq!(new["conversation_id"], conversation);
        assert_eq!(new["payload"]["body"], "Schöne Grüße 🫖");
        assert_eq!((&new["payload"]["seq"], &new["payload"]["ver"]), (&json!(1), &json!(2)));
        assert_eq!(new["payload"]["sender"], "ann");
        assert_eq!(new["payload"]["message_id"], ack["payload"]["message_id"]);
    }

    far_socket.send(json!({"id": "p", "type": "ping"})).await.unwrap();
    assert_eq!(far_socket.next_of("pong").await["re"], "p");

    // Check the history at every region's edge, and the inbox.
    for region in &regions {
        let history = http::history(&mesh.edge(region), &conversation, &bob).await;
        assert_eq!(history.len(), 1);
        assert_eq!(history[0]["client_msg_id"], "m-1");
    }
    let inbox = http::get(&far, "/v1/inbox", &bob).await;
    let entry = &inbox.body["conversations"][0];
    assert_eq!((&entry["conversation_id"], &entry["head_seq"]), (&json!(conversation), &json!(1)));
    assert_eq!(
        (&entry["unread"], &entry["name"], &entry["kind"]),
        (&json!(1), &json!("tea"), &json!("group"))
    );

    // Everything survives a shutdown and restart.
    mesh.stop();
    mesh.start();
    let history = http::history(&mesh.edge(&regions[1]), &conversation, &bob).await;
    assert_eq!(history.len(), 1);
    assert_eq!(history[0]["body"], "Schöne Grüße 🫖");
}

#[tokio::test(flavor = "multi_thread")]
async fn on_shutdown_sessions_get_their_acks_a_goaway_and_close_code_1001() {
    let mut mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let ann = mesh.token("ann");
    let conversation = group(&edge, &ann, "tea", &[]).await;
    let mut socket = Socket::session(&edge, &ann).await;
    for n in 1..=40 {
        socket.send_message(&conversation, &format!("m-{n}"), "before the end").await.unwrap();
    }
    let shutdown = tokio::task::spawn_blocking(move || mesh.stop());
    let (mut acked, mut alternatives) = (0, None);
    let code = loop {
        match socket.next().await {
            Received::Frame(frame) => match frame["type"].as_str() {
                Some("message.ack") => acked += 1,
                Some("goaway") => alternatives = Some(frame["payload"]["alternatives"].clone()),
                _ => {}
            },
            Received::Closed(code) => break code,
        }
    };
    shutdown.await.unwrap();
    assert_eq!((acked, code), (40, Some(1001)));
    assert_eq!(alternatives, Some(json!([])), "no other edge is left");
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_are_deduplicated_and_a_different_body_is_rejected() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let conversation = group(&edge, &ann, "tea", &["bob"]).await;
    let mut socket = Socket::session(&edge, &ann).await;
    for duplicate in [false, true, true] {
        socket.send_message(&conversation, "same", "once").await.unwrap();
        let ack = socket.next_of("message.ack").await;
        assert_eq!(
            (&ack["payload"]["seq"], &ack["payload"]["duplicate"]),
            (&json!(1), &json!(duplicate))
        );
    }
    let post = |id: &str, body: &str| json!({"conversation_id": conversation, "client_msg_id": id, "body": body});
    let retried = http::post(&edge, "/v1/messages", &ann, post("same", "once")).await;
    assert_eq!((retried.status, &retried.body["duplicate"]), (200, &json!(true)));
    let other = http::post(&edge, "/v1/messages", &ann, post("same", "twice")).await;
    assert_eq!((other.status, other.code()), (409, "client_msg_id_reused"));
    socket.send_message(&conversation, "same", "twice").await.unwrap();
    let error = socket.next_of("error").await;
    assert_eq!(error["payload"]["code"], "client_msg_id_reused");
    assert_eq!((&error["re"], &error["client_msg_id"]), (&json!("same"), &json!("same")));

    // Ids are scoped to the sender, so another sender may use the same id.
    let from_bob = http::post(&edge, "/v1/messages", &bob, post("same", "mine")).await;
    assert_eq!((from_bob.status, &from_bob.body["seq"]), (201, &json!(2)));
    assert_eq!(http::history(&edge, &conversation, &bob).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_sends_the_missed_messages_in_order() {
    let mesh = Mesh::for_load("one-region");
    let edge = mesh.edge(&mesh.regions()[0]);
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let conversation = group(&edge, &ann, "tea", &["bob"]).await;
    for n in 1..=450 {
        let body = json!({"conversation_id": conversation, "client_msg_id": format!("m{n}"), "body": format!("{n}")});
        assert_eq!(http::post(&edge, "/v1/messages", &ann, body).await.status, 201);
    }
    let mut socket = Socket::session(&edge, &bob).await;
    socket
        .send(json!({"id": "s", "type": "sync", "payload": {"after": {&*conversation: 7}}}))
        .await
        .unwrap();
    for n in 8..=450 {
        let new = socket.next_of("message.new").await;
        assert_eq!(new["payload"]["seq"], n);
        assert_eq!(new["payload"]["body"], n.to_string());
    }
    let done = socket.next_of("sync.done").await;
    assert_eq!(done["re"], "s");
    assert_eq!(done["payload"]["heads"][&*conversation], 450);
    socket.send_message(&conversation, "after", "live again").await.unwrap();
    assert_eq!(socket.next_of("message.new").await["payload"]["seq"], 451);

    // Page through the history in both directions.
    let page = |query: &str| format!("/v1/conversations/{conversation}/messages?{query}");
    let newest = http::get(&edge, &page("limit=3"), &bob).await.body;
    let seqs: Vec<_> =
        newest["messages"].as_array().unwrap().iter().map(|m| m["seq"].as_u64().unwrap()).collect();
    assert_eq!(
        (seqs, &newest["has_more"], &newest["head_seq"]),
        (vec![449, 450, 451], &json!(true), &json!(451))
    );
    let first = http::get(&edge, &page("before=3"), &bob).await.body;
    assert_eq!(
        (first["messages"].as_array().unwrap().len(), &first["has_more"]),
        (2, &json!(false))
    );
    for bad in ["limit=0", "limit=201", "limit=x", "before=1&after=1"] {
        let refused = http::get(&edge, &page(bad), &bob).await;
        assert_eq!((refused.status, refused.code()), (400, "bad_request"), "{bad}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_inbox_counts_the_unread_messages() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    let (ann, bob) = (mesh.token("ann"), mesh.token("bob"));
    let mut ids = Vec::new();
    for name in ["one", "two", "three"] {
        let id = group(&edge, &ann, name, &["bob"]).await;
        for n in 0..3 {
            let body =
                json!({"conversation_id": id, "client_msg_id": format!("m{n}"), "body": "x"});
            assert_eq!(http::post(&edge, "/v1/messages", &ann, body).await.status, 201);
        }
        ids.push(id);
    }
    // The inbox is eventually consistent. A membership reaches the user's stream shortly after the
    // group is created, and the head of a conversation in another shard reaches the inbox shortly
    // after the ack.
    eventually("three conversations with three unread in bob's inbox", || async {
        let inbox = http::get(&edge, "/v1/inbox", &bob).await;
        let rows = inbox.body["conversations"].as_array().unwrap();
        (rows.len() == 3 && rows.iter().all(|row| row["unread"] == 3)).then_some(())
    })
    .await;
    let mut seen = Vec::new();
    let mut path = "/v1/inbox?limit=2".to_owned();
    loop {
        let page = http::get(&edge, &path, &bob).await;
        assert_eq!(page.status, 200, "{}", page.body);
        for entry in page.body["conversations"].as_array().unwrap() {
            assert_eq!((&entry["unread"], &entry["read_seq"]), (&json!(3), &json!(0)), "{entry}");
            seen.push(entry["conversation_id"].as_str().unwrap().to_owned());
        }
        let Some(next) = page.body["next"].as_str() else { break };
        path = format!("/v1/inbox?limit=2&cursor={next}");
    }
    seen.sort();
    ids.sort();
    assert_eq!(seen, ids);
    // A user's own messages count as read.
    eventually("nothing unread in ann's inbox", || async {
        let own = http::get(&edge, "/v1/inbox", &ann).await;
        let rows = own.body["conversations"].as_array().unwrap();
        rows.iter().all(|row| row["unread"] == 0).then_some(())
    })
    .await;
}
