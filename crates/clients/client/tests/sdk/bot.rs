//! Tests the example bot.

#[path = "../../examples/bot.rs"]
#[allow(dead_code, reason = "its `main` only reads the environment")]
mod example;

use serde_json::json;
use wire::ConversationId;

use crate::edge::{Edge, conversation, message};

#[tokio::test]
async fn an_unavailable_conversation_delays_no_other_reply() {
    let mut edge = Edge::start().await;
    let dir = tempfile::tempdir().unwrap();
    let bot = Box::pin(example::run(edge.url.clone(), edge.token.clone(), dir.path().join("at")));
    let mut other = conversation();
    other.unique[0] += 1;
    let replies = async {
        let mut conn = edge.accept().await;
        let mut replied: Vec<ConversationId> = Vec::new();
        for id in [conversation(), other] {
            let mut frame = message(1);
            frame["conversation_id"] = json!(id);
            frame["payload"]["body"] = json!("!echo hi");
            frame["payload"]["message_id"] = json!(format!("m{}", replied.len()));
            conn.send_frame(frame).await;
            // No reply is acknowledged.
            let reply = conn.recv_frame().await;
            assert_eq!(reply["payload"]["body"], "hi", "{reply}");
            replied.push(reply["conversation_id"].as_str().unwrap().parse().unwrap());
        }
        replied
    };
    tokio::select! {
        outcome = bot => panic!("the bot has exited: {outcome:?}"),
        replied = replies => assert_eq!(replied, [conversation(), other]),
    }
}
