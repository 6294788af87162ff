//! A task that posts the events of one conversation to one subscriber, one at a time.
//!
//! The subscriber's access is checked for each page. It holds no message content while waiting to
//! retry.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use conversation::visibility;
use parking_lot::Mutex;
use service::pools::UserPermit;
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use wire::change::{Change, Event};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, UserId};

use super::cursor::{Cursor, Failure, Kind, Write};
use super::dead_letters::{DeadLetter, DeadLetters};
use super::health::DeliveryError;
use super::reader::{Page, Read, Reader};
use super::retry::Verdict;
use super::subscriptions::{Receiver, State, Subscription};
use super::{MESH_BACKOFF, Outgoing, event, retry_until_final};
use crate::accounts::{self, Standing};

const PAGE_CHANGES: u16 = 50;
/// If a slow receiver keeps a page waiting for this long, the rest is read again, because its text
/// may have been edited or deleted, or the subscriber removed.
const PAGE_AGE_MAX: Duration = Duration::from_secs(2);
/// Time after an edit or deletion during which the former content may still be delivered.
const ORIGINAL_AGE_MS_MAX: u64 = 2_000;
/// A delivery ends after this long without an event.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a busy delivery stores its cursor. After a crash, the events since the last
/// checkpoint are delivered again.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// One delivery's share of the node's [`super::ORIGINALS`].
const ORIGINALS_MAX: usize = 64;
/// Delay before a delivery tries again to get one of the node's [`super::DELIVERIES`].
const SLOT_PAUSE: Duration = Duration::from_secs(1);
/// Interval at which a delivery that waits for a retry looks for a `skip` or a deletion.
const WAKE_INTERVAL: Duration = Duration::from_secs(1);
/// All have ten digits, so that claiming a cursor needs no room in its table.
pub(super) const HOLDERS: RangeInclusive<u32> = 1_000_000_000..=u32::MAX;

/// A change that a subscription wants.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) change: &'a Change,
    pub(super) tenant: &'a TenantId,
    /// The subscription's owner.
    pub(super) owner: &'a UserId,
}

/// Resolves when the delivery's cursor is durable. Until then, only the shard's cursor prevents the
/// loss of the event.
pub(super) type Claimed = oneshot::Receiver<()>;

/// The dispatcher's handle to a delivery. Dropping it aborts the task.
pub(super) struct Handle {
    mailbox: Arc<Mailbox>,
    /// Version of the last change that woke the delivery. `None` if it was resumed from a stored
    /// cursor.
    woken_ver: Option<u64>,
    task: AbortOnDropHandle<()>,
}

impl Handle {
    pub(super) fn start(
        outgoing: &Arc<Outgoing>,
        tenant: &TenantId,
        cursor: Cursor,
        first: Option<Wanted<'_>>,
    ) -> (Self, Claimed) {
        let mailbox = Arc::new(Mailbox::default());
        if let Some(wanted) = first {
            mailbox.put(outgoing, wanted);
        }
        let cursor = Cursor { holder: rand::random_range(HOLDERS), ..cursor };
        let delivery = Delivery {
            outgoing: outgoing.clone(),
            tenant: tenant.clone(),
            mailbox: mailbox.clone(),
            reader: Reader::new(outgoing.context.clone(), tenant.clone(), cursor.conversation),
            stored: (cursor.clone(), Instant::now()),
            cursor,
            skips: 0,
            woken_ms: 0,
            backoff: outgoing.policy.backoff(),
            dead_ver: None,
        };
        let (claim, claimed) = oneshot::channel();
        let task = outgoing.context.tasks.spawn_until_stop("webhook", delivery.run(claim));
        let woken_ver = first.map(|wanted| wanted.change.ver);
        (Self { mailbox, woken_ver, task: AbortOnDropHandle::new(task) }, claimed)
    }

