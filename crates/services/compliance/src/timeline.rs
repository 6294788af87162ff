//! Keeps each zone's [`Timeline`] current, and hands it to this node's clock.
//!
//! The jumps are in the zone's table, so that a backup has them with the periods that they correct. The
//! last reading is a mark, so that an idle zone commits nothing.

use std::time::Duration;

use service::ServiceContext;
use store::Mark;
use topology::world::Zone;
use wire::command::Refusal;
use wire::timeline::{Stretch, Timeline};
use wire::{Epoch, Position, Slot};

use crate::backup_owner::status_shard;
use crate::zone_scan::unreadable;

const KEY: &str = "timeline";
/// The epoch of this mark is the stretch, and its slot is in Unix seconds.
const LAST_READING: &str = "last-reading";
/// Must be well below the size of a jump.
const INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Follows the clock in the zones of this node's region, until the node stops.
pub fn follow(context: &ServiceContext) {
    for zone in context.world.zones_of(context.node.region) {
        let (own, zone) = (context.clone(), zone.clone());
        context.tasks.spawn_until_stop("timeline", async move {
            loop {
                if let Err(error) = Box::pin(record(&own, &zone)).await {
                    tracing::debug!(%error, zone = zone.name, "failed to record the time");
                }
                let is_read = own.wall_clock().has_timeline(zone.id);
                tokio::time::sleep(if is_read { INTERVAL } else { RETRY_INTERVAL }).await;
            }
        });
    }
}

async fn record(context: &ServiceContext, zone: &Zone) -> Result<(), Refusal> {
    let (clock, shard) = (context.wall_clock(), status_shard(zone));
    let mark = Mark::Consumer(LAST_READING.into());
    let last = context.store.mark(shard, &mark).await.map_err(unreadable)?;
    let last = last.map(|it| (Stretch(it.epoch.0), it.slot.0 * 1_000));
    let mut at = Position::default();
    let observe = |stored: Option<Timeline>| {
        let (mut timeline, now_ms) = (stored.unwrap_or_default(), clock.unix_ms());
        timeline.observe(last, now_ms);
        let stretch = timeline.stretch().max(last.unwrap_or_default().0);
        at = Position { epoch: Epoch(stretch.0), slot: Slot(now_ms / 1_000) };
        // Periods are corrected even if the write fails, as it does on a full disk.
        clock.set_timeline(zone.id, timeline.clone(), now_ms);
        Ok(Some(timeline))
    };
    context.zone_table(zone.id).update(KEY, observe).await?;
    context.store.write_mark(shard, &mark, at).await.map_err(unreadable)
}
