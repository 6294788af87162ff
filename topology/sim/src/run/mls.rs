//! Starts the [MLS races](crate::workload::mls) of a run and waits for their end.

use std::sync::Arc;
use std::time::Duration;

use super::Run;
use crate::observe::millis;
use crate::workload::mls::Race;

const INVARIANT: &str = "mls";
/// Time allowed for all races to check their conversations after the load.
const FINISH_TIMEOUT: Duration = Duration::from_secs(150);

impl Run<'_> {
    /// Returns a token that each race holds until it ends.
    pub(super) fn start_commit_races(&mut self) -> Arc<()> {
        let (world, running) = (Arc::clone(&self.scenario.world), Arc::new(()));
        for tenant in world.tenants.iter().filter(|_| self.scenario.load.commit_races) {
            let regions = world.zone(tenant.zone).map_or(&[][..], |zone| &zone.regions);
            for (n, home) in regions.iter().copied().enumerate() {
                let workload = |n: usize| self.workloads.get(&regions[n % regions.len()]).cloned();
                let (Some(near), Some(far)) = (workload(n), workload(n + 1)) else { continue };
                let (workloads, durability) = ([near.clone(), far], tenant.durability);
                let race = Race { workloads, tenant: tenant.id.clone(), durability, home };
                let running = Arc::clone(&running);
                self.spawn(home, async move {
                    if let Err(error) = race.run().await {
                        let detail = format!("{} in region {}: {error:#}", race.tenant, home.0);
                        near.ledger.record_violation(INVARIANT, near.now_ms(), detail);
                    }
                    drop(running);
                });
            }
        }
        running
    }

    pub(super) fn finish_commit_races(&mut self, running: &Arc<()>) -> anyhow::Result<()> {
        let is_finished = |_: &mut Self| Arc::strong_count(running) == 1;
        if !is_finished(self) && !self.poll_until(FINISH_TIMEOUT, is_finished)? {
            let detail = "an MLS race did not finish".to_owned();
            self.ledger.record_violation(INVARIANT, millis(self.cluster.now()), detail);
        }
        Ok(())
    }
}