    /// Notifies the delivery of a change. Returns `false` if a new delivery must handle the change,
    /// because this one has ended or its cursor may include changes that were lost with a region.
    pub(super) fn wake(&mut self, outgoing: &Outgoing, wanted: Wanted<'_>) -> bool {
        let change = wanted.change;
        let is_newer = self.woken_ver.replace(change.ver).is_some_and(|ver| ver < change.ver);
        is_newer && !self.has_ended() && self.mailbox.put(outgoing, wanted)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }
}

#[derive(Default)]
struct Mailbox {
    state: Mutex<MailboxState>,
    wakeup: Notify,
}

#[derive(Default)]
struct MailboxState {
    /// Whether a change has arrived since the last read started.
    is_unread: bool,
    /// The version of the latest change that has arrived.
    last_ver: Option<u64>,
    is_closed: bool,
    is_retrying: bool,
    /// Changes in their original form, by `ver`. History returns only the current state of a
    /// message.
    originals: BTreeMap<u64, (Box<Change>, UserPermit)>,
}

impl Mailbox {
    /// Adds a change and wakes the delivery. Returns `false` if the mailbox is closed.
    fn put(&self, outgoing: &Outgoing, wanted: Wanted<'_>) -> bool {
        let Wanted { change, tenant, owner } = wanted;
        let mut state = self.state.lock();
        state.is_unread = true;
        state.last_ver = Some(change.ver);
        if !state.is_retrying
            && state.originals.len() < ORIGINALS_MAX
            && let Ok(permit) = outgoing.originals.try_acquire(tenant.clone(), owner.clone(), 1)
        {
            state.originals.insert(change.ver, (Box::new(change.clone()), permit));
        }
        self.wakeup.notify_one();
        !state.is_closed
    }

    /// Returns the original content of a change. `recorded` has been filtered for the subscriber
    /// and the original has not, so whatever the subscriber may not see must stay removed.
    fn original(&self, recorded: &Change) -> Option<Box<Change>> {
        let mut state = self.state.lock();
        state.originals.retain(|ver, _| *ver >= recorded.ver);
        let (mut original, _) = state.originals.remove(&recorded.ver)?;
        if let (Event::Revised(revised), Event::Revised(filtered)) =
            (&mut original.event, &recorded.event)
        {
            revised.pins.clone_from(&filtered.pins);
        }
        let has_content = matches!(
            recorded.event,
            Event::Message(_) | Event::Revised(_) | Event::SettingsChanged(_)
        ) || recorded.event.deleted_reaction_seq().is_some();
        (has_content && original.epoch == recorded.epoch).then_some(original)
    }

    fn set_retrying(&self, is_retrying: bool) {
        let mut state = self.state.lock();
        state.is_retrying = is_retrying;
        if is_retrying {
            state.originals.clear();
        }
    }

    /// Closes the mailbox unless it has an unread change. The lock ensures that every change either
    /// keeps this delivery running or starts the next one.
    fn close_if_read(&self) -> bool {
        let mut state = self.state.lock();
        state.is_closed = !state.is_unread;
        state.is_closed
    }
}

struct Delivery {
    outgoing: Arc<Outgoing>,
    tenant: TenantId,
    mailbox: Arc<Mailbox>,
    reader: Reader,
    cursor: Cursor,
    /// The last stored cursor and the time at which it was stored.
    stored: (Cursor, Instant),
    /// The subscription's `skips` when the current page was started.
    skips: u64,
    /// Its `woken_ms` at that time.
    woken_ms: u64,
    backoff: Backoff,
    /// The version of the previous event, if it became a dead letter.
    dead_ver: Option<u64>,
}

/// The next step after processing a page.
enum Next {
    Read,
    Idle,
    Retry(Duration),
    End,
}

impl Delivery {
    async fn run(mut self, claim: oneshot::Sender<()>) {
        let stored = self.store(Cursor::claim).await;
        if stored.is_err() {
            Box::pin(self.overflow()).await;
        }
        // The receiver of a resumed delivery's claim has been dropped.
        let _ = claim.send(());
        let Ok(Some(cursor)) = stored else { return };
        self.stored.0 = cursor.clone();
        self.cursor = cursor;
        self.deliver().await;
        *self.mailbox.state.lock() = MailboxState { is_closed: true, ..MailboxState::default() };
        // If this fails, the remaining cursor is resumed and released later.
        let _ = self.store(Cursor::release).await;
    }

