//! The types with which services share bounded resources between tenants and their users.
//! `docs/reference/limits.md` lists the resources.

pub use limits::{Capacity, Exhausted, FairSemaphore, Pacer, Pool, PoolPermit, WeightedLru};
pub use telemetry::queue;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, UserId};

/// A pool whose holders are the users of tenants.
pub type UserPool = Pool<TenantId, UserId>;
/// A permit of a [`UserPool`].
pub type UserPermit = PoolPermit<TenantId, UserId>;

const RETRY_AFTER_MS: u64 = 1_000;

/// Counts a rejection by the pool of `resource`, and returns its error: `rate_limited` if the
/// caller holds too much, and `overloaded` if others do.
#[must_use]
pub fn rejected(resource: &'static str, bound: Exhausted) -> Refusal {
    metrics::counter!("hearth_service_rejected_total", "resource" => resource, "bound" => bound.as_str())
        .increment(1);
    let code = match bound {
        Exhausted::User => ErrorCode::RateLimited,
        Exhausted::Tenant | Exhausted::Total => ErrorCode::Overloaded,
    };
    let message = format!("too many concurrent {}: {bound}", resource.replace('_', " "));
    let refusal = Refusal::new(code, message);
    Refusal { retry_after_ms: Some(RETRY_AFTER_MS), ..refusal }
}
