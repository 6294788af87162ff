//! The state of a session that its own task shares with the other layers.

pub(crate) mod backfill_queue;
pub(crate) mod receipts;
pub(crate) mod registry;
mod send_queues;
mod typing;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use auth::SignedBy;
use conversation::delivery::SubscriberId;
use tokio::sync::oneshot;
use wire::client::close;
use wire::command::Actor;
use wire::presence::Privacy;
use wire::{ConversationId, DeviceId};

use crate::options::Limits;
use crate::outbox::encoded::Encoded;
use crate::outbox::memory::Account;
use crate::outbox::{Close, Outbox};
use backfill_queue::BackfillQueue;
use receipts::SentReceipts;
use send_queues::SendQueues;
use typing::Typing;

/// What is shared between a session's task and those who reach it.
pub(crate) struct Session {
    /// Unique in this process.
    pub(crate) number: u64,
    /// Who it is.
    pub(crate) actor: Actor,
    /// Whether its device's name came with the token, and holds wherever it connects.
    pub(crate) has_device_id: bool,
    /// When it began, milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// When its token ends, or its longest life, milliseconds since 1970; and what vouches for its
    /// user.
    credential: Mutex<(u64, SignedBy)>,
    /// Closes when the latest `token.renew` is answered.
    renewal: Mutex<Option<oneshot::Receiver<()>>>,
    /// The number of the ticket by which it is resumed.
    pub(crate) ticket: u128,
    /// Its client has sent a frame.
    has_received_frame: AtomicBool,
    /// What waits to be written.
    pub(crate) outbox: Outbox,
    /// Frames sent on to a home and not answered.
    pending_requests: AtomicU32,
    /// Last sign of life, milliseconds of the edge's clock.
    seen_ms: AtomicU64,
    /// Last ping, as above.
    pinged_ms: AtomicU64,
    /// Since when the socket has taken nothing though something waits; 0: it takes.
    stalled_ms: AtomicU64,
    /// Its messages are refused until then, milliseconds of the edge's clock; 0: they are not.
    refused_until_ms: AtomicU64,
    /// The conversations that it is attached to, sorted. None once it has ended: nothing is
    /// attached any more.
    attached: Mutex<Option<Vec<ConversationId>>>,
    /// What a backfill is to bring, while there is something.
    pub(crate) backfill: BackfillQueue,
    /// Sends that wait for the media service, or behind one that does.
    pub(crate) send_queues: SendQueues,
    typing: Mutex<Typing>,
    /// What it has said of reading.
    sent_receipts: Mutex<SentReceipts>,
    /// None: its user's own stream has not answered yet.
    privacy_settings: Mutex<Option<Arc<PrivacySettings>>>,
}

/// What a user lets others see, and wants to see of them.
#[derive(Debug, Default)]
pub(crate) struct PrivacySettings {
    pub(crate) privacy: Arc<Privacy>,
    /// What they read, and what others do.
    pub(crate) read_receipts: bool,
}

impl Session {
    pub(crate) fn new(
        (number, since_ms): (u64, u64),
        mut actor: Actor,
        credential: (u64, SignedBy),
        now_ms: u64,
        account: Account,
    ) -> Self {
        // A device that has no name keeps this one while it is connected.
        let has_device_id = actor.device.is_some();
        let device = || DeviceId::new(format!("dev_{}", random_id()));
        actor.device = actor.device.or_else(|| device().ok());
        Self {
            number,
            actor,
            has_device_id,
            since_ms,
            credential: Mutex::new(credential),
            renewal: Mutex::default(),
            ticket: rand::random(),
            has_received_frame: AtomicBool::new(false),
            outbox: Outbox::new(account),
            pending_requests: AtomicU32::new(0),
            seen_ms: AtomicU64::new(now_ms),
            pinged_ms: AtomicU64::new(now_ms),
            stalled_ms: AtomicU64::new(0),
            refused_until_ms: AtomicU64::new(0),
            attached: Mutex::new(Some(Vec::new())),
            backfill: BackfillQueue::default(),
            send_queues: SendQueues::default(),
            typing: Mutex::default(),
            sent_receipts: Mutex::default(),
            privacy_settings: Mutex::default(),
        }
    }

