//! Starts the [fork scripts](crate::workload::forks) of a run and waits for their end.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use wire::{Durability, RegionId};

use super::{Run, SETTLE_TIMEOUT};
use crate::observe::millis;
use crate::workload::external_ids;
use crate::workload::forks::{Regions, Script, Site};

const INVARIANT: &str = "forked";

impl Run<'_> {
    /// Returns a token that each script holds until it ends.
    pub(super) fn start_fork_scripts(&mut self) -> anyhow::Result<Arc<()>> {
        let (world, running) = (Arc::clone(&self.scenario.world), Arc::new(()));
        let load = &self.scenario.load;
        if !load.fork_scripts && !load.app_scripts {
            return Ok(running);
        }
        let [successor, home, third] = &world.regions[..] else {
            bail!("fork scripts require three regions");
        };
        let tenant = world.tenants.iter().find(|it| it.durability == Durability::Region);
        let tenant = tenant.context("fork scripts require a single-region tenant")?;
        let mut scripts = Vec::new();
        if load.fork_scripts {
            scripts.extend(Script::OF_USERS.map(|script| (script, tenant.id.clone())));
        }
        if load.app_scripts {
            let tenant = self.site(home.id)?.workload.backend()?.tenant.clone();
            scripts.extend(Script::OF_APP.map(|script| (script, tenant.clone())));
        }
        for (script, tenant) in scripts {
            let regions = Regions {
                home: self.site(home.id)?,
                successor: self.site(successor.id)?,
                third: self.site(third.id)?,
            };
            let workload = regions.home.workload.clone();
            let running = Arc::clone(&running);
            self.spawn(home.id, async move {
                if let Err(error) = Box::pin(script.run(regions, tenant)).await {
                    let detail = format!("{script:?}: {error:#}");
                    workload.ledger.record_violation(INVARIANT, workload.now_ms(), detail);
                }
                drop(running);
            });
        }
        Ok(running)
    }

    /// Starts a script that holds `running` like those of a fork.
    pub(super) fn start_external_ids(&mut self, running: &Arc<()>) -> anyhow::Result<()> {
        if !self.scenario.load.external_ids {
            return Ok(());
        }
        let mut workloads = self.workloads.values().cloned();
        let (near, far) =
            workloads.next().zip(workloads.next()).context("external IDs require two regions")?;
        let running = Arc::clone(running);
        self.spawn(near.region, async move {
            if let Err(error) = Box::pin(external_ids::run(&near, &far)).await {
                near.ledger.record_violation("external-id", near.now_ms(), format!("{error:#}"));
            }
            drop(running);
        });
        Ok(())
    }

    pub(super) fn finish_fork_scripts(&mut self, running: &Arc<()>) -> anyhow::Result<()> {
        let is_finished = |_: &mut Self| Arc::strong_count(running) == 1;
        if !is_finished(self) && !self.poll_until(SETTLE_TIMEOUT, is_finished)? {
            let detail = "a fork script did not finish".to_owned();
            self.ledger.record_violation(INVARIANT, millis(self.cluster.now()), detail);
        }
        Ok(())
    }

    fn site(&self, region: RegionId) -> anyhow::Result<Site> {
        let workload = self.workloads.get(&region).context("the region has no clients")?.clone();
        Ok(Site { workload, store: self.cluster.store_of(region)?.local() })
    }
}
