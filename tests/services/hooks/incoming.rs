//! Tests of incoming webhooks, which turn a POST to a secret URL into a message.

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::{User, sign_in, text};

/// Creates a hook, and returns the path of its URL.
pub(super) async fn hook(admin: &User, conversation: &str, name: &str) -> String {
    let hooks = format!("/v1/conversations/{conversation}/hooks");
    let created = admin.request_ok("POST", &hooks, json!({"name": name})).await;
    text(&created["url"]).strip_prefix(&admin.edge).expect("the URL points to this edge").to_owned()
}

pub(super) async fn post(edge: &str, path: &str, body: &str) -> HttpResponse {
    eventually("a response to a hook request", || async {
        let response = http::request("POST", edge, path, None, body.to_owned()).await;
        response.ok().filter(|response| response.status != 503)
    })
    .await
}

pub(super) async fn a_hook_posts_until_it_is_deleted(mesh: &Mesh) {
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|name| sign_in(mesh, "demo", name, &[]));
    let group = ann.group(&["bob"]).await;
    let hooks = format!("/v1/conversations/{group}/hooks");
    let foreign = sign_in(mesh, "demo-eu", "ann", &["tenant_admin"]);
    for (user, code) in [(&bob, "forbidden"), (&eve, "not_a_member"), (&foreign, "not_found")] {
        for method in ["POST", "GET"] {
            assert_eq!(user.request(method, &hooks, Value::Null).await.code(), code);
        }
    }
    let (path, remote) = (hook(&ann, &group, "CI").await, mesh.edge("ap-south"));

    let native = r#"{"body":"built","client_msg_id":"run-7","username":"Builder"}"#;
    assert_eq!(post(&ann.edge, &path, native).await.body["seq"], 1);
    assert_eq!(post(&remote, &path, native).await.body["duplicate"], true);
    let slack = post(&remote, &path, r#"{"text":"<https://a.example|log>","icon_url":"x"}"#).await;
    assert_eq!((slack.status, slack.body), (200, json!("ok")));
    let form = "payload=%7B%22text%22%3A%22by+form%22%7D";
    assert_eq!(post(&remote, &format!("{path}/slack"), form).await.status, 200);
    bob.send(&group, "thanks").await;
    let history = bob.history(&group, 5).await;
    let shown = history.iter().map(|it| json!([it["body"], it["bot"], it["username"]]));
    let expected = json!([
        ["built", true, "Builder"],
        ["[log](https://a.example)", true, "CI"],
        ["by form", true, "CI"],
        ["thanks", null, null],
    ]);
    assert_eq!(shown.collect::<Value>(), expected);

    assert_eq!(post(&remote, &path, r#"{"content":"hi"}"#).await.status, 204);
    for wait in ["?wait=True", "/v10/webhooks/1/token?wait=true&with_components=false"] {
        let message = post(&remote, &format!("{path}{wait}"), r#"{"content":"hi"}"#).await.body;
        assert_eq!([&message["content"], &message["author"]["username"]], ["hi", "CI"]);
    }

    let long = json!({"body": "x".repeat(16_385)}).to_string();
    for (body, status) in [("", 400), ("{", 400), ("[1]", 400), (&long, 413)] {
        assert_eq!(post(&remote, &path, body).await.status, status, "{body:.20}");
    }
    let encrypted = json!({"name": "secret", "encryption": "mls"});
    let encrypted = hearth_stories::erasure::group(&ann, encrypted).await;
    let its_hooks = format!("/v1/conversations/{encrypted}/hooks");
    assert_eq!(ann.code("POST", &its_hooks, json!({})).await, "bad_request");
    let other_group = path.replace(&group, &ann.group(&[]).await);
    let other_tenant = path.replace("/demo.", "/demo-eu.");
    for wrong in [format!("{path}0"), other_group, other_tenant, "/v1/hooks/x".into()] {
        assert_eq!(post(&ann.edge, &wrong, native).await.status, 404);
    }

    let listed = &ann.get(&hooks).await["hooks"][0];
    assert_eq!((&listed["user_id"], &listed["url"]), (&history[0]["sender"], &Value::Null));
    ann.request_ok("DELETE", &format!("{hooks}/{}", text(&listed["hook_id"])), Value::Null).await;
    assert_eq!(post(&remote, &path, native).await.status, 404);
}

pub(super) async fn a_flood_is_rate_limited(mesh: &Mesh) {
    let ann = sign_in(mesh, "demo", "ann", &[]);
    let group = ann.group(&[]).await;
    let (flooded, quiet) = (hook(&ann, &group, "loud").await, hook(&ann, &group, "quiet").await);
    let send = |path| post(&ann.edge, path, r#"{"body":"x"}"#);
    eventually("429", || async { (send(&flooded).await.code() == "rate_limited").then_some(()) })
        .await;
    assert_eq!(send(&quiet).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_alert_is_stored_whole_and_once_or_rejected() {
    let mesh = Mesh::for_load("one-region");
    let ann = User::new(&mesh, &mesh.regions()[0], "demo", "oncall");
    let group = ann.group(&[]).await;
    let path = hook(&ann, &group, "Alertmanager").await;
    let line = |n| format!("*Alert {n}:* {}\n", "the disk is nearly full; ".repeat(8));
    let alerts = |count: usize| {
        let text: String = (0..count).map(line).collect();
        json!({"client_msg_id": count.to_string(), "attachments": [{"text": text}]}).to_string()
    };
    for _ in 0..2 {
        assert_eq!(post(&ann.edge, &path, &alerts(130)).await.body, "ok");
    }
    ann.send(&group, "on it").await;
    let bodies: Vec<_> = ann.history(&group, 4).await.iter().map(|it| text(&it["body"])).collect();
    assert_eq!(bodies[2..], ["on it"], "a retry posts nothing");
    let shown = bodies.concat();
    assert!((0..130).all(|n| shown.matches(&format!("**Alert {n}:**")).count() == 1));

    // Parts that are committed one by one would interleave, and a failure could separate them.
    let [one, other] = ["a", "b"].map(|it| json!({"text": it.repeat(250_000)}).to_string());
    tokio::join!(post(&ann.edge, &path, &one), post(&ann.edge, &path, &other));
    let history = ann.history(&group, 36).await;
    let posts = history[3..].chunk_by(|a, b| text(&a["body"])[..1] == text(&b["body"])[..1]);
    assert_eq!(posts.map(<[Value]>::len).collect::<Vec<_>>(), [16, 16]);

    // The second body is within the limit, but its table grows when it is converted.
    let table = json!({"blocks": [{"type": "table", "rows": [vec![0; 100_000]]}]}).to_string();
    for body in [alerts(5_000), table] {
        assert_eq!(post(&ann.edge, &path, &body).await.code(), "too_large");
    }
    assert_eq!(ann.history(&group, 36).await.len(), history.len());
}