    /// Makes dead letters of the events for which no cursor could be stored. Waiting for room would
    /// stall the shard's other subscriptions.
    async fn overflow(&mut self) {
        let closed = MailboxState { is_closed: true, ..MailboxState::default() };
        let last_ver = std::mem::replace(&mut *self.mailbox.state.lock(), closed).last_ver;
        let Some(last_ver) = last_ver else { return };
        let cause = DeliveryError::unattempted("backlog_full");
        self.dead_ver = Some(self.cursor.ver);
        metrics::counter!("hearth_hooks_retries_dropped_total").increment(1);
        if self.dead_letter(self.cursor.ver + 1..=last_ver, cause).await {
            return;
        }
        let since_ms = self.cursor.pending_ms.unwrap_or_else(unix_ms);
        if let Ok(Some(receiver)) = retry_until_final(|| self.receiver()).await {
            let subscriptions = &self.outgoing.subscriptions;
            let note = || subscriptions.note_missed(&self.tenant, &receiver.subscription, since_ms);
            if let Err(refusal) = retry_until_final(note).await {
                tracing::error!(tenant = %self.tenant, %refusal, "failed to record missed webhook events");
            }
        }
    }

    /// Waits for a retry, unless the event is skipped or the subscription is woken or ends first.
    async fn pause(&self, pause: Duration) {
        let is_unchanged = |it: Arc<Receiver>| {
            it.subscription.skips == self.skips && it.subscription.woken_ms == self.woken_ms
        };
        let end = Instant::now() + pause;
        while Instant::now() + WAKE_INTERVAL < end {
            sleep(WAKE_INTERVAL).await;
            if self.receiver().await.is_ok_and(|it| !it.is_some_and(is_unchanged)) {
                return;
            }
        }
        sleep_until(end).await;
    }

    /// Abandons the failing event if `skip` has been called since its first attempt.
    async fn apply_skip(&mut self) {
        let skipped = self.cursor.failure.clone().filter(|it| it.skips < self.skips);
        let Some(Failure { ver, error, .. }) = skipped else { return };
        if self.dead_letter(ver..=ver, error).await {
            self.cursor.pass(ver);
            self.backoff.reset();
            self.mailbox.set_retrying(false);
            self.checkpoint().await;
        }
    }

    async fn deliver(&mut self) {
        let mut mesh_backoff = MESH_BACKOFF;
        loop {
            match self.deliver_page().await {
                Ok(Next::Read) => {}
                Ok(Next::Idle) if self.cursor.resent_ms().is_some() => return,
                Ok(Next::Idle) => {
                    mesh_backoff.reset();
                    self.cursor.pending_ms = None;
                    // The stored cursor would otherwise keep reporting a lag.
                    if self.stored.0.pending_ms.is_some() {
                        self.checkpoint().await;
                    }
                    if timeout(IDLE_TIMEOUT, self.mailbox.wakeup.notified()).await.is_err() {
                        // The next delivery may claim the cursor before this one releases it.
                        self.checkpoint().await;
                        if self.mailbox.close_if_read() {
                            return;
                        }
                    }
                }
                Ok(Next::Retry(pause)) => {
                    self.cursor.pending_ms.get_or_insert_with(unix_ms);
                    self.checkpoint().await;
                    self.pause(pause).await;
                }
                Ok(Next::End) => return,
                Err(refusal) => {
                    let conversation = self.cursor.conversation;
                    tracing::debug!(%conversation, %refusal, "failed to read webhook events, retrying");
                    mesh_backoff.pause().await;
                }
            }
            if self.stored.1.elapsed() >= CHECKPOINT_INTERVAL {
                self.checkpoint().await;
            }
        }
    }

