//! The durable position of a running delivery. If one is stored, the shard's next owner resumes the
//! delivery from it.
//!
//! Cursors are hashed into 4,096 shared keys. A tenant-wide subscription can have one for every
//! conversation, so it has its own table, and its backlog takes no room from other subscriptions.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use service::ServiceContext;
use wire::command::Refusal;
use wire::{ConversationId, ShardId, TenantId};

use super::health::DeliveryError;
use crate::names;

const TABLE: &str = "hooks/cursors";
/// The dispatcher of this table's shard runs the deliveries that are written to it.
pub(super) const RESEND_TABLE: &str = "hooks/resends";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) subscription: String,
    pub(super) conversation: ConversationId,
    /// The shard whose dispatcher runs the delivery. After a move, two shards may each have a
    /// cursor.
    pub(super) shard: ShardId,
    /// A random id chosen by each delivery. A delivery that has been replaced can no longer advance
    /// or remove the cursor.
    pub(super) holder: u32,
    /// All changes up to and including this version have been processed.
    pub(super) ver: u64,
    /// The time of the event that is being delivered. `None` if the delivery has caught up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pending_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<Failure>,
    pub(super) kind: Kind,
}

/// The event after the cursor, if an attempt to deliver it has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) ver: u64,
    /// The subscription's `skips` before the first attempt. A higher count abandons the event.
    pub(super) skips: u64,
    /// The time of the first failure, which starts the retry window.
    pub(super) since_ms: u64,
    /// The first of the latest attempts that failed in the same way.
    pub(super) error: DeliveryError,
}

/// The events that a delivery posts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Kind {
    /// New events, for a subscription to the conversation.
    Conversation,
    /// New events, for a tenant-wide subscription.
    Tenant,
    /// Former dead letters.
    Resend {
        /// The time of the `resend` request.
        since_ms: u64,
        /// Their versions, in ascending order.
        ranges: Vec<RangeInclusive<u64>>,
    },
}

/// An update to the list of cursors stored under one key.
pub(super) type Write = fn(&Cursor, &mut Vec<Cursor>);

impl Cursor {
    /// Returns the cursors of all subscriptions to conversations, and of these tenant-wide ones.
    pub(super) async fn all(
        context: &ServiceContext,
        tenant: &TenantId,
        tenant_wide: &[String],
    ) -> Result<Vec<Self>, Refusal> {
        let mut tables = vec![TABLE.to_owned(), RESEND_TABLE.to_owned()];
        tables.extend(tenant_wide.iter().map(|id| own_table(id)));
        let mut all = Vec::new();
        for name in tables {
            let entries = context.table(tenant, &name).list::<Vec<Self>>("").await?;
            all.extend(entries.into_iter().flat_map(|(_, cursors)| cursors));
        }
        Ok(all)
    }

    /// Returns the time of the `resend` request, if this cursor belongs to one.
    pub(super) fn resent_ms(&self) -> Option<u64> {
        match self.kind {
            Kind::Conversation | Kind::Tenant => None,
            Kind::Resend { since_ms, .. } => Some(since_ms),
        }
    }

    /// Returns the first version from `ver` on that the delivery must post.
    pub(super) fn next_from(&self, ver: u64) -> Option<u64> {
        match &self.kind {
            Kind::Conversation | Kind::Tenant => Some(ver),
            Kind::Resend { ranges, .. } => {
                ranges.iter().find(|it| ver <= *it.end()).map(|it| ver.max(*it.start()))
            }
        }
    }

    /// Returns the start of the retry window of an event whose attempt fails at `now_ms`.
    pub(super) fn failing_since_ms(&self, ver: u64, now_ms: u64) -> u64 {
        self.failure.as_ref().filter(|it| it.ver == ver).map_or(now_ms, |it| it.since_ms)
    }

    /// Marks the changes up to `ver` as processed.
    pub(super) fn pass(&mut self, ver: u64) {
        self.ver = ver;
        self.failure.take_if(|failure| failure.ver <= ver);
    }

    /// Applies `write` and returns the cursor that is then stored for this shard.
    pub(super) async fn store(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
        write: Write,
    ) -> Result<Option<Self>, Refusal> {
        let hash = names::hash(&format!("{}.{}", self.subscription, self.conversation));
        let update = |stored: Option<Vec<Self>>| {
            let mut cursors = stored.unwrap_or_default();
            write(self, &mut cursors);
            Ok((!cursors.is_empty()).then_some(cursors))
        };
        let name = match self.kind {
            Kind::Conversation => TABLE.to_owned(),
            Kind::Tenant => own_table(&self.subscription),
            Kind::Resend { .. } => RESEND_TABLE.to_owned(),
        };
        let stored = context.table(tenant, &name).bounded().update(&hash[..3], update).await?;
        Ok(stored.into_iter().flatten().find(|other| self.replaces(other)))
    }

