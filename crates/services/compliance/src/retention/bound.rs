//! Dates the messages that were written while the clock was ahead. They are at least as old as the
//! next message with a plausible date, or else as the sweep that first found them. Such a date may
//! have passed when its message is due, so the sweeps after a correction record what exists.

use conversation::dates::CLOCK_SKEW_MS;
use serde::{Deserialize, Serialize};
use wire::change::Recorded;
use wire::command::Refusal;
use wire::{ConversationId, TenantId};

use crate::Shared;
use crate::clock::{Clock, Correction};
use crate::zone_scan::unreadable;

const TABLE: &str = "retention-dates";
const PAGE: u64 = 256;
/// The time after a correction in which sweeps record bounds.
const RECORDING_MS: u64 = 86_400_000;

/// The messages before `end_seq` existed at `sent_ms`.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Bound {
    pub(super) end_seq: u64,
    pub(super) sent_ms: u64,
}

impl Bound {
    /// Stores a bound for all messages of a conversation, once after a recent correction of the clock.
    pub(super) async fn record(
        shared: &Shared,
        tenant: &TenantId,
        clock: &Clock,
        id: ConversationId,
        keep_s: u64,
    ) -> Result<(), Refusal> {
        let is_recent =
            |it: &Correction| (it.at_ms..it.at_ms + RECORDING_MS).contains(&clock.now_ms());
        let Some(correction) = clock.corrections().filter(is_recent).last() else { return Ok(()) };
        let last = shared.context.store.last_activity(id).await.map_err(unreadable)?.last_message;
        let Some(last) = last.filter(|it| it.ts_ms + CLOCK_SKEW_MS >= correction.at_ms) else {
            return Ok(());
        };
        let (table, key) = (shared.context.table(tenant, TABLE), key_of(id, &correction));
        if table.get::<Self>(&key).await?.is_some() {
            return Ok(());
        }
        let bound = Self { end_seq: last.seq + 1, sent_ms: tasks::clock::unix_ms() };
        let expires_ms = correction.dates.end.saturating_add(keep_s.saturating_mul(1_000));
        table.expiring(Some(expires_ms)).put(&key, &bound).await
    }

    /// Returns the recorded bound for a message whose date a wrong clock has shown.
    pub(super) async fn recorded(
        shared: &Shared,
        tenant: &TenantId,
        clock: &Clock,
        sent: &Recorded,
    ) -> Result<Option<Self>, Refusal> {
        let correction = clock.corrections().filter(|it| it.dates.contains(&sent.ts_ms)).last();
        let Some(correction) = correction else { return Ok(None) };
        shared.context.table(tenant, TABLE).get(&key_of(sent.conversation, &correction)).await
    }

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

fn key_of(id: ConversationId, correction: &Correction) -> String {
    format!("{id}/{}", correction.at_ms / 1_000)
}
