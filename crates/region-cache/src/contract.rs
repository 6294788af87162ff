//! What a soft state does, whoever keeps it.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use wire::{ConversationId, DeviceId, NodeId, TenantId, UserId};

/// A session that nobody registers again is forgotten after this.
pub const SESSION_TTL: Duration = Duration::from_secs(90);
/// A run of an edge that does not beat is taken for dead after this.
pub const RUN_TTL: Duration = Duration::from_secs(5);
/// When a device was last seen is forgotten after this.
pub const SEEN_TTL: Duration = Duration::from_secs(90 * 24 * 3_600);
/// A page is forgotten after this, counted from the first one of its conversation: so long a text
/// that was deleted may still be in one.
pub const PAGE_TTL: Duration = Duration::from_secs(60);

/// Sessions of one user that are known. Full: those that end first are forgotten.
pub const SESSIONS_MAX: usize = 256;
/// Devices of one user that are remembered. Full: the one that was seen first is forgotten.
pub const SEEN_DEVICES_MAX: usize = 64;
/// Pages of one conversation. Full: all of them are forgotten.
pub const PAGES_MAX: usize = 8;
/// Size of a page. Larger ones are not kept.
pub const PAGE_BYTES_MAX: usize = 256 * 1024;
/// However much was charged, a user waits no longer than this.
pub const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// The state cannot be asked now. What was to be written may be written or not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the region's soft state does not answer: {0}")]
pub struct Unavailable(pub String);

/// A user, as the state knows them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct UserKey {
    /// Of this tenant.
    pub tenant: TenantId,
    /// Named there.
    pub user: UserId,
}

/// One run of an edge's program. After a restart it is another one, and the sessions of before are
/// gone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EdgeRun {
    /// The edge.
    pub edge: NodeId,
    /// Drawn at its start.
    pub number: u32,
}

impl fmt::Display for EdgeRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:08x}", self.edge, self.number)
    }
}

impl EdgeRun {
    /// The inverse of its `Display`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (edge, number) = text.rsplit_once('/')?;
        Some(Self { edge: edge.parse().ok()?, number: u32::from_str_radix(number, 16).ok()? })
    }
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SessionEntry {
    /// Whose it is.
    pub user: UserKey,
    /// Of which device; none: it has no name.
    pub device: Option<DeviceId>,
    /// The type of device by which a user's sessions are limited.
    pub device_type: String,
    /// Where it is.
    pub run: EdgeRun,
    /// Its number there.
    pub number: u64,
    /// Since when, milliseconds since 1970.
    pub since_ms: u64,
}

/// A device of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// Its name.
    pub device: DeviceId,
    /// When a session of it was open, milliseconds since 1970. While one is open, this lags by up
    /// to [`SESSION_TTL`].
    pub last_seen_ms: u64,
}

/// What a run of an edge is told when it beats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Beat {
    /// The runs that live, with its own.
    pub living: BTreeSet<EdgeRun>,
    /// The numbers of its sessions that it is asked to end. It is told once.
    pub end: Vec<u64>,
}

/// Something that was asked for, counted as time: a bucket that refills at 20 a second is charged
/// 50 ms for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charge {
    /// Whom it is counted for; without a user, the whole tenant.
    pub tenant: TenantId,
    /// See `tenant`.
    pub user: Option<UserId>,
    /// What is counted. Each kind has a bucket of its own.
    pub kind: &'static str,
    /// What was taken.
    pub cost: Duration,
    /// What the full bucket holds.
    pub burst: Duration,
}

/// Names a page of a conversation's history.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PageKey {
    /// The tenant whose it is.
    pub tenant: TenantId,
    /// The conversation.
    pub conversation: ConversationId,
    /// Which page, in a form that its readers agree on.
    pub page: String,
}

/// The soft state of one zone in one region.
///
/// Time is the state's own, not the caller's. Each call is done at once, as if no other were under
/// way. Dropping a call leaves open whether it was done.
#[async_trait]
pub trait SoftState: Send + Sync {
    /// Says that a run of an edge lives, for [`RUN_TTL`].
    async fn beat(&self, run: &EdgeRun) -> Result<Beat, Unavailable>;

    /// Asks a run to end one of its sessions; it is told at its next beat.
    async fn end_session(&self, run: &EdgeRun, number: u64) -> Result<(), Unavailable>;

    /// Registers a session, unless its user has `most` others of the same device type at `living`
    /// runs. False: it is refused.
    async fn admit(
        &self,
        session: &SessionEntry,
        most: u32,
        living: &BTreeSet<EdgeRun>,
    ) -> Result<bool, Unavailable>;

    /// Registers sessions for [`SESSION_TTL`], again or anew. Their devices are seen now.
    async fn keep(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable>;

    /// Forgets sessions that have ended. Their devices were seen now.
    async fn forget(&self, sessions: &[SessionEntry]) -> Result<(), Unavailable>;

    /// A user's sessions, in order.
    async fn sessions(&self, user: &UserKey) -> Result<Vec<SessionEntry>, Unavailable>;

    /// A user's devices that have names, the one seen last first.
    async fn devices(&self, user: &UserKey) -> Result<Vec<Device>, Unavailable>;

    /// Forgets a device. Its sessions stay.
    async fn forget_device(&self, user: &UserKey, device: &DeviceId) -> Result<(), Unavailable>;

    /// When each of these users was last seen with any device, milliseconds since 1970.
    async fn last_seen(&self, users: &[UserKey]) -> Result<Vec<Option<u64>>, Unavailable>;

    /// Counts what was taken already. Returns for each how long nothing more of it may be taken;
    /// zero: the bucket is not empty.
    async fn charge(&self, charges: &[Charge]) -> Result<Vec<Duration>, Unavailable>;

    /// A page that somebody has kept.
    async fn page(&self, key: &PageKey) -> Result<Option<Bytes>, Unavailable>;

    /// Keeps a page for others, for [`PAGE_TTL`] at most.
    async fn keep_page(&self, key: &PageKey, page: Bytes) -> Result<(), Unavailable>;
}
