//! Tests that pending pushes survive the loss of the process or region that scheduled them.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;

use super::user::{android, has_seq, sign_in, with_device};

#[tokio::test(flavor = "multi_thread")]
async fn pushes_and_retries_survive_sigkill_and_the_loss_of_a_region() {
    let Some(receivers) = Receivers::start(&[]) else { return };
    let mut mesh =
        Mesh::with_services(&format!("[push]\ngrace_ms = 500\n{}", receivers.services("")));
    let ann = sign_in(&mesh, "ann");
    let bob = with_device(&mesh, "bob", receivers.browser("hanging")).await;
    let cat = with_device(&mesh, "cat", receivers.browser("throttled")).await;
    cat.register("tablet", android("unauthorized")).await;
    let dan = with_device(&mesh, "dan", receivers.browser("read")).await;
    for (address, status) in
        [("hanging", 0), ("throttled", 429), ("unauthorized", 401), ("read", 503)]
    {
        receivers.set_response(address, status, 2).await;
    }
    let (group, retry_group) = (ann.group(&["bob"]).await, ann.group(&["cat", "dan"]).await);
    bob.until_joined(&group).await;

    // After a retry, the message cursor has advanced, so these pushes exist only in the retry
    // queue.
    ann.send(&retry_group, "later").await;
    receivers.wait_for("read", |_| true).await;
    dan.send_receipt("dan", &retry_group, "read", 1).await;
    let tries = eventually("a retry", || async {
        Some(receivers.sent_to("throttled")).filter(|it| it.len() > 1)
    })
    .await;
    let [first_ms, second_ms] = [0, 1].map(|n| tries[n]["at_ms"].as_u64().unwrap());
    assert!(second_ms >= first_ms + 1_900, "Retry-After is a lower bound");
    ann.send(&group, "in flight").await;
    let unanswered = receivers.wait_for("hanging", |_| true).await;
    mesh.kill_9();
    for address in ["hanging", "throttled", "unauthorized"] {
        receivers.set_response(address, 200, 0).await;
    }
    mesh.start();
    receivers.set_response("read", 200, 0).await;

    let again = receivers.wait_for("hanging", |push| push["status"] == 200).await;
    for field in ["collapse_id", "payload", "vapid"] {
        assert_eq!(
            again[field], unanswered[field],
            "the device must collapse the two pushes into one"
        );
    }
    let retried = receivers.wait_for("throttled", |push| push["status"] == 200).await;
    assert_eq!(retried["payload"]["body"], "later");
    receivers.wait_for("unauthorized", |push| push["status"] == 200).await;

    // No push succeeds while the home region is up, so a successful push must come from the
    // successor.
    receivers.set_response("hanging", 0, 0).await;
    let seq = sign_in(&mesh, "ann").send(&group, "last words").await;
    mesh.run_ok(&["region", "kill", "eu-west"]);
    receivers.set_response("hanging", 200, 0).await;
    let notified =
        receivers.wait_for("hanging", |push| has_seq(seq)(push) && push["status"] == 200).await;
    assert_eq!(
        (&notified["payload"]["badge"], &notified["collapse_id"]),
        (&2.into(), &again["collapse_id"])
    );
    assert!(
        receivers.sent_to("read").iter().all(|push| push["status"] == 503),
        "reading a message cancels the retries"
    );
}
