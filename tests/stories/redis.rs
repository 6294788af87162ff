//! What the edges of a region share is in a real Redis, which dies.

use hearth_stories::mesh::Mesh;
use hearth_stories::replay::Replay;
use hearth_stories::socket::Socket;
use hearth_stories::{ChatLogs, eventually, http};
use test_cluster::Redis;

use crate::crash::check_replay;

/// Sessions that a server knows.
fn sessions(redis: &Redis) -> Option<usize> {
    let known = redis.cli(&["--scan", "--pattern", "hearth:*:sessions"]).lines().count();
    (known > 0).then_some(known)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: redis"]
async fn a_redis_that_is_killed_wiped_and_started_again_costs_no_message_and_no_session() {
    let Some(mut redis) = Redis::start() else { return };
    let logs = ChatLogs::load();
    let mesh = Mesh::up_with(&["--redis", &format!("global={}", redis.address())]);
    let (edge, ann) = (mesh.edge(&mesh.regions()[0]), mesh.token("ann"));
    let mut stays = Socket::session(&edge, &ann).await;
    let mut replay = Replay::start(&mesh, &logs[..8]);
    for percent in [10, 40] {
        replay.until_acked(percent).await;
        eventually("the server knows sessions", || async { sessions(&redis) }).await;
        redis.kill();
        replay.until_acked(percent + 15).await;
        // It keeps nothing; the edges tell it everything again, perhaps before anybody can look.
        redis.start_again();
    }
    check_replay(&mesh, &logs[..8], &replay.end()).await;
    // Told again, although nothing has happened to it.
    eventually("the server knows a session that was there before", || async { sessions(&redis) })
        .await;
    let devices = http::get(&edge, "/v1/devices", &ann).await;
    assert_eq!(devices.status, 200, "{}", devices.body);
    stays.send(serde_json::json!({"type": "ping"})).await.unwrap();
    stays.next_of("pong").await;
}
