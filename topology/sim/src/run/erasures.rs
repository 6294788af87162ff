//! Starts the [erasures](crate::workload::erasures) of a run and waits for their end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use rand::Rng as _;
use wire::UserId;

use super::{Run, SETTLE_TIMEOUT};
use crate::observe::millis;
use crate::workload::SimConversation;
use crate::workload::erasures::Erasure;

const INVARIANT: &str = "erased";
/// Time allowed for all erasures to finish after the load.
const FINISH_TIMEOUT: Duration = Duration::from_secs(150);

/// The progress of a run's erasures.
pub(super) struct Erasures {
    pub(super) conversations: Vec<SimConversation>,
    unprepared: u16,
    unfinished: u16,
}

impl Run<'_> {
    pub(super) fn start_erasures(&mut self) -> anyhow::Result<Arc<Mutex<Erasures>>> {
        let count = self.scenario.load.erasures;
        let state = Erasures { conversations: Vec::new(), unprepared: count, unfinished: count };
        let state = Arc::new(Mutex::new(state));
        for n in 0..usize::from(count) {
            let erasure = self.erasure(n)?;
            let delay_s = self.scenario.load.erase_at_s + self.rng.random_range(0.0..1.0);
            let region = erasure.workload.region;
            self.spawn(region, drive(erasure, Duration::from_secs_f64(delay_s), state.clone()));
        }
        if count > 0 {
            let is_prepared = |_: &mut Self| state.lock().unprepared == 0;
            self.wait_until("the users to erase have conversations", SETTLE_TIMEOUT, is_prepared)?;
        }
        Ok(state)
    }

    pub(super) fn finish_erasures(&mut self, state: &Mutex<Erasures>) -> anyhow::Result<()> {
        let is_finished = |_: &mut Self| state.lock().unfinished == 0;
        if !is_finished(self) && !self.poll_until(FINISH_TIMEOUT, is_finished)? {
            let detail = format!("{} erasures did not finish", state.lock().unfinished);
            self.ledger.record_violation(INVARIANT, millis(self.cluster.now()), detail);
        }
        Ok(())
    }

    fn erasure(&mut self, n: usize) -> anyhow::Result<Erasure> {
        let (world, seed) = (&self.scenario.world, self.options.seed);
        let tenant = world.tenants[n % world.tenants.len()].id.clone();
        let zone = world.zone_of(&tenant).context("the tenant has no zone")?.clone();
        let region = zone.regions[usize::from(self.rng.random::<u8>()) % zone.regions.len()];
        Ok(Erasure {
            workload: self.workloads.get(&region).context("the region has no clients")?.clone(),
            store: Arc::clone(&self.cluster.store),
            tenant,
            zone,
            // The seed varies the homes of the user's stream and of the erasure's record.
            user: UserId::new(format!("leaver-{seed}-{n:02}"))?,
            admin: UserId::new(format!("admin-{n:02}"))?,
        })
    }
}

async fn drive(erasure: Erasure, delay: Duration, state: Arc<Mutex<Erasures>>) {
    let Erasure { workload, tenant, user, admin, .. } = &erasure;
    let prepared = erasure.prepare().await;
    state.lock().conversations.extend(prepared.iter().flatten().map(|id| SimConversation {
        id: *id,
        tenant: tenant.clone(),
        members: vec![admin.clone(), user.clone()],
        owner: admin.clone(),
        is_group: id.kind.has_roles(),
    }));
    state.lock().unprepared -= 1;
    if let Err(error) = Box::pin(async { erasure.run(&prepared?, delay).await }).await {
        workload.ledger.record_violation(
            INVARIANT,
            workload.now_ms(),
            format!("{user}: {error:#}"),
        );
    }
    state.lock().unfinished -= 1;
}
