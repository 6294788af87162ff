//! The state of a session that its own task shares with the other layers.

pub(crate) mod backfill_queue;
pub(crate) mod eras;
pub(crate) mod history_access;
pub(crate) mod mqtt;
pub(crate) mod receipts;
pub(crate) mod registry;
pub(crate) mod send_queues;
pub(crate) mod typing;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use auth::SignedBy;
use conversation::delivery::SubscriberId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use wire::client::close;
use wire::command::{Actor, Refusal};
use wire::presence::Privacy;
use wire::revocation::Issued;
use wire::{ConversationId, DeviceId};

use crate::admission::rates::RETRY_MIN;
use crate::admission::sessions::SessionPermit;
use crate::options::Limits;
use crate::outbox::encoded::Encoded;
use crate::outbox::memory::Account;
use crate::outbox::{Close, Outbox};
use backfill_queue::BackfillQueue;
use history_access::HistoryAccess;
use receipts::{ReadGate, SentReceipts};
use send_queues::SendQueues;
use typing::Typing;

pub(crate) struct Session {
    /// Unique within this edge.
    pub(crate) number: u64,
    pub(crate) actor: Actor,
    /// Whether the device ID came from the client or its token, and is therefore stable across
    /// connections.
    pub(crate) has_device_id: bool,
    /// The start time, in Unix milliseconds.
    pub(crate) started_ms: u64,
    /// The age of the token that opened the session. A renewal does not escape its revocation.
    pub(crate) issued: Issued,
    /// For a built-in account, the login of the last renewal, whose end also ends the session.
    pub(crate) renewed_login: Mutex<Option<Issued>>,
    /// The expiry time in Unix milliseconds, and the key that signed the session's token.
    credential: Mutex<(u64, SignedBy)>,
    /// Closed when the latest `token.renew` has been processed.
    renewal: Mutex<Option<oneshot::Receiver<()>>>,
    /// The number of the session's resume ticket.
    pub(crate) ticket: u128,
    /// `None` before the session has begun and after it has ended.
    permit: Mutex<Option<SessionPermit>>,
    has_received_frame: AtomicBool,
    /// Whether the device is unattended. Receipts read this without the lock of the presence state.
    pub(crate) is_away: AtomicBool,
    pub(crate) outbox: Outbox,
    /// The weighted number of client requests that await a response.
    pending_requests: AtomicU32,
    /// When the client was last active, in milliseconds on the edge's clock.
    last_seen_ms: AtomicU64,
    /// When the last ping was sent, on the same clock.
    pinged_ms: AtomicU64,
    /// Since when writes have been blocked, on the same clock, or 0 if they are not.
    stalled_ms: AtomicU64,
    /// Until when messages are rejected, on the same clock.
    refused_until_ms: AtomicU64,
    /// Whether unread input may contain messages that follow a rejected one.
    has_refused_backlog: AtomicBool,
    /// The attached conversations, sorted. `None` after the session has ended, which prevents
    /// further attaches.
    attached: Mutex<Option<Vec<ConversationId>>>,
    /// Whether every conversation in the user's own stream has been added to `attached`.
    pub(crate) is_listed: AtomicBool,
    /// Whether `hello` has preceded the responses of the homes, and a listing still waits for them.
    pub(crate) awaits_homes: AtomicBool,
    pub(crate) history_access: HistoryAccess,
    pub(crate) mqtt: mqtt::MqttState,
    pub(crate) backfill: BackfillQueue,
    /// See [`Self::sync_changes_max`].
    pub(crate) has_unlimited_sync: AtomicBool,
    /// Whether the client continues from a cursor instead of sending `sync`.
    pub(crate) has_cursor: AtomicBool,
    pub(crate) eras: Mutex<eras::Eras>,
    /// Sends that wait for the media service or the send check, or are queued behind one that does.
    pub(crate) send_queues: SendQueues,
    typing: Mutex<Typing>,
    sent_receipts: Mutex<SentReceipts>,
    /// The number of receipts that wait for an unavailable home to confirm its head.
    pub(crate) retrying_receipts: AtomicU32,
    pub(crate) read_gate: Mutex<ReadGate>,
    /// `None` until they have been read from the user's own stream.
    privacy_settings: Mutex<Option<Arc<PrivacySettings>>>,
}

