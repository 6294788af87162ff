//! Requests for reports and the moderation audit stream.

use serde_json::{Value, json};

use super::{User, text};
use crate::eventually;
use crate::http::HttpResponse;

pub const REPORTS: &str = "/v1/moderation/reports";
pub const RULES: &str = "/v1/moderation/rules";
pub const AUDIT: &str = "/v1/moderation/audit";

impl User {
    pub async fn report(&self, group: &str, seq: u64) -> HttpResponse {
        let report = json!({"conversation_id": group, "seq": seq, "reason": "abuse", "note": "hm"});
        self.request("POST", "/v1/reports", report).await
    }

    pub async fn resolve(&self, report: &Value, action: &str) -> HttpResponse {
        let path = format!("{REPORTS}/{}", text(&report["report_id"]));
        self.request("POST", &path, json!({"action": action})).await
    }

    pub async fn reports(&self, query: &str) -> Vec<Value> {
        self.list(&format!("{REPORTS}?{query}"), "reports").await
    }

    /// Waits until the audit stream contains each of `actions`.
    pub async fn until_audited(&self, actions: &[&str]) -> Vec<Value> {
        eventually(&format!("{actions:?} in the audit stream"), || async {
            let entries = self.list(&format!("{AUDIT}?limit=4"), "entries").await;
            let has = |action: &&str| entries.iter().any(|entry| entry["action"] == *action);
            actions.iter().all(has).then_some(entries)
        })
        .await
    }
}
