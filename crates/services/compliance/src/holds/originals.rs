//! Recovers the messages that were edited or deleted between the join of a held user and the
//! snapshot. The rows have only their new state, but the log may still have the earlier one.
//! Otherwise the copy records a gap.

use std::collections::BTreeMap;
use std::sync::Arc;

use conversation::log::LogFrame;
use wire::change::{Change, Event};
use wire::command::Refusal;
use wire::{ConversationId, ShardId, TenantId};

use super::segment::{Batch, Source};
use super::vault::Vault;
use crate::Shared;
use crate::barrier::Blocked;
use crate::history::{Erasing, History};

/// Number of rows read to find a given epoch's row in a slot.
const ROWS_PER_SLOT_MAX: usize = 8;

pub(super) struct Originals<'a> {
    pub(super) shared: &'a Shared,
    pub(super) tenant: &'a TenantId,
    pub(super) vault: &'a Vault<'a>,
    pub(super) erasing: Arc<Erasing>,
    pub(super) id: ConversationId,
    /// The shard whose log has the join.
    pub(super) shard: ShardId,
    /// The last change before the join.
    pub(super) since_ver: u64,
}

/// For the `ver` of each message, that of the change with its content at the time of the join, or
/// `None` if that change must not be copied.
type Wanted = BTreeMap<u64, Option<u64>>;

impl Originals<'_> {
    /// Must follow the snapshot, so that it sees every change that the snapshot reflects.
    pub(super) async fn recover(&self) -> Result<(), Refusal> {
        let mut wanted = self.find_replaced().await?;
        self.skip_earlier_versions(&mut wanted).await?;
        for (sent_ver, ver) in wanted {
            if let Some(ver) = ver
                && let Some(mut change) = self.read_log(ver).await?
            {
                self.erasing.apply(&mut change);
                let mut batch = Batch::default();
                batch.push(&self.shared.context.world, self.tenant, &change);
                self.vault.write(self.id, Source::Log, batch).await?;
            } else {
                self.vault.write_gap(self.id, sent_ver, sent_ver).await?;
            }
        }
        Ok(())
    }

    /// Also copies the files that were detached, which wait for this consumer.
    async fn find_replaced(&self) -> Result<Wanted, Refusal> {
        let mut history = History::new(self.id, self.since_ver, self.erasing.clone());
        let mut wanted = Wanted::new();
        while let Some(page) = history.next_page(&self.shared.context).await? {
            for change in page {
                let detached = if let Event::Revised(revised) = &change.event
                    && revised.sent_ver <= self.since_ver
                {
                    wanted.insert(revised.sent_ver, Some(revised.sent_ver));
                    &revised.detached
                } else if let Event::Expired(expired) = &change.event
                    && expired.after_ver < self.since_ver
                {
                    self.vault.write_gap(self.id, expired.after_ver + 1, self.since_ver).await?;
                    &expired.detached
                } else {
                    continue;
                };
                for media_id in detached {
                    self.vault.copy_file(media_id).await?;
                }
            }
        }
        Ok(wanted)
    }

    /// A hold must not bring back text that was edited away, or an id that was erased, before the join.
    async fn skip_earlier_versions(&self, wanted: &mut Wanted) -> Result<(), Refusal> {
        let Some(first) = wanted.keys().next().copied() else { return Ok(()) };
        let mut history = History::new(self.id, first, self.erasing.clone());
        while let Some(page) = history.next_page(&self.shared.context).await? {
            for change in page.iter().filter(|change| change.ver <= self.since_ver) {
                if let Event::Revised(revised) = &change.event {
                    wanted.entry(revised.sent_ver).and_modify(|ver| *ver = Some(change.ver));
                } else if let Event::Scrubbed(scrubbed) = &change.event {
                    for (sent_ver, _) in &scrubbed.anonymized {
                        wanted.entry(*sent_ver).and_modify(|ver| *ver = None);
                    }
                }
            }
        }
        Ok(())
    }

    async fn read_log(&self, ver: u64) -> Result<Option<Change>, Blocked> {
        let store = &self.shared.context.store;
        let Some(entry) = store.change_entries(self.id, ver - 1, 1).await?.pop() else {
            return Ok(None);
        };
        let starts = store.lease(self.shard).await?.starts;
        let rows = store.read_log(self.shard, entry.at.slot, ROWS_PER_SLOT_MAX).await?;
        let row = rows.iter().find(|row| starts.owns(row.at));
        let Some(Ok(frame)) = row.map(LogFrame::from_row) else { return Ok(None) };
        let change = frame.changes.iter().find(|it| it.conversation == self.id && it.ver == ver);
        Ok(change.map(|change| change.clone().into_change()))
    }
}
