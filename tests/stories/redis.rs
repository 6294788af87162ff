//! Tests that kill the real Redis in which the edges of a region keep their shared state.

use std::time::Duration;

use hearth_stories::mesh::Mesh;
use hearth_stories::replay::Replay;
use hearth_stories::socket::Socket;
use hearth_stories::{ChatLogs, eventually, http};
use test_cluster::Redis;

use crate::crash::check_replay;

const HEARTBEAT: Duration = Duration::from_secs(10);

/// Returns the number of session keys in Redis, or `None` if there are none.
fn sessions(redis: &Redis) -> Option<usize> {
    let count = redis.cli(&["--scan", "--pattern", "hearth:*:sessions"]).lines().count();
    (count > 0).then_some(count)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: redis"]
async fn killing_and_wiping_redis_loses_no_messages_and_no_sessions() {
    let Some(mut redis) = Redis::start() else { return };
    let logs = ChatLogs::load();
    let mesh = Mesh::up_with(&["--redis", &format!("global={}", redis.address())]);
    let (edge, ann) = (mesh.edge(&mesh.regions()[0]), mesh.token("ann"));
    let mut idle_socket = Socket::session(&edge, &ann).await;
    // Without heartbeats, the edge would close the session during a slow replay.
    let (finish, mut finished) = tokio::sync::oneshot::channel();
    let heartbeats = tokio::spawn(async move {
        loop {
            let is_last = tokio::time::timeout(HEARTBEAT, &mut finished).await.is_ok();
            idle_socket.send(serde_json::json!({"type": "ping"})).await.unwrap();
            idle_socket.next_of("pong").await;
            if is_last {
                return;
            }
        }
    });
    let mut replay = Replay::start(&mesh, &logs[..8]);
    for percent in [10, 40] {
        replay.until_acked(percent).await;
        eventually("sessions to be registered in Redis", || async { sessions(&redis) }).await;
        redis.kill();
        replay.until_acked(percent + 15).await;
        // Redis restarts empty. The edges register everything again, possibly before the test could
        // observe the empty state.
        redis.restart();
    }
    check_replay(&mesh, &logs[..8], &replay.wait()).await;
    // The idle session is registered again too.
    eventually("an existing session to be registered again", || async { sessions(&redis) }).await;
    let devices = http::get(&edge, "/v1/devices", &ann).await;
    assert_eq!(devices.status, 200, "{}", devices.body);
    finish.send(()).unwrap();
    heartbeats.await.unwrap();
}
