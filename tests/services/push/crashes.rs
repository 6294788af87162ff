//! Tests that pending pushes survive the loss of the process or region that scheduled them.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::push::Receivers;

use super::user::{User, android, of_seq};

#[tokio::test(flavor = "multi_thread")]
async fn pushes_and_retries_survive_sigkill_and_the_loss_of_a_region() {
    let Some(far) = Receivers::start(&[]) else { return };
    let mut mesh = Mesh::with_services(&format!("[push]\ngrace_ms = 500\n{}", far.services("")));
    let ann = User::new(&mesh, "ann");
    let bob = User::with(&mesh, "bob", far.browser("hanging")).await;
    let cat = User::with(&mesh, "cat", far.browser("throttled")).await;
    cat.register("tablet", android("unauthorized")).await;
    let dan = User::with(&mesh, "dan", far.browser("read")).await;
    for (address, status) in
        [("hanging", 0), ("throttled", 429), ("unauthorized", 401), ("read", 503)]
    {
        far.answer(address, status, 2).await;
    }
    let (tea, cake) = (ann.group(&["bob"]).await, ann.group(&["cat", "dan"]).await);
    bob.joined(&tea).await;

    // After a retry, the message cursor has advanced, so these pushes exist only in the retry
    // queue.
    ann.say(&cake, "later", &[]).await;
    far.wait_for("read", |_| true).await;
    dan.confirm("dan", &cake, "read", 1).await;
    let tries = eventually("a retry", || async {
        Some(far.sent_to("throttled")).filter(|it| it.len() > 1)
    })
    .await;
    let [first_ms, second_ms] = [0, 1].map(|n| tries[n]["at_ms"].as_u64().unwrap());
    assert!(second_ms >= first_ms + 1_900, "Retry-After is a lower bound");
    ann.say(&tea, "in flight", &[]).await;
    let unanswered = far.wait_for("hanging", |_| true).await;
    mesh.kill_9();
    for address in ["hanging", "throttled", "unauthorized"] {
        far.answer(address, 200, 0).await;
    }
    mesh.start();
    far.answer("read", 200, 0).await;

    let again = far.wait_for("hanging", |push| push["status"] == 200).await;
    for same in ["collapse_id", "payload", "vapid"] {
        assert_eq!(
            again[same], unanswered[same],
            "the device must collapse the two pushes into one"
        );
    }
    let retried = far.wait_for("throttled", |push| push["status"] == 200).await;
    assert_eq!(retried["payload"]["body"], "later");
    far.wait_for("unauthorized", |push| push["status"] == 200).await;

    // No push succeeds while the home region is up, so a successful push must come from the
    // successor.
    far.answer("hanging", 0, 0).await;
    let seq = User::new(&mesh, "ann").say(&tea, "last words", &[]).await;
    mesh.must(&["region", "kill", "eu-west"]);
    far.answer("hanging", 200, 0).await;
    let rung = far.wait_for("hanging", |push| of_seq(seq)(push) && push["status"] == 200).await;
    assert_eq!(
        (&rung["payload"]["badge"], &rung["collapse_id"]),
        (&2.into(), &again["collapse_id"])
    );
    assert!(
        far.sent_to("read").iter().all(|push| push["status"] == 503),
        "reading a message cancels the retries"
    );
}
