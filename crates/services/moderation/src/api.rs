//! Handles the moderation calls that edges forward: checks the role, parses the request and builds
//! the reply.

use boxed_async::boxed_async;
use conversation::rights::Action;
use serde::{Deserialize, Serialize};
use service::journal::EntryId;
use service::suspensions::{Suspension, Suspensions};
use service::{
    Call, Forget, Forgotten, Handler, Reply, ServiceContext, Target, audit, bad_request,
};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{UserId, ZoneId};

use crate::reports::{Reports, State, actions, erasure, intake};
use crate::rules::Rule;
use crate::{Config, consumer, suspensions, tenants};

/// Maximum page size. This many reports with evidence of the maximum size fit in one reply.
const PAGE_MAX: u16 = 50;
/// This many suspensions of the maximum size fit in one reply.
const SUSPENSIONS_PAGE_MAX: u16 = 5_000;

pub(crate) struct Api {
    pub(crate) context: ServiceContext,
    pub(crate) config: Config,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReportsQuery {
    state: Option<State>,
    limit: Option<u16>,
    cursor: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AuditQuery {
    limit: Option<u16>,
    cursor: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SuspensionsQuery {
    limit: Option<u16>,
    cursor: Option<UserId>,
}

/// A tenant's automatic rules.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct RuleList {
    #[cfg_attr(feature = "schema", schemars(length(max = crate::rules::RULES_MAX)))]
    rules: Vec<Rule>,
}

/// Response to `POST /v1/reports`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct ReportCreated {
    report_id: String,
}

/// Response to `GET /v1/moderation/suspensions`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct SuspensionList {
    suspensions: Vec<Suspension>,
    /// The `cursor` for the next page, or null on the last page.
    next: Option<String>,
}

/// Response to `GET /v1/moderation/audit`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct AuditPage {
    entries: Vec<audit::Entry>,
    /// The `cursor` for the next page, or null on the last page.
    next: Option<String>,
}

#[boxed_async]
impl Handler for Api {
    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        match call.operation() {
            "report" => self.report(call).await,
            "reports" => self.reports(call).await,
            "resolve" => self.resolve(call).await,
            "erase_evidence" => self.erase_evidence(call).await,
            "suspensions" => self.suspensions(call).await,
            "suspend" => self.suspend(call).await,
            "lift" => self.lift(call).await,
            "rules" => self.rules(call).await,
            "set_rules" => self.set_rules(call).await,
            "audit" => self.audit(call).await,
            // Used by edges themselves. This operation has no public route.
            "poll_suspensions" => suspensions::poll(&self.context, call).await,
            _ => Err(call.unsupported()),
        }
    }

    async fn forget(&self, request: &Forget) -> Result<Forgotten, Refusal> {
        // A rule may still be about to report one of the erased messages.
        self.context.wait_for_consumers(request.zone, &[consumer::NAME]).await?;
        if let Target::User(user) = &request.target {
            Suspensions::new(&self.context, &request.tenant).forget(user).await?;
        }
        Box::pin(erasure::forget(&self.context, request)).await
    }

    /// All state is in tables, which are purged with the store.
    async fn purge(&self, _: ZoneId) -> Result<(), Refusal> {
        Ok(())
    }
}

impl Api {
    async fn report(&self, mut call: Call) -> Result<Reply, Refusal> {
        let (request, actor) = (call.json().await?, call.actor()?);
        let id =
            intake::submit(&self.context, &actor, request, self.config.reports_per_day).await?;
        Ok(Reply::json(201, &ReportCreated { report_id: id.to_string() }))
    }

    async fn reports(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::Moderate)?;
        let ReportsQuery { state, limit, cursor } = call.parameters()?;
        let (after, limit) = page(cursor, limit)?;
        let page = Reports::new(&self.context, &call.head.tenant).page(state, after, limit).await?;
        Ok(Reply::json(200, &page))
    }

    async fn resolve(&self, mut call: Call) -> Result<Reply, Refusal> {
        call.require(Action::Moderate)?;
        let (request, actor, id) = (call.json().await?, call.actor()?, call.path(0)?.parse()?);
        Ok(Reply::json(200, &actions::resolve(&self.context, &actor, id, request).await?))
    }

    async fn erase_evidence(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::EraseEvidence)?;
        let (actor, id) = (call.actor()?, call.path(0)?.parse()?);
        actions::erase_evidence(&self.context, &actor, &id).await?;
        Ok(Reply::empty())
    }

    async fn suspensions(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::Moderate)?;
        let SuspensionsQuery { limit, cursor } = call.parameters()?;
        let limit = limit.unwrap_or(SUSPENSIONS_PAGE_MAX);
        if !(1..=SUSPENSIONS_PAGE_MAX).contains(&limit) {
            return Err(bad_request(format!("limit: must be from 1 to {SUSPENSIONS_PAGE_MAX}")));
        }
        let list = Suspensions::new(&self.context, &call.head.tenant);
        let page = list.page(cursor.as_ref(), limit).await?;
        let next = page.get(usize::from(limit) - 1).map(|last| last.user_id.to_string());
        let suspensions = page.into_iter().filter_map(|bars| bars.suspension);
        let suspensions = suspensions.filter(|it| it.is_in_force(unix_ms())).collect();
        Ok(Reply::json(200, &SuspensionList { suspensions, next }))
    }

    async fn suspend(&self, mut call: Call) -> Result<Reply, Refusal> {
        call.require(Action::Moderate)?;
        let (request, actor, user) = (call.json().await?, call.actor()?, user_in_path(&call)?);
        Ok(Reply::json(200, &suspensions::suspend(&self.context, &actor, user, request).await?))
    }

    async fn lift(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::Moderate)?;
        let (actor, user) = (call.actor()?, user_in_path(&call)?);
        suspensions::lift(&self.context, &actor, &user).await?;
        Ok(Reply::empty())
    }

    async fn rules(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::ManageRules)?;
        let stored = tenants::read_rules(&self.context, &call.head.tenant).await?;
        Ok(Reply::json(200, &RuleList { rules: stored.into_iter().map(|it| it.rule).collect() }))
    }

    async fn set_rules(&self, mut call: Call) -> Result<Reply, Refusal> {
        call.require(Action::ManageRules)?;
        let (list, actor) = (call.json::<RuleList>().await?, call.actor()?);
        tenants::write_rules(&self.context, &actor, &list.rules).await?;
        Ok(Reply::json(200, &list))
    }

    async fn audit(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::Moderate)?;
        let AuditQuery { limit, cursor } = call.parameters()?;
        let (after, limit) = page(cursor, limit)?;
        let page = audit::page(&self.context, &call.head.tenant, after.as_ref(), limit).await?;
        let next = page.get(usize::from(limit) - 1).map(|(id, _)| id.to_string());
        let entries: Vec<_> = page.into_iter().map(|(_, entry)| entry).collect();
        Ok(Reply::json(200, &AuditPage { entries, next }))
    }
}

fn page(cursor: Option<String>, limit: Option<u16>) -> Result<(Option<EntryId>, u16), Refusal> {
    let limit = limit.unwrap_or(PAGE_MAX);
    if !(1..=PAGE_MAX).contains(&limit) {
        return Err(bad_request(format!("limit must be between 1 and {PAGE_MAX}")));
    }
    let after = cursor.map(|cursor| cursor.parse()).transpose();
    Ok((after.map_err(|_| bad_request("cursor was not issued by this API"))?, limit))
}

fn user_in_path(call: &Call) -> Result<UserId, Refusal> {
    UserId::new(call.path(0)?).map_err(bad_request)
}