    /// Posts the events in one page of changes, stopping at the first that must be retried.
    async fn deliver_page(&mut self) -> Result<Next, Refusal> {
        self.mailbox.state.lock().is_unread = false;
        let Some(receiver) = self.receiver().await? else { return Box::pin(self.abandon()).await };
        self.skips = receiver.subscription.skips;
        if self.woken_ms != receiver.subscription.woken_ms {
            self.woken_ms = receiver.subscription.woken_ms;
            self.backoff.reset();
        }
        Box::pin(self.apply_skip()).await;
        let Some(next_ver) = self.cursor.next_from(self.cursor.ver + 1) else {
            return Ok(Next::End);
        };
        self.cursor.pass(next_ver - 1);
        let (subscription, _permit) = (&receiver.subscription, receiver.requests.acquire().await);
        if let Some(next) = self.check_owner(subscription).await? {
            return Ok(next);
        }
        let (tenant, owner) = (self.tenant.clone(), subscription.owner.clone());
        let Ok(slot) = self.outgoing.deliveries.try_acquire(tenant, owner, 1) else {
            return Ok(Next::Retry(SLOT_PAUSE));
        };
        let external_id =
            self.outgoing.context.external_id(&self.tenant, self.cursor.conversation).await?;
        let Page { changes, head_ver } = match Box::pin(self.read(subscription)).await {
            Ok(Read::Page(page)) => page,
            Ok(Read::Searching) => return Ok(Next::Read),
            Ok(Read::Left) => return Box::pin(self.leave(subscription)).await,
            Err(refusal) if refusal.code == ErrorCode::NotFound => return Ok(Next::End),
            Err(refusal) => return Err(refusal),
        };
        let read_at = Instant::now();
        for (index, recorded) in changes.iter().enumerate() {
            if read_at.elapsed() > PAGE_AGE_MAX {
                self.mailbox.state.lock().originals.clear();
                return Ok(Next::Read);
            }
            let later = changes[index + 1..].iter().map(|it| &*it.change);
            let is_recent =
                unix_ms() < replaced_ms_min(&recorded.change, later) + ORIGINAL_AGE_MS_MAX;
            // A message that is withheld from the subscriber is recorded like a deleted one.
            let original = self.mailbox.original(&recorded.change).filter(|it| {
                is_recent && visibility::replacement(&subscription.viewer(), it).is_none()
            });
            let change = original.as_deref().unwrap_or(&recorded.change);
            if subscription.wants(change) && self.cursor.next_from(change.ver) == Some(change.ver) {
                let Some(current) = self.receiver().await? else { return Ok(Next::Read) };
                if let Some(next) = self.check_owner(&current.subscription).await? {
                    return Ok(next);
                }
                let body =
                    event::body(&current.subscription.viewer(), change, external_id.as_deref());
                match Box::pin(self.post(&current.subscription, change, body, &slot)).await {
                    Verdict::Delivered | Verdict::DeadLetter => self.backoff.reset(),
                    Verdict::Retry(pause) => return Ok(Next::Retry(pause)),
                    Verdict::Gone => return self.disable(subscription, State::Gone).await,
                }
            }
            self.cursor.pass(change.ver);
        }
        Ok(if self.cursor.ver < head_ver { Next::Read } else { Next::Idle })
    }

