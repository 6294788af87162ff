//! The quota of an application's subscriptions.

use futures_util::future::join_all;
use hearth_stories::user::text;
use serde_json::{Value, json};

use super::{app, start};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn an_application_subscribes_to_more_conversations_than_a_user_can() {
    let mesh = start("one-region", "");
    let app = app(&mesh);
    let subscribe = async || {
        let id = app.create_group(json!({"name": "order", "members": []})).await;
        let body =
            json!({"url": "http://127.0.0.1:9", "events": ["message.new"], "conversation_id": id});
        app.request_ok("POST", "/v1/subscriptions", body).await
    };
    let list = async || app.get("/v1/subscriptions").await["subscriptions"].take();
    for _ in 0..6 {
        join_all((0..8).map(|_| subscribe())).await;
    }
    let listed = list().await;
    assert_eq!(listed.as_array().unwrap().len(), 48);

    let path = format!("/v1/subscriptions/{}", text(&listed[0]["subscription_id"]));
    assert_eq!(app.status("DELETE", &path, Value::Null).await, 204);
    assert_eq!(list().await.as_array().unwrap().len(), 47);
}
