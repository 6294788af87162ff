//! Measures how long each link has been silent, with one timer for all links of a node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};

use crate::context::NodeContext;
use crate::link::Link;
use crate::redundancy;

/// Interval between checks of a silent link, so that a peer that resumes can use its whole grace
/// period. Also the minimum interval between reports that a link's activity has changed.
pub(crate) const URGENT_INTERVAL: Duration = Duration::from_millis(25);

/// Updates the health, the redundancy and the traffic counters of all links, until the node stops.
pub(crate) async fn watch(ctx: Arc<NodeContext>) {
    let mut ticks = ctx.timings.interval(ctx.timings.health_check);
    let mut urgent = tokio::time::interval(URGENT_INTERVAL);
    urgent.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let [local, remote] = ["own-region", "other-region"]
        .map(|to| metrics::counter!("hearth_mesh_sent_bytes_total", "destination" => to));
    let mut links = Vec::new();
    let mut redundancy = redundancy::Policy::default();
    loop {
        tokio::select! {
            _ = ticks.tick() => links = ctx.peers.open_links(),
            _ = urgent.tick(), if !links.is_empty() => {}
        }
        // Only the silent links remain for the urgent checks.
        links.retain(|link| {
            let stats = link.connection.stats();
            let counted = link.counted_bytes.swap(stats.udp_tx.bytes, Ordering::Relaxed);
            let sent = if link.peer.region == ctx.node.region { &local } else { &remote };
            sent.increment(stats.udp_tx.bytes - counted);
            redundancy.update(link, &stats.path, ctx.timings.health_check);
            !check(&ctx, link, stats.udp_rx.datagrams)
        });
    }
}

/// Updates a link's health from its number of received datagrams. Returns whether it is healthy.
fn check(ctx: &NodeContext, link: &Link, datagrams: u64) -> bool {
    let now = Instant::now();
    let silence = link.silence.lock().silence(datagrams, now, ctx.timings.health_check);
    // Expire one check early, so that the peers' reports have arrived by the time a node finds its
    // own link silent.
    let is_active = silence + ctx.timings.health_check < ctx.timings.link_silent;
    if link.set_recently_active(is_active) != is_active {
        ctx.peers.activity.send_replace(());
        ctx.peers.notify_change();
    }
    let healthy = silence < ctx.timings.link_silent;
    if !healthy {
        link.loss.lock().silent_at = Some(now);
    }
    if link.set_healthy(healthy) != healthy {
        if healthy {
            link.silence.lock().on_recovery(now);
        }
        tracing::info!(node = %ctx.node, peer = %link.peer, healthy, "link");
        ctx.peers.notify_change();
    }
    healthy
}
