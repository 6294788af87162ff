//! Tests the effect of an erasure on hooks, bots and subscriptions, and the event `user.erased`.

use hearth_stories::mesh::Mesh;
use hearth_stories::{eventually, http, markers};
use serde_json::json;

use super::receiver::{DOWN, Receiver};
use super::{Retry, User, text};

const EVE: &str = "zqeve77";
const WORDS: &str = "zqwords78";
/// A field that only the stored cutoffs of revoked tokens have.
const CUTOFFS: &str = "all_devices_ms";
const ERASED: &[&str] = &["user.erased"];

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_announced_across_a_crash_and_removes_the_users_integrations() {
    let Some(receiver) = Receiver::start().await else { return };
    let mut mesh = Mesh::for_load("one-region");
    let region = mesh.regions().remove(0);
    let [ann, eve] = ["ann", EVE].map(|name| {
        User::with_token(mesh.edge(&region), mesh.token_with_roles("demo", name, &["tenant_admin"]))
            .retrying(Retry::RateLimited)
    });
    let group = eve.group(&["ann"]).await;
    let narrow = json!({"url": receiver.url, "events": ERASED, "conversation_id": group});
    assert_eq!(ann.request("POST", "/v1/subscriptions", narrow).await.code(), "bad_request");
    let (late, dead, backlog, own) = tokio::join!(
        Box::pin(receiver.subscribe_to(&ann, None, ERASED)),
        Box::pin(receiver.subscribe_to(&ann, None, ERASED)),
        Box::pin(receiver.subscribe(&ann, None)),
        Box::pin(receiver.subscribe_to(&eve, None, ERASED)),
    );
    for subscriber in [&late, &dead, &backlog] {
        subscriber.set_status(DOWN).await;
    }
    let hook = eve.request_ok("POST", &format!("/v1/conversations/{group}/hooks"), json!({})).await;
    let hook = text(&hook["url"]).replace(&eve.edge, "");
    let post = || http::request("POST", &eve.edge, &hook, None, r#"{"body":"hi"}"#.to_owned());
    eve.send(&group, WORDS).await;
    assert_eq!(post().await.unwrap().status, 200);
    eve.request_ok("POST", "/v1/bots", json!({})).await;
    ann.request_ok("POST", "/v1/bots", json!({})).await;
    eve.delete("/v1/devices/phone").await;
    markers::assert_present(mesh.dir(), &[EVE, WORDS, CUTOFFS, &own.path]);

    let id =
        text(&ann.request_ok("POST", "/v1/erasures", json!({"user_id": EVE})).await["erasure_id"]);
    let path = format!("/v1/erasures/{id}");
    eventually("the erasure", || async {
        (ann.get(&path).await["state"] == "hidden").then_some(())
    })
    .await;
    assert_eq!(post().await.unwrap().status, 404);
    assert_eq!(own.state(&ann).await, None);
    assert_eq!(ann.get("/v1/bots").await["bots"].as_array().unwrap().len(), 1);

    late.post(&ann, "skip").await;
    let letters = format!("{}/dead-letters", late.resource);
    eventually("a dead letter", || async { (ann.get(&letters).await["total"] == 1).then_some(()) })
        .await;
    late.post(&ann, "resend").await;

    mesh.kill_9();
    late.set_status(204).await;
    backlog.set_status(204).await;
    mesh.start();
    let event = &late.events(1).await[0];
    assert_eq!(event["type"], "user.erased");
    assert_eq!(event["payload"], json!({"erasure_id": id, "user_id": EVE}));
    assert_eq!(backlog.bodies(2).await, ["", "hi"]);
    assert_eq!(backlog.events(1).await[0]["payload"]["sender"], "erased:");

    mesh.purge("eu");
    markers::assert_absent(mesh.dir(), &[EVE, WORDS, CUTOFFS, &own.path], &late.path);
    let letters =
        ann.in_region(&mesh, &region).get(&format!("{}/dead-letters", dead.resource)).await;
    assert_eq!(letters["dead_letters"][0]["erasure_id"], id);
    assert!(own.attempts().await.is_empty());

    dead.set_status(204).await;
    dead.post(&ann.in_region(&mesh, &region), "resend").await;
    let subject = text(&ann.in_region(&mesh, &region).get(&path).await["subject"]);
    let payload = json!({"erasure_id": id, "user_id": format!("erased:{subject}")});
    assert_eq!(dead.events(1).await[0]["payload"], payload);
}
