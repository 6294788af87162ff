//! A workload in which a group's owner renames the group and pins messages.

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::sleep;
use wire::ConversationId;
use wire::client::http::ChangeSettings;

use super::operations::random_interval;
use super::population::SimUser;
use super::{Phase, Workload};

/// Returns the name that a group receives in its `n`-th rename.
#[must_use]
pub fn name(n: u32) -> String {
    format!("name {n}")
}

/// The inverse of [`name`].
#[must_use]
pub fn rename_number(name: &str) -> Option<u32> {
    name.strip_prefix("name ")?.parse().ok()
}

/// Renames groups and pins their early messages at random. Records the acknowledged renames.
pub async fn rename_and_pin(
    workload: Workload,
    owner: SimUser,
    groups: Vec<ConversationId>,
    per_s: f64,
    seed: u64,
) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let http = workload.http(&owner.tenant, &owner.user, rng.random());
    let mut rename_counts = vec![0; groups.len()];
    workload.wait_for(Phase::Load).await;
    while *workload.phase.borrow() == Phase::Load && !groups.is_empty() {
        sleep(random_interval(per_s, &mut rng)).await;
        let n = rng.random_range(0..groups.len());
        let group = groups[n];
        if rng.random_bool(0.5) {
            rename_counts[n] += 1;
            let rename =
                ChangeSettings { name: Some(name(rename_counts[n])), ..ChangeSettings::default() };
            let is_done = http.change_settings(group, &rename).await.is_ok();
            // A rename that completes after the load may be missing from the logs that the verdict
            // reads.
            if is_done && *workload.phase.borrow() == Phase::Load {
                workload.ledger.record_rename(group, rename_counts[n]);
            }
        } else {
            let (seq, pinned) = (rng.random_range(1..20), rng.random_bool(0.7));
            // The message may not exist yet. The verdict checks only the pins that are in the log.
            if let Err(error) = http.pin(group, seq, pinned).await {
                tracing::debug!(%error, "failed to pin a message");
            }
        }
    }
}