    /// What its user allows, once that is known.
    pub(crate) fn privacy_settings(&self) -> Option<Arc<PrivacySettings>> {
        self.privacy_settings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The latest counts.
    pub(crate) fn allow(&self, privacy_settings: PrivacySettings) {
        let mut known = self.privacy_settings.lock().unwrap_or_else(PoisonError::into_inner);
        if known.as_ref().is_none_or(|known| known.privacy.since <= privacy_settings.privacy.since)
        {
            *known = Some(Arc::new(privacy_settings));
        }
    }

    /// Whether this is the first frame of its client.
    pub(crate) fn is_first_frame(&self) -> bool {
        !self.has_received_frame.swap(true, Ordering::Relaxed)
    }

    /// What vouches for its user.
    pub(crate) fn signed_by(&self) -> SignedBy {
        self.credential().1
    }

    /// Delays a renewal until the earlier ones have ended, so the token that came last counts.
    pub(crate) fn queue_renewal<F: Future<Output = ()>>(
        &self,
        renewal: F,
    ) -> impl Future<Output = ()> + use<F> {
        let (running, ended) = oneshot::channel();
        let earlier = self.renewal.lock().unwrap_or_else(PoisonError::into_inner).replace(ended);
        async move {
            if let Some(earlier) = earlier {
                // Nothing is ever sent: only the end counts.
                let _ = earlier.await;
            }
            renewal.await;
            drop(running);
        }
    }

    /// Another token vouches for its user from now on.
    pub(crate) fn renew(&self, expires_ms: u64, signed_by: SignedBy) {
        *self.credential() = (expires_ms, signed_by);
    }

    fn credential(&self) -> MutexGuard<'_, (u64, SignedBy)> {
        self.credential.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Names it among the subscribers of a conversation.
    pub(crate) fn id(&self) -> SubscriberId {
        SubscriberId(self.number)
    }

    /// Remembers that it is attached. False when it was already; none when it has ended: do not
    /// attach.
    pub(crate) fn note_attached(&self, conversation: ConversationId) -> Option<bool> {
        let mut attached = self.attached();
        let list = attached.as_mut()?;
        let place = list.binary_search(&conversation);
        if let Err(at) = place {
            list.insert(at, conversation);
        }
        Some(place.is_err())
    }

    /// The inverse.
    pub(crate) fn note_detached(&self, conversation: &ConversationId) {
        if let Some(list) = &mut *self.attached()
            && let Ok(at) = list.binary_search(conversation)
        {
            list.remove(at);
        }
    }

    /// Whether it gets the events of this conversation, or is about to.
    pub(crate) fn is_attached(&self, conversation: &ConversationId) -> bool {
        self.attached().as_ref().is_some_and(|list| list.binary_search(conversation).is_ok())
    }

    /// Nothing is attached from now on. Returns what was.
    pub(crate) fn end_attached(&self) -> Vec<ConversationId> {
        self.attached().take().unwrap_or_default()
    }

    fn attached(&self) -> MutexGuard<'_, Option<Vec<ConversationId>>> {
        self.attached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether others are told that its user writes, or has stopped.
    pub(crate) fn should_forward_typing(
        &self,
        conversation: ConversationId,
        active: bool,
        now_ms: u64,
    ) -> bool {
        let mut typing = self.typing.lock().unwrap_or_else(PoisonError::into_inner);
        typing.should_forward(conversation, active, now_ms)
    }

    /// Who it is, without the name that its device has for this connection only.
    pub(crate) fn named_actor(&self) -> Actor {
        let device = self.actor.device.clone().filter(|_| self.has_device_id);
        Actor { device, ..self.actor.clone() }
    }

    /// Works on what it has said of reading.
    pub(crate) fn sent_receipts(&self) -> MutexGuard<'_, SentReceipts> {
        self.sent_receipts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One more frame went to a home.
    pub(crate) fn begin_request(&self) {
        self.begin_requests(1);
    }

    /// A frame that weighs as much as so many.
    pub(crate) fn begin_requests(&self, weight: u32) {
        self.pending_requests.fetch_add(weight, Ordering::Relaxed);
    }

    /// It is answered: here.
    pub(crate) fn end_request(&self, answer: Encoded) {
        self.pending_requests.fetch_sub(1, Ordering::Relaxed);
        self.outbox.answer(answer);
    }

    /// It is over; the answer went another way.
    pub(crate) fn end_requests(&self, weight: u32) {
        self.pending_requests.fetch_sub(weight, Ordering::Relaxed);
        self.outbox.wake();
    }

    /// Frames sent on to a home and not answered.
    pub(crate) fn requests(&self) -> usize {
        self.pending_requests.load(Ordering::Relaxed) as usize
    }

    /// One of its messages was refused for so long. Those that were sent right behind it are
    /// refused too, or they would pass it.
    pub(crate) fn refuse_sends(&self, now_ms: u64, wait_ms: u64) {
        self.refused_until_ms.store(now_ms.saturating_add(wait_ms), Ordering::Relaxed);
    }

    /// How long its messages are refused from now on, milliseconds.
    pub(crate) fn sends_refused_ms(&self, now_ms: u64) -> Option<u64> {
        let until = self.refused_until_ms.load(Ordering::Relaxed);
        until.checked_sub(now_ms).filter(|wait| *wait > 0)
    }

    pub(crate) fn note_alive(&self, now_ms: u64) {
        self.seen_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn note_stalled(&self, now_ms: u64) {
        if self.stalled_ms.load(Ordering::Relaxed) == 0 {
            self.stalled_ms.store(now_ms.max(1), Ordering::Relaxed);
        }
    }

    pub(crate) fn note_progress(&self) {
        self.stalled_ms.store(0, Ordering::Relaxed);
    }

    /// Looks at the clocks, about once a second: pings, or closes.
    pub(crate) fn tick(&self, now_ms: u64, wall_ms: u64, limits: &Limits) {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let heartbeat = millis(limits.heartbeat);
        let [stalled, seen, pinged] =
            [&self.stalled_ms, &self.seen_ms, &self.pinged_ms].map(|at| at.load(Ordering::Relaxed));
        if wall_ms >= self.credential().0 {
            self.outbox.close(TOKEN_EXPIRED);
        } else if stalled != 0 && now_ms.saturating_sub(stalled) >= millis(limits.stall) {
            self.outbox.close(TOO_SLOW);
        } else if now_ms.saturating_sub(pinged) >= heartbeat {
            if seen < pinged && now_ms.saturating_sub(seen) >= 2 * heartbeat {
                self.outbox.close(HEARTBEAT_MISSED);
            } else if stalled == 0 {
                self.pinged_ms.store(now_ms, Ordering::Relaxed);
                self.outbox.ping();
            }
        }
    }
}

/// Not to be guessed.
pub(crate) fn random_id() -> String {
    let random: [u8; 16] = rand::random();
    data_encoding::BASE32_NOPAD.encode(&random).to_lowercase()
}

const TOKEN_EXPIRED: Close =
    Close { code: close::TOKEN_EXPIRED, reason: "the token's time is over" };
/// Its key or its issuer is not trusted any more.
pub(crate) const TOKEN_WITHDRAWN: Close =
    Close { code: close::TOKEN_EXPIRED, reason: "the token's key was withdrawn" };
/// An operator has ended it.
pub(crate) const ENDED_BY_OPERATOR: Close =
    Close { code: close::TOKEN_EXPIRED, reason: "an operator ended the session" };
/// Its user has removed the device.
pub(crate) const DEVICE_REMOVED: Close =
    Close { code: close::SESSION_MOVED, reason: "the user has removed this device" };
/// Its user goes on with another one.
pub(crate) const RESUMED_ELSEWHERE: Close =
    Close { code: close::SESSION_MOVED, reason: "the session goes on elsewhere" };
const HEARTBEAT_MISSED: Close = Close { code: close::HEARTBEAT_MISSED, reason: "no sign of life" };
/// A client that does not read.
pub(crate) const TOO_SLOW: Close = Close { code: close::TOO_SLOW, reason: "too slow for too long" };

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use wire::{TenantId, UserId};

    use super::*;

    const SECOND: u64 = 1_000;

    fn session() -> Session {
        let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new("u").unwrap());
        let actor = Actor { tenant, user, device: None };
        Session::new((1, 1), actor, (100 * SECOND, signed_by()), 0, Account::alone(usize::MAX))
    }