#[derive(Debug, Default)]
pub(crate) struct PrivacySettings {
    pub(crate) privacy: Arc<Privacy>,
    /// Whether the user shares read receipts and sees those of others.
    pub(crate) read_receipts: bool,
    /// False for a replica's settings, which decide what the user sees but not what they reveal.
    pub(crate) is_current: bool,
}

impl Session {
    pub(crate) fn new(
        (number, started_ms): (u64, u64),
        mut actor: Actor,
        issued: Issued,
        credential: (u64, SignedBy),
        now_ms: u64,
        account: Account,
    ) -> Self {
        // A device without an ID gets a random one for this connection.
        let has_device_id = actor.device.is_some();
        let device = || DeviceId::new(format!("dev_{}", random_id()));
        actor.device = actor.device.or_else(|| device().ok());
        Self {
            number,
            actor,
            has_device_id,
            started_ms,
            issued,
            renewed_login: Mutex::default(),
            credential: Mutex::new(credential),
            renewal: Mutex::default(),
            ticket: rand::random(),
            permit: Mutex::default(),
            is_away: AtomicBool::new(false),
            has_received_frame: AtomicBool::new(false),
            outbox: Outbox::new(account),
            pending_requests: AtomicU32::new(0),
            last_seen_ms: AtomicU64::new(now_ms),
            pinged_ms: AtomicU64::new(now_ms),
            stalled_ms: AtomicU64::new(0),
            refused_until_ms: AtomicU64::new(0),
            has_refused_backlog: AtomicBool::new(false),
            attached: Mutex::new(Some(Vec::new())),
            is_listed: AtomicBool::new(false),
            awaits_homes: AtomicBool::new(false),
            history_access: HistoryAccess::default(),
            mqtt: mqtt::MqttState::default(),
            backfill: BackfillQueue::default(),
            has_unlimited_sync: AtomicBool::new(false),
            has_cursor: AtomicBool::new(false),
            eras: Mutex::default(),
            send_queues: SendQueues::default(),
            typing: Mutex::default(),
            sent_receipts: Mutex::default(),
            retrying_receipts: AtomicU32::new(0),
            read_gate: Mutex::default(),
            privacy_settings: Mutex::default(),
        }
    }

    /// Stores the session's permit. The session is closed if the permit is evicted.
    pub(crate) fn set_permit(self: &Arc<Self>, permit: SessionPermit) {
        let session = Arc::downgrade(self);
        permit.on_evicted(move || {
            if let Some(session) = session.upgrade() {
                session.outbox.close(EVICTED);
            }
        });
        *self.permit.lock() = Some(permit);
    }

    pub(crate) fn release_permit(&self) {
        *self.permit.lock() = None;
    }

    /// Charges `count` presence watches to the user, in place of the session's previous count.
    pub(crate) fn hold_watches(&self, count: usize) -> Result<(), Refusal> {
        self.permit.lock().as_mut().map_or(Ok(()), |permit| permit.hold_watches(&self.actor, count))
    }

    /// Returns the watches beyond `count` to the user.
    pub(crate) fn lower_watches(&self, count: usize) {
        // Only raising the count can fail.
        let _ = self.hold_watches(count);
    }

    /// Returns the user's privacy settings, once they are known.
    pub(crate) fn privacy_settings(&self) -> Option<Arc<PrivacySettings>> {
        self.privacy_settings.lock().clone()
    }

    /// Sets the privacy settings unless they have been loaded already.
    pub(crate) fn offer_privacy_settings(&self, privacy_settings: PrivacySettings) {
        self.privacy_settings.lock().get_or_insert_with(|| Arc::new(privacy_settings));
    }

