//! The erasures that are in their grace period.

use std::collections::BTreeMap;
use std::time::Duration;

use conversation::dates;
use serde::{Deserialize, Serialize};
use service::decisions::Decision;
use service::erasure_grace::TABLE;
use wire::command::{Answer, Query, Refusal};
use wire::{ConversationId, Subject, TenantId, UserId};

use crate::Shared;
use crate::barrier::Blocked;
use crate::clock::Clock;
use crate::erasure_queue::{Buckets, ErasureId, Request};
use crate::no_tenant;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Scheduled {
    pub(super) request: Request,
    /// The user to erase, if their id is known.
    pub(super) user: Option<UserId>,
    pub(super) phase: Phase,
    /// The length of the grace period, which a restore starts again.
    pub(super) period_ms: u64,
    /// When the start of the grace period was found to be in the future. It also counts from then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) seen_ms: Option<u64>,
}

/// A compare-and-swap on the phase decides between a cancellation and the start of the erasure.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// The request has yet to be listed and audited.
    Requested {
        by: Option<UserId>,
    },
    Waiting,
    /// The erasure is final, and is being moved to the queue.
    /// [`is_tenant_erased`](crate::erasure_queue::is_tenant_erased) reads this name.
    Due,
    /// The cancellation has yet to be recorded. `by` is absent for an operator.
    Cancelled {
        by: Option<UserId>,
        ts_ms: u64,
    },
}

impl Scheduled {
    pub(super) fn new(request: Request, user: Option<UserId>, phase: Phase) -> Self {
        Self { period_ms: request.delay_ms, request, user, phase, seen_ms: None }
    }

    pub(super) fn start_ms(&self) -> u64 {
        self.request.effective_ms().saturating_sub(self.period_ms)
    }

    /// Returns the end of the grace period by the wall clock.
    pub(super) fn effective_ms(&self, now_ms: u64) -> u64 {
        let seen_ms = self.seen_ms.filter(|_| dates::is_future(self.start_ms(), now_ms));
        seen_ms.map_or(self.request.effective_ms(), |ms| ms + self.period_ms)
    }

    /// Returns the end of the grace period, which a downtime can postpone.
    pub(super) fn effective_ms_by(&self, clock: &Clock) -> u64 {
        let period = Duration::from_millis(self.period_ms);
        let delayed_ms = clock.delayed_until_ms(self.start_ms(), period);
        delayed_ms.unwrap_or_else(|| self.effective_ms(clock.now_ms()))
    }

    pub(super) fn table(shared: &Shared, tenant: &TenantId) -> Buckets<Self> {
        // Edges hold the whole list, and compare it by the `ver` of the root.
        Buckets::new(shared.context.table(tenant, TABLE).bounded())
    }

    /// Returns the ledger's entry for a request or a cancellation that is being made, and its time.
    pub(crate) fn decision(&self) -> Option<(u64, Decision)> {
        let Request { ref erasure_id, target, requested_ms, .. } = self.request;
        let (erasure_id, delay_ms) = (erasure_id.to_string(), self.period_ms);
        match self.phase {
            Phase::Requested { .. } => {
                Some((requested_ms, Decision::Erasure { erasure_id, target, delay_ms }))
            }
            Phase::Cancelled { ts_ms, .. } => Some((ts_ms, Decision::Cancellation { erasure_id })),
            Phase::Waiting | Phase::Due => None,
        }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        matches!(self.phase, Phase::Cancelled { .. })
    }

    /// Returns whether both are the same request in the same phase.
    pub(super) fn is_at(&self, other: &Self) -> bool {
        self.phase == other.phase && self.request.effective_ms() == other.request.effective_ms()
    }
}

/// The targets of the scheduled erasures, as edges receive them.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Pending {
    /// The list reflects at least this `ver` of the table.
    pub(super) ver: u64,
    subjects: Vec<Subject>,
    conversations: Vec<ConversationId>,
}

impl Pending {
    pub(super) async fn load(shared: &Shared, tenant: &TenantId) -> Result<Self, Refusal> {
        let id = shared.context.world.table_id(tenant, TABLE).ok_or_else(no_tenant)?;
        let head =
            shared.context.query(id, None, Query::Changes { after_ver: 0, limit: 1 }).await?;
        let Answer::Changes { head_ver, .. } = head else {
            return Err(service::unexpected_answer());
        };
        if head_ver == 0 {
            return Ok(Self::default());
        }
        Ok(Self::new(head_ver, Scheduled::table(shared, tenant).all().await?))
    }

    /// Reads this region's replica, which needs no other region.
    pub(super) async fn load_local(shared: &Shared, tenant: &TenantId) -> Result<Self, Blocked> {
        let id = shared.context.world.table_id(tenant, TABLE).ok_or_else(no_tenant)?;
        let rows = shared.context.store.local().conversation(id).await?.unwrap_or_default();
        let buckets = rows.entries.into_iter().filter_map(|row| {
            serde_json::from_slice::<BTreeMap<ErasureId, Scheduled>>(&row.stored.value?).ok()
        });
        Ok(Self::new(0, buckets.flatten().collect()))
    }

    pub(super) fn new(ver: u64, mut all: Vec<(ErasureId, Scheduled)>) -> Self {
        all.retain(|(_, scheduled)| !scheduled.is_cancelled());
        Self {
            ver,
            subjects: all.iter().filter_map(|(id, _)| id.rejected()).collect(),
            conversations: all.iter().filter_map(|(id, _)| id.conversation()).collect(),
        }
    }
}
