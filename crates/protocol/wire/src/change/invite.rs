//! Group invite links.

use serde::{Deserialize, Serialize};

use crate::ids::{InviteKey, UserId};
use crate::timeline::Stretch;

/// An invite link as stored by the group's home shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Invite {
    /// Index among the group's invites. Once there are many, a new invite reuses the index of one
    /// that is no longer valid.
    pub number: u16,
    /// The hash of the invite code.
    pub key: InviteKey,
    /// The user who created the invite.
    pub by: UserId,
    /// Expiry in Unix milliseconds, by the owner's clock.
    pub expires_at_ms: u64,
    /// Maximum number of users who may join with the invite. `None` means unlimited.
    pub max_uses: Option<u32>,
    /// Number of users who have joined with the invite.
    pub uses: u32,
    /// Whether the invite has been revoked.
    pub revoked: bool,
    /// The `ver` at which the invite was created, or 0 if that is unknown. A user who was removed
    /// after this `ver` cannot join with it.
    #[serde(default)]
    pub created_ver: u64,
    /// When it was created, in Unix milliseconds, or 0 if release 0.2.0 created it.
    #[serde(default)]
    pub created_ms: u64,
    /// The [generation](crate::revocation) of its creator when it was created or last resumed.
    #[serde(default)]
    pub generation: u64,
    /// The stretch of the clock that its times are from.
    #[serde(default)]
    pub stretch: Stretch,
}

impl Invite {
    /// Returns the time by which a sign-out of its creator is judged. If that is unknown, the link
    /// is assumed to have the default lifetime.
    #[must_use]
    pub fn granted_ms(&self) -> u64 {
        let assumed_ms = self.expires_at_ms.saturating_sub(crate::limits::INVITE_MS_DEFAULT);
        if self.created_ms > 0 { self.created_ms } else { assumed_ms }
    }
}

/// See [`Event::InvitesChanged`](super::Event::InvitesChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InvitesChanged {
    /// The user who requested the change.
    pub by: UserId,
    /// The current state of the invites that were created or revoked.
    pub invites: Vec<Invite>,
    /// Whether the request revoked all invites, which includes those that a salvage finds later.
    #[serde(default)]
    pub revokes_all: bool,
}

crate::record!(Invite, InvitesChanged);
