//! Moderator actions on a report. The report is updated last, so it is still open after a failure.
//! Actions can safely be repeated.

use std::num::NonZeroU32;

use serde::Deserialize;
use service::journal::EntryId;
use service::{ServiceContext, audit};
use tasks::clock::unix_ms;
use wire::change::Message;
use wire::command::{Actor, Amendment, Command, MeshCommand, Refusal, TextField, UserCommand};
use wire::{ClientMsgId, ConversationId, ErrorCode, MessageId, UserId};

use super::evidence::Evidence;
use super::{Action, Decision, Report, ReportView, Reports, Row, erasure, files};
use crate::rules::Verdict;
use crate::shown::Field;
use crate::suspensions::{self, SuspendUser};

/// The `client_msg_id` of a released message is this prefix followed by the report id.
const RELEASE_PREFIX: &str = "released-";
/// The default reason for a suspension. The report's own reason is not used, because it could
/// identify the reporter.
const DEFAULT_REASON: &str = "one of your messages violated the rules";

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
    context: &ServiceContext,
    moderator: &Actor,
    id: EntryId,
    ResolveReport { action, reason, duration_s }: ResolveReport,
) -> Result<ReportView, Refusal> {
    let reports = Reports::new(context, &moderator.tenant);
    let mut row = reports.row(&id).await?;
    // The audit entry must not bring the id back.
    if row.erased.includes_sender {
        row.report.sender = UserId::erased();
    }
    let detail = row.report.detail(&id);
    match action {
        Action::SuspendUser if row.erased.includes_sender => {
            audit::record(context, moderator, "report.suspend_user", detail).await?;
        }
        Action::Release if !row.erased.ids.is_empty() => {
            return Err(conflict("the sender or the conversation was erased"));
        }
        Action::Dismiss => audit::record(context, moderator, "report.dismiss", detail).await?,
        Action::DeleteMessage if row.report.has(Action::Release) => {
            return Err(conflict(
                "the message was released under a new seq; report the new message",
            ));
        }
        Action::DeleteMessage => {
            let evidence = reports.evidence_of(&row).await?;
            let removal =
                Box::pin(remove(context, moderator.clone(), &row.report, evidence.as_ref()));
            audit::perform(context, moderator, "report.delete_message", detail, removal).await?;
        }
        Action::SuspendUser => {
            let reason = reason.unwrap_or_else(|| DEFAULT_REASON.to_owned());
            let (user, request) = (row.report.sender.clone(), SuspendUser { reason, duration_s });
            suspensions::suspend(context, moderator, user, request).await?;
            audit::record(context, moderator, "report.suspend_user", detail).await?;
        }
        Action::Release if row.report.has(Action::Release) => {
            audit::record(context, moderator, "report.release", detail).await?;
        }
        Action::Release => {
            let evidence = held_message(&reports, &row).await?;
            let repost = Box::pin(release(context, moderator, &id, &row, evidence));
            audit::perform(context, moderator, "report.release", detail, repost).await?;
        }
    }
    erasure::release(context, &moderator.tenant, &id, &row).await?;
    let decision = Decision { action, by: moderator.user.clone(), ts_ms: unix_ms() };
    let mark = |row: &mut Row| {
        if !row.report.has(action) {
            row.report.actions.push(decision.clone());
        }
        row.anonymize_if_resolved();
    };
    let row = Box::pin(files::release(context, &moderator.tenant, (&id, &row), mark)).await?;
    // An erasure may have kept the report since it was read.
    erasure::release(context, &moderator.tenant, &id, &row).await?;
    if action == Action::Dismiss {
        reports.evidence.delete(&row.evidence).await?;
    }
    reports.view(id, row).await
}

/// Removes the reported message or label unless it is already gone.
pub(crate) async fn remove(
    context: &ServiceContext,
    by: Actor,
    report: &Report,
    evidence: Option<&Evidence>,
) -> Result<(), Refusal> {
    // The id is random, so that no user can claim it first.
    let name = format!("removed-{:x}", rand::random::<u128>());
    let client_msg_id = ClientMsgId::new(name).expect("a short hex id is valid");
    let text = evidence.map(Evidence::text).ok_or_else(no_evidence);
    let reset =
        |field, text: &str| Command::from(MeshCommand::ResetText { field, text: text.into() });
    let author = Actor { tenant: by.tenant.clone(), user: report.sender.clone(), device: None };
    let seq = report.seq;
    let (actor, command) = match report.field {
        None => (by, Command::from(MeshCommand::Remove { client_msg_id, seq })),
        Some(Field::GroupName) => (by, reset(TextField::GroupName, text?)),
        Some(Field::Topic) => (by, reset(TextField::Topic, text?)),
        Some(Field::DisplayName | Field::Username | Field::StatusText | Field::Reaction)
            if author.user.is_erased() =>
        {
            return Ok(());
        }
        Some(Field::DisplayName) => (author, reset(TextField::DisplayName, text?)),
        Some(Field::Username) => (author, reset(TextField::Username, text?)),
        Some(Field::StatusText) => (author, reset(TextField::StatusText, text?)),
        Some(Field::Reaction) => {
            let amendment = Amendment::React { emoji: text?.into(), active: false };
            (author, UserCommand::Amend { client_msg_id, seq, amendment }.into())
        }
    };
    match context.command(report.conversation_id, actor, command).await {
        Err(Refusal { code: ErrorCode::NotFound | ErrorCode::Erased, .. }) => Ok(()),
        removed => removed.map(drop),
    }
}

