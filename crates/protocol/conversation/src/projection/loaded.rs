//! The rows of a conversation as loaded from a store.

use smol_str::SmolStr;
use wire::change::Setting;
use wire::{ConversationId, Position};

use super::{
    ActivityRow, BlockRow, ClosedRow, ConfiguredRow, ConsentRow, EntryRow, FactsRow, FloorRow,
    HeadRow, HomeRow, InboxRow, InviteRow, Kind, LastMessageRow, ListedRow, MemberRow,
    MlsDeviceRow, MlsGroupRow, PinsRow, ProfileRow, Projection, RestrictionRow, RoleRow,
    SettingRow, SplitRow, UserMentionRow, UserThreadRow,
};
use crate::moving::Location;
use crate::shard::Starts;

/// The stored rows of one conversation, read after all of its committed frames were projected. Rows
/// read any earlier may be mutually inconsistent, and a later replay would not repair that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedConversation {
    /// `None` if the conversation does not exist.
    pub facts: Option<FactsRow>,
    /// Present if the conversation, or the user of a user stream, was erased.
    pub closed: Option<ClosedRow>,
    pub head: Option<HeadRow>,
    pub last_message: Option<LastMessageRow>,
    /// Members, possibly including former ones. A channel's members are loaded as
    /// [`LoadedSegment`]s instead.
    pub members: Vec<MemberRow>,
    pub roles: Vec<RoleRow>,
    /// The inbox of a user stream, including conversations that the user has left.
    pub inbox: Vec<InboxRow>,
    /// The activity of a user stream's conversations.
    pub activity: Vec<ActivityRow>,
    /// The conversations in which a user stream's user has taken part.
    pub consents: Vec<ConsentRow>,
    /// The threads and mentions of a user stream's user.
    pub threads: Vec<UserThreadRow>,
    pub mentions: Vec<UserMentionRow>,
    /// The conversation's shard, or `None` if it has never moved.
    pub placement: Option<HomeRow>,
    /// The settings that have ever been changed.
    pub settings: Vec<SettingRow>,
    pub pins: Option<PinsRow>,
    pub floor: Option<FloorRow>,
    pub invites: Vec<InviteRow>,
    /// Bans and mutes, including some that have ended.
    pub restrictions: Vec<RestrictionRow>,
    /// The profile of a user stream's user.
    pub profile: Option<ProfileRow>,
    /// The blocks of a user stream or direct conversation.
    pub blocks: Vec<BlockRow>,
    /// The per-conversation settings of a user stream's user.
    pub configured: Vec<ConfiguredRow>,
    /// The users listed in a directory conversation.
    pub listed: Vec<ListedRow>,
    /// The table entries of a registry or user stream.
    pub entries: Vec<EntryRow>,
    /// Present if this part of a table or a directory has split.
    pub split: Option<SplitRow>,
    /// The MLS group of an encrypted conversation.
    pub mls_group: Option<MlsGroupRow>,
    /// Its devices, including former ones.
    pub mls_devices: Vec<MlsDeviceRow>,
}

impl LoadedConversation {
    /// Returns the shard in which the conversation has arrived, if it has moved and is not under way.
    #[must_use]
    pub fn arrived_home(&self) -> Option<wire::change::Home> {
        let location = &self.placement.as_ref()?.location;
        location.arrived.then_some(location.placement)
    }

    /// Adds a row, ignoring kinds that the sequencer does not need. Returns `None` if this version
    /// cannot decode the row.
    #[must_use]
    pub fn add(&mut self, kind: Kind, value: &[u8]) -> Option<()> {
        match kind {
            Kind::Facts => self.facts = Some(FactsRow::read(value)?),
            Kind::Head => self.head = Some(HeadRow::read(value)?),
            Kind::LastMessage => self.last_message = Some(LastMessageRow::read(value)?),
            Kind::Closed => self.closed = Some(ClosedRow::read(value)?),
            Kind::Home => self.placement = Some(HomeRow::read(value)?),
            Kind::Member => self.members.push(MemberRow::read(value)?),
            Kind::Role => self.roles.push(RoleRow::read(value)?),
            Kind::Inbox => self.inbox.push(InboxRow::read(value)?),
            Kind::Activity => self.activity.push(ActivityRow::read(value)?),
            Kind::Consent => self.consents.push(ConsentRow::read(value)?),
            Kind::UserThread => self.threads.push(UserThreadRow::read(value)?),
            Kind::UserMention => self.mentions.push(UserMentionRow::read(value)?),
            Kind::Setting => self.settings.push(SettingRow::read(value)?),
            Kind::Pins => self.pins = Some(PinsRow::read(value)?),
            Kind::Floor => self.floor = Some(FloorRow::read(value)?),
            Kind::Invite => self.invites.push(InviteRow::read(value)?),
            Kind::Restriction => self.restrictions.push(RestrictionRow::read(value)?),
            Kind::Profile => self.profile = Some(ProfileRow::read(value)?),
            Kind::Block => self.blocks.push(BlockRow::read(value)?),
            Kind::Configured => self.configured.push(ConfiguredRow::read(value)?),
            Kind::Listed => self.listed.push(ListedRow::read(value)?),
            Kind::Entry => self.entries.push(EntryRow::read(value)?),
            Kind::Split => self.split = Some(SplitRow::read(value)?),
            Kind::MlsGroup => self.mls_group = Some(MlsGroupRow::read(value)?),
            Kind::MlsDevice => self.mls_devices.push(MlsDeviceRow::read(value)?),
            Kind::Message
            | Kind::Handshake
            | Kind::Change
            | Kind::Dedupe
            | Kind::ReadCursor
            | Kind::Reaction
            | Kind::Reactor
            | Kind::ReactorIndex
            | Kind::Thread
            | Kind::Reply
            | Kind::Follower
            | Kind::NewestReply
            | Kind::ReadReceipt
            | Kind::Delivered
            | Kind::ScrubMark
            | Kind::ColdObject
            | Kind::Summary
            | Kind::Preview
            | Kind::LastMention
            | Kind::LastDeleted
            | Kind::LastReply
            | Kind::DeletedReply
            | Kind::UserIndex
            | Kind::Mention => {}
        }
        Some(())
    }

