//! Appoints a successor wherever the log shows that all owners of a group may be barred. The
//! cursor makes this durable. It is separate from that of the rules, which must not wait for an
//! unavailable group.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use service::succession::{Departure, Succession, remove_deleted_bots};
use service::suspensions::{self, Bars};
use service::{Consumer, ConsumerContext, ConsumerError, Done, ServiceContext};
use tasks::Backoff;
use tasks::clock::unix_ms;
use wire::change::{Change, Event, Setting};
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{ConversationId, ErrorCode, TenantId, UserId};

const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(20);
/// An outage ends, but an internal error may not, and a held cursor blocks trimming and purges.
const INTERNAL_ERRORS_MAX: u32 = 16;

pub(crate) struct Successions {
    context: ServiceContext,
}

impl Successions {
    pub(crate) fn new(context: ServiceContext) -> Self {
        Self { context }
    }
}

#[boxed_async]
impl Consumer for Successions {
    fn name(&self) -> &'static str {
        "moderation-successions"
    }

    fn needs_history(&self) -> bool {
        false
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        shard: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let mut causes = BTreeSet::new();
        for change in &frame.changes {
            causes.extend(Cause::of(change));
        }
        if causes.is_empty() {
            return Ok(Done::Now);
        }
        let (context, shard, slot) = (self.context.clone(), shard.clone(), frame.slot);
        Ok(Done::When(Box::pin(async move {
            for cause in causes {
                if matches!(cause, Cause::Salvage(_) | Cause::Unfreeze(_)) {
                    shard.wait_projected(slot).await;
                }
                with_retry(|| cause.appoint(&context, &shard)).await;
            }
            Ok(())
        })))
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// A pending erasure is no cause, because its cancellation must leave no promotions behind.
    Suspension(TenantId, UserId),
    /// Salvage has changed a group's members without knowing who is suspended.
    Salvage(ConversationId),
    /// A freeze has ended, which may have prevented a succession or the departure of a deleted bot.
    Unfreeze(ConversationId),
}

impl Cause {
    fn of(change: &Change) -> Option<Self> {
        if let Event::MembersChanged(changed) = &change.event {
            let may_affect_owners = !changed.removed.is_empty() || !changed.roles.is_empty();
            let is_salvaged = changed.recovered_from.is_some();
            return (is_salvaged && may_affect_owners)
                .then_some(Self::Salvage(change.conversation));
        }
        if let Event::SettingsChanged(changed) = &change.event {
            let ends_freeze = changed.settings.contains(&Setting::Frozen(false));
            return ends_freeze.then_some(Self::Unfreeze(change.conversation));
        }
        let stored = change.event.stored().filter(|it| it.table == suspensions::TABLE)?;
        let bars: Bars = serde_json::from_slice(stored.value.as_ref()?).ok()?;
        // An entry without a moderator was rewritten by an erasure, or by a restore, which also
        // repeats the original choice of the successor.
        let is_due = bars.imposers(unix_ms()).any(|by| !by.is_erased());
        is_due.then(|| Self::Suspension(stored.tenant.clone(), bars.user_id))
    }

    #[boxed_async]
    async fn appoint(
        &self,
        context: &ServiceContext,
        shard: &ConsumerContext,
    ) -> Result<(), Refusal> {
        match self {
            Self::Suspension(tenant, user) => {
                Succession::new(context, tenant, user).appoint_all().await
            }
            Self::Salvage(id) => appoint_in(context, tenant_of(shard, *id).await?, *id).await,
            Self::Unfreeze(id) => {
                let tenant = tenant_of(shard, *id).await?;
                remove_deleted_bots(context, &tenant, *id).await?;
                appoint_in(context, tenant, *id).await
            }
        }
    }
}

async fn tenant_of(shard: &ConsumerContext, id: ConversationId) -> Result<TenantId, Refusal> {
    let Ok(rows) = shard.store().conversation(id).await else {
        return Err(Refusal::new(ErrorCode::HomeUnavailable, "failed to read the group"));
    };
    let tenant = rows.and_then(|rows| rows.facts).map(|facts| facts.tenant);
    tenant.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "the group no longer exists"))
}

/// Starts the succession of the senior owner, which has no effect unless all owners are barred.
async fn appoint_in(
    context: &ServiceContext,
    tenant: TenantId,
    id: ConversationId,
) -> Result<(), Refusal> {
    let actor = Actor { tenant: tenant.clone(), user: UserId::erased(), device: None };
    let query = Query::Successors { if_owner: false };
    let Answer::Successors(users) = context.query(id, Some(actor), query).await? else {
        return Err(service::unexpected_answer());
    };
    let Some(senior) = users.first() else { return Ok(()) };
    Succession::new(context, &tenant, senior).depart(id, Departure::Suspension).await
}

async fn with_retry<F: Future<Output = Result<(), Refusal>>>(mut attempt: impl FnMut() -> F) {
    let mut backoff = Backoff::new(RETRY_BACKOFF, RETRY_BACKOFF_MAX);
    let mut internal_errors = 0;
    for attempts in 1..u64::MAX {
        let Err(Refusal { code, .. }) = attempt().await else { return };
        let is_internal = code == ErrorCode::Internal;
        internal_errors += u32::from(is_internal);
        let may_retry =
            code.is_retryable() || (is_internal && internal_errors < INTERNAL_ERRORS_MAX);
        if !may_retry {
            tracing::warn!(%code, attempts, "succession failed, skipping it");
            return;
        }
        if attempts.is_power_of_two() {
            tracing::warn!(%code, attempts, "succession failed, retrying");
        }
        backoff.pause().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_outage_is_retried_without_limit() {
        for (code, expected) in [
            (ErrorCode::HomeUnavailable, 100),
            (ErrorCode::Internal, INTERNAL_ERRORS_MAX),
            (ErrorCode::NotFound, 1),
        ] {
            let mut attempts = 0;
            with_retry(|| {
                attempts += 1;
                std::future::ready(if attempts < 100 {
                    Err(Refusal::new(code, ""))
                } else {
                    Ok(())
                })
            })
            .await;
            assert_eq!(attempts, expected);
        }
    }
}
