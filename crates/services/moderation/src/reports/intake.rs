//! Accepts a user's report. The message is read on behalf of that user, so users can report only
//! messages that they may read.

use serde::{Deserialize, Serialize};
use service::journal::EntryId;
use service::{ServiceContext, audit};
use tasks::clock::unix_ms;
use wire::ErrorCode;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::message::{Draft, Message};

use super::evidence::Evidence;
use super::franking::Franking;
use super::{Report, Reports, files};
use crate::text::check_reason;

const NOTE_BYTES: usize = 2_048;
const CONTEXT_MESSAGES: u16 = 5;
const DAY_MS: u64 = 24 * 3_600_000;
/// Key of the list of recent reports, in the reporter's own table.
const RECENT_KEY: &str = "moderation/reports";
/// The number of the backend's reports for one user whose repetition is recognised.
const EXEMPT_MAX: usize = 100;

/// Request body of `POST /v1/reports`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct CreateReport {
    #[cfg_attr(feature = "schema", schemars(with = "wire::ConversationId"))]
    conversation_id: String,
    /// The `seq` of the reported message.
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    seq: u64,
    /// The reason: one line of at most 256 bytes.
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = 256)))]
    reason: String,
    /// Further details for the moderators.
    #[cfg_attr(feature = "schema", schemars(length(max = NOTE_BYTES)))]
    note: Option<String>,
    /// Reveals the content of an end-to-end encrypted message. Without it, the report has no text.
    franking: Option<Franking>,
}

pub(crate) async fn submit(
    context: &ServiceContext,
    reporter: &Actor,
    request: CreateReport,
    per_day: u8,
) -> Result<EntryId, Refusal> {
    let CreateReport { conversation_id, seq, reason, note, franking } = request;
    let Actor { tenant, user, .. } = reporter;
    check_reason(&reason)?;
    if note.as_ref().is_some_and(|note| note.len() > NOTE_BYTES) {
        let message = format!("note: longer than {NOTE_BYTES} bytes");
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    let conversation = context.conversation(tenant, &conversation_id)?;
    let (before, limit) = (Some(seq.saturating_add(1)), CONTEXT_MESSAGES + 1);
    let query = Query::History { before, after: None, limit, notes: false };
    let page = context.query(conversation, Some(reporter.clone()), query).await?;
    let no_message = || Refusal::new(ErrorCode::NotFound, "no such message, or it was deleted");
    let Answer::History { messages, .. } = page else { return Err(no_message()) };
    let (last, preceding) = messages.split_last().ok_or_else(no_message)?;
    let message = last.event.message().filter(|it| it.seq == seq && !it.is_deleted());
    let message = message.ok_or_else(no_message)?;
    let revealed = franking.map(|it| it.verify(message)).transpose()?;
    let revealed = revealed.map(|text| Message {
        draft: Draft { body: text.into(), ..message.draft.clone() },
        ..message.clone()
    });

    // An edited message counts as a different message and may be reported again.
    let edited_ms = message.revision.as_ref().map_or(0, |revision| revision.ts_ms);
    let (name, mut ts_ms) = (format!("{conversation}/{seq}/{edited_ms}"), 0);
    let count = |recent: Option<RecentReports>| {
        let mut recent = recent.unwrap_or_default();
        ts_ms = recent.admit(&name, unix_ms(), (!reporter.is_backend()).then_some(per_day))?;
        Ok(Some(recent))
    };
    context.user_table(tenant, user).update(RECENT_KEY, count).await?;

    let by = Some(user.clone());
    let report =
        Report { reporter: by.clone(), ..Report::new(conversation, message, reason, ts_ms) };
    let evidence = Evidence::new(revealed.as_ref().unwrap_or(message), last.ts_ms, preceding, note);
    let (reports, name) = (Reports::new(context, tenant), format!("{name}/{user}"));
    let entry = |id: &EntryId| audit::Entry {
        ts_ms,
        by: by.clone(),
        action: "report.create".to_owned(),
        detail: report.detail(id),
    };
    // The entry comes first, so that a crash leaves no report without one.
    let expected_id = reports.rows.next_id(ts_ms, &name).await?;
    audit::append(context, tenant, &entry(&expected_id)).await?;
    let id = reports.insert(&name, &report, &evidence).await?;
    if id != expected_id {
        audit::append(context, tenant, &entry(&id)).await?;
    }
    Box::pin(files::keep(context, tenant, &id, &evidence)).await?;
    metrics::counter!("hearth_moderation_reports_total").increment(1);
    Ok(id)
}

/// The messages that a user has reported in the last 24 hours, with the time of each report, oldest
/// first.
#[derive(Default, Serialize, Deserialize)]
struct RecentReports {
    counted: Vec<(String, u64)>,
    /// The reports that the tenant's backend has filed for the user.
    exempt: Vec<(String, u64)>,
}

impl RecentReports {
    /// Applies any daily limit and returns the report's timestamp. A repeated report keeps its
    /// original timestamp, and therefore its id.
    fn admit(&mut self, message: &str, now_ms: u64, per_day: Option<u8>) -> Result<u64, Refusal> {
        for list in [&mut self.counted, &mut self.exempt] {
            list.retain(|(_, ts_ms)| now_ms.abs_diff(*ts_ms) < DAY_MS);
        }
        let mut all = self.counted.iter().chain(&self.exempt);
        if let Some((_, ts_ms)) = all.find(|(reported, _)| reported == message) {
            return Ok(*ts_ms);
        }
        let Some(per_day) = per_day else {
            if self.exempt.len() >= EXEMPT_MAX {
                self.exempt.remove(0);
            }
            self.exempt.push((message.to_owned(), now_ms));
            return Ok(now_ms);
        };
        if self.counted.len() >= per_day.into() {
            let retry_after_ms = self.counted.first().map(|(_, ts_ms)| ts_ms + DAY_MS - now_ms);
            let message = format!("a user may report at most {per_day} messages per day");
            return Err(Refusal { code: ErrorCode::RateLimited, message, retry_after_ms });
        }
        self.counted.push((message.to_owned(), now_ms));
        Ok(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_report_is_not_counted_and_the_limit_resets_after_a_day() {
        let mut recent = RecentReports::default();
        assert_eq!(recent.admit("a", 10, Some(1)), Ok(10));
        assert_eq!(recent.admit("a", 20, Some(1)), Ok(10));
        assert_eq!(recent.admit("b", 30, Some(1)).unwrap_err().retry_after_ms, Some(DAY_MS - 20));
        assert_eq!(recent.admit("b", DAY_MS + 10, Some(1)), Ok(DAY_MS + 10));
    }

    #[test]
    fn the_backends_reports_neither_use_nor_free_the_users_limit() {
        let mut recent = RecentReports::default();
        assert_eq!(recent.admit("a", 10, None), Ok(10));
        assert_eq!(recent.admit("a", 20, Some(1)), Ok(10));
        assert_eq!(recent.admit("b", 20, Some(1)), Ok(20));
        for n in 0..=EXEMPT_MAX {
            assert_eq!(recent.admit(&n.to_string(), 30, None), Ok(30));
        }
        assert_eq!(recent.exempt.len(), EXEMPT_MAX);
        assert_eq!(recent.admit("c", 40, Some(1)).unwrap_err().code, ErrorCode::RateLimited);
    }
}