    /// Stores the privacy settings unless newer ones are already known.
    pub(crate) fn set_privacy_settings(&self, privacy_settings: PrivacySettings) {
        let mut current = self.privacy_settings.lock();
        let loaded = current.as_ref().filter(|current| current.is_current);
        if loaded.is_none_or(|current| current.privacy.since <= privacy_settings.privacy.since) {
            *current = Some(Arc::new(privacy_settings));
        }
    }

    /// Records a client frame and returns whether it is the first.
    pub(crate) fn is_first_frame(&self) -> bool {
        !self.has_received_frame.swap(true, Ordering::Relaxed)
    }

    /// Returns the key that signed the session's token.
    pub(crate) fn signed_by(&self) -> SignedBy {
        self.credential.lock().1
    }

    /// Delays a renewal until earlier ones have finished, so that the last token received takes
    /// effect.
    pub(crate) fn queue_renewal<F: Future<Output = ()>>(
        &self,
        renewal: F,
    ) -> impl Future<Output = ()> + use<F> {
        let (running, ended) = oneshot::channel();
        let earlier = self.renewal.lock().replace(ended);
        async move {
            if let Some(earlier) = earlier {
                // The channel carries no value; it only signals by closing.
                let _ = earlier.await;
            }
            renewal.await;
            drop(running);
        }
    }

    /// Replaces the session's credential.
    pub(crate) fn renew(&self, expires_ms: u64, signed_by: SignedBy) {
        *self.credential.lock() = (expires_ms, signed_by);
    }

    /// Returns the session's ID among the subscribers of a conversation.
    pub(crate) fn id(&self) -> SubscriberId {
        SubscriberId(self.number)
    }

    /// Records an attached conversation. Returns whether it is new, or `None` if the session has
    /// ended and must not be attached.
    pub(crate) fn mark_attached(&self, conversation: ConversationId) -> Option<bool> {
        let mut attached = self.attached.lock();
        let list = attached.as_mut()?;
        let search = list.binary_search(&conversation);
        if let Err(index) = search {
            list.insert(index, conversation);
        }
        Some(search.is_err())
    }

    pub(crate) fn mark_detached(&self, conversation: &ConversationId) {
        if let Some(list) = &mut *self.attached.lock()
            && let Ok(index) = list.binary_search(conversation)
        {
            list.remove(index);
        }
    }

    /// Returns whether the session is attached, or being attached, to a conversation.
    pub(crate) fn is_attached(&self, conversation: &ConversationId) -> bool {
        self.attached.lock().as_ref().is_some_and(|list| list.binary_search(conversation).is_ok())
    }

    /// Returns the conversations to which the session is attached, or being attached.
    pub(crate) fn attached(&self) -> Vec<ConversationId> {
        self.attached.lock().clone().unwrap_or_default()
    }

    /// Prevents further attaches and returns the attached conversations.
    pub(crate) fn take_attached(&self) -> Vec<ConversationId> {
        self.attached.lock().take().unwrap_or_default()
    }

    /// Returns whether a typing signal should be forwarded. See [`Typing::should_forward`].
    pub(crate) fn should_forward_typing(
        &self,
        conversation: ConversationId,
        active: bool,
        now_ms: u64,
    ) -> bool {
        let mut typing = self.typing.lock();
        typing.should_forward(conversation, active, now_ms)
    }

    /// Returns the actor without a device ID that was generated for this connection.
    pub(crate) fn stable_actor(&self) -> Actor {
        let device = self.actor.device.clone().filter(|_| self.has_device_id);
        Actor { device, ..self.actor.clone() }
    }

