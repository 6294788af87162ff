//! Rooms and their members.

use std::collections::{BTreeMap, VecDeque};

use control_api::text::sanitize;
use wire::client::event::{
    AddedPayload, GroupPayload, JoinedPayload, MemberPayload, UpdatedPayload,
};
use wire::client::http::InboxEntry;
use wire::client::person::ConversationSettingsPayload;
use wire::{ConversationId, ConversationKind};

use super::{Model, OutputLine, ReadState, Room};

/// Returns the title of the direct conversation with `user`.
pub(super) fn direct_title(user: &str) -> String {
    format!("@{}", sanitize(user))
}

impl Model {
    /// Adds or updates a room from the conversation's current state. Returns its index.
    pub(in super::super) fn upsert(&mut self, group: &GroupPayload) -> usize {
        let n = self.ensure_room(group.conversation_id, group.kind, group.name.as_deref());
        let me = self.me.as_str();
        let room = &mut self.rooms[n];
        if group.kind == ConversationKind::Direct {
            let other = group.members.iter().find(|member| member.user_id != me);
            room.title = direct_title(other.map_or(me, |member| member.user_id.as_str()));
        }
        room.acting_region = sanitize(&group.acting_region);
        room.epoch = room.epoch.max(group.epoch);
        room.durability = group.durability;
        room.member_count = group.member_count;
        room.apply_settings(&group.settings);
        room.members =
            group.members.iter().map(|member| (member.user_id.clone(), member.clone())).collect();
        n
    }

    /// Adds or updates a room from an inbox entry.
    pub(in super::super) fn on_inbox_entry(&mut self, entry: &InboxEntry) {
        let n = self.ensure_room(entry.conversation_id, entry.kind, entry.name.as_deref());
        let room = &mut self.rooms[n];
        room.unread = entry.unread;
        room.read_state.own = room.read_state.own.max(entry.read_seq);
        room.read_state.is_marked = entry.settings.marked_unread;
        room.muted_until_ms = entry.settings.muted_until_ms.unwrap_or(0);
        if let Some(user) = &entry.counterpart {
            room.title = direct_title(user);
        }
    }

    pub(super) fn ensure_room(
        &mut self,
        id: ConversationId,
        kind: ConversationKind,
        name: Option<&str>,
    ) -> usize {
        if let Some(n) = self.rooms.iter().position(|room| room.id == id) {
            return n;
        }
        let title = match (kind, name) {
            (ConversationKind::Direct, _) => "@…".to_owned(),
            (_, Some(name)) => format!("#{}", sanitize(name)),
            (_, None) => "#…".to_owned(),
        };
        self.rooms.push(Room {
            id,
            title,
            members: BTreeMap::new(),
            member_count: 0,
            acting_region: String::new(),
            epoch: 0,
            // Only the server knows whether the zone offers more.
            durability: wire::Durability::Region,
            messages: BTreeMap::new(),
            pending: Vec::new(),
            status_lines: VecDeque::new(),
            unread: 0,
            muted_until_ms: 0,
            read_state: ReadState::default(),
            topic: None,
            pins: Vec::new(),
            typing_users: BTreeMap::new(),
            drafts: client::Drafts::default(),
            opened: false,
        });
        self.rooms.len() - 1
    }

    /// Records that the user joined a conversation. Returns the room's index.
    pub(in super::super) fn on_joined(&mut self, joined: &JoinedPayload) -> usize {
        let n = self.ensure_room(joined.conversation_id, joined.kind, joined.name.as_deref());
        let room = &mut self.rooms[n];
        room.acting_region = sanitize(&joined.acting_region);
        room.epoch = room.epoch.max(joined.epoch);
        room.member_count = joined.member_count;
        room.apply_settings(&joined.settings);
        n
    }

    /// Applies a change of members or settings, and shows a status line for it.
    pub(in super::super) fn on_updated(&mut self, id: ConversationId, update: &UpdatedPayload) {
        let Some(room) = self.room_mut(id) else { return };
        room.epoch = room.epoch.max(update.epoch);
        room.member_count = update.member_count.unwrap_or(room.member_count);
        if let Some(region) = &update.acting_region {
            room.acting_region = sanitize(region);
        }
        for AddedPayload { user_id, role } in &update.added {
            let joined_seq = room.last_seq().unwrap_or(0) + 1;
            let member = MemberPayload { user_id: user_id.clone(), role: *role, joined_seq };
            room.members.insert(user_id.clone(), member);
        }
        for user in &update.removed {
            room.members.remove(user);
        }
        for (user, role) in &update.roles {
            if let Some(member) = room.members.get_mut(user) {
                member.role = *role;
            }
        }
        let title = room.title.clone();
        let mut notices = room.apply_update(update);
        let joined = update.added.iter().map(|added| format!("+{}", added.user_id));
        let removed = update.removed.iter().map(|user| format!("-{user}"));
        let changed = sanitize(&joined.chain(removed).collect::<Vec<_>>().join(" "));
        notices.extend((!changed.is_empty()).then_some(changed));
        let notices: Vec<String> =
            notices.iter().map(|notice| format!("{title}: {notice}")).collect();
        notices.iter().for_each(|text| room.show_status(text.clone()));
        self.output.extend(notices.into_iter().map(OutputLine::Status));
    }

    /// Applies the user's personal settings for a room, which may have been changed on another
    /// device.
    pub(in super::super) fn on_settings(
        &mut self,
        id: ConversationId,
        settings: &ConversationSettingsPayload,
    ) {
        // A room that merely stays open must not clear a mark that another device has set.
        let is_current = self.room().is_some_and(|room| room.id == id);
        if let Some(room) = self.room_mut(id) {
            room.muted_until_ms = settings.muted_until_ms.unwrap_or(0);
            room.read_state.is_marked = settings.marked_unread && !is_current;
        }
    }

    pub(in super::super) fn on_expired(&mut self, id: ConversationId, first_seq: u64) {
        if let Some(room) = self.room_mut(id) {
            room.messages.retain(|seq, _| *seq >= first_seq);
        }
    }

    /// Moves a room to the top of the list. The current room stays open.
    pub(in super::super) fn move_to_top(&mut self, id: ConversationId) {
        let open = self.room().map(|room| room.id);
        let Some(n) = self.rooms.iter().position(|room| room.id == id) else { return };
        self.rooms[..=n].rotate_right(1);
        self.current = open.and_then(|open| self.rooms.iter().position(|room| room.id == open));
    }

    pub(in super::super) fn on_left(&mut self, id: ConversationId) {
        let Some(n) = self.rooms.iter().position(|room| room.id == id) else { return };
        let title = self.rooms.remove(n).title;
        self.current = match self.current {
            Some(current) if current == n => None,
            Some(current) if current > n => Some(current - 1),
            other => other,
        };
        self.show_status(format!("you are no longer in {title}"));
    }
}
