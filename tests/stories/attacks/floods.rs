//! Attacks by a user who ignores the rate limits and writes to many sessions as fast as possible.

use serde_json::{Value, json};

use super::crowd::LegitimateUsers;
use super::{SERIAL, flood_frames, run_attack, source, start_target};
use crate::{group, raw};

/// Number of sessions that the attacker tries to keep open.
const SESSIONS: usize = 200;
const SESSIONS_PER_TYPE: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_floods_of_frames() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    let text = |frame: Value| raw::frame(raw::TEXT, frame.to_string().as_bytes());
    let messages = async |user: &str, bytes: usize| -> Vec<u8> {
        let conversation = group(&edge, &mesh.token(user), "spam", &[]).await;
        let message = |n: u32| {
            text(json!({"type": "message.send", "conversation_id": conversation,
                        "client_msg_id": format!("m{n}"), "payload": {"body": "x".repeat(bytes)}}))
        };
        (0..20).flat_map(message).collect()
    };
    // Each attack uses a different user, because it exhausts that user's limits for a while.
    let attacks = [
        ("small", "100-byte messages", messages("small", 100).await),
        ("large", "15 KB messages", messages("large", 15_000).await),
        ("unknown", "unknown frames", text(json!({"type": "nonsense"}))),
        ("control", "WebSocket pings", raw::frame(raw::PING, b"")),
        ("fragments", "empty fragments", raw::fragmented(5_000, r#"{"type":"ping"}"#)),
    ];
    for (user, label, frames) in attacks {
        let tokens: Vec<_> = (0..SESSIONS / SESSIONS_PER_TYPE)
            .map(|n| {
                mesh.run_ok(&["token", "--user", user, "--device", &raw::device_of_new_type(n)])
            })
            .collect();
        run_attack(&mesh, &mut users, &format!("{label} on 200 sessions"), async || {
            let tokens = tokens.iter().cycle().take(SESSIONS).enumerate();
            tokens
                .map(|(n, token)| {
                    flood_frames(
                        source(6, n),
                        edge.clone(),
                        token.trim().to_owned(),
                        frames.clone(),
                    )
                })
                .collect()
        })
        .await;
    }
    users.assert_unharmed().await;
}