async fn held_message(reports: &Reports<'_>, row: &Row) -> Result<Evidence, Refusal> {
    if row.report.field.is_some() {
        return Err(conflict("only a message can be released"));
    }
    if row.report.verdict != Some(Verdict::Hold) || row.report.has(Action::DeleteMessage) {
        return Err(conflict("the message is not held"));
    }
    reports.evidence_of(row).await?.ok_or_else(no_evidence)
}

/// Reposts a held message on behalf of its sender, because a deletion cannot be undone.
async fn release(
    context: &ServiceContext,
    moderator: &Actor,
    id: &EntryId,
    row: &Row,
    evidence: Evidence,
) -> Result<(), Refusal> {
    let (reports, report) = (Reports::new(context, &moderator.tenant), &row.report);
    reports.update(id, |row| row.is_approved = true).await?;
    let name = ClientMsgId::new(format!("{RELEASE_PREFIX}{id}"))
        .expect("an entry id fits into a client_msg_id");
    let sender = Actor { user: report.sender.clone(), device: None, ..moderator.clone() };
    let message = MessageId::derive(&report.conversation_id, &sender.user, &name);
    let mut draft = evidence.into_draft(name);
    // An earlier decision has released the files.
    if row.files.is_empty() {
        draft.attachments.clear();
    }
    if sender.user.is_hook() && draft.sender_alias.is_none() {
        let aliases = service::hook_aliases::table(context, &sender.tenant);
        draft.sender_alias = aliases.get(sender.user.as_str()).await?;
    }
    // A hook is not a member, so it needs a different command.
    let send: Command = if sender.user.is_hook() {
        MeshCommand::Post(draft).into()
    } else {
        UserCommand::Send(draft).into()
    };
    match context.command(report.conversation_id, sender, send).await {
        Err(refusal) if !refusal.code.is_retryable() => {
            Err(conflict(&format!("the sender can no longer post this message ({})", refusal.code)))
        }
        Err(refusal) => Err(refusal),
        Ok(_) => Box::pin(files::repost(context, &moderator.tenant, row, message)).await,
    }
}

/// Returns whether a moderator has released exactly this message. Its `client_msg_id` alone is no
/// proof, because any user can choose it.
pub(crate) async fn is_release(
    reports: &Reports<'_>,
    conversation: ConversationId,
    message: &Message,
) -> Result<bool, Refusal> {
    let name = &message.draft.client_msg_id;
    let Some(text) = name.as_str().strip_prefix(RELEASE_PREFIX) else { return Ok(false) };
    // Accept only the canonical form: the shard owner would treat another spelling of the id as a
    // different message.
    let id = text.parse::<EntryId>().ok().filter(|id| id.to_string() == text);
    let Some(id) = id else { return Ok(false) };
    let row = reports.rows.get(&id).await?.filter(|Row { report, is_approved, .. }| {
        *is_approved && report.conversation_id == conversation && report.sender == message.sender
    });
    let Some(row) = row else { return Ok(false) };
    let evidence: Option<Evidence> = reports.evidence.get(&row.evidence).await?;
    // The evidence may have been erased since the release. A release never covers an edit.
    let approved = evidence.map(|evidence| evidence.into_draft(name.clone()));
    Ok(message.revision.is_none()
        && approved.is_none_or(|approved| {
            approved.body == message.draft.body
                && message.draft.attachments.iter().all(|it| approved.attachments.contains(it))
        }))
}

pub(crate) async fn erase_evidence(
    context: &ServiceContext,
    by: &Actor,
    id: &EntryId,
) -> Result<(), Refusal> {
    let reports = Reports::new(context, &by.tenant);
    let mut row = reports.row(id).await?;
    if row.erased.includes_sender {
        row.report.sender = UserId::erased();
    }
    let erase = async {
        Box::pin(files::release(context, &by.tenant, (id, &row), |_: &mut Row| {})).await?;
        reports.evidence.delete(&row.evidence).await
    };
    audit::perform(context, by, "report.erase_evidence", row.report.detail(id), erase).await
}

fn no_evidence() -> Refusal {
    conflict("the report was dismissed, or its evidence has expired or was erased")
}

fn conflict(message: &str) -> Refusal {
    Refusal::new(ErrorCode::Conflict, message)
}