    /// Ends a delivery that has no receiver. An expired subscription can be renewed, so its backlog
    /// becomes dead letters.
    async fn abandon(&mut self) -> Result<Next, Refusal> {
        let subscriptions = &self.outgoing.subscriptions;
        let active = subscriptions.active(&self.tenant, unix_ms()).await?.unwrap_or_default();
        let found = active.tenant_wide_with_expired().find(|it| it.id == self.cursor.subscription);
        let (Some(subscription), Some(next_ver)) =
            (found, self.cursor.next_from(self.cursor.ver + 1))
        else {
            return Ok(Next::End);
        };
        if subscription.state_at(unix_ms()) != State::Expired {
            return Ok(Next::Read);
        }
        self.cursor.pass(next_ver - 1);
        let Page { changes, head_ver } = match self.reader.page(None, self.cursor.ver, 1).await {
            Ok(page) => page,
            Err(refusal) if refusal.code == ErrorCode::NotFound => return Ok(Next::End),
            Err(refusal) => return Err(refusal),
        };
        let first_ms = changes.first().map(|it| it.change.ts_ms).or(self.cursor.pending_ms);
        let Some(since_ms) = first_ms.filter(|ms| Some(*ms) < subscription.expires_at_ms) else {
            return Ok(Next::End);
        };
        let ranges = match &self.cursor.kind {
            Kind::Conversation | Kind::Tenant => vec![RangeInclusive::new(next_ver, head_ver)],
            Kind::Resend { ranges, .. } => ranges.clone(),
        };
        if !self.dead_letter_rest(ranges, "expired").await {
            self.outgoing.subscriptions.note_missed(&self.tenant, subscription, since_ms).await?;
        }
        Ok(Next::End)
    }

    /// Ends the delivery to a former member. The events of a resend become dead letters again.
    async fn leave(&mut self, subscription: &Subscription) -> Result<Next, Refusal> {
        if let Kind::Resend { ranges, .. } = self.cursor.kind.clone() {
            if !self.dead_letter_rest(ranges, "left").await {
                let since_ms = subscription.created_ms;
                self.outgoing
                    .subscriptions
                    .note_missed(&self.tenant, subscription, since_ms)
                    .await?;
            }
            // The delivery of a backlog ends the subscription when it reaches the removal.
            let cursors = Cursor::all(&self.outgoing.context, &self.tenant, &[]).await?;
            let mut own = cursors.iter().filter(|it| it.subscription == subscription.id);
            if own.any(|it| it.kind == Kind::Conversation && it.pending_ms.is_some()) {
                return Ok(Next::End);
            }
        }
        self.disable(subscription, State::Left).await
    }

    /// Makes dead letters of the versions after the cursor. Returns whether all were stored.
    async fn dead_letter_rest(&mut self, ranges: Vec<RangeInclusive<u64>>, cause: &str) -> bool {
        for range in ranges {
            let rest = (self.cursor.ver + 1).max(*range.start())..=*range.end();
            if !rest.is_empty() && !self.dead_letter(rest, DeliveryError::unattempted(cause)).await
            {
                return false;
            }
        }
        true
    }

    /// Returns the next step if the subscription's owner may not receive events now.
    async fn check_owner(&self, subscription: &Subscription) -> Result<Option<Next>, Refusal> {
        match self.outgoing.standing(&self.tenant, subscription, accounts::LAG).await? {
            Standing::Active => Ok(None),
            Standing::Suspended | Standing::Revoked | Standing::Demoted => {
                self.mailbox.set_retrying(true);
                Ok(Some(Next::Retry(accounts::LAG)))
            }
            Standing::Deleted => self.disable(subscription, State::Left).await.map(Some),
        }
    }

    /// Returns the subscription's receiver, or `None` if the subscription was deleted or disabled.
    async fn receiver(&self) -> Result<Option<Arc<Receiver>>, Refusal> {
        let Cursor { subscription, conversation, .. } = &self.cursor;
        let active = self.outgoing.subscriptions.active(&self.tenant, unix_ms()).await?;
        let mut receivers = active.iter().flat_map(|active| active.receivers(*conversation));
        Ok(receivers.find(|it| it.subscription.id == *subscription).cloned())
    }

    async fn read(&mut self, subscription: &Subscription) -> Result<Read, Refusal> {
        let limit = if self.mailbox.state.lock().is_retrying { 1 } else { PAGE_CHANGES };
        let read = self.reader.read(subscription, &self.cursor, limit).await?;
        if let Some(since_ms) = self.reader.missed_ms.take() {
            self.outgoing.subscriptions.note_missed(&self.tenant, subscription, since_ms).await?;
        }
        Ok(read)
    }

