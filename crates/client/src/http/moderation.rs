//! Reports: any user files them, and moderators resolve them.

use ::http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wire::ConversationId;

use super::{Http, HttpError, encode};

/// It may be empty before the end.
#[derive(Clone, Debug, Deserialize)]
pub struct ReportPage {
    /// Newest first.
    pub reports: Vec<Report>,
    /// The cursor of the next page.
    pub next: Option<String>,
}

/// A reported message, as moderators see it.
#[derive(Clone, Debug, Deserialize)]
pub struct Report {
    /// For [`Http::resolve_report`].
    pub report_id: String,
    /// Where the message stands.
    pub conversation_id: ConversationId,
    /// Its place there.
    pub seq: u64,
    /// Its author.
    pub sender: String,
    /// None for an automatic rule.
    pub reporter: Option<String>,
    /// The reporter's, or the rule's name.
    pub reason: String,
    /// The reporter's own words.
    pub note: Option<String>,
    /// None once it is erased.
    pub message: Option<Evidence>,
}

/// A copy that later edits and deletions do not touch.
#[derive(Clone, Debug, Deserialize)]
pub struct Evidence {
    /// As it was at the report.
    pub body: String,
}

/// A moderator's decision.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum ReportAction {
    /// Only resolves the report.
    Dismiss,
    /// Deletes it for everyone.
    DeleteMessage,
    /// Posts a held message again.
    Release,
    /// Shuts its sender out.
    SuspendUser {
        /// They see it.
        reason: String,
        /// None: until [`Http::reinstate`].
        duration_s: Option<u32>,
    },
}

impl Http {
    /// Reports a message, and gives the report's id.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn report(
        &self,
        conversation: ConversationId,
        seq: u64,
        reason: &str,
        note: Option<&str>,
    ) -> Result<String, HttpError> {
        #[derive(Deserialize)]
        struct Created {
            report_id: String,
        }
        let body =
            json!({"conversation_id": conversation, "seq": seq, "reason": reason, "note": note});
        Ok(self.post::<Created>("/v1/reports", &body).await?.report_id)
    }

    /// A page of the reports that wait. For moderators.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn open_reports(&self, cursor: Option<&str>) -> Result<ReportPage, HttpError> {
        let cursor = cursor.map(|cursor| format!("&cursor={}", encode(cursor))).unwrap_or_default();
        self.get(&format!("/v1/moderation/reports?state=open{cursor}")).await
    }

    /// Acts on a report; further actions may follow. For moderators.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn resolve_report(
        &self,
        id: &str,
        action: &ReportAction,
    ) -> Result<Report, HttpError> {
        self.post(&format!("/v1/moderation/reports/{}", encode(id)), action).await
    }

    /// Lifts a suspension. For moderators.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn reinstate(&self, user: &str) -> Result<(), HttpError> {
        self.done(Method::DELETE, &format!("/v1/moderation/suspensions/{}", encode(user))).await
    }
}
