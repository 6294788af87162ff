//! Drives the clients of a run, which create the conversations, generate the load and finally read
//! all histories.

use std::sync::Arc;

use anyhow::bail;
use futures_util::FutureExt as _;
use rand::Rng as _;
use wire::RegionId;

use super::{PRESENCE_TIMEOUT, READ_TIMEOUT, Run, SETTLE_TIMEOUT};
use crate::observe::millis;
use crate::workload::agreements;
use crate::workload::amendments::amend;
use crate::workload::operations::{Invitations, MemberChanges, ReadProgress};
use crate::workload::population::Population;
use crate::workload::setup::Created;
use crate::workload::watcher::Watcher;
use crate::workload::writer::{SendRate, Writer};
use crate::workload::{SimConversation, operations, probes, setup};

impl Run<'_> {
    pub(super) fn create_conversations(
        &mut self,
        population: &Arc<Population>,
    ) -> anyhow::Result<Vec<SimConversation>> {
        let created = Created::default();
        let expected = population.plans.len();
        for (region, workload) in self.workloads.clone() {
            for (creator, plan) in setup::planned_in(population, region) {
                let seed = self.rng.random();
                let task = setup::create(
                    workload.clone(),
                    Arc::clone(population),
                    creator,
                    plan,
                    seed,
                    created.clone(),
                );
                self.spawn(region, task);
            }
        }
        let counter = created.clone();
        self.wait_until("the conversations are created", SETTLE_TIMEOUT, move |_| {
            counter.count() >= expected
        })?;
        match created.snapshot() {
            (conversations, errors) if errors.is_empty() && !conversations.is_empty() => {
                Ok(conversations)
            }
            (_, errors) => bail!("the conversations could not be created: {}", errors.join("; ")),
        }
    }

    pub(super) fn start_clients(
        &mut self,
        population: &Population,
        conversations: &[SimConversation],
        invitations: &Invitations,
    ) {
        let load = &self.scenario.load;
        let readers = population.writers.len() as f64;
        for sim_user in &population.writers {
            let (Some(workload), seed) =
                (self.workloads.get(&sim_user.region).cloned(), self.rng.random())
            else {
                continue;
            };
            let rate = SendRate::per_writer(load, population.writers.len(), sim_user.region);
            let writer = Writer::new(workload.clone(), sim_user.clone(), conversations, rate, seed);
            self.spawn(sim_user.region, writer.run());
            if load.reads_per_s > 0.0 {
                let reads = operations::read(
                    workload.clone(),
                    sim_user.clone(),
                    conversations.to_vec(),
                    load.reads_per_s / readers,
                    seed,
                );
                self.spawn(sim_user.region, reads);
            }
            if load.amendments_per_s > 0.0 {
                let per_s = load.amendments_per_s / readers;
                let seed = seed.rotate_left(2);
                self.spawn(
                    sim_user.region,
                    amend(workload.clone(), sim_user.clone(), conversations.to_vec(), per_s, seed),
                );
            }
            let guest = population.guests.iter().find(|guest| guest.tenant == sim_user.tenant);
            let groups: Vec<_> = conversations
                .iter()
                .filter(|conversation| conversation.is_group && conversation.owner == sim_user.user)
                .collect();
            if let (Some(guest), true) = (guest, load.edits_per_s > 0.0 && !groups.is_empty()) {
                let per_s = load.edits_per_s * groups.len() as f64 / f64::from(load.groups.max(1));
                let groups: Vec<_> = groups.iter().map(|conversation| conversation.id).collect();
                let settings_task = agreements::rename_and_pin(
                    workload.clone(),
                    sim_user.clone(),
                    groups.clone(),
                    per_s,
                    seed.rotate_left(1),
                );
                self.spawn(sim_user.region, settings_task);
                let edits = MemberChanges { per_s, seed, invitations: invitations.clone() };
                self.spawn(
                    sim_user.region,
                    operations::change_members(
                        workload,
                        sim_user.clone(),
                        guest.user.clone(),
                        groups,
                        edits,
                    ),
                );
            }
        }
        for sim_user in population.watchers.iter().chain(&population.guests) {
            let (Some(workload), seed) =
                (self.workloads.get(&sim_user.region).cloned(), self.rng.random())
            else {
                continue;
            };
            let is_guest = population.guests.iter().any(|guest| guest.user == sim_user.user);
            let watcher = if is_guest {
                Watcher::guest(workload, sim_user.clone(), seed)
            } else {
                let writers = population.writers.iter();
                let users = writers.filter(|writer| writer.tenant == sim_user.tenant);
                let users = users.map(|writer| writer.user.to_string()).collect();
                Watcher::new(workload, sim_user.clone(), conversations, users, seed)
            };
            self.spawn(sim_user.region, watcher.run());
        }
    }

    /// Starts one prober in each region, for the groups that its edges may serve.
    pub(super) fn start_probes(&mut self, conversations: &[SimConversation]) {
        let per_s = self.scenario.load.probes_per_s / self.workloads.len() as f64;
        if per_s <= 0.0 {
            return;
        }
        for (region, workload) in self.workloads.clone() {
            let is_served = |group: &&SimConversation| {
                group.is_group && !workload.edges(&group.tenant).is_empty()
            };
            let groups = conversations.iter().filter(is_served).cloned().collect();
            let seed = self.options.seed.rotate_left(8) ^ u64::from(region.0);
            self.spawn(region, probes::probe(workload, groups, per_s, seed));
        }
    }

    /// Waits until every watcher has the correct presence of every user, or records a violation.
    pub(super) fn check_presence(&mut self) -> anyhow::Result<()> {
        if !self.poll_until(PRESENCE_TIMEOUT, |run| run.ledger.presence_mismatches().is_empty())? {
            let detail = self.ledger.presence_mismatches().join("; ");
            self.ledger.record_violation("presence", millis(self.cluster.now()), detail);
        }
        Ok(())
    }

    /// Reads the full history of every conversation from each region.
    pub(super) fn read_all(
        &mut self,
        population: &Population,
        conversations: &[SimConversation],
    ) -> anyhow::Result<()> {
        let progress = ReadProgress::default();
        let mut expected = 0;
        for watcher in &population.watchers {
            let Some(workload) = self.workloads.get(&watcher.region).cloned() else { continue };
            for conversation in conversations
                .iter()
                .filter(|conversation| conversation.members.contains(&watcher.user))
            {
                let seed = self.rng.random();
                expected += 1;
                let task = operations::read_all(
                    workload.clone(),
                    watcher.clone(),
                    conversation.clone(),
                    seed,
                    progress.clone(),
                );
                self.spawn(watcher.region, task);
            }
        }
        let counter = progress.clone();
        let is_read = self.poll_until(READ_TIMEOUT, move |_| counter.snapshot().0 >= expected)?;
        let (_, errors) = progress.snapshot();
        if !is_read || !errors.is_empty() {
            let detail = format!("histories could not be read: {}", errors.join("; "));
            self.ledger.record_violation("unreadable", millis(self.cluster.now()), detail);
        }
        Ok(())
    }

    pub(super) fn spawn(
        &mut self,
        region: RegionId,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        if let Some(handle) = self.cluster.clients(region).and_then(|machine| machine.handle()) {
            handle.spawn(task.boxed());
        }
    }
}
