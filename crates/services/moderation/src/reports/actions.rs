//! What moderators do with a report. The report is marked last, so after a failure it is still open.
//! An action may be repeated.

use std::num::NonZeroU32;

use serde::Deserialize;
use service::journal::EntryId;
use service::{Site, audit};
use tasks::clock::unix_ms;
use wire::change::Message;
use wire::command::{Actor, Command, MeshCommand, Refusal, UserCommand};
use wire::{ClientMsgId, ConversationId, ErrorCode};

use super::evidence::Evidence;
use super::{Action, Decision, Report, ReportView, Reports, Row};
use crate::rules::Verdict;
use crate::suspensions::{self, SuspendUser};

/// The `client_msg_id` of a released message is this and the report's id.
const RELEASE_PREFIX: &str = "released-";
/// Not the report's own reason: that could give the reporter away.
const DEFAULT_REASON: &str = "a message of yours broke the rules";

/// Request body of `POST /v1/moderation/reports/{id}`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ResolveReport {
    action: Action,
    /// For `suspend_user`, the reason shown to the suspended user.
    #[cfg_attr(feature = "schema", schemars(length(max = 256)))]
    reason: Option<String>,
    /// Duration of the suspension in seconds. By default it lasts until it is lifted.
    duration_s: Option<NonZeroU32>,
}

pub(crate) async fn resolve(
    site: &Site,
    moderator: &Actor,
    id: EntryId,
    ResolveReport { action, reason, duration_s }: ResolveReport,
) -> Result<ReportView, Refusal> {
    let reports = Reports::of(site, &moderator.tenant);
    let row = reports.row(&id).await?;
    let audited = match action {
        Action::Dismiss => "report.dismiss",
        Action::DeleteMessage if row.report.has(Action::Release) => {
            return Err(conflict("the message was released under a new seq; report that one"));
        }
        Action::DeleteMessage => {
            remove(site, moderator.clone(), &row.report).await?;
            "report.delete_message"
        }
        Action::SuspendUser => {
            let reason = reason.unwrap_or_else(|| DEFAULT_REASON.to_owned());
            let (user, request) = (row.report.sender.clone(), SuspendUser { reason, duration_s });
            suspensions::suspend(site, moderator, user, request).await?;
            "report.suspend_user"
        }
        Action::Release => {
            release(site, moderator, &id, &row).await?;
            "report.release"
        }
    };
    audit::record(site, moderator, audited, row.report.detail(&id)).await?;
    let decision = Decision { action, by: moderator.user.clone(), ts_ms: unix_ms() };
    let mark = |row: &mut Row| {
        if !row.report.has(action) {
            row.report.actions.push(decision.clone());
        }
    };
    let row = reports.update(&id, mark).await?;
    reports.view(id, row).await
}

/// Deletes the reported message, unless it is deleted already.
pub(crate) async fn remove(site: &Site, by: Actor, report: &Report) -> Result<(), Refusal> {
    // Drawn, so that no user can take the name first.
    let name = format!("removed-{:x}", rand::random::<u128>());
    let client_msg_id = ClientMsgId::new(name).expect("it is short, and hex digits are allowed");
    let command = MeshCommand::Remove { client_msg_id, seq: report.seq };
    match site.command(report.conversation_id, by, command).await {
        Err(refusal) if refusal.code == ErrorCode::NotFound => Ok(()),
        removed => removed.map(drop),
    }
}

/// Posts a held message again as its sender, because a deleted message stays deleted.
async fn release(site: &Site, moderator: &Actor, id: &EntryId, row: &Row) -> Result<(), Refusal> {
    let (reports, report) = (Reports::of(site, &moderator.tenant), &row.report);
    if report.has(Action::Release) {
        return Ok(());
    }
    if report.verdict != Some(Verdict::Hold) || report.has(Action::DeleteMessage) {
        return Err(conflict("the message is not held"));
    }
    let evidence: Option<Evidence> = reports.evidence.get(&row.evidence).await?;
    let evidence = evidence.ok_or_else(|| conflict("the evidence was erased"))?;
    reports.update(id, |row| row.is_approved = true).await?;
    let name = ClientMsgId::new(format!("{RELEASE_PREFIX}{id}")).expect("an entry's id fits");
    let sender = Actor { user: report.sender.clone(), device: None, ..moderator.clone() };
    let draft = evidence.into_draft(name);
    // A hook is no member.
    let send: Command = if sender.user.is_hook() {
        MeshCommand::Post(draft).into()
    } else {
        UserCommand::Send(draft).into()
    };
    match site.command(report.conversation_id, sender, send).await {
        Err(refusal) if !refusal.code.is_retryable() => {
            Err(conflict(&format!("the sender cannot post this now ({})", refusal.code)))
        }
        sent => sent.map(drop),
    }
}

/// Whether a moderator has released this very message. Its name alone proves nothing.
pub(crate) async fn is_release(
    reports: &Reports<'_>,
    conversation: ConversationId,
    message: &Message,
) -> Result<bool, Refusal> {
    let name = &message.draft.client_msg_id;
    let Some(text) = name.as_str().strip_prefix(RELEASE_PREFIX) else { return Ok(false) };
    // Another spelling of the id would be another message to the owner.
    let id = text.parse::<EntryId>().ok().filter(|id| id.to_string() == text);
    let Some(id) = id else { return Ok(false) };
    let row = reports.rows.get(&id).await?.filter(|Row { report, is_approved, .. }| {
        *is_approved && report.conversation_id == conversation && report.sender == message.sender
    });
    let Some(row) = row else { return Ok(false) };
    let evidence: Option<Evidence> = reports.evidence.get(&row.evidence).await?;
    // The evidence may have been erased since. An edit is never covered.
    Ok(message.revision.is_none()
        && evidence.is_none_or(|it| it.into_draft(name.clone()).body == message.draft.body))
}

pub(crate) async fn erase_evidence(site: &Site, by: &Actor, id: &EntryId) -> Result<(), Refusal> {
    let reports = Reports::of(site, &by.tenant);
    let row = reports.row(id).await?;
    reports.evidence.delete(&row.evidence).await?;
    audit::record(site, by, "report.erase_evidence", row.report.detail(id)).await
}

fn conflict(message: &str) -> Refusal {
    Refusal::new(ErrorCode::Conflict, message)
}
