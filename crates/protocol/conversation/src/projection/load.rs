//! Collects the rows from which the sequencer loads a conversation.

use super::{
    ActivityRow, BlockRow, ClosedRow, ConfiguredRow, EntryRow, FactsRow, FloorRow, HeadRow,
    HomeRow, InboxRow, InviteRow, Kind, LastMessageRow, ListedRow, MemberRow, PinsRow, ProfileRow,
    Projection, RestrictionRow, RoleRow, SettingRow,
};
use crate::sequencer::LoadedConversation;

impl LoadedConversation {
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
            Kind::MlsGroup => self.mls_group = Some(super::MlsGroupRow::read(value)?),
            Kind::MlsDevice => self.mls_devices.push(super::MlsDeviceRow::read(value)?),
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
            | Kind::ReadReceipt
            | Kind::Delivered
            | Kind::ScrubMark
            | Kind::Summary
            | Kind::Preview
            | Kind::LastMention
            | Kind::LastDeleted
            | Kind::LastReply
            | Kind::DeletedReply
            | Kind::Mention => {}
        }
        Some(())
    }
}
