//! Tests of webhook delivery while receivers and nodes fail.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::receiver::{DOWN, Receiver};
use super::sign_in;

/// More frames than a consumer may have in progress at once.
const BACKLOG: usize = 270;

/// Each retry delay here represents five minutes in production, so twelve attempts represent an
/// hour.
#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_was_down_gets_everything_in_order_across_a_crash_and_a_lost_region() {
    let Some(receiver) = Receiver::start().await else { return };
    let mut mesh = Mesh::with_services("hooks.retry_backoff_max_ms = 200");
    let ann = sign_in(&mesh, "demo", "ann", &[]);
    let group = ann.group(&[]).await;
    let subscribe = || receiver.subscribe(&ann, Some(&group));
    let (healthy, down) = tokio::join!(subscribe(), subscribe());
    down.set_status(DOWN).await;
    let other = ann.group(&[]).await;
    let resent = receiver.subscribe(&ann, Some(&other)).await;
    resent.set_status(404).await;
    ann.send(&other, "resent").await;
    resent.until_attempted("resent").await;
    resent.post(&ann, "skip").await;
    resent.post(&ann, "resend").await;
    let bodies: Vec<String> = (0..BACKLOG + 3).map(|n| n.to_string()).collect();
    for body in &bodies[..BACKLOG] {
        ann.send(&group, body).await;
    }
    assert_eq!(
        healthy.bodies(BACKLOG).await,
        bodies[..BACKLOG],
        "a failing receiver must not block other receivers"
    );
    let attempts =
        eventually("retries", || async { Some(down.attempts().await).filter(|it| it.len() > 12) });
    let attempts = attempts.await;
    assert!(
        attempts.iter().all(|it| it["id"] == attempts[0]["id"]),
        "later events must not overtake the failing one"
    );

    // No further message is sent, so only the stored cursor can trigger delivery of the backlog.
    eventually("the shard's cursor to catch up", || async {
        has_no_lag(&mesh).await.then_some(())
    })
    .await;
    mesh.kill_9();
    down.set_status(204).await;
    resent.set_status(204).await;
    mesh.start();
    assert_eq!(resent.bodies(1).await, ["resent"]);
    assert_eq!(down.bodies(BACKLOG).await, bodies[..BACKLOG]);

    let ann = ann.in_region(&mesh, "ap-south");
    down.set_status(503).await;
    ann.send(&group, &bodies[BACKLOG]).await;
    let relocate = ["conversation", "move", &group, "--to", "us-east"];
    eventually("a move", || async { mesh.run(&relocate).status.success().then_some(()) }).await;
    ann.send(&group, &bodies[BACKLOG + 1]).await;
    mesh.run_ok(&["region", "kill", "us-east"]);
    ann.send(&group, &bodies[BACKLOG + 2]).await;
    down.set_status(204).await;
    assert_eq!(down.bodies(bodies.len()).await, bodies);
    assert_eq!(healthy.bodies(bodies.len()).await, bodies);
}

