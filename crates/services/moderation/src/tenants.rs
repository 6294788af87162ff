//! Stores each tenant's rules, and holds what a node keeps for a tenant across its shards.

pub(crate) mod checks;
mod classifier;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::json;
use service::{Chosen, Site, audit};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, TenantId};

use self::checks::Checks;
use self::classifier::ClassifierClient;
use crate::rules::{self, DatedRule, Rule, RuleSet};

const TABLE: &str = "moderation";
const RULES_KEY: &str = "rules";
/// A node checks messages against rules that it began to read at most so long ago.
const RULES_TTL: Duration = Duration::from_secs(2);

/// The world bounds their number.
pub(crate) struct Tenants {
    pub(crate) site: Site,
    known: Mutex<HashMap<TenantId, Arc<Tenant>>>,
}

pub(crate) struct Tenant {
    pub(crate) id: TenantId,
    pub(crate) site: Site,
    pub(crate) checks: Checks,
    pub(crate) classifier: ClassifierClient,
    /// The rules, and when they expire.
    cached: Mutex<Option<(Arc<RuleSet>, Instant)>>,
    /// One read of the rules runs at a time.
    reading: tokio::sync::Mutex<()>,
}

impl Tenants {
    pub(crate) fn new(site: Site) -> Self {
        Self { site, known: Mutex::default() }
    }

    pub(crate) fn of(&self, id: TenantId) -> Arc<Tenant> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let tenant = known.entry(id).or_insert_with_key(|id| {
            Arc::new(Tenant {
                id: id.clone(),
                site: self.site.clone(),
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
    /// The rules for a message that the consumer saw at `seen`, if that takes no read.
    pub(crate) fn cached_rules(&self, seen: Instant) -> Option<Arc<RuleSet>> {
        self.cached().clone().filter(|(_, expires)| seen < *expires).map(|(rules, _)| rules)
    }

    /// As above, with a read if needed. While reads fail, the last rules count.
    pub(crate) async fn rules(&self, seen: Instant) -> Result<Arc<RuleSet>, Refusal> {
        if let Some(rules) = self.cached_rules(seen) {
            return Ok(rules);
        }
        let _reading = self.reading.lock().await;
        if let Some(rules) = self.cached_rules(seen) {
            return Ok(rules);
        }
        let (began, last) = (Instant::now(), self.cached().clone().map(|(rules, _)| rules));
        let (rules, as_of) = match (Box::pin(read_rules(&self.site, &self.id)).await, last) {
            (Ok(stored), Some(last)) if last.rules() == stored => (last, began),
            (Ok(stored), _) => (Arc::new(compile(stored)?), began),
            (Err(_), Some(last)) => (last, Instant::now()),
            (Err(refusal), None) => return Err(refusal),
        };
        *self.cached() = Some((rules.clone(), as_of + RULES_TTL));
        Ok(rules)
    }

    fn cached(&self) -> MutexGuard<'_, Option<(Arc<RuleSet>, Instant)>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) async fn read_rules(site: &Site, tenant: &TenantId) -> Result<Vec<DatedRule>, Refusal> {
    Ok(site.table(tenant, TABLE).get(RULES_KEY).await?.unwrap_or_default())
}

/// Replaces a tenant's rules. Returns when every node's copy of the old ones has expired.
pub(crate) async fn write_rules(site: &Site, admin: &Actor, new: &[Rule]) -> Result<(), Refusal> {
    let now_ms = unix_ms();
    let compiled = compile(rules::dated(new, &[], now_ms))?;
    if let Some((_, classifier)) = compiled.classifier(now_ms)
        && let Some(tenancy) = site.world.tenancy(&admin.tenant)
    {
        site.egress.check(tenancy.zone, Chosen::ByUser, &classifier.uri).await?;
    }
    let replace =
        |old: Option<Vec<_>>| Ok(Some(rules::dated(new, &old.unwrap_or_default(), now_ms)));
    site.table(&admin.tenant, TABLE).update(RULES_KEY, replace).await?;
    let expired = tokio::time::sleep(RULES_TTL);
    let names: Vec<_> = new.iter().map(|rule| &rule.name).collect();
    audit::record(site, admin, "rules.set", json!({"rules": names})).await?;
    expired.await;
    Ok(())
}

fn compile(rules: Vec<DatedRule>) -> Result<RuleSet, Refusal> {
    RuleSet::compile(rules).map_err(|error| Refusal::new(ErrorCode::BadRequest, error.to_string()))
}
