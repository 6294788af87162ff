//! Reports filed by users and by rules. A report is small and mutable, while its evidence is large
//! and immutable, so they are stored in separate journals.

pub(crate) mod actions;
pub(crate) mod erasure;
pub(crate) mod evidence;
pub(crate) mod expiry;
pub(crate) mod files;
mod franking;
pub(crate) mod intake;

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use service::ServiceContext;
use service::journal::{EntryId, Journal};
use wire::change::Message;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, Subject, TenantId, UserId};

use self::evidence::Evidence;
use crate::rules::Verdict;
use crate::shown::{Field, Label};

/// The name of the journal of reports.
const ROWS: &str = "reports";
/// The size of a page when a whole journal is read.
const PAGE_ENTRIES: u16 = 200;
/// Maximum number of reports scanned for one page that is filtered by state.
const SCAN_MAX: u16 = 2_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Report {
    pub(crate) conversation_id: ConversationId,
    pub(crate) seq: u64,
    /// Present if a rule has matched a text that is not a message. `message.body` is then that
    /// text, and `seq` is 0 except for a reaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) field: Option<Field>,
    pub(crate) sender: UserId,
    /// The reporter's reason, or the name of the rule.
    pub(crate) reason: String,
    /// When the report was filed, in Unix milliseconds.
    pub(crate) ts_ms: u64,
    /// The reporting user. Absent if a rule filed the report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reporter: Option<UserId>,
    /// The rule's verdict. Absent if a user filed the report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verdict: Option<Verdict>,
    /// The actions taken, oldest first. Each action appears at most once.
    pub(crate) actions: Vec<Decision>,
}

/// An action that a moderator took on a report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ReportDecision"))]
pub(crate) struct Decision {
    action: Action,
    by: UserId,
    ts_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
enum Action {
    Dismiss,
    DeleteMessage,
    SuspendUser,
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub(crate) enum State {
    Open,
    Resolved,
}

impl Report {
    pub(crate) fn new(id: ConversationId, message: &Message, reason: String, ts_ms: u64) -> Self {
        Self {
            conversation_id: id,
            seq: message.seq,
            field: None,
            sender: message.sender.clone(),
            reason,
            ts_ms,
            reporter: None,
            verdict: None,
            actions: Vec::new(),
        }
    }

    pub(crate) fn of_label(id: ConversationId, label: &Label, reason: String, ts_ms: u64) -> Self {
        Self {
            conversation_id: id,
            seq: label.seq,
            field: Some(label.field),
            sender: label.author.clone(),
            reason,
            ts_ms,
            reporter: None,
            verdict: None,
            actions: Vec::new(),
        }
    }

    /// Returns the `detail` object for audit entries about this report.
    pub(crate) fn detail(&self, id: &EntryId) -> Value {
        json!({
            "report_id": id.to_string(),
            "conversation_id": self.conversation_id,
            "seq": self.seq,
            "user_id": self.sender,
        })
    }

    fn state(&self) -> State {
        let is_open = self.actions.is_empty() && self.verdict != Some(Verdict::Delete);
        if is_open { State::Open } else { State::Resolved }
    }

    /// Returns when the report was resolved.
    fn decided_ms(&self) -> Option<u64> {
        if self.verdict == Some(Verdict::Delete) {
            return Some(self.ts_ms);
        }
        self.actions.first().map(|decision| decision.ts_ms)
    }

    /// Replaces the dates that are later than `now_ms`.
    fn redate(&mut self, now_ms: u64) {
        let decided = self.actions.iter_mut().map(|decision| &mut decision.ts_ms);
        decided.chain([&mut self.ts_ms]).for_each(|ts_ms| *ts_ms = now_ms.min(*ts_ms));
    }

    fn has(&self, action: Action) -> bool {
        self.actions.iter().any(|decision| decision.action == action)
    }
}

/// The stored form of a report.
#[derive(Clone, Serialize, Deserialize)]
struct Row {
    report: Report,
    evidence: EntryId,
    /// Set before a held message is posted again, so that the rules do not apply to it.
    is_approved: bool,
    erased: Erased,
    /// The ids of the [files] that the media service keeps for this report.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    files: Vec<String>,
}

/// The effect of erasures on a report.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Erased {
    /// The erasures of the sender and of the conversation. They take effect once the report is
    /// resolved.
    ids: BTreeSet<String>,
    includes_sender: bool,
    /// The erased moderator who deleted the message, so that a repeated erasure finds it again.
    deleter: Option<Subject>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
enum ErasedPart {
    Sender,
    Conversation,
}

/// A report as shown to moderators.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ReportView {
    report_id: String,
    state: State,
    /// The part that was erased since then. Its message cannot be released then, and an erased
    /// sender cannot be suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    erased: Option<ErasedPart>,
    #[serde(flatten)]
    report: Report,
    /// `None` once the evidence is deleted.
    #[serde(flatten)]
    evidence: Option<Evidence>,
}

/// Response to `GET /v1/moderation/reports`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ReportPage {
    reports: Vec<ReportView>,
    /// The `cursor` for the next page, or null on the last page.
    next: Option<String>,
}

