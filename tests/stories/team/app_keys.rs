//! The rotation of an application's key on a running server.

use auth::AppKey;
use hearth_stories::eventually;
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::server::{Server, free_address};

const ISSUER: &str = "https://shop.example";

#[tokio::test(flavor = "multi_thread")]
async fn reloads_add_and_remove_the_keys_of_a_backend() {
    let mut server = Server::new();
    let url = format!("http://{}", free_address().await);
    server.start(&format!("--url {url} --no-backups")).await;
    let generate = format!("hearth admin keys app --out shop --tenant team --issuer {ISSUER}");
    let entry = server.run_ok(&generate).await;
    server.write("data/world.toml", &(server.read("data/world.toml") + &entry));
    let keys = [AppKey::load(&server.path("shop")).unwrap(), AppKey::from_seed([1; 32])];
    let [old, new] = keys
        .each_ref()
        .map(|key| serde_json::from_str::<Value>(&key.jwks()).unwrap()["keys"][0].take());
    let backends = keys.map(|key| {
        let token = key.issue(ISSUER, &wire::UserId::app(), 600, tasks::clock::unix_ms());
        User::with_token(url.clone(), token)
    });
    for (trusted, statuses) in
        [(json!([old]), [200, 401]), (json!([old, new]), [200, 200]), (json!([new]), [401, 200])]
    {
        server.write("shop/app.jwks", &json!({"keys": trusted}).to_string());
        server.reload("reloaded").await;
        eventually("the new key set", || async {
            let [old, new] =
                backends.each_ref().map(|it| it.status("GET", "/v1/users/me", Value::Null));
            ([old.await, new.await] == statuses).then_some(())
        })
        .await;
    }
}
