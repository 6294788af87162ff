//! Read and delivery receipts.

use std::collections::{BTreeMap, BTreeSet};

use wire::client::event::{MessagePayload, ReceiptKind, ReceiptPayload};
use wire::client::http::ReceiptsResponse;
use wire::{ConversationId, UserId};

use super::{Model, Room};

/// The read and delivery cursors of a room's members.
#[derive(Default)]
pub(in super::super) struct ReadState {
    /// The highest seq that the user has read on any device.
    pub(super) own: u64,
    /// Whether the room is marked as unread, so that opening it must send a read receipt.
    pub(super) is_marked: bool,
    others: BTreeMap<String, Cursors>,
}

#[derive(Default)]
struct Cursors {
    /// The inclusive ranges of encrypted messages to which the cursors do not apply.
    unreadable: Vec<(u64, u64)>,
    read: u64,
    delivered: u64,
}

/// The receipt status of a durable message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum ReceiptStatus {
    /// No other member has received the message yet.
    Sent,
    /// Another member's device has received the message.
    Delivered,
    /// The message was read by `by` other members. `all` is set if that is all of them.
    Read { by: usize, all: bool },
}

impl Model {
    /// Applies a read or delivery receipt, which may come from another of the user's own devices.
    pub(in super::super) fn on_receipt(&mut self, id: ConversationId, receipt: &ReceiptPayload) {
        let is_own = receipt.user_id == self.me.as_str();
        let Some(room) = self.rooms.iter_mut().find(|room| room.id == id) else { return };
        let read = if receipt.kind == ReceiptKind::Read { receipt.seq } else { 0 };
        if is_own {
            room.read_up_to(read, |sender| counts(&self.me, &self.blocked, sender));
        } else {
            room.read_state.advance(&receipt.user_id, read, receipt.seq);
        }
    }

    /// Records all encrypted messages that a member cannot read.
    pub(in super::super) fn set_unreadable(
        &mut self,
        id: ConversationId,
        user: &str,
        ranges: Vec<(u64, u64)>,
    ) {
        if let Some(room) = self.room_mut(id) {
            room.read_state.others.entry(user.to_owned()).or_default().unreadable = ranges;
        }
    }

    /// Applies the receipts fetched when the room was opened.
    pub(in super::super) fn apply_receipts(
        &mut self,
        id: ConversationId,
        receipts: &ReceiptsResponse,
    ) {
        let me = self.me.clone();
        let Some(room) = self.room_mut(id) else { return };
        for member in receipts.members.iter().filter(|member| member.user_id != me.as_str()) {
            let read = member.read_seq.unwrap_or(0);
            room.read_state.advance(&member.user_id, read, member.delivered_seq);
        }
    }

    /// Marks the current room as read. Returns the read position if a receipt is due.
    pub(in super::super) fn mark_read(&mut self) -> Option<(ConversationId, u64)> {
        let room = self.rooms.get_mut(self.current?)?;
        let is_due = |last: &u64| *last > room.read_state.own || room.read_state.is_marked;
        let last = room.last_seq().filter(is_due)?;
        (room.read_state.own, room.read_state.is_marked) = (last, false);
        Some((room.id, last))
    }

    /// Updates the unread count of room `n` for a new message.
    pub(super) fn count_message(&mut self, n: usize, message: &MessagePayload) {
        if counts(&self.me, &self.blocked, message.blocked_as()) {
            self.rooms[n].unread += 1;
        } else if message.sender == self.me.as_str()
            && message.content.thread.is_none()
            && !message.recovered
        {
            self.rooms[n].read_up_to(message.seq, |_| true);
        }
    }

    /// Updates a room's unread count for a deleted message.
    pub(super) fn uncount_message(&mut self, id: ConversationId, seq: u64) {
        let Some(room) = self.rooms.iter_mut().find(|room| room.id == id) else { return };
        let was_counted = room.messages.get(&seq).is_none_or(|shown| {
            !shown.amendments.is_deleted() && counts(&self.me, &self.blocked, &shown.sender_id)
        });
        if was_counted && seq > room.read_state.own {
            room.unread = room.unread.saturating_sub(1);
        }
    }
}

/// Returns whether the messages of `sender` count as unread.
fn counts(me: &UserId, blocked: &BTreeSet<String>, sender: &str) -> bool {
    sender != me.as_str() && !super::blocks::covers(blocked, sender)
}

impl ReadState {
    fn advance(&mut self, user: &str, read: u64, delivered: u64) {
        let cursors = self.others.entry(user.to_owned()).or_default();
        cursors.read = cursors.read.max(read);
        cursors.delivered = cursors.delivered.max(delivered).max(cursors.read);
    }
}

