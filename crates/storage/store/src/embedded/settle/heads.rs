//! Recreates the lost head of a conversation from its changes and messages. Without a head, a
//! conversation can be neither read nor erased.
//!
//! The new rows have the stamps of their sources, so the owner still recognises those that stem from
//! frames which were lost with a region.

use std::collections::BTreeMap;

use conversation::log::LogFrame;
use conversation::projection::{ChangeContent, HeadRow, Kind, LastMessageRow, StampedRow, project};
use conversation::scrub::RowQuery;
use wire::{ConversationId, Position, ZoneId};

use super::{LossyZone, PAGE_ROWS};
use crate::cell::{self, Table, after_prefix};
use crate::contract::StoreError;
use crate::embedded::engine::Engine;
use crate::quorum::ReplicaError;

/// The number and stamp of a conversation's last readable change and message, or zeros.
#[derive(Clone, Copy, Default)]
pub(in crate::embedded) struct LastRows {
    change: (u64, Position),
    message: (u64, Position),
}

/// Finds all conversations that have a change or a message. Blocks.
pub(in crate::embedded) fn scan(
    engine: &Engine,
    zone: ZoneId,
) -> Result<BTreeMap<ConversationId, LastRows>, ReplicaError> {
    let mut found = BTreeMap::<ConversationId, LastRows>::new();
    for kind in [Kind::Change, Kind::Message] {
        let prefix = [&zone.0.to_be_bytes()[..], &[kind.code()]].concat();
        for row in engine.raw_rows(Table::Projection, &prefix, &after_prefix(&prefix)) {
            let (key, value) = row?;
            // A removed row has an empty value.
            if let Ok((stamp, [_, ..])) = cell::peek(&key, &value)
                && let Some((id, number)) = key[prefix.len()..].split_last_chunk::<8>()
                && let Ok(id) = ConversationId::from_bytes(id)
            {
                let rows = found.entry(id).or_default();
                let last = if kind == Kind::Change { &mut rows.change } else { &mut rows.message };
                *last = (u64::from_be_bytes(*number), stamp);
            }
        }
    }
    Ok(found)
}

impl LossyZone<'_> {
    /// Also replaces a head or last message of which only an older version is left.
    pub(super) async fn mend_head(
        &self,
        id: ConversationId,
        last: LastRows,
    ) -> Result<(), StoreError> {
        let (seq, sent_at) = last.message;
        let message = self.store.messages(id, seq, seq).await?.pop();
        let ts_ms = message.as_ref().map_or(0, |it| it.ts_ms);
        let (head_ver, at) = match &message {
            Some(message) if message.ver > last.change.0 => (message.ver, sent_at),
            Some(_) | None => last.change,
        };
        let outline = self.store.outline(id).await?;
        if outline.head.is_none() || outline.facts.is_none() {
            self.mend_members(id, head_ver).await?;
        }
        if outline.head.is_none_or(|head| head.head_ver < head_ver && head.at < at) {
            let head = HeadRow { conversation: id, head_ver, epoch: at.epoch, ts_ms, at };
            self.write(id.shard, &[StampedRow::new(&head, at)]).await?;
        }

        let rows = self.store.conversation(id).await?.unwrap_or_default();
        // Without a message, all of them may have expired.
        let (seq, at) = if seq == 0 { (rows.first_seq() - 1, at) } else { (seq, sent_at) };
        let epoch = message.map_or(at.epoch, |it| it.epoch);
        let is_behind =
            rows.last_message.map_or(seq > 0, |it| it.seq < seq && it.at.epoch <= epoch);
        if is_behind && rows.closed.is_none() {
            let row = LastMessageRow { conversation: id, seq, ts_ms, at };
            self.write(id.shard, &[StampedRow::new(&row, at)]).await?;
        }
        Ok(())
    }

    /// Recreates the missing facts and members, which are stored next to the heads.
    async fn mend_members(&self, id: ConversationId, head_ver: u64) -> Result<(), StoreError> {
        let (mut rows, mut ver) = (BTreeMap::new(), 0);
        while ver < head_ver {
            let page = self.store.change_entries(id, ver, PAGE_ROWS).await?;
            ver += page.len().max(1) as u64;
            for entry in page {
                let ChangeContent::Change(change) = entry.content else { continue };
                let (Position { epoch, slot }, changes) = (entry.at, vec![*change]);
                let frame = LogFrame { epoch, slot, ts_ms: 0, changes, receipts: Vec::new() };
                for row in project(&frame) {
                    // An erasure has removed these rows on purpose.
                    if row.id.kind == Kind::Closed {
                        return Ok(());
                    }
                    if [Kind::Facts, Kind::Member, Kind::Role].contains(&row.id.kind) {
                        rows.insert(row.id.clone(), row);
                    }
                }
            }
        }
        for (key, row) in rows {
            if self.store.raw_rows(&RowQuery::One(key)).await?.is_empty() {
                self.write(id.shard, &[row]).await?;
            }
        }
        Ok(())
    }
}
