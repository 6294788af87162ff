//! Dates the messages that were written while the clock was ahead. They are at least as old as the
//! next message with a plausible date, or else as the sweep that first found them.

use serde::{Deserialize, Serialize};
use wire::command::Refusal;
use wire::{ConversationId, TenantId};

use crate::Shared;
use crate::clock::Clock;
use crate::zone_scan::unreadable;

const TABLE: &str = "retention-dates";
const PAGE: u64 = 256;

/// The messages before `end_seq` existed at `sent_ms`.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Bound {
    pub(super) end_seq: u64,
    pub(super) sent_ms: u64,
}

impl Bound {
    /// Returns the bound for message `seq`, which has a future date. It is stored until that date.
    pub(super) async fn find(
        shared: &Shared,
        tenant: &TenantId,
        clock: &Clock,
        id: ConversationId,
        seq: u64,
    ) -> Result<Self, Refusal> {
        let (table, key) = (shared.context.table(tenant, TABLE), id.to_string());
        if let Some(known) = table.get::<Self>(&key).await?.filter(|known| seq < known.end_seq) {
            return Ok(known);
        }
        let (mut end_seq, mut latest_ms) = (seq + 1, 0);
        let mut from = seq;
        let sent_ms = loop {
            let page = shared.context.store.messages(id, from, from + PAGE - 1).await;
            let page = page.map_err(unreadable)?;
            for change in page.iter().take_while(|change| clock.is_future(change.ts_ms)) {
                end_seq = change.event.message().map_or(end_seq, |message| message.seq + 1);
                latest_ms = latest_ms.max(change.ts_ms);
            }
            match page.iter().find(|change| !clock.is_future(change.ts_ms)) {
                Some(next) => break next.ts_ms,
                None if page.is_empty() => break tasks::clock::unix_ms(),
                None => from = end_seq.max(from + 1),
            }
        };
        let bound = Self { end_seq, sent_ms };
        table.expiring(Some(latest_ms)).put(&key, &bound).await.map(|()| bound)
    }
}
