//! Tests the case where one of a thousand readers stops reading.

use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::{eventually, http};
use serde_json::json;

use crate::group;

const READERS: usize = 1_000;
/// Number of messages sent to all readers. Before each one, the stalled reader is sent 1 MB in
/// another conversation. Kernel buffers absorb the first few megabytes.
const ROUNDS: u64 = 16;
const LARGE_PER_ROUND: u64 = 64;
const OUTBOXES: &str = "hearth_edge_outbox_memory_bytes{edge=\"r1/edge/1\"}";
/// The size of a few full outboxes.
const OUTBOX_BYTES_MAX: u64 = 2 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn one_stalled_reader_among_a_thousand_blocks_no_others_and_costs_one_outbox() {
    let mesh = Mesh::for_load("one-region");
    let (edge, admin) = (mesh.edge(&mesh.regions()[0]), mesh.admin(&mesh.regions()[0]));
    let [ann, bob, stalled] = ["ann", "bob", "sloth"].map(|user| mesh.token(user));
    let all = group(&edge, &ann, "all", &["bob", "sloth"]).await;
    let flood = group(&edge, &ann, "flood", &["sloth"]).await;
    let mut readers = Vec::new();
    for _ in 1..READERS {
        readers.push(Socket::session(&edge, &bob).await);
    }
    let _stopped = Socket::session(&edge, &stalled).await;
    let post = async |conversation: &str, id: String, body: String| {
        let send = json!({"conversation_id": conversation, "client_msg_id": id, "body": body});
        assert_eq!(http::post(&edge, "/v1/messages", &ann, send).await.status, 201);
    };
    let mut peak = 0;
    for seq in 1..=ROUNDS {
        let large = |n| post(&flood, format!("m{seq}-{n}"), "x".repeat(16_000));
        futures_util::future::join_all((0..LARGE_PER_ROUND).map(large)).await;
        post(&all, format!("m{seq}"), "hi".into()).await;
        for reader in &mut readers {
            let next =
                reader.next_where("news", |frame| frame["type"] != "conversation.joined").await;
            assert!(next["type"] == "message.new" && next["payload"]["seq"] == seq, "{next}");
        }
        peak = peak.max(http::counter(&admin, OUTBOXES).await);
    }
    let is_behind = || async {
        (http::counter(&admin, "hearth_edge_sessions_lagged_total").await > 0).then_some(())
    };
    eventually("the stalled reader to fall behind", is_behind).await;
    println!("{ROUNDS} MB were not read; all outboxes of the edge held {} KiB at most", peak >> 10);
    assert!(peak <= OUTBOX_BYTES_MAX, "{peak} bytes");
}
