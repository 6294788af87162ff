//! The entries of the ledger. The compliance service writes those of erasures, legal holds and
//! retention policies. Only releases 0.2.0 and 0.3.0 wrote the others, which a restore of their
//! backups repeats. **Add no kind**: a restore takes every other later change from the shipped log.
//!
//! The ledger is neither encrypted nor purged, so a decision must never contain a user id, a device
//! id, a readable secret or message content.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use topology::World;
use wire::change::{
    HistoryVisibility, JoinPolicy, PostPolicy, RestrictionKind, Role, StreamPosition,
};
use wire::command::Refusal;
use wire::person::{PushPreview, ShowPresence};
use wire::revocation::{AccountScope, TokenRevocation};
use wire::{ConversationId, ErrorCode, InviteKey, Subject, TenantId, UserId};

/// The operation with which a service is asked to repeat one of its own entries.
pub const REPEAT_OPERATION: &str = "decisions.repeat.admin";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub ts_ms: u64,
    /// The position of the change that the decision was derived from, if any.
    pub position: Option<StreamPosition>,
    pub decision: Decision,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// The start of a grace period. An erasure that takes effect has its own, permanent entry.
    Erasure {
        erasure_id: String,
        target: ConversationId,
        delay_ms: u64,
    },
    Cancellation {
        erasure_id: String,
    },
    Hold {
        id: String,
        name: String,
        is_confidential: bool,
        scope: Value,
    },
    /// Conversations that a hold covers through memberships, which a backup may lack.
    Coverage {
        hold: String,
        conversations: Vec<ConversationId>,
    },
    Release {
        id: String,
    },
    Retention {
        policy: Value,
    },
    /// The expiry of the messages before `first_seq`.
    Expiry {
        id: ConversationId,
        first_seq: u64,
    },
    Suspension {
        user: Person,
        until_ms: Option<u64>,
        /// Release 0.3.0 recorded a deactivation like this. It replaced any suspension.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        deactivated: bool,
    },
    Reinstatement {
        user: Person,
        /// False in the records of release 0.3.0, which also stand for reactivations.
        #[serde(default)]
        keeps_deactivation: bool,
    },
    Deactivation {
        user: Person,
    },
    Reactivation {
        user: Person,
    },
    Revocation(Revocation),
    /// A sign-out, a new token for a bot, or the end of a removed device's tokens.
    TokenRevocation(TokenRevocation),
    /// The removal of a push registration. `device` is a hash of the device id.
    DeviceRemoval {
        user: Person,
        device: String,
    },
    /// The deletion of a device's key packages, MLS leaves and MQTT session. `device` is a hash.
    DeviceDeletion {
        stream: ConversationId,
        device: String,
    },
    /// A user's new public identity key. `replacements` is 0 for their first.
    IdentityReplacement {
        stream: ConversationId,
        key: wire::client::mls::Base64,
        replacements: u64,
    },
    /// A change of a conversation or a user stream.
    Conversation {
        id: ConversationId,
        by: Person,
        action: Action,
    },
    /// A logout, a new password or a role change of a built-in account.
    Account {
        subject: Subject,
        scope: AccountScope,
        /// The hash of a new password, encrypted with a key that is erased with the account.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        encrypted_hash: Option<String>,
    },
    /// A new reset code, which replaces the account's earlier one.
    ResetCode {
        subject: Subject,
    },
    /// The number of an invitation's uses, or `None` for its revocation.
    Invitation {
        id: String,
        uses: Option<u32>,
    },
}

/// A deletion or a loss of access in the hooks service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Revocation {
    Bot(Subject),
    Hook {
        conversation: ConversationId,
        id: String,
    },
    Subscription {
        id: String,
    },
    /// A subscription's receiver responded with status 410.
    Gone {
        id: String,
    },
    /// The owner of a tenant-wide subscription presented a token without the admin role.
    Demotion {
        id: String,
        issued_ms: u64,
    },
    /// Another admin resumed a bot or replaced its token.
    BotTakeover {
        bot: Subject,
        admin: Person,
        /// The generation of that admin's token.
        #[serde(default)]
        generation: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// `sent` identifies the message, because a restore reassigns `seq` numbers.
    Delete {
        seq: u64,
        sent: StreamPosition,
    },
    /// The new content is not recorded, so a restore can only remove the old one.
    Edit {
        seq: u64,
        sent: StreamPosition,
    },
    SetForGroup(GroupSetting),
    SetForUser(UserSetting),
    Remove {
        user: Person,
    },
    /// An owner is also added, because the previous one cannot go without a successor.
    SetRole {
        user: Person,
        role: Role,
    },
    Restrict {
        user: Person,
        kind: Option<RestrictionKind>,
        until_ms: Option<u64>,
    },
    Block {
        user: Person,
        active: bool,
    },
    RevokeInvite {
        key: InviteKey,
    },
}

