//! Carries the [later changes](compliance::later) into a restored store, before any node runs.
//!
//! The sequencer decides each one again, and the result is appended to the conversation's log and
//! projected. These frames have the floor of the new era as their epoch, which no term has, so a
//! later restore does not take them for changes of their own. Carrying a change twice has the same
//! result, so a repeated restore adopts the frames of an interrupted one and starts again.

pub(crate) mod changes;
mod chats;
mod tables;
pub(crate) mod tally;
mod writer;

use compliance::later;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use wire::command::Actor;
use wire::{ConversationId, ConversationKind, Era, TenantId};

use self::changes::{LaterChanges, Pending, Skips};
use self::tally::{Effect, Tally};
use self::writer::Writer;
use crate::manifest::Backup;
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess};

/// Carries the changes of a later log, and adds them to its tallies.
pub(crate) async fn apply(
    zone: &ZoneAccess,
    backup: &Backup,
    era: Era,
    log: &mut LaterChanges,
) -> anyhow::Result<()> {
    let mut conversations = std::mem::take(&mut log.conversations);
    conversations.values_mut().for_each(|it| it.drop_unknown_tenants(&zone.world, &log.erasures));
    if conversations.is_empty() {
        return Ok(());
    }
    let writer = Box::pin(Writer::open(zone, backup, era)).await?;
    let (writer, skips, tallies) = (&writer, &log.skips, &mut log.tallies);
    let steps = stream::iter(conversations).map(|(id, it)| Box::pin(carry(writer, skips, id, it)));
    let mut steps = steps.buffer_unordered(CONCURRENT_SHARDS_MAX);
    while let Some(carried) = steps.try_next().await? {
        if let Some((tenant, tally)) = carried {
            tallies.entry(tenant).or_default().add(&tally);
        }
    }
    writer.finish().await
}

/// Returns `None` if the conversation is new content itself, or was erased.
async fn carry(
    writer: &Writer<'_>,
    skips: &Skips,
    id: ConversationId,
    Pending { creator, changes, writes }: Pending,
) -> anyhow::Result<Option<(TenantId, Tally)>> {
    let mut state = Box::pin(writer.load(id)).await?;
    let owner = if let Some(facts) = state.facts() {
        Some((facts.tenant.clone(), facts.by.clone()))
    } else if id.kind == ConversationKind::Registry {
        writes.values().next().map(|write| (write.stored.tenant.clone(), later::stand_in()))
    } else {
        // A provider's user returns with the same ID, and so needs their blocks and settings.
        creator.filter(|(_, user)| !user.is_account())
    };
    let Some((tenant, user)) = owner.filter(|_| !state.is_closed()) else { return Ok(None) };
    let (actor, mut tally) = (Actor { tenant, user, device: None }, Tally::default());
    Box::pin(tables::carry(writer, &mut state, &actor, writes, &mut tally)).await?;
    let (skipped, changes): (Vec<_>, Vec<_>) =
        changes.into_values().partition(|change| skips.covers(&actor.tenant, change));
    skipped.iter().for_each(|change| tally.count(later::kinds(change), Effect::Skipped));
    for change in chats::without_replaced_texts(changes) {
        let kinds = later::kinds(&change);
        tally.count(kinds, Box::pin(chats::carry(writer, &mut state, &actor, change)).await?);
    }
    Ok(Some((actor.tenant, tally)))
}
