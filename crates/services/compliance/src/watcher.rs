//! Follows the shard log for the [witness] of a local mesh, and for the users whom the
//! [deferred](crate::replay) decisions of releases 0.2.0 and 0.3.0 wait for.

use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::TryFutureExt as _;
use futures_util::future::try_join_all;
use service::{Consumer, ConsumerContext, ConsumerError, Done, audit, revocations};
use wire::change::{Change, Event, Stored, UserEvent};
use wire::person::UserSettings;

use crate::{Shared, later, restores, witness};

pub(crate) struct Watcher(pub(crate) Arc<Shared>);

#[boxed_async]
impl Consumer for Watcher {
    fn name(&self) -> &'static str {
        "compliance-decisions"
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        _: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let shared = &self.0;
        if !shared.config.witnesses.is_empty()
            && let Some(change) = frame.changes.iter().rfind(|change| is_witnessed(change))
        {
            witness::change(shared, change.conversation.shard.zone, change.ts_ms).await;
        }
        let mut arrivals = Vec::new();
        for change in &frame.changes {
            let known = restores::arrival(change).or_else(|| restores::unknown_erasure(change));
            let id = change.conversation;
            arrivals.extend(known.map(|known| restores::on_arrival(shared.clone(), id, known)));
        }
        if arrivals.is_empty() {
            return Ok(Done::Now);
        }
        Ok(Done::When(Box::pin(try_join_all(arrivals).map_ok(drop).err_into::<ConsumerError>())))
    }
}

/// Returns whether an older copy that lacks a change must not start. The effects of an erasure do
/// not count, because the ledger repeats those.
fn is_witnessed(change: &Change) -> bool {
    if let Some(write) = change.event.stored() {
        return is_revocation(write) || is_audited_action(write);
    }
    if let Event::User(UserEvent::ProfileChanged(it)) = &change.event {
        return it.is_replacement || it.settings != UserSettings::default();
    }
    let may_follow_others = matches!(change.event, Event::User(_) | Event::Mls(_))
        || matches!(&change.event, Event::MembersChanged(it) if it.by.is_erased());
    !may_follow_others && !later::kinds(change).is_empty()
}

fn is_revocation(write: &Stored) -> bool {
    write.table == revocations::INDEX && write.value.is_some()
}

/// An erasure also rewrites entries, so only new ones count. Those of this service are restricted.
fn is_audited_action(write: &Stored) -> bool {
    let is_entry = write.table.split_once('/').is_some_and(|(name, _)| name == audit::JOURNAL);
    let value =
        write.value.as_ref().filter(|_| is_entry && write.lineage.first == write.lineage.own);
    let entry = value.and_then(|value| serde_json::from_slice::<audit::Entry>(value).ok());
    entry.is_some_and(|entry| !entry.is_restricted())
}