/// A change of a group that can be described without text.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupSetting {
    NoTopic,
    NoAvatar,
    PostPolicy(PostPolicy),
    JoinPolicy(JoinPolicy),
    AutoJoin(bool),
    HistoryVisibility(HistoryVisibility),
    NoMeta,
    Frozen(bool),
}

/// A change of a profile that can be described without text.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UserSetting {
    NoName,
    NoUsername,
    NoAvatar,
    NoStatus,
    NoMeta,
    ReadReceipts(bool),
    ShowLastSeen(bool),
    PushPreview(PushPreview),
    ShowPresence(ShowPresence),
    EmailDigest(bool),
}

/// Names a user without their id, which a restored zone can read from the stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Person {
    pub subject: Subject,
    pub stream: ConversationId,
}

impl Person {
    pub fn new(world: &World, tenant: &TenantId, user: &UserId) -> Result<Self, Refusal> {
        let stream = world.user_stream_id(tenant, user);
        let stream = stream.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant"))?;
        Ok(Self { subject: Subject::of(tenant, user), stream })
    }
}

impl Decision {
    /// Returns the name under which a restore counts this decision.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Erasure { .. } => "erasures",
            Self::Cancellation { .. } => "cancellations",
            Self::Hold { .. } | Self::Coverage { .. } => "holds",
            Self::Release { .. } => "releases",
            Self::Retention { .. } => "retention_policies",
            Self::Expiry { .. } => "expiries",
            Self::Suspension { deactivated: false, .. } => "suspensions",
            Self::Suspension { .. } | Self::Deactivation { .. } => "deactivations",
            Self::Reactivation { .. } => "reactivations",
            Self::Reinstatement { .. } => "reinstatements",
            Self::Revocation(Revocation::Bot(_)) => "bot_revocations",
            Self::Revocation(Revocation::Hook { .. }) => "hook_revocations",
            Self::Revocation(Revocation::Subscription { .. } | Revocation::Gone { .. }) => {
                "subscription_revocations"
            }
            Self::Revocation(Revocation::Demotion { .. }) => "subscription_demotions",
            Self::Revocation(Revocation::BotTakeover { .. }) => "bot_takeovers",
            Self::TokenRevocation(_) | Self::Account { scope: AccountScope::Deactivation, .. } => {
                "token_revocations"
            }
            Self::Account { scope: AccountScope::Logout(_) | AccountScope::Login(_), .. } => {
                "logouts"
            }
            Self::Account {
                scope: AccountScope::Password { .. } | AccountScope::AllExcept(_),
                ..
            } => "password_changes",
            Self::Account { scope: AccountScope::Roles(_), .. } => "account_roles",
            Self::ResetCode { .. } | Self::Invitation { .. } => "account_codes",
            Self::DeviceRemoval { .. } => "device_removals",
            Self::DeviceDeletion { .. } => "device_deletions",
            Self::IdentityReplacement { .. } => "identity_replacements",
            Self::Conversation { action, .. } => match action {
                Action::Delete { .. } => "message_deletions",
                Action::Edit { .. } => "edits",
                Action::SetForGroup(_) | Action::SetForUser(_) => "settings",
                Action::Remove { .. } => "removals",
                Action::SetRole { .. } => "role_changes",
                Action::Restrict { kind: Some(RestrictionKind::Ban), .. } => "bans",
                Action::Restrict { kind: Some(RestrictionKind::Mute), .. } => "mutes",
                Action::Restrict { kind: None, .. } => "lifted_restrictions",
                Action::Block { active: true, .. } => "blocks",
                Action::Block { active: false, .. } => "lifted_blocks",
                Action::RevokeInvite { .. } => "invite_revocations",
            },
        }
    }
}