async fn has_no_lag(mesh: &Mesh) -> bool {
    let mut lags = mesh.series().await;
    lags.retain(|name, _| name.starts_with(r#"hearth_consumer_lag_frames{consumer="hooks","#));
    !lags.is_empty() && lags.values().all(|frames| *frames < 1.0)
}

/// Requires a mesh that gives up on a delivery after one attempt.
pub(super) async fn given_up_events_are_listed_and_410_disables(mesh: &Mesh, receiver: &Receiver) {
    let ann = sign_in(mesh, "demo", "ann", &[]);
    let group = ann.group(&[]).await;
    let subscriber = receiver.subscribe(&ann, Some(&group)).await;
    subscriber.set_status(500).await;
    ann.send(&group, "lost").await;
    let path = format!("{}/dead-letters", subscriber.resource);
    let first = || async { ann.get(&path).await["dead_letters"].get(0).cloned() };
    let letter = eventually("a dead letter", first).await;
    let listed = ["conversation_id", "from_ver", "to_ver", "status"].map(|field| &letter[field]);
    assert_eq!(json!(listed), json!([group, 2, 2, 500]));

    subscriber.set_status(204).await;
    ann.send(&group, "next").await;
    let has_next = || async { subscriber.bodies(1).await.pop().filter(|last| last == "next") };
    eventually("the next event", has_next).await;
    subscriber.set_status(410).await;
    ann.send(&group, "last").await;
    subscriber.until_state(&ann, "gone").await;
    let resend = format!("{}/resend", subscriber.resource);
    assert_eq!(ann.request("POST", &resend, Value::Null).await.code(), "conflict");
}

pub(super) async fn errors_and_lag_are_listed_and_a_rejected_event_is_skipped(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let ann = sign_in(mesh, "demo", "integrator", &[]);
    let group = ann.group(&[]).await;
    let subscriber = receiver.subscribe(&ann, Some(&group)).await;
    let remote = &ann.in_region(mesh, "ap-south");
    let until_listed = |status: u16, is_lagging: bool| {
        eventually("the error and the lag", move || async move {
            let list = remote.get("/v1/subscriptions").await;
            let listed = &list["subscriptions"][0];
            let has_error = listed["last_error"]["status"] == status;
            (has_error && (listed["lag_ms"].as_u64()? > 0) == is_lagging).then_some(())
        })
    };
    subscriber.set_status(503).await;
    ann.send(&group, "rejected").await;
    until_listed(503, true).await;
    subscriber.until_state(&ann, "failing").await;
    subscriber.set_status(422).await;
    until_listed(422, true).await;
    subscriber.post(remote, "skip").await;
    until_listed(422, false).await;
    subscriber.until_state(&ann, "active").await;
    let letters = ann.get(&format!("{}/dead-letters", subscriber.resource)).await;
    assert_eq!(letters["dead_letters"][0]["status"], 422);
    subscriber.set_status(204).await;
    ann.send(&group, "next").await;
    assert_eq!(subscriber.bodies(1).await, ["next"]);
}

pub(super) async fn resent_events_have_the_current_text_and_need_current_access(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let [ann, bob] = ["poisoner", "leaver"].map(|name| sign_in(mesh, "demo", name, &[]));
    let group = ann.group(&["leaver"]).await;
    let (own, left) = tokio::join!(
        receiver.subscribe(&ann, Some(&group)),
        receiver.subscribe(&bob, Some(&group))
    );
    for subscriber in [&own, &left] {
        subscriber.set(json!({"poison": "poison "})).await;
    }
    for body in ["poison 1", "two", "poison 3", "four"] {
        ann.send(&group, body).await;
    }
    for body in ["poison 1", "poison 3"] {
        tokio::join!(own.until_attempted(body), left.until_attempted(body));
        tokio::join!(own.post(&ann, "skip"), left.post(&bob, "skip"));
    }
    assert_eq!([own.bodies(2).await, left.bodies(2).await], [["two", "four"]; 2]);
    let letters = format!("{}/dead-letters", own.resource);
    assert_eq!(ann.get(&letters).await["total"], 2);
    assert_eq!(
        bob.request("POST", &format!("{}/resend", own.resource), Value::Null).await.status,
        404
    );

    ann.edit(&group, 1, "one").await;
    ann.request_ok(
        "DELETE",
        &format!("/v1/conversations/{group}/messages/3?client_msg_id=d"),
        Value::Null,
    )
    .await;
    bob.request_ok("POST", &format!("/v1/groups/{group}/leave"), Value::Null).await;
    let before = [own.attempts().await.len(), left.attempts().await.len()];
    tokio::join!(own.post(&ann, "resend"), left.post(&bob, "resend"));
    assert_eq!(own.bodies(4).await, ["two", "four", "one", ""]);
    left.until_state(&bob, "left").await;
    let attempts = own.attempts().await;
    assert_eq!([attempts.len() - 2, left.attempts().await.len()], before);
    assert_eq!(attempts[before[0]]["id"], attempts[0]["id"]);
    assert_eq!(ann.get(&letters).await["total"], 0);
    assert_eq!(bob.get(&format!("{}/dead-letters", left.resource)).await["total"], 2);
}

pub(super) async fn a_backlog_outlives_the_membership_and_reveals_nothing_else(
    mesh: &Mesh,
    receiver: &Receiver,
) {
    let names = ["remover", "removed", "readded"];
    let [ann, bob, cat] = names.map(|name| sign_in(mesh, "demo", name, &[]));
    let (add, remove) = (json!({"add": names[1..]}), json!({"remove": names[1..]}));
    let group = ann.group(&[]).await;
    let hidden = json!({"history_visibility": "joined"});
    ann.request_ok("PATCH", &format!("/v1/groups/{group}"), hidden).await;
    let older = ann.send(&group, "secret").await;
    ann.change_members(&group, add.clone()).await;
    let events = ["message.new", "message.edited"];
    let (removed, readded) = tokio::join!(
        receiver.subscribe_to(&bob, Some(&group), &events),
        receiver.subscribe_to(&cat, Some(&group), &events)
    );
    let outage = json!({"status": 503, "headers": {"retry-after": "3600"}});
    tokio::join!(removed.set(outage.clone()), readded.set(outage));
    let first = ann.send(&group, "draft").await;
    // Without a failed attempt there is no backlog, and a prompt event has its original text.
    tokio::join!(removed.until_attempted("draft"), readded.until_attempted("draft"));
    ann.edit(&group, first, "one").await;
    ann.edit(&group, older, "older secret").await;
    let rewritten = ann.send(&group, "draft").await;
    ann.edit(&group, rewritten, "two").await;
    ann.change_members(&group, remove.clone()).await;
    ann.edit(&group, rewritten, "later secret").await;
    ann.send(&group, "secret between").await;
    ann.change_members(&group, add).await;
    ann.send(&group, "bye").await;
    ann.change_members(&group, remove).await;
    ann.change_members(&group, json!({"add": ["readded"]})).await;
    ann.send(&group, "back").await;
    tokio::join!(removed.set_status(204), readded.set_status(204));
    // Either request ends the backoff.
    tokio::join!(removed.post(&bob, "resend"), readded.post(&cat, "test"));

    removed.until_state(&bob, "left").await;
    assert_eq!(removed.bodies(0).await, ["one", "one", "", "bye"]);
    let received = readded.events(6).await;
    let bodies: Vec<_> = received.iter().filter_map(|it| it["payload"]["body"].as_str()).collect();
    assert_eq!(bodies, ["one", "one", "", "bye", "back"]);
    assert!(bob.get("/v1/subscriptions").await["subscriptions"][0]["missed_since_ms"].is_u64());
}
