//! Ends backfills and `sync` frames with `sync.done`, `sync.reset` or an error.

use conversation::delivery::{ChangePosition, Progress};
use wire::client::event::SyncResetPayload;
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode};

use super::Runner;
use crate::backfill::job::Step;
use crate::backfill::sync;
use crate::outbox::Queued;
use crate::outbox::frame::{self, Echo};

impl Runner {
    pub(super) fn begin_reset(&mut self, conversation: ConversationId) {
        let Some(job) = self.jobs.get_mut(&conversation) else { return };
        job.step = Step::Reset;
        self.ready.push(conversation);
    }

    /// Handles the home's head and retention floor for a client that cannot be caught up, or whose
    /// position this edge has not reached.
    pub(super) fn on_head(
        &mut self,
        conversation: ConversationId,
        head: ChangePosition,
        first_seq: u64,
    ) {
        let Some(job) = self.jobs.get_mut(&conversation) else { return };
        if job.step != Step::Changes {
            let to = job.skip_missing();
            // The position of a join has no seq.
            let to = if to.ver == head.ver { head } else { to };
            self.session.outbox.push_always(sync::reset(conversation, to, first_seq, None));
        } else if job.verify(head) {
            let reset = sync::reset(conversation, head, first_seq, Some(SyncResetPayload::AHEAD));
            self.session.outbox.push_always(reset);
        }
        self.ready.push(conversation);
    }

    pub(super) fn on_refusal(&mut self, conversation: ConversationId, refusal: &Refusal) {
        let Some(job) = self.jobs.get_mut(&conversation) else { return };
        let syncs = std::mem::take(&mut job.syncs);
        let lost_access = self.session.history_access.restriction(&conversation).filter(|access| {
            refusal.code == conversation.non_member_code() && job.needs_filtering(*access)
        });
        match job.step {
            Step::Probe { .. } | Step::Await { .. } | Step::Ended { .. } => {
                self.jobs.remove(&conversation);
            }
            // The client gets the error and can retry. Continue with the changes, which include the
            // user's removal if there was one.
            Step::Messages { .. } | Step::Reset => {
                job.step = Step::Changes;
                self.ready.push(conversation);
            }
            Step::Changes if refusal.code == ErrorCode::NotFound && lost_access.is_none() => {
                self.jobs.remove(&conversation);
                self.backfills
                    .route
                    .interest(&conversation, |i| i.remove(&self.session, &conversation, u64::MAX));
            }
            Step::Changes => {
                // The owner no longer filters pages for a removed user. Skip to the changes that
                // this edge can filter itself, which include the removal.
                if let Some(access) = lost_access {
                    let ver = job.filtered_until(access);
                    job.progress = Progress::from(ChangePosition { ver, seq: 0 });
                }
                self.paused.push(conversation);
            }
        }
        self.send_error(&conversation, &syncs, refusal);
        syncs.iter().for_each(|number| self.finish_sync(*number));
    }

    pub(super) fn give_up(&mut self, conversation: &ConversationId, refusal: &Refusal) {
        let Some(job) = self.jobs.remove(conversation) else { return };
        self.send_error(conversation, &job.syncs, refusal);
        job.syncs.iter().for_each(|number| self.finish_sync(*number));
    }

    /// Sends the client an error for a conversation that could not be synced.
    pub(super) fn send_error(
        &mut self,
        conversation: &ConversationId,
        syncs: &[u64],
        refusal: &Refusal,
    ) {
        for number in syncs {
            let Some(sync) = self.syncs.get_mut(number) else { continue };
            sync.remaining -= 1;
            let echo = Echo {
                re: sync.re.clone(),
                conversation_id: Some(conversation.to_string()),
                client_msg_id: None,
            };
            let frame = frame::error(echo, refusal.clone());
            self.session.outbox.push_always(Queued { conversation: None, seq: 0, frame });
        }
    }

    pub(super) fn finish_sync(&mut self, number: u64) {
        if self.syncs.get(&number).is_some_and(|sync| sync.remaining == 0)
            && self.listing != Some(number)
            && let Some(mut sync) = self.syncs.remove(&number)
        {
            let (weight, first_named) = (sync.weight, sync.first_named.take());
            if let Some(named) = &first_named {
                self.backfills.list(&self.session, named, &mut sync.done);
            }
            if sync.done.listing.as_ref().is_some_and(|listing| !listing.is_complete()) {
                self.session.outbox.list_again();
            }
            self.session.outbox.push_always(sync.into_frame());
            if first_named.is_some() {
                self.release();
            }
            self.session.end_requests(weight);
        }
    }

    /// Sends the events that were waiting for the response to an announced `sync`.
    pub(super) fn release(&mut self) {
        self.release_at = None;
        self.session.outbox.release();
    }
}
