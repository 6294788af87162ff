//! Requests for presence and its visibility.

use serde_json::{Value, json};

use super::User;
use crate::eventually;

impl User {
    pub async fn show_presence(&self, audience: &str) {
        let patch = json!({"settings": {"show_presence": audience}});
        let me = self.request_ok("PATCH", "/v1/users/me", patch).await;
        assert_eq!(me["settings"]["show_presence"], audience);
    }

    pub async fn look_up(&self, user: &str) -> Value {
        let found = self.get(&format!("/v1/presence?ids={user}")).await;
        found["presence"][0].clone()
    }

    pub async fn wait_until_sees(&self, user: &str, state: &str) {
        let poll = || async { Some(self.look_up(user).await).filter(|it| it["state"] == state) };
        eventually(&format!("{user} to be {state}"), poll).await;
    }
}
