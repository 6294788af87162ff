//! Compares this node's wall clock with those of its peers, and reports skew and jumps.

use std::sync::Arc;
use std::time::Duration;

use crate::context::NodeContext;
use crate::{dial, review};

/// Clock skew above which a warning is logged, in milliseconds.
const WARN_SKEW_MS: i64 = 10_000;
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of intervals between checks for a link whose certificate has expired.
const TICKS_PER_EXPIRY_CHECK: u64 = 10;

/// Returns how far this machine's clock is ahead of the lower median of all clocks, in milliseconds
/// (negative if it is behind). `others` holds each peer's clock minus ours.
fn skew_ms(others: impl IntoIterator<Item = i64>) -> i64 {
    let mut differences: Vec<i64> = others.into_iter().chain([0]).collect();
    differences.sort_unstable();
    -differences[(differences.len() - 1) / 2]
}

/// Periodically corrects the wall clock, logs skew and closes expired links, until the node stops.
pub(crate) async fn watch(ctx: Arc<NodeContext>) {
    let mut ticks = ctx.timings.interval(INTERVAL);
    let mut is_skewed = false;
    for tick in 1..u64::MAX {
        ticks.tick().await;
        let links = ctx.peers.links();
        let jump_ms = ctx.wall_clock.sample();
        if jump_ms != 0 {
            // The peers' clocks have not jumped, so adjust their recorded offsets.
            links.iter().for_each(|link| link.on_clock_jump(jump_ms));
            metrics::counter!("hearth_clock_jumps_total").increment(1);
            tracing::warn!(
                node = %ctx.node,
                leapt_ms = jump_ms,
                "this machine's wall clock jumped, or the machine was suspended"
            );
        }
        // Pooled edges have no vote, because one certificate can start any number of them.
        let admission = ctx.admission();
        let differences =
            links.iter().filter(|link| link.is_healthy() && !admission.is_pooled(&link.peer));
        let ahead = skew_ms(differences.filter_map(|link| link.clock_difference()));
        ctx.wall_clock.correct(ahead);
        if tick.is_multiple_of(TICKS_PER_EXPIRY_CHECK) {
            let unix_s = ctx.wall_clock.unix_ms() / 1000;
            dial::replace_expiring_links(&ctx, unix_s);
            review::close_expired_link(&ctx, unix_s);
        }
        #[expect(
            clippy::cast_precision_loss,
            reason = "realistic millisecond offsets fit in an f64"
        )]
        metrics::gauge!("hearth_clock_offset_seconds").set(ahead as f64 / 1000.0);
        if is_skewed != (ahead.abs() > WARN_SKEW_MS) {
            is_skewed = !is_skewed;
            if is_skewed {
                tracing::warn!(
                    node = %ctx.node,
                    ahead_ms = ahead,
                    "this machine's wall clock differs from those of the other nodes: \
                     synchronize it"
                );
            } else {
                tracing::info!(node = %ctx.node, "this machine's wall clock agrees with the others again");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3_600_000;

    #[test]
    fn an_outlier_clock_is_detected_and_does_not_affect_other_nodes() {
        assert_eq!(skew_ms([]), 0, "there are no peers to compare with");
        assert_eq!(skew_ms([-DAY, -DAY + 30, -DAY - 10]), DAY, "the local clock is a day ahead");
        assert_eq!(skew_ms([DAY, DAY, DAY]), -DAY, "the local clock is a day behind");
        assert_eq!(skew_ms([DAY, 5, -3]), 0, "one peer's clock is ahead");
        assert_eq!(skew_ms([-DAY, 5, -3, 2]), 0, "one peer reports a clock that is behind");
        assert_eq!(skew_ms([-DAY]), DAY, "the earlier of two clocks wins");
        assert_eq!(skew_ms([DAY]), 0);
    }
}
