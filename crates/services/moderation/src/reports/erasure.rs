//! Removes an erased user or conversation from reports. An open report about either keeps its sender
//! and evidence until it is resolved, so that deleting an account does not destroy proof of abuse.

use std::collections::HashSet;

use service::journal::EntryId;
use service::{Forget, Forgotten, ServiceContext, Target};
use wire::command::Refusal;
use wire::{Subject, TenantId, UserId};

use super::evidence::Evidence;
use super::{Action, PAGE_ENTRIES, Reports, Row, State, next_page};

/// Replaces the reason that an erased reporter wrote.
const ERASED_REASON: &str = "erased";

pub(crate) async fn forget(
    context: &ServiceContext,
    request: &Forget,
) -> Result<Forgotten, Refusal> {
    let reports = Reports::new(context, &request.tenant);
    let (mut forgotten, mut kept, mut after) = (Forgotten::default(), HashSet::new(), None);
    let user = if let Target::User(user) = &request.target { Some(user) } else { None };
    let subject = user.map(|user| Subject::of(&request.tenant, user));
    loop {
        let page = reports.rows.page::<Row>(after.as_ref(), PAGE_ENTRIES).await?;
        after = next_page(&page);
        for (id, mut row) in page {
            if user.is_some() && row.report.reporter.as_ref() == user {
                let remove_note = |it: Option<Evidence>| Ok(it.map(Evidence::without_note));
                reports.evidence.update(&row.evidence, remove_note).await?;
            }
            if row.forget(request) {
                row = Box::pin(store(context, request, &id, &row)).await?;
            }
            if row.is_kept_by(request) {
                kept.insert(row.evidence.to_string());
                forgotten.kept.insert("reports".to_owned());
            }
            if subject.is_some() && row.erased.deleter == subject {
                forgotten.conversations.insert(row.report.conversation_id);
            }
        }
        if after.is_none() {
            break;
        }
    }
    if let Some(user) = user {
        forget_in_evidence(&reports, user, &kept).await?;
    }
    Ok(forgotten)
}

/// Applies the erasure to the stored report, which a moderator may resolve at the same time.
async fn store(
    context: &ServiceContext,
    request: &Forget,
    id: &EntryId,
    expected: &Row,
) -> Result<Row, Refusal> {
    let Forget { tenant, erasure_id, .. } = request;
    if expected.is_kept_by(request) {
        context.kept_reports(tenant, erasure_id).put(&id.to_string(), &true).await?;
    }
    let row = Reports::new(context, tenant).update(id, |row| _ = row.forget(request)).await?;
    if row.report.state() == State::Resolved {
        release(context, tenant, id, &row).await?;
    }
    Ok(row)
}

/// Deletes the evidence if it was kept only because the report was open.
pub(super) async fn release(
    context: &ServiceContext,
    tenant: &TenantId,
    id: &EntryId,
    row: &Row,
) -> Result<(), Refusal> {
    for erasure_id in &row.erased.ids {
        Reports::new(context, tenant).evidence.delete(&row.evidence).await?;
        context.kept_reports(tenant, erasure_id).delete(&id.to_string()).await?;
    }
    Ok(())
}

/// Removes the user from all evidence except `kept`, including evidence whose report was never
/// written.
async fn forget_in_evidence(
    reports: &Reports<'_>,
    user: &UserId,
    kept: &HashSet<String>,
) -> Result<(), Refusal> {
    let forget = |mut stored: Option<Evidence>| {
        if let Some(evidence) = &mut stored {
            evidence.forget(user);
        }
        Ok(stored.filter(|evidence| evidence.sender() != user))
    };
    let mut after = None;
    loop {
        let page = reports.evidence.page::<Evidence>(after.as_ref(), PAGE_ENTRIES).await?;
        after = next_page(&page);
        for (id, mut evidence) in page {
            if (evidence.forget(user) || evidence.sender() == user)
                && !kept.contains(&id.to_string())
            {
                reports.evidence.update(&id, forget).await?;
            }
        }
        if after.is_none() {
            return Ok(());
        }
    }
}

impl Row {
    /// Applies an erasure, and returns whether it concerns this report.
    fn forget(&mut self, request: &Forget) -> bool {
        let (Self { report, erased, .. }, mut has_acted) = (&mut *self, false);
        let is_about_target = match &request.target {
            Target::Conversation(id) => report.conversation_id == *id,
            Target::User(user) => {
                if report.reporter.as_ref() == Some(user) {
                    (report.reporter, report.reason) =
                        (Some(UserId::erased()), ERASED_REASON.into());
                    has_acted = true;
                }
                for decision in report.actions.iter_mut().filter(|it| it.by == *user) {
                    (decision.by, has_acted) = (UserId::erased(), true);
                    if decision.action == Action::DeleteMessage
                        && report.conversation_id.kind.is_chat()
                    {
                        erased.deleter = Some(Subject::of(&request.tenant, user));
                    }
                }
                erased.includes_sender |= report.sender == *user;
                report.sender == *user
            }
        };
        if is_about_target {
            erased.ids.insert(request.erasure_id.clone());
        }
        self.anonymize_if_resolved();
        has_acted || self.erased.ids.contains(&request.erasure_id)
    }

    pub(super) fn anonymize_if_resolved(&mut self) {
        if self.erased.includes_sender && self.report.state() == State::Resolved {
            self.report.sender = UserId::erased();
        }
    }

    fn is_kept_by(&self, request: &Forget) -> bool {
        self.erased.ids.contains(&request.erasure_id) && self.report.state() == State::Open
    }
}
