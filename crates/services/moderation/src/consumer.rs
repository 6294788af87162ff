//! Follows a shard's log and starts a [check] for everything [`Shown`] in a tenant with rules.
//! The consumer itself never waits for a table or a classifier.

mod batch;
mod check;

use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use service::jobs::Scheduler;
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::Durability;
use wire::change::Event;

use self::batch::Batch;
use self::check::Check;
use crate::reports::expiry::Expiry;
use crate::rules::rates::RecentSends;
use crate::shown::Shown;
use crate::tenants::Tenants;

pub(crate) const NAME: &str = service::evidence::MODERATION;
/// Changes older than this are not checked, because a new consumer starts at the beginning of the
/// log.
const AGE_MS_MAX: u64 = 24 * 3_600_000;

pub(crate) struct RuleConsumer {
    tenants: Arc<Tenants>,
    sends: RecentSends,
    batch: Batch,
    expiry: Scheduler<()>,
}

impl RuleConsumer {
    pub(crate) fn new(tenants: Arc<Tenants>) -> Self {
        let expiry = Scheduler::new(&tenants.context.tasks, "evidence expiry");
        Self { tenants, sends: RecentSends::new(), batch: Batch::default(), expiry }
    }
}

#[boxed_async]
impl Consumer for RuleConsumer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn begin(&mut self, context: &ConsumerContext) {
        // Single-region shards have no tables.
        if context.shard().durability == Durability::MultiRegion {
            self.expiry.wake((), || Expiry::new(self.tenants.context.clone(), context.shard()));
        }
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let (received_at, oldest_ms) = (Instant::now(), unix_ms().saturating_sub(AGE_MS_MAX));
        let (context, mut started) = (&self.tenants.context, Vec::new());
        for change in &frame.changes {
            let (conversation, ts_ms) = (change.conversation, change.ts_ms);
            if let Event::MembersChanged(changed) = &change.event
                && changed.by.is_erased()
            {
                changed.removed.iter().for_each(|user| self.sends.forget(conversation, user));
            }
            for shown in Shown::by(&change.event).into_iter().filter(|_| ts_ms >= oldest_ms) {
                let tenant = self.tenants.get(context.tenant_of(change).await?);
                if tenant.cached_rules(received_at).is_some_and(|set| set.rules().is_empty()) {
                    continue;
                }
                let earlier_ms = match &shown {
                    Shown::Message(message) if !is_recovered(&change.event) => {
                        self.sends.record(conversation, &message.sender, ts_ms)
                    }
                    Shown::Message(_) | Shown::Label(_) => Vec::new(),
                };
                let (ver, shown) = (change.ver, shown.into_owned());
                let check = Check { conversation, ver, ts_ms, shown, earlier_ms, received_at };
                started
                    .extend(tenant.checks.start(&context.tasks, check.run(tenant.clone())).await);
            }
        }
        Ok(self.batch.add(started))
    }
}

/// Recovered messages and edits do not count towards rates: a salvage appends in a burst what was
/// sent over a long period.
fn is_recovered(event: &Event) -> bool {
    matches!(event, Event::Message(message) if message.recovered)
        || matches!(event, Event::Revised(revised) if revised.recovered_from.is_some())
}
