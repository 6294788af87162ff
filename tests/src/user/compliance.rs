//! Requests for legal holds, takeouts, erasures and the audit log.

use serde_json::Value;

use super::User;
use crate::{HANG_TIMEOUT, eventually, eventually_within};

impl User {
    /// Starts a job of the given kind, such as `legal_hold`, and returns its path.
    pub async fn start_job(&self, kind: &str, body: Value) -> String {
        let path = format!("/v1/{}s", kind.replace('_', "-"));
        let response = self.request("POST", &path, body).await;
        assert_eq!(response.status, 202, "{response:?}");
        format!("{path}/{}", response.body[format!("{kind}_id")].as_str().unwrap())
    }

    pub async fn until_job(&self, path: &str, state: &str) -> Value {
        eventually_within(3 * HANG_TIMEOUT, &format!("{path} to be {state}"), || async {
            Some(self.get(path).await).filter(|job| job["state"] == state)
        })
        .await
    }

    pub async fn until_audit_count(&self, action: &str, count: usize) {
        eventually(&format!("{count} audit entries of {action}"), || async {
            (self.get("/v1/audit").await.to_string().matches(action).count() == count).then_some(())
        })
        .await;
    }
}
