//! Responds to a `sync` with the rest of an [ended] membership, as if its removal were the head.

use conversation::delivery::{ChangePosition, Deliverable as _, Progress};
use wire::ConversationId;
use wire::command::{Delivery, Refusal};

use super::{Fetched, Runner, not_a_member};
use crate::backfill::Backfills;
use crate::backfill::ended::{self, Replay, SharedNotes};
use crate::backfill::job::Step;
use crate::client::Session;
use crate::delivery::encoder::Clearance;
use crate::delivery::retractions::Recording;
use crate::outbox::Queued;

/// Looks for an ended membership after the home has rejected a query.
pub(super) async fn find(
    backfills: &Backfills,
    session: &Session,
    id: ConversationId,
    step: Step,
    notes: &SharedNotes,
) -> Result<Fetched, Refusal> {
    let Step::Probe { after } = step else { return Err(not_a_member(id)) };
    let found = backfills.find_ended(session, id, after, notes).await?;
    let (removal, replay) = found.ok_or_else(|| not_a_member(id))?;
    Ok(Fetched::Ended(Box::new(removal), replay))
}

impl Runner {
    pub(super) fn begin_ended(
        &mut self,
        id: ConversationId,
        removal: Box<Delivery>,
        replay: Replay,
    ) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let Step::Probe { after } = job.step else { return };
        let ver = match replay {
            Replay::Nothing => removal.change.ver - 1,
            Replay::After(ver) => ver,
            Replay::Unavailable => return self.skip_to_removal(id, *removal),
        };
        self.session.history_access.record_removal(id, removal.change.ver);
        job.step = Step::Ended { after };
        job.progress = Progress::from(ChangePosition { ver, seq: 0 });
        job.removal = Some(removal);
        self.ready.push(id);
    }

    pub(super) async fn send_ended(
        &mut self,
        id: ConversationId,
        mut page: Vec<Delivery>,
        recording: &Recording,
    ) {
        let Some(removal) = self.jobs.get(&id).and_then(|job| job.removal.clone()) else { return };
        let left_ver = removal.change.ver;
        page.retain(|it| it.change.ver <= left_ver);
        // An expired message leaves a gap. An earlier removal is one that the user's stream lacks.
        let is_obstacle = |Delivery { change, .. }: &Delivery| {
            change.event.expired_seq().is_some()
                || (change.ver < left_ver && change.removes(&self.session.actor.user))
        };
        let last = page.last().filter(|_| !page.iter().any(is_obstacle));
        let Some(ver) = last.map(|last| last.change.ver) else {
            return self.skip_to_removal(id, *removal);
        };
        let clearance = Clearance::Former { left_ms: removal.change.ts_ms };
        let Some(events) =
            self.backfills.dispatcher.encoder.encode_page(page, recording, clearance)
        else {
            return self.paused.push(id);
        };
        for event in events {
            if !self.deliver(id, event, false).await {
                return;
            }
        }
        let Some(mut job) = self.jobs.remove(&id) else { return };
        if ver < left_ver {
            job.progress = Progress::from(ChangePosition { ver, seq: 0 });
            return self.schedule(id, job);
        }
        for number in job.syncs {
            if let Some(sync) = self.syncs.get_mut(&number) {
                sync.caught_up(id, ended::last_seq(&removal), left_ver);
            }
            self.finish_sync(number);
        }
    }

    fn skip_to_removal(&mut self, id: ConversationId, removal: Delivery) {
        self.session.outbox.push_always(ended::reset_before(&removal));
        let event = self.backfills.dispatcher.encoder.encode(removal);
        if let Some(frame) = event.frame_for(&self.session.actor) {
            self.session.outbox.push_always(Queued { conversation: None, seq: 0, frame });
        }
        self.give_up(&id, &not_a_member(id));
    }
}