    /// Returns the seq before which all messages have expired.
    #[must_use]
    pub fn first_seq(&self) -> u64 {
        self.floor.map_or(1, |row| row.first_seq)
    }

    /// Returns the conversation's current name if it has ever been renamed.
    #[must_use]
    pub fn new_name(&self) -> Option<&SmolStr> {
        self.settings.iter().find_map(|row| match &row.setting {
            Setting::Name(name) => Some(name),
            _ => None,
        })
    }

    /// Returns the time of the last rename or, if none has a recorded time, of the creation.
    pub(crate) fn named_ms(&self) -> u64 {
        let renamed = self.settings.iter().find(|row| matches!(row.setting, Setting::Name(_)));
        let renamed_ms = renamed.map(|row| row.ts_ms).filter(|ts_ms| *ts_ms > 0);
        renamed_ms.or(self.facts.as_ref().map(|row| row.ts_ms)).unwrap_or(0)
    }

    /// Returns the media id of the group's avatar, if one is set.
    #[must_use]
    pub fn avatar(&self) -> Option<&SmolStr> {
        self.settings.iter().find_map(|row| {
            let Setting::AvatarMediaId(id) = &row.setting else { return None };
            (!id.is_empty()).then_some(id)
        })
    }

    /// Returns the conversation's location, assuming that these rows are valid.
    #[must_use]
    pub fn location(&self, id: ConversationId) -> Location {
        self.placement
            .as_ref()
            .map_or_else(|| Location::initial(id.shard), |row| row.location.clone())
    }

    /// Returns whether all of these rows are valid. Applies only to single-region durability.
    /// `starts` belongs to the shard returned by [`Location::validating_shard`].
    ///
    /// If this returns `false`, rows from changes that were lost with a region have overwritten
    /// valid rows, or some rows are too old to validate. The caller must then
    /// [replay](crate::sequencer::Conversation::replay) the changes.
    #[must_use]
    pub fn is_valid(&self, id: ConversationId, starts: &Starts) -> bool {
        let location = self.location(id);
        let single = [
            self.facts.as_ref().map(|row| row.at),
            self.closed.as_ref().map(|row| row.at),
            self.head.map(|row| row.at),
            self.last_message.map(|row| row.at),
            self.placement.as_ref().map(|row| row.at),
            self.pins.as_ref().map(|row| row.at),
            self.floor.map(|row| row.at),
            self.split.map(|row| row.at),
            self.profile.as_ref().map(|row| row.at),
            self.mls_group.as_ref().map(|row| row.at),
        ];
        let members =
            self.members.iter().map(|row| row.at).chain(self.roles.iter().map(|row| row.at));
        let notes = self.inbox.iter().map(|row| row.at);
        let notes = notes.chain(self.activity.iter().map(|row| row.at));
        let notes = notes.chain(self.consents.iter().map(|row| row.at));
        let settings = self.settings.iter().map(|row| row.at);
        let settings = settings.chain(self.invites.iter().map(|row| row.at));
        let settings = settings.chain(self.restrictions.iter().map(|row| row.at));
        let settings = settings.chain(self.mls_devices.iter().map(|row| row.at));
        let blocks = self.blocks.iter().map(|row| row.at);
        let per_user = blocks.chain(self.configured.iter().map(|row| row.at));
        let per_user = per_user.chain(self.listed.iter().map(|row| row.at));
        let all = single.into_iter().flatten().chain(members).chain(notes);
        let all = all.chain(settings).chain(per_user).chain(self.entries.iter().map(|row| row.at));
        all_valid(all, &location, starts)
    }
}

/// The members of a channel in one [segment](crate::channel::segment_of).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedSegment {
    /// Members, possibly including former ones.
    pub members: Vec<MemberRow>,
    pub roles: Vec<RoleRow>,
}

impl LoadedSegment {
    /// See [`LoadedConversation::is_valid`].
    #[must_use]
    pub fn is_valid(&self, location: &Location, starts: &Starts) -> bool {
        let members = self.members.iter().map(|row| row.at);
        all_valid(members.chain(self.roles.iter().map(|row| row.at)), location, starts)
    }
}

fn all_valid(
    mut rows: impl Iterator<Item = Position>,
    location: &Location,
    starts: &Starts,
) -> bool {
    rows.all(|at| location.is_row_valid(at, starts) == Some(true))
}
