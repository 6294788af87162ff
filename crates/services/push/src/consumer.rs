//! The `push` consumer. It only adds frames to the schedule and makes no requests. A separate task
//! starts the rounds that are due.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use service::pools::WeightedLru;
use service::{Consumer, ConsumerContext, ConsumerError, Done};
use tasks::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::Instant;
use wire::Slot;
use wire::change::{Change, Event, UserEvent};
use wire::limits::CHANNEL_MEMBERS;

use crate::hold::{Hold, Holds};
use crate::member_list::MemberList;
use crate::notification::TTL_S;
use crate::round::RoundRunner;
use crate::schedule::Schedule;
use crate::shared::Shared;

const TICK_MS: u64 = 500;
const TICK: Duration = Duration::from_millis(TICK_MS);
/// Maximum number of conversations in the schedule. When it is full, the consumer waits and falls
/// behind.
const PENDING_MAX: usize = 65_536;
const LISTS_CACHED: NonZeroUsize = NonZeroUsize::new(4_096).expect("the value is non-zero");
/// Maximum total number of members in a shard's cached member lists.
const MEMBERS_CACHED: usize = 2 * CHANNEL_MEMBERS;

pub(crate) struct Notifier {
    state: Arc<State>,
    holds: Holds,
    /// The last slot added to the schedule. The task that runs the rounds ends when this sender is
    /// dropped.
    slot: watch::Sender<Slot>,
    is_started: bool,
}

struct State {
    shared: Arc<Shared>,
    schedule: Mutex<Schedule<Hold>>,
    /// Origin of the tick clock. The grace period starts when a frame is read, so receipts later in
    /// the log still cancel a push after a takeover, and wall clocks do not matter.
    started_at: Instant,
}

impl Notifier {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let grace_ticks = u64::from(shared.config.grace_ms).div_ceil(TICK_MS);
        let schedule = Mutex::new(Schedule::new(grace_ticks));
        let state = Arc::new(State { shared, schedule, started_at: Instant::now() });
        Self { state, holds: Holds::default(), slot: watch::Sender::default(), is_started: false }
    }
}

#[boxed_async]
impl Consumer for Notifier {
    fn name(&self) -> &'static str {
        "push"
    }

    async fn on_frame(
        &mut self,
        frame: Arc<LogFrame>,
        context: &ConsumerContext,
    ) -> Result<Done, ConsumerError> {
        let has_work = !frame.receipts.is_empty() || frame.changes.iter().any(|it| is_relevant(it));
        if !has_work || is_expired(frame.ts_ms, unix_ms()) {
            return Ok(Done::Now);
        }
        let (state, tasks) = (&self.state, &self.state.shared.context.tasks);
        if !std::mem::replace(&mut self.is_started, true) {
            tasks.spawn_until_stop(
                "push rounds",
                state.clone().run(context.clone(), self.slot.subscribe()),
            );
        } else if self.slot.is_closed() && !tasks.is_stopping() {
            return Err(ConsumerError::Failed("the task that runs the rounds panicked".into()));
        }
        while state.schedule.lock().len() >= PENDING_MAX {
            tokio::time::sleep(TICK).await;
        }
        let tick = state.tick();
        let (hold, done) = self.holds.acquire(tick, tasks);
        let mut schedule = state.schedule.lock();
        let was_idle = schedule.len() == 0;
        for change in frame.changes.iter().filter(|it| is_relevant(it)) {
            schedule.entry(change.conversation, tick, &hold).event(&change.event);
        }
        for receipt in &frame.receipts {
            schedule.entry(receipt.conversation, tick, &hold).receipt(receipt);
        }
        // Wake the task only if it was idle. A busy task is woken by its timer instead of by every
        // frame.
        self.slot.send_if_modified(|slot| {
            *slot = frame.slot;
            was_idle
        });
        Ok(done)
    }
}

/// Old frames cause no notifications, because a new consumer starts at the beginning of the log.
/// The limit equals the time for which a push may wait, so that a takeover repeats every waiting one.
fn is_expired(frame_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(frame_ms) > TTL_S * 1000
}

fn is_relevant(change: &Change) -> bool {
    if let Event::User(UserEvent::ThreadChanged(changed)) = &change.event {
        return changed.is_receipt || changed.state.dismissed_seq() >= changed.state.last_seq;
    }
    change.conversation.kind.is_chat()
        && matches!(
            change.event,
            Event::Message(_)
                | Event::Revised(_)
                | Event::MembersChanged(_)
                | Event::MovedIn(_)
                | Event::Expired(_)
                | Event::Mls(_)
                | Event::Closed(_)
        )
}

impl State {
    fn tick(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX) / TICK_MS
    }

    async fn run(self: Arc<Self>, context: ConsumerContext, mut last_slot: watch::Receiver<Slot>) {
        let (shared, context) = (&self.shared, &context);
        let mut lists = WeightedLru::with_len_max(MEMBERS_CACHED, LISTS_CACHED);
        let mut running = FuturesUnordered::new();
        let mut ticks = tokio::time::interval_at(self.started_at, TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            let is_busy = self.schedule.lock().len() > 0;
            tokio::select! {
                changed = last_slot.changed() => if changed.is_err() { return },
                Some((id, list)) = running.next() => {
                    if let Some(list) = list {
                        let members = MemberList::weight(&list);
                        lists.put(id, list, members);
                    }
                    self.schedule.lock().finish(id);
                }
                _ = ticks.tick(), if is_busy => {
                    let due = self.schedule.lock().due(self.tick());
                    let slot = *last_slot.borrow();
                    for (id, round, hold) in due {
                        let runner = RoundRunner { shared, context, id, slot, hold };
                        let cached = lists.pop(&id);
                        running.push(async move { (id, runner.run(&round, cached).await) });
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_takeover_repeats_the_frames_of_a_whole_day() {
        assert_eq!([2, 24, 25].map(|hours| is_expired(0, hours * 3_600_000)), [false, false, true]);
    }
}
