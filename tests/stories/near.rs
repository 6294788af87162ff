//! Tests that users read from their own region's replica, with or without a session.

use std::time::Duration;

use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use serde_json::{Value, json};

/// Returns the number of pages that edges have read from a local replica and from the home region.
async fn reads(mesh: &Mesh) -> [u64; 2] {
    [
        mesh.counter("hearth_edge_reads_total{source=\"replica\"}").await,
        mesh.counter("hearth_edge_reads_total{source=\"home\"}").await,
    ]
}

/// Pages from the newest message back to the first, four messages at a time. Returns the number of
/// pages.
async fn scroll(edge: &str, token: &str, id: &str, messages: u64) -> u64 {
    let (mut before, mut pages) = (messages + 1, 0);
    while before > 1 {
        let path = format!("/v1/conversations/{id}/messages?before={before}&limit=4");
        let page = http::get(edge, &path, token).await;
        assert_eq!(page.status, 200, "{page:?}");
        let entries = page.body["messages"].as_array().unwrap();
        let seqs: Vec<_> = entries.iter().map(|it| it["seq"].as_u64().unwrap()).collect();
        assert_eq!(seqs, (before.saturating_sub(4).max(1)..before).collect::<Vec<_>>());
        assert_eq!(page.body["head_seq"], messages);
        (before, pages) = (seqs[0], pages + 1);
    }
    pages
}