    /// Claims the delivery, starting at the lowest cursor of any shard so that events stay in
    /// order. A resend that is no longer stored has finished, and cannot be claimed.
    pub(super) fn claim(&self, stored: &mut Vec<Self>) {
        let others = stored.iter().filter(|other| self.is_same_stream(other));
        let own = self.resent_ms().is_none().then_some(self);
        let Some(lowest) = others.chain(own).min_by_key(|it| it.ver) else { return };
        let claimed = Self { ver: lowest.ver, failure: lowest.failure.clone(), ..self.clone() };
        stored.retain(|other| !self.replaces(other));
        stored.push(claimed);
    }

    pub(super) fn advance(&self, stored: &mut Vec<Self>) {
        self.release(stored);
        if !stored.iter().any(|other| self.replaces(other)) {
            stored.push(self.clone());
        }
    }

    pub(super) fn release(&self, stored: &mut Vec<Self>) {
        stored.retain(|other| !self.replaces(other) || other.holder != self.holder);
    }

    fn is_same_stream(&self, other: &Self) -> bool {
        self.subscription == other.subscription
            && self.conversation == other.conversation
            && self.kind == other.kind
    }

    fn replaces(&self, other: &Self) -> bool {
        self.is_same_stream(other) && self.shard == other.shard
    }
}

fn own_table(subscription: &str) -> String {
    format!("{TABLE}/{subscription}")
}

#[cfg(test)]
mod tests {
    use wire::{ConversationKind, Durability, RegionId, ZoneId};

    use super::*;

    fn cursor(n: u16, holder: u32, ver: u64) -> Cursor {
        let shard =
            ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [7; 16] };
        Cursor {
            subscription: "a".into(),
            conversation,
            shard: ShardId { n, ..shard },
            holder,
            ver,
            pending_ms: None,
            failure: None,
            kind: Kind::Conversation,
        }
    }

    #[test]
    fn a_failure_survives_a_takeover_until_its_event_is_passed() {
        let error = DeliveryError { failed_ms: 1, status: None, error: "unreachable".into() };
        let failure = Some(Failure { ver: 6, skips: 0, since_ms: 1, error });
        let mut stored = vec![Cursor { failure: failure.clone(), ..cursor(0, 1, 5) }];
        cursor(0, 2, 5).claim(&mut stored);
        assert_eq!(stored[0].failure, failure);
        assert_eq!([6, 7].map(|ver| stored[0].failing_since_ms(ver, 99)), [1, 99]);
        stored[0].pass(6);
        assert_eq!(stored, [cursor(0, 2, 6)]);
    }

    #[test]
    fn a_resend_covers_only_its_ranges_and_a_replayed_log_does_not_repeat_it() {
        let kind = Kind::Resend { since_ms: 1, ranges: vec![2..=3, 7..=7] };
        let resend = |holder, ver| Cursor { kind: kind.clone(), ..cursor(0, holder, ver) };
        assert_eq!(
            [1, 3, 4, 8].map(|ver| resend(0, 0).next_from(ver)),
            [Some(2), Some(3), Some(7), None]
        );
        let mut stored = vec![resend(1, 3)];
        resend(2, 0).claim(&mut stored);
        assert_eq!(stored, [resend(2, 3)]);
        resend(2, 7).release(&mut stored);
        resend(3, 0).claim(&mut stored);
        assert_eq!(stored, []);
    }

    #[test]
    fn a_replaced_delivery_neither_moves_nor_removes_the_cursor() {
        let mut stored = vec![cursor(0, 1, 5)];
        cursor(0, 2, 9).claim(&mut stored);
        cursor(0, 1, 7).advance(&mut stored);
        cursor(0, 1, 7).release(&mut stored);
        assert_eq!(stored, [cursor(0, 2, 5)]);
        cursor(0, 2, 9).advance(&mut stored);
        assert_eq!(stored, [cursor(0, 2, 9)]);
        cursor(0, 2, 9).release(&mut stored);
        assert_eq!(stored, []);
    }

    #[test]
    fn after_a_move_the_new_shard_begins_with_the_backlog_of_the_old_one() {
        let unrelated = Cursor { subscription: "b".into(), ..cursor(1, 3, 1) };
        let mut stored = vec![unrelated.clone(), cursor(0, 1, 5)];
        cursor(1, 2, 9).claim(&mut stored);
        assert_eq!(stored, [unrelated, cursor(0, 1, 5), cursor(1, 2, 5)]);
    }

    #[test]
    fn after_a_fork_the_cursor_steps_back() {
        let mut stored = vec![cursor(0, 1, 9)];
        cursor(0, 2, 6).claim(&mut stored);
        assert_eq!(stored, [cursor(0, 2, 6)]);
    }
}
