//! Checks for an [abandoned](crate::backfill::abandoned) position before a job sends anything.

use wire::client::request::SyncAfter;
use wire::command::Refusal;
use wire::{ConversationId, Epoch};

use super::Runner;
use crate::backfill::job::Step;

/// The result of a check, with the generation of its job.
pub(super) type Checked = (ConversationId, u64, Result<SyncAfter, Refusal>);

impl Runner {
    /// Records whether a position of a `sync` needs a check.
    pub(super) fn plan_check(&mut self, id: ConversationId, after: SyncAfter, epoch: Option<u64>) {
        match self.backfills.origin(&self.session, id, epoch.map(Epoch)) {
            Some(origin) => self.unchecked.insert(id, (after, origin)),
            None => self.unchecked.remove(&id),
        };
    }

    /// Starts the check of a ready job, and returns whether the job must wait for it.
    pub(super) fn start_check(&mut self, id: ConversationId) -> bool {
        let (Some(job), Some(&(after, origin))) = (self.jobs.get(&id), self.unchecked.get(&id))
        else {
            return false;
        };
        if matches!(job.step, Step::Probe { .. } | Step::Await { .. } | Step::Ended { .. }) {
            return false;
        }
        if self.backfills.is_evidently_valid(id, after, origin) {
            self.unchecked.remove(&id);
            return false;
        }
        let (backfills, session) = (self.backfills.clone(), self.session.clone());
        let generation = job.generation;
        self.checks.push(Box::pin(async move {
            (id, generation, backfills.correct(&session, id, after, origin).await)
        }));
        true
    }

    pub(super) fn on_checked(&mut self, (id, generation, result): Checked) {
        if self.jobs.get(&id).is_none_or(|job| job.generation != generation) {
            return;
        }
        if let Err(refusal) = &result
            && refusal.code.is_retryable()
        {
            return self.on_refusal(id, refusal);
        }
        let Some((after, _)) = self.unchecked.remove(&id) else { return };
        self.session.eras.lock().checked.insert(id);
        match result {
            Ok(corrected) if corrected != after => self.restart(id, corrected, Vec::new()),
            // The job's own query handles a lasting error, such as the removal of the user.
            Ok(_) | Err(_) => self.ready.push(id),
        }
    }
}
