//! Abuse reports, which any user can file and moderators resolve.

use ::http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wire::ConversationId;

use super::{Http, HttpError, encode};

/// A page of reports. A page may be empty even if more pages follow.
#[derive(Clone, Debug, Deserialize)]
pub struct ReportPage {
    /// The reports, newest first.
    pub reports: Vec<Report>,
    /// The cursor of the next page.
    pub next: Option<String>,
}

/// A reported message, as moderators see it.
#[derive(Clone, Debug, Deserialize)]
pub struct Report {
    /// The id to pass to [`Http::resolve_report`].
    pub report_id: String,
    /// The conversation that contains the message.
    pub conversation_id: ConversationId,
    /// The message's sequence number.
    pub seq: u64,
    /// The message's author.
    pub sender: String,
    /// The reporting user, or `None` if an automatic rule filed the report.
    pub reporter: Option<String>,
    /// The reason given by the reporter, or the name of the rule.
    pub reason: String,
    /// The reporter's free-text comment.
    pub note: Option<String>,
    /// A copy of the message, or `None` once the copy has been erased.
    pub message: Option<Evidence>,
}

/// A copy of a reported message, unaffected by later edits and deletions.
#[derive(Clone, Debug, Deserialize)]
pub struct Evidence {
    /// The message body at the time of the report.
    pub body: String,
}

/// A moderator's decision.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum ReportAction {
    /// Resolves the report without further action.
    Dismiss,
    /// Deletes the message for everyone.
    DeleteMessage,
    /// Reposts a message that was held for review.
    Release,
    /// Suspends the message's sender.
    SuspendUser {
        /// The reason shown to the suspended user.
        reason: String,
        /// Duration in seconds. `None` suspends the user until [`Http::reinstate`] is called.
        duration_s: Option<u32>,
    },
}

impl Http {
    /// Reports a message and returns the report's id. The report of an encrypted message reveals
    /// its text to the server, with a proof that it was sent.
    ///
    /// # Errors
    /// See [`HttpError`].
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
        let mut body =
            json!({"conversation_id": conversation, "seq": seq, "reason": reason, "note": note});
        if let Some(encryption) = self.encryption_of(conversation)
            && let Some(proof) = encryption.franking(conversation, seq).await?
        {
            body["franking"] = json!(proof);
        }
        Ok(self.post::<Created>("/v1/reports", &body).await?.report_id)
    }

    /// Fetches a page of unresolved reports. Requires a moderator.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn open_reports(&self, cursor: Option<&str>) -> Result<ReportPage, HttpError> {
        let cursor = cursor.map(|cursor| format!("&cursor={}", encode(cursor))).unwrap_or_default();
        self.get(&format!("/v1/moderation/reports?state=open{cursor}")).await
    }

    /// Applies an action to a report. Further actions can be applied later. Requires a moderator.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn resolve_report(
        &self,
        id: &str,
        action: &ReportAction,
    ) -> Result<Report, HttpError> {
        self.post(&format!("/v1/moderation/reports/{}", encode(id)), action).await
    }

    /// Lifts a user's suspension. Requires a moderator.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn reinstate(&self, user: &str) -> Result<(), HttpError> {
        self.request_empty(Method::DELETE, &format!("/v1/moderation/suspensions/{}", encode(user)))
            .await
    }
}
