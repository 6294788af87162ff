//! The contract that every implementation of the soft state fulfils.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use wire::{ConversationId, DeviceId, NodeId, TenantId, UserId};

/// A session expires unless it is registered again within this time.
pub const SESSION_TTL: Duration = Duration::from_secs(90);
/// An edge run is considered dead after this time without a heartbeat.
pub const RUN_TTL: Duration = Duration::from_secs(5);
/// Retention of a device's last-seen time.
pub const SEEN_TTL: Duration = Duration::from_secs(90 * 24 * 3_600);
/// Retention of a last-seen time in a region outside the user's zone, which must know nothing of a
/// user two minutes after their last session.
pub const TRANSIT_SEEN_TTL: Duration = Duration::from_secs(100);
/// Lifetime of cached pages, counted from the first cached page of the conversation. A deleted
/// message may remain in a cached page for this long.
pub const PAGE_TTL: Duration = Duration::from_secs(60);

/// Maximum number of registered sessions per user. Beyond it, the sessions that expire first are
/// evicted.
pub const SESSIONS_MAX: usize = 256;
/// Maximum number of remembered devices per user. Beyond it, the least recently seen device is
/// evicted.
pub const SEEN_DEVICES_MAX: usize = 64;
/// Maximum number of cached pages per conversation. Beyond it, all pages of the conversation are
/// evicted.
pub const PAGES_MAX: usize = 8;
/// Maximum size of a cached page in bytes. Larger pages are not cached.
pub const PAGE_BYTES_MAX: usize = 256 * 1024;
/// Upper bound of the wait imposed on a user, however much was charged.
pub const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// The soft state is currently unreachable. A write may or may not have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the region's soft state is unavailable: {0}")]
pub struct Unavailable(pub String);

/// Identifies a user in the soft state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct UserKey {
    /// The user's tenant.
    pub tenant: TenantId,
    /// The user's id within the tenant.
    pub user: UserId,
}

/// Selects users for [`SoftState::purge`].
pub type UserFilter<'a> = &'a (dyn Fn(&UserKey) -> bool + Sync);

/// One run of an edge process. A restart begins a new run, and the sessions of the previous run are
/// gone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EdgeRun {
    /// The edge's node id.
    pub edge: NodeId,
    /// Random number chosen at startup.
    pub number: u32,
}

impl fmt::Display for EdgeRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:08x}", self.edge, self.number)
    }
}

impl EdgeRun {
    /// Parses the output of `Display`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (edge, number) = text.rsplit_once('/')?;
        Some(Self { edge: edge.parse().ok()?, number: u32::from_str_radix(number, 16).ok()? })
    }
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SessionEntry {
    /// The session's user.
    pub user: UserKey,
    /// The session's device, or `None` if the device is unnamed.
    pub device: Option<DeviceId>,
    /// The device type. See [`SessionLimit::per_device_type`].
    pub device_type: String,
    /// The edge run that holds the session.
    pub run: EdgeRun,
    /// The session's number within that run.
    pub number: u64,
    /// Start of the session, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

/// How many sessions a user may have in a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimit {
    /// The limit for sessions of one device type.
    pub per_device_type: u32,
    /// The limit for all sessions together.
    pub per_user: u32,
}

/// A device of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// The device's id.
    pub device: DeviceId,
    /// Last time the device had an open session, in milliseconds since the Unix epoch. While a
    /// session is open, this lags by up to [`SESSION_TTL`].
    pub last_seen_ms: u64,
}

/// The response to an edge run's heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatResponse {
    /// All live runs, including the caller.
    pub live_runs: BTreeSet<EdgeRun>,
}

/// Usage to charge to a token bucket, expressed as time. For example, a bucket that refills at 20
/// requests per second is charged 50 ms per request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charge {
    /// The tenant that is charged.
    pub tenant: TenantId,
    /// The user that is charged, or `None` for the bucket of the whole tenant.
    pub user: Option<UserId>,
    /// The kind of usage. Each kind has its own bucket.
    pub kind: &'static str,
    /// The amount consumed.
    pub cost: Duration,
    /// The capacity of the bucket.
    pub burst: Duration,
}

/// Identifies a page of a conversation's history.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PageKey {
    /// The tenant that owns the conversation.
    pub tenant: TenantId,
    /// The conversation that the page belongs to.
    pub conversation: ConversationId,
    /// Name of the page, in a format that its readers agree on.
    pub page: String,
}

/// The soft state of one zone in one region.
///
/// Times come from the state's clock, not the caller's. Each call is atomic. If a call's future is
/// dropped, the call may or may not have taken effect.
#[boxed_async]
pub trait SoftState: Send + Sync {
    /// Records a heartbeat, which marks the edge run as live for [`RUN_TTL`].
    async fn heartbeat(&self, run: &EdgeRun) -> Result<HeartbeatResponse, Unavailable>;

    /// Registers a session, unless the other sessions of its user at `live_runs` have reached
    /// `limit`. Returns false if the session is rejected.
    async fn admit(
        &self,
        session: &SessionEntry,
        limit: SessionLimit,
        live_runs: &BTreeSet<EdgeRun>,
    ) -> Result<bool, Unavailable>;

    /// Registers or refreshes sessions for [`SESSION_TTL`], and updates the last-seen time of their
    /// devices.
    async fn register(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable>;

    /// Removes sessions that have ended, and updates the last-seen time of their devices.
    async fn unregister(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable>;

    /// Returns a user's sessions, sorted.
    async fn sessions(&self, user: &UserKey) -> Result<Vec<SessionEntry>, Unavailable>;

    /// Returns a user's named devices, most recently seen first.
    async fn devices(&self, user: &UserKey) -> Result<Vec<Device>, Unavailable>;

    /// Removes a device. Its sessions stay registered.
    async fn remove_device(&self, user: &UserKey, device: &DeviceId) -> Result<(), Unavailable>;

    /// Returns when each user was last seen on any device, in milliseconds since the Unix epoch.
    async fn last_seen(&self, users: &[UserKey]) -> Result<Vec<Option<u64>>, Unavailable>;

    /// Charges usage that has already occurred. Returns, for each charge, how long further usage
    /// must wait. Zero means that the bucket is not empty.
    async fn charge(&self, charges: &[Charge]) -> Result<Vec<Duration>, Unavailable>;

    /// Returns a cached page.
    async fn page(&self, key: &PageKey) -> Result<Option<Bytes>, Unavailable>;

    /// Caches a page for other edges, for at most [`PAGE_TTL`].
    async fn put_page(&self, key: &PageKey, page: Bytes) -> Result<(), Unavailable>;

    /// Removes all cached pages and all state of the selected users, also from any files in which
    /// the state is persisted. Unlike the other calls, it is not atomic and visits every entry.
    async fn purge(&self, users: UserFilter<'_>) -> Result<(), Unavailable>;
}