impl Room {
    fn read_up_to(&mut self, seq: u64, counts: impl Fn(&str) -> bool) {
        if seq > self.read_state.own {
            self.read_state.own = seq;
            let later = self.messages.range(seq + 1..).map(|(_, shown)| shown);
            let later = later.filter(|it| !it.amendments.is_deleted() && counts(&it.sender_id));
            self.unread = self.unread.min(later.count() as u64);
        }
    }

    /// Returns the receipt status of the user's own message with this seq.
    pub(in super::super) fn receipt_status(&self, seq: u64) -> ReceiptStatus {
        let others =
            self.read_state.others.iter().filter(|(user, _)| self.members.contains_key(*user));
        let (mut by, mut delivered) = (0, false);
        for (_, cursors) in others {
            if cursors.unreadable.iter().any(|(from, to)| (*from..=*to).contains(&seq)) {
                continue;
            }
            by += usize::from(cursors.read >= seq);
            delivered |= cursors.delivered >= seq;
        }
        // Members who joined after the message are not expected to read it.
        let readers = self.members.values().filter(|member| member.joined_seq <= seq).count();
        match by {
            0 if delivered => ReceiptStatus::Delivered,
            0 => ReceiptStatus::Sent,
            by => ReceiptStatus::Read { by, all: by + 1 >= readers },
        }
    }
}

#[cfg(test)]
mod tests {
    use time::UtcOffset;
    use wire::TenantId;
    use wire::client::event::GroupPayload;

    use super::*;

    #[test]
    fn receipts_update_the_status_and_another_device_clears_the_unread_count() {
        let mut model =
            Model::new(UserId::new("ann").unwrap(), TenantId::new("demo").unwrap(), UtcOffset::UTC);
        let id = ConversationId::from_bytes(&[0x11; 23]).unwrap();
        let member = |user| serde_json::json!({"user_id": user, "role": "member", "joined_seq": 1});
        let group: GroupPayload = serde_json::from_value(serde_json::json!({
            "conversation_id": id, "kind": "group", "name": "tea", "zone": "z", "home_region": "r",
            "acting_region": "r", "durability": "region", "epoch": 1, "head_seq": 0,
            "member_count": 3, "members": [member("ann"), member("bob"), member("cem")]}))
        .unwrap();
        let n = model.upsert(&group);
        let say = |model: &mut Model, seq: u64| {
            let message: MessagePayload = serde_json::from_value(serde_json::json!({
                "message_id": format!("m{seq}"), "seq": seq, "ver": seq, "epoch": 1,
                "sender": "bob", "device_id": "", "ts_ms": 0, "body": "hi"}))
            .unwrap();
            model.add_message(id, &message, true);
        };
        (1..=3).for_each(|seq| say(&mut model, seq));
        let receipt = |model: &mut Model, user: &str, kind, seq| {
            model.on_receipt(id, &ReceiptPayload { user_id: user.into(), kind, seq, thread: None });
        };
        assert_eq!(
            (model.rooms[n].unread, model.rooms[n].receipt_status(2)),
            (3, ReceiptStatus::Sent)
        );
        receipt(&mut model, "bob", ReceiptKind::Delivered, 3);
        assert_eq!(model.rooms[n].receipt_status(2), ReceiptStatus::Delivered);
        receipt(&mut model, "bob", ReceiptKind::Read, 2);
        receipt(&mut model, "bob", ReceiptKind::Read, 1);
        assert_eq!(model.rooms[n].receipt_status(2), ReceiptStatus::Read { by: 1, all: false });
        assert_eq!(model.rooms[n].receipt_status(3), ReceiptStatus::Delivered);
        receipt(&mut model, "cem", ReceiptKind::Read, 3);
        assert_eq!(model.rooms[n].receipt_status(2), ReceiptStatus::Read { by: 2, all: true });
        model.set_unreadable(id, "bob", vec![(1, 2)]);
        model.set_unreadable(id, "cem", vec![(1, 1)]);
        assert_eq!(model.rooms[n].receipt_status(1), ReceiptStatus::Sent);
        assert_eq!(model.rooms[n].receipt_status(2), ReceiptStatus::Read { by: 1, all: false });

        receipt(&mut model, "ann", ReceiptKind::Read, 2);
        assert_eq!(model.rooms[n].unread, 1);
        model.switch(n);
        assert_eq!((model.mark_read(), model.mark_read()), (Some((id, 3)), None));
    }
}
