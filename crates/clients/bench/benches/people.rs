//! Helpers that create tokens and conversations for many users.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hearth_stories::http;
use serde_json::{Value, json};
use wire::{TenantId, UserId};

/// Issues a token like `hearth token` does, without starting a process.
pub(crate) fn token(dir: &Path, user: &str) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let issuer = auth::DevIssuer::load(&dir.join("keys")).unwrap();
    let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
    issuer.issue(&tenant, &user, None, 86_400, u64::try_from(now.as_millis()).unwrap())
}

/// Creates a group with `owner` and `members`, and returns its id.
pub(crate) fn group(base: &str, owner: &str, members: &[String]) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let created =
            http::post(base, "/v1/groups", owner, json!({"name": "bench", "members": []})).await;
        assert_eq!(created.status, 201, "{}", created.body);
        let id = created.body["conversation_id"].as_str().unwrap().to_owned();
        for chunk in members.chunks(1_000) {
            let added =
                http::post(base, &format!("/v1/groups/{id}/members"), owner, json!({"add": chunk}))
                    .await;
            assert_eq!(added.status, 200, "{}", added.body);
        }
        id
    })
}

/// Returns the number of conversations in a user's inbox.
pub(crate) fn inbox(base: &str, token: &str) -> usize {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let inbox = runtime.block_on(http::get(base, "/v1/inbox", token));
    inbox.body["conversations"].as_array().map_or(0, Vec::len)
}

/// Waits until a user's inbox contains at least `conversations` entries.
pub(crate) fn wait_for_inbox(base: &str, token: &str, conversations: usize) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(hearth_stories::eventually("the conversations in the inbox", || async {
        let inbox = http::get(base, "/v1/inbox", token).await;
        (inbox.body["conversations"].as_array()?.len() >= conversations).then_some(())
    }));
}

/// Sends an idempotent request, and retries at the next edge while one is down or overloaded.
pub(crate) async fn post(
    edges: &[String],
    first: usize,
    path: &str,
    token: &str,
    body: &Value,
) -> Value {
    const ATTEMPTS_MAX: usize = 50;
    for attempt in 0..ATTEMPTS_MAX {
        let edge = &edges[(first + attempt) % edges.len()];
        match http::try_call("POST", edge, path, token, body).await {
            Ok(response) if response.status < 300 => return response.body,
            Ok(response) => assert_eq!(response.status, 503, "{}", response.body),
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(100) * attempt as u32).await;
    }
    panic!("no edge accepts {path}");
}
