use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use service::erasure_grace::{ID_PREFIX as PREFIX, TENANT_INFIX};
use sha2::{Digest as _, Sha256};
use wire::command::Refusal;
use wire::{ConversationId, ErrorCode, Subject, TenantId, UserId};

/// The id of an erasure. It is derived from the target, so a repeated request has the same id even
/// after a restore.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ErasureId {
    User(Subject),
    Conversation(ConversationId),
    /// Has the subject of the reserved id `all:`, which differs for each tenant.
    Tenant(Subject),
}

impl ErasureId {
    pub(crate) fn of_tenant(tenant: &TenantId) -> Self {
        Self::Tenant(Subject::of(tenant, &UserId::everyone()))
    }

    pub(crate) fn is_tenant(&self) -> bool {
        matches!(self, Self::Tenant(_))
    }

    /// Returns the subject that edges must reject.
    pub(crate) fn rejected(&self) -> Option<Subject> {
        match self {
            Self::User(subject) | Self::Tenant(subject) => Some(subject.clone()),
            Self::Conversation(_) => None,
        }
    }

    pub(crate) fn subject(&self) -> Option<Subject> {
        match self {
            Self::User(subject) => Some(subject.clone()),
            Self::Conversation(_) | Self::Tenant(_) => None,
        }
    }

    pub(crate) fn conversation(&self) -> Option<ConversationId> {
        match self {
            Self::User(_) | Self::Tenant(_) => None,
            Self::Conversation(id) => Some(*id),
        }
    }

    /// Returns uniformly distributed hex digits, for spreading erasures over tables and keys.
    pub(super) fn partition(&self, digits: usize) -> String {
        let mut hash = HEXLOWER.encode(&Sha256::digest(self.to_string()));
        hash.truncate(digits);
        hash
    }
}

impl fmt::Display for ErasureId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(subject) => write!(f, "{PREFIX}{subject}"),
            Self::Conversation(id) => write!(f, "{PREFIX}{id}"),
            Self::Tenant(subject) => write!(f, "{PREFIX}{TENANT_INFIX}{subject}"),
        }
    }
}

impl FromStr for ErasureId {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let target = text.strip_prefix(PREFIX).ok_or_else(not_found)?;
        if let Some(subject) = target.strip_prefix(TENANT_INFIX) {
            return subject.parse().map(Self::Tenant).map_err(|_| not_found());
        }
        let user = target.parse().ok().map(Self::User);
        user.or_else(|| target.parse().ok().map(Self::Conversation)).ok_or_else(not_found)
    }
}

impl Serialize for ErasureId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ErasureId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

pub(crate) fn not_found() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such erasure")
}
