//! The tenant setting `users_may`: what users may do without the tenant's backend.

use serde::Deserialize;

/// An entry of `users_may`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ability {
    /// Open a new direct conversation.
    CreateDirect,
    /// Create a group or channel, with its first members.
    CreateGroup,
    /// Add members, create invite links, and make a group open.
    Invite,
    /// Leave a group or channel.
    Leave,
    /// Edit messages.
    Edit,
    /// Delete messages.
    Delete,
    /// Change the display name, avatar and status text.
    EditProfile,
    /// Create incoming and outgoing webhooks.
    Integrate,
    /// Use the tenant's directory.
    Lookup,
}

impl Ability {
    /// Every ability.
    pub const ALL: [Self; 9] = [
        Self::CreateDirect,
        Self::CreateGroup,
        Self::Invite,
        Self::Leave,
        Self::Edit,
        Self::Delete,
        Self::EditProfile,
        Self::Integrate,
        Self::Lookup,
    ];

    /// Returns the name in the world file and in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CreateDirect => "create_direct",
            Self::CreateGroup => "create_group",
            Self::Invite => "invite",
            Self::Leave => "leave",
            Self::Edit => "edit",
            Self::Delete => "delete",
            Self::EditProfile => "edit_profile",
            Self::Integrate => "integrate",
            Self::Lookup => "lookup",
        }
    }
}

/// A set of abilities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsersMay(u16);

impl UsersMay {
    /// The default, which restricts nothing.
    pub const ALL: Self = Self((1 << Ability::ALL.len()) - 1);

    /// Returns whether the set has this ability.
    #[must_use]
    pub fn contains(self, ability: Ability) -> bool {
        self.0 & (1 << ability as u16) != 0
    }

    /// Returns the names of the abilities in the set.
    #[must_use]
    pub fn names(self) -> Vec<String> {
        let listed = Ability::ALL.into_iter().filter(|it| self.contains(*it));
        listed.map(|it| it.name().to_owned()).collect()
    }
}

impl FromIterator<Ability> for UsersMay {
    fn from_iter<I: IntoIterator<Item = Ability>>(abilities: I) -> Self {
        Self(abilities.into_iter().fold(0, |bits, it| bits | (1 << it as u16)))
    }
}
