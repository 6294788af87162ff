//! The durable position of a running delivery. If one is stored, the shard's next owner resumes the
//! delivery from it.
//!
//! Cursors are short-lived and a table never frees a key, so cursors are hashed into 4,096 shared
//! keys.

use serde::{Deserialize, Serialize};
use service::{ServiceContext, Table};
use wire::command::Refusal;
use wire::{ConversationId, ShardId, TenantId};

use crate::names;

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
}

/// An update to the list of cursors stored under one key.
pub(super) type Write = fn(&Cursor, &mut Vec<Cursor>);

impl Cursor {
    pub(super) async fn all(
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<Vec<Self>, Refusal> {
        let entries = table(context, tenant).list::<Vec<Self>>("").await?;
        Ok(entries.into_iter().flat_map(|(_, cursors)| cursors).collect())
    }

    /// Applies `write` and returns the `ver` that is then stored for this shard.
    pub(super) async fn store(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
        write: Write,
    ) -> Result<Option<u64>, Refusal> {
        let hash = names::hash(&format!("{}.{}", self.subscription, self.conversation));
        let update = |stored: Option<Vec<Self>>| {
            let mut cursors = stored.unwrap_or_default();
            write(self, &mut cursors);
            Ok((!cursors.is_empty()).then_some(cursors))
        };
        let stored = table(context, tenant).update(&hash[..3], update).await?;
        Ok(stored.iter().flatten().find(|other| self.replaces(other)).map(|own| own.ver))
    }

    /// Claims the delivery, starting at the lowest cursor of any shard so that events stay in
    /// order.
    pub(super) fn claim(&self, stored: &mut Vec<Self>) {
        let others = stored.iter().filter(|other| self.is_same_stream(other));
        let ver = others.map(|other| other.ver).fold(self.ver, u64::min);
        stored.retain(|other| !self.replaces(other));
        stored.push(Self { ver, ..self.clone() });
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
        self.subscription == other.subscription && self.conversation == other.conversation
    }

    fn replaces(&self, other: &Self) -> bool {
        self.is_same_stream(other) && self.shard == other.shard
    }
}

fn table(context: &ServiceContext, tenant: &TenantId) -> Table {
    context.table(tenant, "hooks/cursors")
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
        }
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
