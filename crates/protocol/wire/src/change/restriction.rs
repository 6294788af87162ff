//! Bans and mutes.

use serde::{Deserialize, Serialize};

use super::StreamPosition;
use crate::ids::UserId;

/// What a restricted user may not do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum RestrictionKind {
    /// The user is removed, and can neither join nor be added.
    Ban,
    /// The user can only read, send receipts, report, delete their own messages and leave.
    Mute,
}

/// A ban or mute as stored by the group's home shard. A group has at most one for each user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Restriction {
    /// Index among the group's restrictions. Once there are many, a new restriction reuses the
    /// index of one that has ended.
    pub number: u16,
    /// The restricted user.
    pub user: UserId,
    /// The kind of restriction, or `None` if it has been lifted.
    pub kind: Option<RestrictionKind>,
    /// The end in Unix milliseconds, by the owner's clock. `None` lasts until it is lifted.
    pub until_ms: Option<u64>,
    /// The admin or owner who imposed or lifted the restriction.
    pub by: UserId,
    /// The position at which the change was first committed. Salvage keeps the later of two.
    pub since: StreamPosition,
}

impl Restriction {
    /// Returns the kind of restriction, unless it was lifted or has expired by `now_ms`.
    #[must_use]
    pub fn in_force(&self, now_ms: u64) -> Option<RestrictionKind> {
        self.kind.filter(|_| self.until_ms.is_none_or(|until_ms| now_ms < until_ms))
    }
}

crate::record!(Restriction);
