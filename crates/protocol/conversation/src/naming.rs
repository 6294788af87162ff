//! Decides whether a request may name another user. Edges and services apply these rules to the
//! response of that user's stream, and to their lists of erased and deactivated users.

use wire::command::{NamedUser, Refusal};
use wire::{ErrorCode, UserId};

/// The ids that can be users of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Population {
    /// An identity provider may issue a token for any id.
    AnyId,
    /// The same, but the tenant has `known_members_only`.
    KnownMembers,
    /// The tenant has only built-in accounts and their bots.
    Accounts,
}

/// The state of a user, for the actor who names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Allowed,
    Blocked,
    Deactivated,
    /// Also during the grace period of the erasure.
    Erased,
    /// The id may belong to a user who has never connected.
    Unknown,
    /// The id cannot belong to anyone.
    NoAccount,
}

impl Verdict {
    #[must_use]
    pub fn new(named: NamedUser, population: Population) -> Self {
        match (named, population) {
            (NamedUser::Erased, _) => Self::Erased,
            (NamedUser::Blocking, _) => Self::Blocked,
            (NamedUser::Absent | NamedUser::Passive, Population::Accounts) => Self::NoAccount,
            (NamedUser::Absent, Population::KnownMembers) => Self::Unknown,
            (NamedUser::Absent | NamedUser::Passive | NamedUser::Active, _) => Self::Allowed,
        }
    }

    /// Checks that the actor may add or message the user.
    ///
    /// # Errors
    /// `blocked`, `forbidden` or `not_found`. Never `erased`, which makes a client delete its own data.
    pub fn check_reachable(self, user: &UserId) -> Result<(), Refusal> {
        let (code, reason) = match self {
            Self::Allowed => return Ok(()),
            Self::Blocked => (ErrorCode::Blocked, "does not accept being added by you"),
            Self::Deactivated => (ErrorCode::Forbidden, "has a deactivated account"),
            Self::Erased => (ErrorCode::Forbidden, "has been erased"),
            Self::Unknown => (ErrorCode::NotFound, "has never connected and cannot be added yet"),
            Self::NoAccount => (
                ErrorCode::NotFound,
                "is not the id of an account or a bot; use the user_id, not the username",
            ),
        };
        Err(Refusal::new(code, format!("{user} {reason}")))
    }

    /// Checks that a measure such as an erasure or a ban would apply to somebody.
    ///
    /// # Errors
    /// `not_found` for [`Self::NoAccount`].
    pub fn check_exists(self, user: &UserId) -> Result<(), Refusal> {
        if self == Self::NoAccount { self.check_reachable(user) } else { Ok(()) }
    }
}

/// Returns whether an id passes for an account or a bot while its stream cannot be read. An outage
/// must not prevent an erasure, a legal hold or a loss of access.
#[must_use]
pub fn is_plausible(user: &UserId) -> bool {
    user.is_account() || user.is_bot()
}

/// Returns whether an id has the form of an incoming webhook's. A hook has no stream to ask.
#[must_use]
pub fn is_hook(user: &UserId) -> bool {
    let digits = user.as_str().strip_prefix(UserId::HOOK_PREFIX).unwrap_or_default();
    digits.len() >= 16 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}