    pub(crate) fn sent_receipts(&self) -> MutexGuard<'_, SentReceipts> {
        self.sent_receipts.lock()
    }

    /// Counts one pending request.
    pub(crate) fn begin_request(&self) {
        self.begin_requests(1);
    }

    /// Counts a pending request as `weight` requests.
    pub(crate) fn begin_requests(&self, weight: u32) {
        self.pending_requests.fetch_add(weight, Ordering::Relaxed);
    }

    /// Completes one pending request and queues its response.
    pub(crate) fn end_request(&self, answer: Encoded) {
        self.pending_requests.fetch_sub(1, Ordering::Relaxed);
        self.outbox.respond(answer);
    }

    /// Completes a pending request whose response was queued separately.
    pub(crate) fn end_requests(&self, weight: u32) {
        self.pending_requests.fetch_sub(weight, Ordering::Relaxed);
        self.outbox.wake();
    }

    /// Returns the weighted number of pending requests.
    pub(crate) fn pending_requests(&self) -> usize {
        self.pending_requests.load(Ordering::Relaxed) as usize
    }

    /// Rejects all messages for `wait_ms` after one was rate limited. Otherwise later messages
    /// could overtake its retry.
    pub(crate) fn refuse_sends(&self, now_ms: u64, wait_ms: u64) {
        self.refused_until_ms.store(now_ms.saturating_add(wait_ms), Ordering::Relaxed);
        self.has_refused_backlog.store(true, Ordering::Relaxed);
    }

    /// Records that all input of the client has been read.
    pub(crate) fn mark_drained(&self) {
        self.has_refused_backlog.store(false, Ordering::Relaxed);
    }

    /// Returns the retry delay if the next message must be rejected. The delay is extended until the
    /// edge has read everything that was sent behind a rejected message, however slowly it reads.
    pub(crate) fn refuse_next_send(&self, now_ms: u64) -> Option<u64> {
        let has_backlog = self.has_refused_backlog.load(Ordering::Relaxed);
        let extension = has_backlog.then_some(RETRY_MIN.as_millis() as u64);
        let wait_ms = self.sends_refused_ms(now_ms).or(extension)?;
        self.refuse_sends(now_ms, wait_ms);
        Some(wait_ms)
    }

    /// Returns the remaining time for which messages are rejected, in milliseconds.
    pub(crate) fn sends_refused_ms(&self, now_ms: u64) -> Option<u64> {
        let until = self.refused_until_ms.load(Ordering::Relaxed);
        until.checked_sub(now_ms).filter(|wait| *wait > 0)
    }

    pub(crate) fn mark_alive(&self, now_ms: u64) {
        self.last_seen_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn mark_stalled(&self, now_ms: u64) {
        if self.stalled_ms.load(Ordering::Relaxed) == 0 {
            self.stalled_ms.store(now_ms.max(1), Ordering::Relaxed);
        }
    }

    pub(crate) fn clear_stall(&self) {
        self.stalled_ms.store(0, Ordering::Relaxed);
    }

    /// Returns the number of missed changes beyond which a `sync` sends `sync.reset` instead.
    pub(crate) fn sync_changes_max(&self) -> u64 {
        let is_unlimited = self.has_unlimited_sync.load(Ordering::Relaxed);
        if is_unlimited { u64::MAX } else { wire::limits::SYNC_CHANGES }
    }

    /// Sends a ping or closes the session when a deadline has passed. Called about once a second.
    pub(crate) fn tick(&self, now_ms: u64, wall_ms: u64, limits: &Limits) {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let heartbeat = millis(limits.heartbeat);
        let [stalled, seen, pinged] = [&self.stalled_ms, &self.last_seen_ms, &self.pinged_ms]
            .map(|at| at.load(Ordering::Relaxed));
        if wall_ms >= self.credential.lock().0 {
            self.outbox.close(TOKEN_EXPIRED);
        } else if stalled != 0 && now_ms.saturating_sub(stalled) >= millis(limits.stall_timeout) {
            self.outbox.close(TOO_SLOW);
        } else if let Some(timeout_ms) = self.mqtt.timeout_ms() {
            // An MQTT client sends the pings, and may not be read while its requests are pending.
            if now_ms.saturating_sub(seen) >= timeout_ms && self.pending_requests() == 0 {
                self.outbox.close(HEARTBEAT_MISSED);
            }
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

/// Returns an unguessable identifier.
pub(crate) fn random_id() -> String {
    let random: [u8; 16] = rand::random();
    data_encoding::BASE32_NOPAD.encode(&random).to_lowercase()
}

const TOKEN_EXPIRED: Close = Close { code: close::TOKEN_EXPIRED, reason: "the token has expired" };
/// The token's key or issuer is no longer trusted.
pub(crate) const TOKEN_WITHDRAWN: Close =
    Close { code: close::TOKEN_EXPIRED, reason: "the token's key was withdrawn" };
pub(crate) const ENDED_BY_OPERATOR: Close =
    Close { code: close::TOKEN_EXPIRED, reason: "an operator ended the session" };
pub(crate) const DEVICE_REMOVED: Close =
    Close { code: close::SESSION_MOVED, reason: "the user has removed this device" };
pub(crate) const RESUMED_ELSEWHERE: Close =
    Close { code: close::SESSION_MOVED, reason: "the session was resumed elsewhere" };
const EVICTED: Close = Close { code: close::GOING_AWAY, reason: "the edge is full" };
const HEARTBEAT_MISSED: Close =
    Close { code: close::HEARTBEAT_MISSED, reason: "heartbeat timed out" };
pub(crate) const TOO_SLOW: Close =
    Close { code: close::TOO_SLOW, reason: "the client is reading too slowly" };

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use wire::{TenantId, UserId};

    use super::*;

    const SECOND: u64 = 1_000;

    fn session() -> Session {
        let (tenant, user) = (TenantId::new("t").unwrap(), UserId::new("u").unwrap());
        let actor = Actor { tenant, user, device: None };
        Session::new(
            (1, 1),
            actor,
            Issued::default(),
            (100 * SECOND, signed_by()),
            0,
            Account::standalone(usize::MAX),
        )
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
        Limits { heartbeat, stall_timeout: stall, ..Limits::default() }
    }

    fn code(session: &Session) -> Option<u16> {
        session.outbox.closing().map(|close| close.code)
    }

    #[test]
    fn a_silent_client_is_closed_after_two_heartbeats_and_a_responsive_one_is_not() {
        let (responsive, silent) = (session(), session());
        for now in (0..60).map(|second| second * SECOND) {
            for session in [&responsive, &silent] {
                session.tick(now, 0, &limits());
            }
            responsive.mark_alive(now);
            assert_eq!(code(&silent).is_some(), now >= 40 * SECOND, "{now}");
        }
        assert_eq!((code(&responsive), code(&silent)), (None, Some(close::HEARTBEAT_MISSED)));
    }

    #[test]
    fn a_session_closes_when_its_token_expires_or_its_writes_stall() {
        let (expired, stalled) = (session(), session());
        expired.tick(0, 100 * SECOND - 1, &limits());
        assert_eq!(code(&expired), None);
        expired.tick(0, 100 * SECOND, &limits());
        assert_eq!(code(&expired), Some(close::TOKEN_EXPIRED));
        stalled.mark_stalled(5 * SECOND);
        stalled.tick(35 * SECOND - 1, 0, &limits());
        assert_eq!(code(&stalled), None);
        stalled.tick(35 * SECOND, 0, &limits());
        assert_eq!(code(&stalled), Some(close::TOO_SLOW));
    }

    #[test]
    fn messages_behind_a_rejected_one_are_rejected_however_late_they_are_read() {
        let session = session();
        session.refuse_sends(0, 500);
        assert_eq!(session.refuse_next_send(100), Some(400));
        assert_eq!(session.refuse_next_send(9 * SECOND), Some(500));
        session.mark_drained();
        assert_eq!(session.refuse_next_send(10 * SECOND), None);
    }

    #[test]
    fn a_device_without_an_id_gets_a_unique_one() {
        let (one, other) = (session(), session());
        assert!(one.actor.device.is_some() && one.actor.device != other.actor.device);
    }
}
