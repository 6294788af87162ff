//! Reads the updates of a [copy](shard_client::table_copy) of a table.

use std::time::Duration;

use boxed_async::boxed_async;
use serde::de::DeserializeOwned;
use shard_client::table_copy::PartUpdate;
use tokio::time::timeout;
use wire::change::{Recorded, Stored, StreamPosition};
use wire::command::{Answer, Query, Refusal};
use wire::{Part, UserId};

use super::{Table, decode, decode_error};

/// The owner has the entries in memory but not the changes, so a shorter part is read whole.
const LONG_PART_ENTRIES: usize = 256;
/// A copy that is further behind is replaced.
const DELTA_CHANGES_MAX: u64 = 1_024;
/// If the store does not return the changes in this time, the part is read whole.
const CHANGES_TIMEOUT: Duration = Duration::from_secs(1);

impl Table {
    /// Reads the update for a copy of a part that is at the position `known`. It has the entries
    /// whose keys are `prefix` followed by a user id.
    pub(crate) async fn part_update<T: DeserializeOwned>(
        &self,
        part: Part,
        prefix: &str,
        known: Option<StreamPosition>,
    ) -> Result<PartUpdate<UserId, T>, Refusal> {
        let decode_all = |writes: Vec<Stored>| {
            let mut entries = Vec::new();
            for stored in &writes {
                let Some(user) = stored.key.strip_prefix(prefix) else { continue };
                let value = stored.value.is_some().then(|| decode(stored)).transpose()?;
                entries.push((UserId::new(user).map_err(|_| decode_error())?, value));
            }
            Ok::<_, Refusal>(entries)
        };
        if let Some(known) = known
            && let Ok(Ok(Some((writes, last)))) =
                timeout(CHANGES_TIMEOUT, self.writes_after(part, known)).await
        {
            let entries = decode_all(writes)?;
            return Ok(PartUpdate {
                entries,
                is_delta: true,
                is_split: false,
                position: Some(last),
            });
        }
        let (mut all, mut is_split) = self.read_part(part, prefix, None, LONG_PART_ENTRIES).await?;
        let mut position = None;
        if all.len() >= LONG_PART_ENTRIES {
            // The position is read first, so the next update repeats any write in between.
            position = timeout(CHANGES_TIMEOUT, self.head(part)).await.ok().flatten();
            (all, is_split) = self.read_part(part, prefix, None, usize::MAX).await?;
        }
        Ok(PartUpdate { entries: decode_all(all)?, is_delta: false, is_split, position })
    }

    async fn head(&self, part: Part) -> Option<StreamPosition> {
        let (_, head_ver) = self.changes(part, 1, 1).await.ok()?;
        self.changes(part, head_ver, 1).await.ok()?.0.first().map(position_of)
    }

    /// Returns the writes and the last position, or `None` after a split, a scrub or a restore.
    #[boxed_async]
    async fn writes_after(
        &self,
        part: Part,
        mut known: StreamPosition,
    ) -> Result<Option<(Vec<Stored>, StreamPosition)>, Refusal> {
        let (mut writes, ver_max) = (Vec::new(), known.ver.saturating_add(DELTA_CHANGES_MAX));
        loop {
            let (changes, head_ver) = self.changes(part, known.ver, u16::MAX).await?;
            if changes.first().map(position_of) != Some(known) || head_ver > ver_max {
                return Ok(None);
            }
            for change in &changes[1..] {
                let Some(stored) = change.event.stored() else { return Ok(None) };
                writes.push(stored.clone());
                known = position_of(change);
            }
            if known.ver == head_ver || changes.len() == 1 {
                return Ok((known.ver == head_ver).then_some((writes, known)));
            }
        }
    }

    /// Returns a page of changes that starts with `first_ver`, and the head's `ver`.
    #[boxed_async]
    async fn changes(
        &self,
        part: Part,
        first_ver: u64,
        limit: u16,
    ) -> Result<(Vec<Recorded>, u64), Refusal> {
        let query = Query::Changes { after_ver: first_ver.saturating_sub(1), limit };
        let answer = self.owners.query(self.id()?.with_part(part), None, query).await?;
        let Answer::Changes { changes, head_ver } = answer else { return Err(decode_error()) };
        Ok((changes.into_iter().map(|it| it.change).collect(), head_ver))
    }
}

fn position_of(change: &Recorded) -> StreamPosition {
    StreamPosition { epoch: change.epoch, ver: change.ver }
}
