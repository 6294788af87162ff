//! Stores each tenant's rules, and holds the per-tenant state that a node shares across its shards.

pub(crate) mod checks;
mod classifier;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use service::evidence::{MODERATION as TABLE, RULES_KEY};
use service::{ServiceContext, UrlSource, audit};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, TenantId};

use self::checks::Checks;
use self::classifier::ClassifierClient;
use crate::rules::{self, DatedRule, Rule, RuleSet};

/// Maximum age of cached rules, measured from the start of their read.
const RULES_TTL: Duration = Duration::from_secs(2);

/// The state of all tenants. Its size is bounded by the number of tenants in the world.
pub(crate) struct Tenants {
    pub(crate) context: ServiceContext,
    by_id: Mutex<HashMap<TenantId, Arc<Tenant>>>,
}

pub(crate) struct Tenant {
    pub(crate) id: TenantId,
    pub(crate) context: ServiceContext,
    pub(crate) checks: Checks,
    pub(crate) classifier: ClassifierClient,
    /// The cached rules and their expiry time.
    cached: Mutex<Option<(Arc<RuleSet>, Instant)>>,
    /// Ensures that only one read of the rules runs at a time.
    reading: tokio::sync::Mutex<()>,
}

impl Tenants {
    pub(crate) fn new(context: ServiceContext) -> Self {
        Self { context, by_id: Mutex::default() }
    }

    pub(crate) fn get(&self, id: TenantId) -> Arc<Tenant> {
        let mut by_id = self.by_id.lock();
        let tenant = by_id.entry(id).or_insert_with_key(|id| {
            Arc::new(Tenant {
                id: id.clone(),
                context: self.context.clone(),
                checks: Checks::new(),
                classifier: ClassifierClient::new(),
                cached: Mutex::default(),
                reading: tokio::sync::Mutex::default(),
            })
        });
        tenant.clone()
    }
}

impl Tenant {
    /// Returns the cached rules if they are valid for a message that the consumer received at
    /// `received_at`.
    pub(crate) fn cached_rules(&self, received_at: Instant) -> Option<Arc<RuleSet>> {
        self.cached
            .lock()
            .clone()
            .filter(|(_, expires)| received_at < *expires)
            .map(|(rules, _)| rules)
    }

    /// Like [`Self::cached_rules`], but reads the rules if necessary. While reads fail, the last
    /// known rules stay in effect.
    pub(crate) async fn rules(&self, received_at: Instant) -> Result<Arc<RuleSet>, Refusal> {
        if let Some(rules) = self.cached_rules(received_at) {
            return Ok(rules);
        }
        let _reading = self.reading.lock().await;
        if let Some(rules) = self.cached_rules(received_at) {
            return Ok(rules);
        }
        let (started, last) = (Instant::now(), self.cached.lock().clone().map(|(rules, _)| rules));
        let (rules, as_of) = match (Box::pin(read_rules(&self.context, &self.id)).await, last) {
            (Ok(stored), Some(last)) if last.rules() == stored => (last, started),
            (Ok(stored), _) => (Arc::new(compile(stored)?), started),
            (Err(_), Some(last)) => (last, Instant::now()),
            (Err(refusal), None) => return Err(refusal),
        };
        *self.cached.lock() = Some((rules.clone(), as_of + RULES_TTL));
        Ok(rules)
    }
}

pub(crate) async fn read_rules(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<Vec<DatedRule>, Refusal> {
    let mut rules: Vec<DatedRule> =
        context.table(tenant, TABLE).get(RULES_KEY).await?.unwrap_or_default();
    for rule in &mut rules {
        // A rule that was set while the clock was ahead is in force.
        if conversation::dates::is_future(rule.since_ms, unix_ms()) {
            rule.since_ms = 0;
        }
    }
    Ok(rules)
}

/// Replaces a tenant's rules and waits until every node's cached copy of the old rules has expired.
pub(crate) async fn write_rules(
    context: &ServiceContext,
    admin: &Actor,
    new: &[Rule],
) -> Result<(), Refusal> {
    let now_ms = unix_ms();
    let compiled = compile(rules::with_start_times(new, &[], now_ms))?;
    if let Some((_, classifier)) = compiled.classifier(now_ms)
        && let Some(tenancy) = context.world.tenancy(&admin.tenant)
    {
        context.egress.check(tenancy.zone, UrlSource::User, &classifier.uri).await?;
    }
    let replace = |old: Option<Vec<_>>| {
        Ok(Some(rules::with_start_times(new, &old.unwrap_or_default(), now_ms)))
    };
    let table = context.table(&admin.tenant, TABLE);
    let names: Vec<_> = new.iter().map(|rule| &rule.name).collect();
    let detail = json!({"rules": names});
    audit::perform(context, admin, "rules.set", detail, table.update(RULES_KEY, replace)).await?;
    tokio::time::sleep(RULES_TTL).await;
    Ok(())
}

fn compile(rules: Vec<DatedRule>) -> Result<RuleSet, Refusal> {
    RuleSet::compile(rules).map_err(|error| Refusal::new(ErrorCode::BadRequest, error.to_string()))
}
