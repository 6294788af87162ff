//! Group settings: name, topic, avatar, policies, and the settings of a tenant's application.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Home;
use crate::codec::{CodecError, Head, Numbered, Reader, Unknown, numbered, pack};
use crate::ids::{Epoch, UserId};

/// The members who may post in a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum PostPolicy {
    /// All members.
    #[default]
    All,
    /// Admins and owners only.
    Admins,
}

/// The policy for joining a group or channel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum JoinPolicy {
    /// Admins and owners add members and create invite links.
    #[default]
    Invite,
    /// All members may also create invite links.
    Link,
    /// Every user of the tenant may also find the group and join it.
    Open,
}

/// The messages that a member can see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum HistoryVisibility {
    /// All messages.
    #[default]
    All,
    /// Only the messages sent since the member last joined.
    Joined,
}

impl HistoryVisibility {
    /// Returns the value that these settings contain, if any.
    pub fn find<'a>(settings: impl IntoIterator<Item = &'a Setting>) -> Option<Self> {
        settings.into_iter().find_map(|setting| {
            let Setting::HistoryVisibility(visibility) = setting else { return None };
            Some(*visibility)
        })
    }

    /// Returns the `seq` of the first message that a member with this `joined_seq` can see.
    #[must_use]
    pub fn first_seq(self, joined_seq: u64) -> u64 {
        match self {
            Self::All => 1,
            Self::Joined => joined_seq,
        }
    }
}

/// A group setting and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// The group name, 1 to 256 bytes.
    Name(SmolStr),
    /// The topic. Empty means none.
    Topic(SmolStr),
    /// The media id of the avatar. Empty means none.
    AvatarMediaId(SmolStr),
    /// See [`PostPolicy`].
    PostPolicy(PostPolicy),
    /// See [`JoinPolicy`].
    JoinPolicy(JoinPolicy),
    /// See [`HistoryVisibility`].
    HistoryVisibility(HistoryVisibility),
    /// Whether users join this open group at their first sign-in.
    AutoJoin(bool),
    /// The application's own id for the group. It is set at the creation and never changes.
    ExternalId {
        /// The id.
        text: SmolStr,
        /// A random number by which a request recognises the group that it has created.
        nonce: u64,
    },
    /// The application's data, as the text of a JSON object.
    Meta(SmolStr),
    /// Whether only the application can change the group.
    Frozen(bool),
    /// An operator's choice whether the conversation stays in its home or follows its senders.
    HomePin {
        /// The home to which the choice applies. It ends with the next move.
        home: Home,
        /// Whether the conversation stays there.
        is_pinned: bool,
    },
    /// A setting or value from a newer version.
    Unknown(Unknown),
}

impl Setting {
    /// Returns whether the value is user content rather than a policy.
    #[must_use]
    pub fn is_content(&self) -> bool {
        match self {
            Self::Name(_)
            | Self::Topic(_)
            | Self::AvatarMediaId(_)
            | Self::ExternalId { .. }
            | Self::Meta(_) => true,
            Self::PostPolicy(_)
            | Self::JoinPolicy(_)
            | Self::HistoryVisibility(_)
            | Self::AutoJoin(_)
            | Self::Frozen(_)
            | Self::HomePin { .. }
            | Self::Unknown(_) => false,
        }
    }

    /// Returns whether the setting decides how users become members.
    #[must_use]
    pub fn concerns_joining(&self) -> bool {
        matches!(self, Self::JoinPolicy(_) | Self::AutoJoin(_))
    }

    /// Returns whether only the tenant's application may write the setting.
    #[must_use]
    pub fn belongs_to_app(&self) -> bool {
        matches!(self, Self::ExternalId { .. } | Self::Meta(_) | Self::Frozen(_))
    }

    /// Returns the text if this is an external id.
    #[must_use]
    pub fn external_id(&self) -> Option<&SmolStr> {
        let Self::ExternalId { text, .. } = self else { return None };
        Some(text)
    }

