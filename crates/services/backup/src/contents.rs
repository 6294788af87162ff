//! Reads a restored zone back, for a drill.

use anyhow::ensure;
use futures_util::TryStreamExt as _;

use crate::zone::ZoneAccess;

const MESSAGES_PER_READ: u64 = 4_096;

/// The amount of data in a zone.
#[derive(Debug, Default)]
pub struct Contents {
    pub conversations: u64,
    pub messages: u64,
    /// The objects of the media and compliance services, counting each region's copy.
    pub objects: u64,
}

impl Contents {
    /// Reads every message, which needs the zone's keys and its cold history.
    ///
    /// # Errors
    /// Fails if one is unreadable, or if a history has a gap.
    pub async fn read(zone: &ZoneAccess) -> anyhow::Result<Self> {
        let store = zone.with_cold_history(zone.unlocked().await?);
        let mut contents = Self::default();
        let mut ids = compliance::stored_conversations(&store, &zone.world, zone.zone.id, 0);
        while let Some(id) = ids.try_next().await? {
            if !id.kind.is_chat() {
                continue;
            }
            let rows = store.conversation(id).await?.unwrap_or_default();
            if rows.closed.is_some() {
                continue;
            }
            let head_seq = rows.last_message.map_or(0, |last| last.seq);
            contents.conversations += 1;
            let mut next_seq = store.first_seq(id).await?;
            while next_seq <= head_seq {
                let last_seq = head_seq.min(next_seq + MESSAGES_PER_READ - 1);
                let count = store.messages(id, next_seq, last_seq).await?.len() as u64;
                ensure!(next_seq + count > last_seq, "{id} lacks messages from {next_seq} on");
                contents.messages += count;
                next_seq += count;
            }
        }
        for place in &zone.places {
            for prefix in &place.prefixes {
                contents.objects += place.storage.list(prefix).await?.len() as u64;
            }
        }
        Ok(contents)
    }
}