    fn signed_by() -> SignedBy {
        let issuer = auth::DevIssuer::from_seed([1; 32]);
        let options = auth::VerifierOptions {
            tenants: vec![TenantId::new("t").unwrap()],
            issuers: Vec::new(),
            dev: Some(issuer.public_key()),
            stream: auth::StreamKey::from_seed([2; 32]),
        };
        let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new("u").unwrap());
        let token = issuer.issue(&tenant, &user, None, 60, 0);
        auth::Verifier::new(options).unwrap().verify_identity(&token, 0).unwrap().signed_by
    }

    fn limits() -> Limits {
        let (heartbeat, stall) = (Duration::from_secs(20), Duration::from_secs(30));
        Limits { heartbeat, stall, ..Limits::default() }
    }

    fn code(session: &Session) -> Option<u16> {
        session.outbox.closing().map(|close| close.code)
    }

    #[test]
    fn a_client_that_answers_pings_stays_and_a_silent_one_goes_after_two_heartbeats() {
        let (responsive, silent) = (session(), session());
        for now in (0..60).map(|second| second * SECOND) {
            for session in [&responsive, &silent] {
                session.tick(now, 0, &limits());
            }
            responsive.note_alive(now);
            assert_eq!(code(&silent).is_some(), now >= 40 * SECOND, "{now}");
        }
        assert_eq!((code(&responsive), code(&silent)), (None, Some(close::HEARTBEAT_MISSED)));
    }

    #[test]
    fn a_session_ends_with_its_token_and_when_its_client_reads_nothing() {
        let (expired, stalled) = (session(), session());
        expired.tick(0, 100 * SECOND - 1, &limits());
        assert_eq!(code(&expired), None);
        expired.tick(0, 100 * SECOND, &limits());
        assert_eq!(code(&expired), Some(close::TOKEN_EXPIRED));
        stalled.note_stalled(5 * SECOND);
        stalled.tick(35 * SECOND - 1, 0, &limits());
        assert_eq!(code(&stalled), None);
        stalled.tick(35 * SECOND, 0, &limits());
        assert_eq!(code(&stalled), Some(close::TOO_SLOW));
    }

    #[test]
    fn a_device_without_a_name_gets_one_that_its_messages_carry() {
        let (one, other) = (session(), session());
        assert!(one.actor.device.is_some() && one.actor.device != other.actor.device);
    }
}