/// Reads `path` at these edges until one of them serves it from the local replica, which lags
/// slightly.
async fn until_local_read(mesh: &Mesh, edges: &[&str], path: &str, token: &str) -> Value {
    let reading = async {
        for edge in edges.iter().cycle() {
            let [local, _] = reads(mesh).await;
            let response = http::get(edge, path, token).await;
            assert_eq!(response.status, 200, "{response:?}");
            if reads(mesh).await[0] > local {
                return response.body;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        unreachable!("the list of edges is not empty")
    };
    tokio::time::timeout(Duration::from_secs(30), reading)
        .await
        .expect("timed out waiting for a read from the local replica")
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_read_from_the_local_replica_even_while_the_home_region_is_down() {
    const MESSAGES: u64 = 12;
    let mesh = Mesh::up_with(&["--wan"]);
    let regions = mesh.regions();
    let (home, far) = (mesh.edge(&regions[0]), mesh.edge(&regions[1]));
    let [ann, bob, cid] = ["ann", "bob", "cid"].map(|user| mesh.token(user));
    let mut bob_socket = Socket::session(&far, &bob).await;
    let mut groups = Vec::new();
    for durability in ["multi-region", "region"] {
        let group = json!({"name": durability, "members": ["bob", "cid"],
                           "home_region": regions[0], "durability": durability});
        let created = http::post(&home, "/v1/groups", &ann, group).await;
        assert_eq!(created.status, 201, "{created:?}");
        let id = created.body["conversation_id"].as_str().unwrap().to_owned();
        let mut ann_socket = Socket::session(&home, &ann).await;
        for n in 1..=MESSAGES {
            ann_socket.send_message(&id, &format!("m-{n}"), &format!("line {n}")).await.unwrap();
        }
        let is_last =
            |frame: &Value| frame["conversation_id"] == *id && frame["payload"]["seq"] == MESSAGES;
        bob_socket.next_where("the last message", is_last).await;
        groups.push(id);
    }

    for id in &groups {
        let newest = format!("/v1/conversations/{id}/messages");
        until_local_read(&mesh, &[&far], &newest, &bob).await;
        let [local, remote] = reads(&mesh).await;
        let pages = scroll(&far, &bob, id, MESSAGES).await;
        assert_eq!(
            reads(&mesh).await,
            [local + pages, remote],
            "no page may be read from another region"
        );
        until_local_read(&mesh, &[&far], &newest, &cid).await;
        let [local, remote] = reads(&mesh).await;
        scroll(&far, &cid, id, MESSAGES).await;
        assert_eq!(reads(&mesh).await, [local + pages, remote], "no session is needed");
        // Bob requests a newer version than this session has seen. Only the home region can confirm
        // that it does not exist.
        let newer = http::get(&far, &format!("{newest}?at_least_ver=99"), &bob).await;
        assert_eq!(newer.code(), "conflict", "{newer:?}");
        assert_eq!(reads(&mesh).await, [local + pages, remote + 1]);
    }
    // At least one of these two regions is not the home of Bob's user stream.
    let farther = mesh.edge(&regions[2]);
    let _second_session = Socket::session(&farther, &bob).await;
    let inbox = until_local_read(&mesh, &[&far, &farther], "/v1/inbox", &bob).await;
    let heads = inbox["conversations"].as_array().unwrap().iter().map(|it| &it["head_seq"]);
    assert!(heads.eq([&json!(MESSAGES); 2]), "{inbox}");

    // A removed member loses read access as soon as their edge receives the removal.
    let members = format!("/v1/groups/{}/members", groups[0]);
    let removed = http::post(&home, &members, &ann, json!({"remove": ["bob"]})).await;
    assert_eq!(removed.status, 200, "{removed:?}");
    bob_socket.next_of("conversation.left").await;
    let after_removal =
        http::get(&far, &format!("/v1/conversations/{}/messages", groups[0]), &bob).await;
    assert_eq!((after_removal.status, after_removal.code()), (403, "not_a_member"));

    // The other group has no owner while its home region is down.
    mesh.run_ok(&["region", "kill", &regions[0]]);
    let [local, remote] = reads(&mesh).await;
    let pages = scroll(&far, &bob, &groups[1], MESSAGES).await;
    assert_eq!(reads(&mesh).await, [local + pages, remote]);
}

/// Reads a path until neither the page nor an inbox line needs another region. An overloaded
/// machine can delay announcements, after which a core first has to learn the heads again.
async fn until_entirely_local(mesh: &Mesh, edge: &str, path: &str, token: &str) -> Value {
    let quorum_lines = || mesh.counter("hearth_inbox_entries_read_total{source=\"quorum\"}");
    for _ in 0..20 {
        let before = (reads(mesh).await[1], quorum_lines().await);
        let response = http::get(edge, path, token).await;
        assert_eq!(response.status, 200, "{response:?}");
        if (reads(mesh).await[1], quorum_lines().await) == before {
            return response.body;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("{edge} never served {path} from its own region");
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_are_local_and_current_in_every_region_for_a_user_who_connects_late_or_never() {
    let mesh = Mesh::up_with(&["--wan"]);
    let regions = mesh.regions();
    let edges: Vec<String> = regions.iter().map(|region| mesh.edge(region)).collect();
    let [ann, bob, cid] = ["ann", "bob", "cid"].map(|user| mesh.token(user));
    let send = async |edge: &str, id: &str, n: usize| {
        let (key, body) = (format!("m-{n}"), format!("line {n}"));
        let message = json!({"conversation_id": id, "client_msg_id": key, "body": body});
        let sent = http::post(edge, "/v1/messages", &ann, message).await;
        assert_eq!(sent.body["seq"], n, "{sent:?}");
    };
    let mut groups = Vec::new();
    for (region, edge) in regions.iter().zip(&edges) {
        let group = json!({"name": region, "members": ["bob", "cid"], "home_region": region});
        let created = http::post(edge, "/v1/groups", &ann, group).await;
        let id = created.body["conversation_id"].as_str().unwrap().to_owned();
        send(edge, &id, 1).await;
        groups.push(id);
    }

    // Bob connects after his groups were created, and Cid never connects.
    for edge in &edges {
        let _session = Socket::session(edge, &bob).await;
        for token in [&bob, &cid] {
            for id in &groups {
                let path = format!("/v1/conversations/{id}/messages");
                let page = until_entirely_local(&mesh, edge, &path, token).await;
                assert_eq!(page["messages"][0]["body"], "line 1");
            }
            let mut lines = 0;
            for _ in 0..100 {
                let inbox = until_entirely_local(&mesh, edge, "/v1/inbox", token).await;
                lines = inbox["conversations"].as_array().unwrap().len();
                if lines == groups.len() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            assert_eq!(lines, groups.len());
        }
    }

    // An acknowledged message is visible at once at every edge, although its rows are still on the
    // way.
    let (id, path) = (&groups[0], format!("/v1/conversations/{}/messages", groups[0]));
    for (n, edge) in (2..).zip(&edges) {
        send(&edges[0], id, n).await;
        let (page, inbox) =
            tokio::join!(http::get(edge, &path, &cid), http::get(edge, "/v1/inbox", &cid));
        assert_eq!(page.body["head_seq"], n, "{page:?}");
        let lines = inbox.body["conversations"].as_array().unwrap();
        let line = lines.iter().find(|line| line["conversation_id"] == **id).unwrap();
        assert_eq!(line["last"]["preview"], format!("line {n}"), "{inbox:?}");
    }

    // So is a removal.
    let members = format!("/v1/groups/{id}/members");
    assert_eq!(http::post(&edges[0], &members, &ann, json!({"remove": ["cid"]})).await.status, 200);
    for edge in edges.iter().rev() {
        assert_eq!(http::get(edge, &path, &cid).await.code(), "not_a_member");
    }
}
