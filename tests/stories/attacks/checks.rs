//! Attacks on the send check, which every message of the legitimate users must pass too.

use std::sync::LazyLock;

use hearth_stories::check::Checker;
use serde_json::json;
use tokio::runtime::Runtime;

use super::crowd::LegitimateUsers;
use super::{SERIAL, flood_frames, run_attack, source, start_target_with};
use crate::{group, raw};

const ATTACKERS: usize = 4;
/// The default limit of sessions per device type.
const SESSIONS: usize = 10;

/// The endpoint has its own thread, so that it delays neither side's client.
static APPLICATION: LazyLock<Runtime> = LazyLock::new(super::crowd::own_thread);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_on_the_send_check() {
    let _serial = SERIAL.lock().await;
    let checker = APPLICATION.spawn(Checker::start()).await.unwrap();
    let (mesh, edge) = start_target_with(&checker.settings());
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    // The body selects the endpoint's response.
    for (body, label) in [("refuse", "are refused"), ("garbage", "fail"), ("hang", "hang")] {
        let mut attackers = Vec::new();
        for n in 0..ATTACKERS {
            let token = mesh.token(&format!("{body}-{n}"));
            let conversation = group(&edge, &token, "spam", &[]).await;
            let message = |n: u32| {
                let frame = json!({"type": "message.send", "conversation_id": conversation,
                                   "client_msg_id": format!("m{n}"), "payload": {"body": body}});
                raw::frame(raw::TEXT, frame.to_string().as_bytes())
            };
            attackers.push((token, (0..100).flat_map(message).collect::<Vec<_>>()));
        }
        run_attack(&mesh, &mut users, &format!("checks that {label}, from 4 users"), async || {
            let sessions = attackers.iter().cycle().take(ATTACKERS * SESSIONS).enumerate();
            sessions
                .map(|(n, (token, frames))| {
                    flood_frames(source(30, n), edge.clone(), token.clone(), frames.clone())
                })
                .collect()
        })
        .await;
    }
    assert!(checker.connections() > 0, "the edge does not use the send check");
    users.assert_unharmed().await;
}
