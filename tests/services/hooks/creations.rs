//! Tests of the `Idempotency-Key` of the routes that create something with an ID or a secret.

use hearth_stories::eventually;
use hearth_stories::http::{self, HttpResponse};
use hearth_stories::mesh::Mesh;
use serde_json::{Value, json};

use super::{User, sign_in, text};

async fn create(user: &User, path: &str, body: &Value) -> HttpResponse {
    eventually(path, || async {
        let bearer = format!("Bearer {}", user.token);
        let headers = vec![("authorization", bearer), ("idempotency-key", "order-7".to_owned())];
        let request =
            http::request_with("POST", &user.edge, path, headers, body.to_string().into());
        Some(request.await.unwrap()).filter(|it| ![429, 503].contains(&it.status))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_creation_returns_the_same_thing_and_never_revives_it() {
    let mesh = Mesh::for_load("one-region");
    let ann = sign_in(&mesh, "demo", "ann", &["tenant_admin", "compliance"]);
    let app = User { token: mesh.token("app:"), ..ann.clone() };
    #[allow(clippy::disallowed_types, reason = "the subscription needs only a port of its own")]
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", receiver.local_addr().unwrap());
    for user in [&ann, &app] {
        let group = user.create_group(json!({"name": "Order", "members": ["bob"]})).await;
        let links = format!("/v1/groups/{group}/invites");
        let hooks = format!("/v1/conversations/{group}/hooks");
        let subscription = json!({"url": url, "events": ["message.new"]});
        let mut routes = vec![
            (links.as_str(), json!({}), "/v1/invites", "code", "code"),
            (hooks.as_str(), json!({"name": "Rain"}), hooks.as_str(), "hook_id", "url"),
            ("/v1/bots", json!({"name": "Echo"}), "/v1/bots", "user_id", "user_id"),
            ("/v1/subscriptions", subscription, "/v1/subscriptions", "subscription_id", "secret"),
        ];
        if user.token == ann.token {
            let (holds, hold) = ("/v1/legal-holds", json!({"name": "A", "user_ids": ["bob"]}));
            routes.push((holds, hold, holds, "legal_hold_id", "legal_hold_id"));
        }
        for (path, body, list, id, secret) in routes {
            let first = create(user, path, &body).await;
            assert!(first.status < 300, "{path}: {first:?}");
            let repeat = create(user, path, &body).await;
            assert_eq!(text(&repeat.body[secret]), text(&first.body[secret]), "{path}");
            user.delete(&format!("{list}/{}", text(&first.body[id]))).await;
            assert_eq!(create(user, path, &body).await.code(), "conflict", "{path}");
        }
        let body = json!({"name": "Rotated"});
        let bot = text(&create(user, "/v1/bots", &body).await.body["user_id"]);
        user.request_ok("POST", &format!("/v1/bots/{bot}/token"), Value::Null).await;
        assert_eq!(create(user, "/v1/bots", &body).await.code(), "conflict", "a revoked token");
    }
}
