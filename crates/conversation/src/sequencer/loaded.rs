//! What a store says of a conversation.

use std::collections::BTreeMap;

use smol_str::SmolStr;
use wire::change::{Role, Setting};
use wire::{ConversationId, Position, UserId};

use super::Member;
use crate::moving::Location;
use crate::projection::{
    ActivityRow, BlockRow, ConfiguredRow, EntryRow, FactsRow, HeadRow, HomeRow, InboxRow,
    InviteRow, LastMessageRow, ListedRow, MemberRow, PinsRow, ProfileRow, RoleRow, SettingRow,
};
use crate::shard::Starts;

/// What a store holds of one conversation whose committed frames are all projected. Read any
/// earlier, the rows may be of different ages, and a later replay would not mend them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedConversation {
    /// None when nothing is there.
    pub facts: Option<FactsRow>,
    pub head: Option<HeadRow>,
    pub last_message: Option<LastMessageRow>,
    /// Members, perhaps with some who have left. Those of a channel come as [`LoadedSegment`]s.
    pub members: Vec<MemberRow>,
    pub roles: Vec<RoleRow>,
    /// For a user stream: its inbox, conversations that were left included.
    pub inbox: Vec<InboxRow>,
    /// For a user stream: which of its conversations were active.
    pub activity: Vec<ActivityRow>,
    /// The shard it is in; none when it never moved.
    pub placement: Option<HomeRow>,
    /// What holds for it, as far as it was ever changed.
    pub settings: Vec<SettingRow>,
    pub pins: Option<PinsRow>,
    pub invites: Vec<InviteRow>,
    /// For a user stream: what its user says of themself.
    pub profile: Option<ProfileRow>,
    /// For a user stream, and for a direct conversation.
    pub blocks: Vec<BlockRow>,
    /// For a user stream: what its user wants of their conversations.
    pub configured: Vec<ConfiguredRow>,
    /// For a directory: the people in it.
    pub listed: Vec<ListedRow>,
    /// For a registry, and for a user stream.
    pub entries: Vec<EntryRow>,
}

impl LoadedConversation {
    /// What its members call it, as far as it was ever renamed.
    #[must_use]
    pub fn new_name(&self) -> Option<&SmolStr> {
        self.settings.iter().find_map(|row| match &row.setting {
            Setting::Name(name) => Some(name),
            _ => None,
        })
    }

    /// The shard it is in, as far as these rows are right.
    #[must_use]
    pub fn location(&self, id: ConversationId) -> Location {
        self.placement
            .as_ref()
            .map_or_else(|| Location::born_in(id.shard), |row| row.location.clone())
    }

    /// Whether all of these rows count. If not, rows of changes that were lost with a region have
    /// taken the place of those that count, or nobody remembers: [replay](Conversation::replay) the
    /// changes. Only for single-region durability. `starts` are those of the
    /// [judge](Location::judge)'s shard.
    #[must_use]
    pub fn counts(&self, id: ConversationId, starts: &Starts) -> bool {
        let location = self.location(id);
        let one = [
            self.facts.as_ref().map(|row| row.at),
            self.head.map(|row| row.at),
            self.last_message.map(|row| row.at),
            self.placement.as_ref().map(|row| row.at),
            self.pins.as_ref().map(|row| row.at),
            self.profile.as_ref().map(|row| row.at),
        ];
        let members =
            self.members.iter().map(|row| row.at).chain(self.roles.iter().map(|row| row.at));
        let notes = self.inbox.iter().map(|row| row.at);
        let notes = notes.chain(self.activity.iter().map(|row| row.at));
        let settings = self.settings.iter().map(|row| row.at);
        let settings = settings.chain(self.invites.iter().map(|row| row.at));
        let blocks = self.blocks.iter().map(|row| row.at);
        let wishes = blocks.chain(self.configured.iter().map(|row| row.at));
        let wishes = wishes.chain(self.listed.iter().map(|row| row.at));
        let all = one.into_iter().flatten().chain(members).chain(notes);
        let all = all.chain(settings).chain(wishes).chain(self.entries.iter().map(|row| row.at));
        all_count(all, &location, starts)
    }
}

/// The members of a channel in one [segment](crate::channel::segment_of).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedSegment {
    /// Perhaps with some who have left.
    pub members: Vec<MemberRow>,
    pub roles: Vec<RoleRow>,
}

impl LoadedSegment {
    /// See [`LoadedConversation::counts`].
    #[must_use]
    pub fn counts(&self, location: &Location, starts: &Starts) -> bool {
        let members = self.members.iter().map(|row| row.at);
        all_count(members.chain(self.roles.iter().map(|row| row.at)), location, starts)
    }

    /// Those who are members now.
    pub(super) fn present(self) -> impl Iterator<Item = (UserId, Member)> {
        let raised = self.roles.into_iter().filter(|row| row.role != Role::Member);
        let role_of: BTreeMap<UserId, Role> = raised.map(|row| (row.user, row.role)).collect();
        self.members.into_iter().filter(|row| !row.gone).map(move |row| {
            let role = role_of.get(&row.user).copied().unwrap_or(Role::Member);
            (row.user, Member { role, joined_seq: row.joined_seq })
        })
    }
}

fn all_count(rows: impl Iterator<Item = Position>, location: &Location, starts: &Starts) -> bool {
    // Rows of old versions do not say, and are from before regions could be lost.
    let mut said = rows.filter(|at| *at != Position::default());
    said.all(|at| location.row_counts(at, starts) == Some(true))
}
