//! The search API: queries, the index status and rebuild requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::rights::Action;
use serde::Deserialize;
use serde_json::json;
use service::{Call, Forget, Forgotten, Handler, Reply, ServiceContext, bad_request};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::Refusal;
use wire::{ErrorCode, UserId, ZoneId};

use crate::budget::Budgets;
use crate::config::Config;
use crate::document::{FileKind, tag};
use crate::engine::{NUMBER_MAX, Order, Rank, Readable, Request};
use crate::index::search_unavailable;
use crate::page::{JoinedSeqs, Page};
use crate::query::Query;
use crate::rights::Rights;
use crate::words::Language;
use crate::zone::Zone;

const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: usize = 100;
/// Minimum interval between two rebuild requests of one tenant. A rebuild reads the logs of the
/// whole zone.
const REBUILD_INTERVAL_MS: u64 = 3_600_000;

pub(crate) struct Api {
    pub(crate) context: ServiceContext,
    pub(crate) config: Arc<Config>,
    pub(crate) zones: HashMap<ZoneId, Arc<Zone>>,
    pub(crate) budgets: Budgets,
}

#[boxed_async]
impl Handler for Api {
    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        let tenancy = self.context.world.tenancy(&call.head.tenant);
        let zone =
            tenancy.and_then(|it| self.zones.get(&it.zone)).ok_or_else(search_unavailable)?;
        match call.operation() {
            "search" => self.search(zone, call).await,
            "status" => self.status(zone, call).await,
            "rebuild" => self.rebuild(call).await,
            _ => Err(call.unsupported()),
        }
    }

    /// The indexes receive the deletions from the log, and owners verify every hit.
    async fn forget(&self, _: &Forget) -> Result<Forgotten, Refusal> {
        Ok(Forgotten::default())
    }

    async fn purge(&self, zone: ZoneId) -> Result<(), Refusal> {
        crate::purge::run(self.zones.get(&zone).ok_or_else(search_unavailable)?).await
    }
}

impl Api {
    async fn search(&self, zone: &Zone, call: Call) -> Result<Reply, Refusal> {
        let (actor, parameters) = (call.actor()?, call.parameters::<Parameters>()?);
        let mut request = parameters.request(self.config.language_of(&actor.tenant))?;
        let only =
            parameters.conversation_id.map(|id| self.context.conversation(&actor.tenant, &id));
        let only = only.transpose()?;
        let cost = request.query.cost();
        self.budgets.admit(&actor, cost, Instant::now())?;
        let index = zone.index().await?;
        let (rights, is_current) =
            tokio::join!(Rights::load(&self.context, &actor, only), index.refresh());
        let rights = rights?;
        if let Some(only) = only {
            rights.check_direct(&self.context, &actor, only).await?;
        }
        request.tenant = (actor.is_app() && only.is_none()).then(|| actor.tenant.clone());
        request.blocked = rights.blocked;
        request.blocked.sort_unstable();
        let mut joined_seqs = JoinedSeqs::new();
        for Readable { conversation, from_seq } in rights.conversations {
            if only.is_none_or(|only| only == conversation) {
                joined_seqs.insert(tag(conversation), from_seq);
                request.scope.insert(tag(conversation), Readable { conversation, from_seq: 1 });
            }
        }
        // A `q` that consists of punctuation matches nothing.
        if parameters.q.is_some() && request.query.clauses.is_empty() {
            request.scope.clear();
            request.tenant = None;
        }
        let mut busy = Duration::ZERO;
        let page =
            Page::find(&self.context, &actor, (zone, &*index), (request, joined_seqs), &mut busy)
                .await;
        self.budgets.settle(&actor, cost, busy, Instant::now());
        let mut page = page?;
        page.complete &= is_current && rights.are_current;
        let outcome = if page.complete { "complete" } else { "partial" };
        metrics::counter!("hearth_search_queries_total", "outcome" => outcome).increment(1);
        Ok(Reply::json(200, &page).revealing(&actor, page.conversations()))
    }

    async fn status(&self, zone: &Zone, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::ManageSearch)?;
        let index = zone.index().await?;
        let current = index.refresh().await;
        let status = json!({
            "engine": zone.engine.name(),
            "region": self.context.world.region_name(self.context.node.region),
            "generation": index.generation,
            "current": current,
            "rebuilding": index.progress.borrow().successor.is_some(),
        });
        Ok(Reply::json(200, &status))
    }

    async fn rebuild(&self, call: Call) -> Result<Reply, Refusal> {
        call.require(Action::ManageSearch)?;
        let (table, now_ms) =
            (self.context.table(&call.head.tenant, service::SEARCH_REBUILD_TABLE), unix_ms());
        let request = |last_ms: Option<u64>| {
            // An identical timestamp is this same write, whose response was lost.
            let earlier_ms =
                last_ms.filter(|ms| *ms != now_ms && !conversation::dates::is_future(*ms, now_ms));
            let retry_after_ms =
                earlier_ms.and_then(|ms| (ms + REBUILD_INTERVAL_MS).checked_sub(now_ms));
            if retry_after_ms.is_none() {
                return Ok(Some(now_ms));
            }
            let refusal =
                Refusal::new(ErrorCode::RateLimited, "at most one rebuild per hour is allowed");
            Err(Refusal { retry_after_ms, ..refusal })
        };
        table.update("ordered_ms", request).await?;
        Ok(Reply::json(202, &json!({"ordered_ms": now_ms})))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    q: Option<String>,
    has: Option<FileKind>,
    conversation_id: Option<String>,
    sender: Option<UserId>,
    before_ms: Option<u64>,
    after_ms: Option<u64>,
    limit: Option<usize>,
    cursor: Option<String>,
    #[serde(default)]
    order: Order,
}

impl Parameters {
    /// Builds the engine request, with an empty scope.
    fn request(&self, language: Language) -> Result<Request, Refusal> {
        if self.limit == Some(0) {
            return Err(bad_request("limit must be at least 1"));
        }
        let after = self.cursor.as_ref().map(|cursor| {
            Rank::from_cursor(cursor, self.order).ok_or_else(|| {
                bad_request("cursor must be the `next` value of a search with the same order")
            })
        });
        let from_ms = self.after_ms.map_or(0, |ms| ms.saturating_add(1));
        let to_ms = self.before_ms.map_or(NUMBER_MAX, |ms| ms.saturating_sub(1));
        let query = match &self.q {
            Some(text) => Query::parse(text, language)?,
            None if self.sender.is_some() || self.has.is_some() => Query::default(),
            None => return Err(bad_request("q is required unless sender or has is given")),
        };
        Ok(Request {
            query,
            has: self.has,
            scope: HashMap::new(),
            tenant: None,
            sender: self.sender.clone(),
            blocked: Vec::new(),
            sent_ms: from_ms.min(NUMBER_MAX)..=to_ms.min(NUMBER_MAX),
            order: self.order,
            after: after.transpose()?,
            limit: self.limit.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX),
        })
    }
}