    /// Returns whether a new group has this value. A new channel differs in its post policy.
    #[must_use]
    pub fn is_default(&self) -> bool {
        match self {
            Self::Topic(text) | Self::AvatarMediaId(text) => text.is_empty(),
            Self::PostPolicy(policy) => *policy == PostPolicy::default(),
            Self::JoinPolicy(policy) => *policy == JoinPolicy::default(),
            Self::HistoryVisibility(visibility) => *visibility == HistoryVisibility::default(),
            Self::AutoJoin(is_on) | Self::Frozen(is_on) => !is_on,
            Self::Name(_)
            | Self::ExternalId { .. }
            | Self::Meta(_)
            | Self::HomePin { .. }
            | Self::Unknown(_) => false,
        }
    }

    /// Returns the setting's number on the wire. A group has one value per number.
    #[must_use]
    pub fn kind(&self) -> u16 {
        match self {
            Self::Name(_) => 1,
            Self::Topic(_) => 2,
            Self::AvatarMediaId(_) => 3,
            Self::PostPolicy(_) => 4,
            Self::JoinPolicy(_) => 5,
            Self::HistoryVisibility(_) => 6,
            Self::AutoJoin(_) => 7,
            Self::ExternalId { .. } => 8,
            Self::Meta(_) => 9,
            Self::Frozen(_) => 10,
            Self::HomePin { .. } => 11,
            Self::Unknown(unknown) => unknown.kind,
        }
    }
}

impl Numbered for Setting {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        let kind = self.kind();
        match self {
            Self::Name(text) | Self::Topic(text) | Self::AvatarMediaId(text) | Self::Meta(text) => {
                pack(kind, text, out)
            }
            Self::PostPolicy(policy) => pack(kind, &(*policy as u8), out),
            Self::JoinPolicy(policy) => pack(kind, &(*policy as u8), out),
            Self::HistoryVisibility(visibility) => pack(kind, &(*visibility as u8), out),
            Self::AutoJoin(is_on) | Self::Frozen(is_on) => pack(kind, is_on, out),
            Self::ExternalId { text, nonce } => pack(kind, &(text, nonce), out),
            Self::HomePin { home, is_pinned } => pack(kind, &(home, is_pinned), out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => Self::Name(fields.fields()?),
            2 => Self::Topic(fields.fields()?),
            3 => Self::AvatarMediaId(fields.fields()?),
            4 => Self::PostPolicy(match fields.fields::<u8>()? {
                0 => PostPolicy::All,
                1 => PostPolicy::Admins,
                _ => return Ok(None),
            }),
            5 => Self::JoinPolicy(match fields.fields::<u8>()? {
                0 => JoinPolicy::Invite,
                1 => JoinPolicy::Link,
                2 => JoinPolicy::Open,
                _ => return Ok(None),
            }),
            6 => Self::HistoryVisibility(match fields.fields::<u8>()? {
                0 => HistoryVisibility::All,
                1 => HistoryVisibility::Joined,
                _ => return Ok(None),
            }),
            7 => Self::AutoJoin(fields.fields()?),
            8 => Self::ExternalId { text: fields.fields()?, nonce: fields.fields()? },
            9 => Self::Meta(fields.fields()?),
            10 => Self::Frozen(fields.fields()?),
            11 => Self::HomePin { home: fields.fields()?, is_pinned: fields.fields()? },
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

numbered!(Setting);

/// See [`Event::SettingsChanged`](super::Event::SettingsChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SettingsChanged {
    /// The user who requested the change.
    pub by: UserId,
    /// The settings that changed, ordered by kind. While a salvage is pending, this includes
    /// requested settings that kept their value.
    pub settings: Vec<Setting>,
    /// If the change was salvaged after a region was lost and returned, the epoch in which it was
    /// first committed. Settings written since then take precedence.
    pub recovered_from: Option<Epoch>,
}

crate::record!(SettingsChanged);

impl SettingsChanged {
    /// Returns the user to name as the author, or `None` for an operator's change.
    #[must_use]
    pub fn author(&self) -> Option<&UserId> {
        (!matches!(self.settings[..], [Setting::HomePin { .. }])).then_some(&self.by)
    }
}