/// The reports of one tenant.
pub(crate) struct Reports<'a> {
    rows: Journal<'a>,
    evidence: Journal<'a>,
}

impl<'a> Reports<'a> {
    pub(crate) fn new(context: &'a ServiceContext, tenant: &'a TenantId) -> Self {
        let journal = |name| Journal::new(context, tenant, name);
        Self { rows: journal(ROWS), evidence: journal("evidence") }
    }

    /// Stores a report. Repeating the call with the same time and `name` has no effect.
    pub(crate) async fn insert(
        &self,
        name: &str,
        report: &Report,
        evidence: &Evidence,
    ) -> Result<EntryId, Refusal> {
        // A repetition must not bring deleted evidence back.
        let id = self.rows.next_id(report.ts_ms, name).await?;
        if self.rows.get::<Row>(&id).await?.is_some() {
            return Ok(id);
        }
        let files =
            if report.state() == State::Open { evidence.media_ids().to_vec() } else { Vec::new() };
        let evidence = self.evidence.append(report.ts_ms, name, evidence).await?;
        let row = Row {
            report: report.clone(),
            evidence,
            is_approved: false,
            erased: Erased::default(),
            files,
        };
        self.rows.append(report.ts_ms, name, &row).await
    }

    /// Returns a page of reports, newest first. A page filtered by state may be short or empty even
    /// if more pages follow.
    pub(crate) async fn page(
        &self,
        state: Option<State>,
        after: Option<EntryId>,
        limit: u16,
    ) -> Result<ReportPage, Refusal> {
        let scan = if state.is_some() { SCAN_MAX } else { limit };
        let mut rows: Vec<(EntryId, Row)> = self.rows.page(after.as_ref(), scan).await?;
        let last_of = |rows: &[(EntryId, Row)], full: u16| {
            rows.get(usize::from(full) - 1).map(|(id, _)| id.to_string())
        };
        let scanned = last_of(&rows, scan);
        rows.retain(|(_, row)| state.is_none_or(|state| row.report.state() == state));
        rows.truncate(limit.into());
        let next = last_of(&rows, limit).or(scanned);
        let reports = try_join_all(rows.into_iter().map(|(id, row)| self.view(id, row))).await?;
        Ok(ReportPage { reports, next })
    }

    async fn view(&self, id: EntryId, row: Row) -> Result<ReportView, Refusal> {
        let (evidence, state) = (self.evidence_of(&row).await?, row.report.state());
        let erased = if row.erased.includes_sender {
            Some(ErasedPart::Sender)
        } else {
            (!row.erased.ids.is_empty()).then_some(ErasedPart::Conversation)
        };
        Ok(ReportView { report_id: id.to_string(), state, erased, report: row.report, evidence })
    }

    /// Omits the evidence of a dismissed report even before a sweep has deleted it.
    async fn evidence_of(&self, row: &Row) -> Result<Option<Evidence>, Refusal> {
        if row.report.has(Action::Dismiss) {
            return Ok(None);
        }
        self.evidence.get(&row.evidence).await
    }

    async fn row(&self, id: &EntryId) -> Result<Row, Refusal> {
        self.rows.get(id).await?.ok_or_else(no_report)
    }

    async fn update(&self, id: &EntryId, change: impl Fn(&mut Row)) -> Result<Row, Refusal> {
        let change = |mut row: Option<Row>| {
            row.iter_mut().for_each(&change);
            Ok(row)
        };
        self.rows.update(id, change).await?.ok_or_else(no_report)
    }
}

fn next_page<T>(page: &[(EntryId, T)]) -> Option<EntryId> {
    page.get(usize::from(PAGE_ENTRIES) - 1).map(|(id, _)| id.clone())
}

fn no_report() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such report")
}
