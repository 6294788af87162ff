//! The catalogs of a tenant's directory, and the conversations over which each is spread.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::ids::{ConversationId, TenantId, UserId};
use crate::limits::DIRECTORY_PARTS;

/// A search result: the matching term and the entry's key. Results are in this order.
pub type Match = (SmolStr, UserId);

/// A list that is ordered and searched by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Catalog {
    /// The users who have signed in or have a profile.
    Users,
    /// All groups and channels.
    Groups,
    /// The groups and channels that anyone may join.
    OpenGroups,
    /// The groups and channels that users join at their first sign-in.
    AutoJoin,
}

impl Catalog {
    /// Every catalog.
    pub const ALL: [Self; 4] = [Self::Users, Self::Groups, Self::OpenGroups, Self::AutoJoin];

    /// Returns the numbers of the catalog's parts. Stored ids depend on them.
    #[must_use]
    pub fn parts(self) -> Range<u8> {
        let first = self as u8 * DIRECTORY_PARTS;
        let count = if self == Self::AutoJoin { 1 } else { DIRECTORY_PARTS };
        first..first + count
    }

    /// Returns the part that holds the entry of a user or of a [group key](group_key).
    #[must_use]
    pub fn part_of(self, tenant: &TenantId, key: &UserId) -> u8 {
        let Range { start, end } = self.parts();
        start + ConversationId::user_key(tenant, key)[15] % (end - start)
    }
}

/// Returns the key of a group's entry, which is its id. No catalog has both users and groups.
#[must_use]
pub fn group_key(group: ConversationId) -> UserId {
    UserId::new(group.to_string()).expect("a conversation id is short and printable")
}