    async fn post(
        &mut self,
        subscription: &Subscription,
        change: &Change,
        body: String,
        slot: &UserPermit,
    ) -> Verdict {
        let id = event::id(&subscription.id, change);
        let zone = self.cursor.shard.zone;
        let queued_ms = self.cursor.resent_ms().unwrap_or(change.ts_ms);
        self.cursor.pending_ms = Some(queued_ms);
        let attempt = self.outgoing.attempt(zone, subscription, &id, body, slot).await;
        // An eviction is not the receiver's failure, so it never causes a dead letter.
        if slot.is_evicted() && attempt.status().is_none() {
            return Verdict::Retry(SLOT_PAUSE);
        }
        let since_ms = self.cursor.failing_since_ms(change.ver, unix_ms());
        let age = Duration::from_millis(unix_ms().saturating_sub(since_ms));
        let (ver, pause) = (change.ver, self.backoff.next_pause());
        let mut verdict = self.outgoing.policy.decide(attempt, age, pause);
        self.outgoing.health.record(&self.tenant, subscription, attempt).await;
        if let Some(error) = DeliveryError::of(attempt) {
            // An event is abandoned only once its dead letter is stored.
            if verdict == Verdict::DeadLetter && !self.dead_letter(ver..=ver, error.clone()).await {
                verdict = Verdict::Retry(pause);
            }
            match self.cursor.failure.as_mut().filter(|it| it.ver == ver) {
                // An unchanged cursor costs no write.
                Some(failure) if failure.error.status == error.status => {}
                Some(failure) => failure.error = error,
                None => {
                    self.cursor.failure =
                        Some(Failure { ver, skips: subscription.skips, since_ms, error });
                }
            }
        } else {
            self.dead_ver = None;
        }
        metrics::counter!("hearth_hooks_attempts_total", "outcome" => verdict.label()).increment(1);
        self.mailbox.set_retrying(matches!(verdict, Verdict::Retry(_)));
        verdict
    }

    /// Returns whether the dead letter was stored.
    async fn dead_letter(&mut self, vers: RangeInclusive<u64>, cause: DeliveryError) -> bool {
        let conversation = self.cursor.conversation;
        let letter = DeadLetter::new(Some(conversation), vers, cause);
        let letters =
            DeadLetters::new(&self.outgoing.context, &self.tenant, &self.cursor.subscription);
        // The events between the ranges of a resend have been delivered.
        let follows_ver =
            self.dead_ver.filter(|ver| self.cursor.next_from(ver + 1) == Some(ver + 1));
        if let Err(refusal) = retry_until_final(|| letters.add(&letter, follows_ver)).await {
            tracing::warn!(%conversation, ver = letter.from_ver, %refusal, "failed to record a dead letter");
            return false;
        }
        self.dead_ver = Some(letter.to_ver);
        true
    }

    async fn disable(&self, subscription: &Subscription, state: State) -> Result<Next, Refusal> {
        self.outgoing.subscriptions.disable(&self.tenant, subscription, state).await?;
        Ok(Next::End)
    }

    /// Stores the cursor if it has changed. A failure leaves the older cursor, which at worst
    /// causes duplicates.
    async fn checkpoint(&mut self) {
        if self.stored.0 != self.cursor && self.store(Cursor::advance).await.is_ok() {
            self.stored = (self.cursor.clone(), Instant::now());
        }
    }

    async fn store(&self, write: Write) -> Result<Option<Cursor>, Refusal> {
        retry_until_final(|| self.cursor.store(&self.outgoing.context, &self.tenant, write)).await
    }
}

/// Returns a lower bound for the time at which the content of a change was replaced, if it was.
fn replaced_ms_min<'a>(change: &'a Change, mut later: impl Iterator<Item = &'a Change>) -> u64 {
    let may_replace = |it: &&Change| !matches!(it.event, Event::Message(_) | Event::Reacted(_));
    later.find(may_replace).unwrap_or(change).ts_ms
}
