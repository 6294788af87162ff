//! What the moderation service needs from other services to keep the evidence of reports for the
//! right time.

use std::time::Duration;

use boxed_async::boxed_async;
use consumer::{ConsumerContext, ConsumerError};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use store::Mark;
use tasks::Backoff;
use wire::command::Refusal;
use wire::limits::HTTP_BODY_BYTES;
use wire::service::CallHead;
use wire::{ConversationId, ErrorCode, Position, TenantId, UserId};

use crate::{ServiceContext, bad_request, body, read_body};

/// The name of the moderation service, of its consumer that applies the rules, and of their table.
pub const MODERATION: &str = "moderation";
/// The key of a tenant's rules in that table.
pub const RULES_KEY: &str = "rules";
/// The longest time between two sweeps of a tenant's evidence.
pub const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(12 * 3_600);
const COMPLIANCE: &str = "compliance";

/// The facts of a report on which the lifetime of its evidence depends.
#[derive(Serialize, Deserialize)]
pub struct Kept {
    pub conversation: ConversationId,
    pub sender: UserId,
    /// The times of the copied messages, in ascending order.
    pub copied_ms: Vec<u64>,
    /// `None` while the report is open.
    pub decided_ms: Option<u64>,
}

/// The request of [`cutoffs`].
#[derive(Serialize, Deserialize)]
pub struct CutoffsRequest {
    pub reports: Vec<Kept>,
}

/// The reply of [`cutoffs`].
#[derive(Default, Serialize, Deserialize)]
pub struct Cutoffs {
    /// For each report, the time before which its copied messages have expired, or 0.
    pub before_ms: Vec<u64>,
    /// The time that replaces future dates. `None` while the clock is more likely to be wrong.
    pub present_ms: Option<u64>,
}

/// Returns which evidence has expired. The reply is empty without the compliance service, which has
/// the policy, the holds and the clock for deletions.
///
/// # Errors
/// `home_unavailable` if that service is down or cannot decide yet.
#[boxed_async]
pub async fn cutoffs(
    context: &ServiceContext,
    tenant: &TenantId,
    reports: Vec<Kept>,
) -> Result<Cutoffs, Refusal> {
    let request = serde_json::to_vec(&CutoffsRequest { reports }).map_err(bad_request)?;
    let head = CallHead::new(COMPLIANCE, "evidence.admin", tenant.clone());
    let mut reply = match context.call(head, body(request)).await {
        Err(refusal) if refusal.code == ErrorCode::NotFound => {
            return context
                .require_disabled(COMPLIANCE, tenant, None)
                .await
                .map(|()| Cutoffs::default());
        }
        reply => reply?,
    };
    serde_json::from_slice(&read_body(&mut reply.body, HTTP_BODY_BYTES).await?).map_err(bad_request)
}

/// Waits until the tenant's rules have checked the consumer's shard up to and including the frame
/// at `at`. It does not wait if the tenant has no rules.
#[boxed_async]
pub async fn wait_until_checked(
    context: &ServiceContext,
    consumer: &ConsumerContext,
    tenant: &TenantId,
    at: Position,
) -> Result<(), ConsumerError> {
    let (mark, region) = (Mark::Consumer(MODERATION.into()), Some(context.node.region));
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
    while context.world.tenancy(tenant).is_some() {
        let rules = context.table(tenant, MODERATION).get::<Vec<IgnoredAny>>(RULES_KEY).await?;
        if rules.is_none_or(|rules| rules.is_empty())
            || consumer.store().mark(consumer.shard(), &mark).await? > Some(at)
            || context.require_disabled(MODERATION, tenant, region).await.is_ok()
        {
            break;
        }
        backoff.pause().await;
    }
    Ok(())
}
