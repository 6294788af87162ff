//! Removes an erased id that was written by an edge that did not know of the erasure yet, or by a
//! command that was delayed on its way.
//!
//! Each change is checked against a list that is read after its commit. If the user is not in that
//! list, their erasure starts later and finds the change itself, so this depends on no timeout.

use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tokio::time::Instant;
use wire::change::{Change, Event, Reactors, StreamPosition};
use wire::command::Refusal;
use wire::service::LateJoin;
use wire::{Subject, TenantId, UserId};

use super::gate;
use crate::{Shared, jobs};

pub(super) const CONSUMER: &str = "compliance-mentions";

pub(crate) struct LateMentions(pub(crate) Arc<Shared>);

#[boxed_async]
impl Consumer for LateMentions {
    fn name(&self) -> &'static str {
        CONSUMER
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        if frame.changes.iter().all(|change| named(&change.event).is_empty()) {
            return Ok(Done::Now);
        }
        Ok(Done::When(Box::pin(check_frame(self.0.clone(), frame, Instant::now()))))
    }
}

async fn check_frame(
    shared: Arc<Shared>,
    frame: Arc<LogFrame>,
    seen_at: Instant,
) -> Result<(), ConsumerError> {
    for change in &frame.changes {
        if !named(&change.event).is_empty() {
            let tenant = shared.context.tenant_of_chat(change.conversation).await?;
            let attempt = || check(&shared, &tenant, change, seen_at);
            jobs::retry(&shared, LateJoin::TABLE, &tenant, attempt).await;
        }
    }
    Ok(())
}

/// Queues the conversation for each erased user whom the change names.
async fn check(
    shared: &Shared,
    tenant: &TenantId,
    change: &Change,
    seen_at: Instant,
) -> Result<(), Refusal> {
    gate::refresh_since(shared, tenant, seen_at).await?;
    for user in named(&change.event) {
        if !user.is_everyone() && shared.erasures.gate.contains(tenant, &Subject::of(tenant, user))
        {
            let join = LateJoin { user: user.clone(), conversation: change.conversation };
            let key =
                join.write(tenant, StreamPosition { epoch: change.epoch, ver: change.ver }).key;
            shared.context.table(tenant, LateJoin::TABLE).put(&key, &join).await?;
        }
    }
    Ok(())
}

/// Returns the users whom a change names although they need not be members.
fn named(event: &Event) -> &[UserId] {
    if let Event::Message(message) = event {
        &message.draft.mentions
    } else if let Event::Revised(revised) = event {
        &revised.message.draft.mentions
    } else if let Event::Reacted(reacted) = event
        && let Some(Reactors::User(user)) = &reacted.removed
        && !reacted.by.is_erased()
    {
        std::slice::from_ref(user)
    } else if let Event::MembersChanged(changed) = event
        && let Some(restriction) = &changed.restriction
    {
        std::slice::from_ref(&restriction.user)
    } else {
        &[]
    }
}
