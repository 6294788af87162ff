//! Read receipts of members and delivery receipts of their devices.
//!
//! A receipt is a cursor, and the highest value wins. A shard owner knows only the receipts
//! received since it loaded the conversation. That is sufficient, because rows in the store are
//! ordered by seq ([`stamp_of_receipt`](crate::projection::stamp_of_receipt)), so writing an old
//! receipt again has no effect. Receipts are written to the log alongside the changes
//! ([`LogFrame::receipts`](crate::log::LogFrame::receipts)) in small batches ([`Uncommitted`]), and
//! are sent to other members at a limited rate ([`Announcer`]).

mod announcer;
mod uncommitted;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use wire::limits::GROUP_MEMBERS;
use wire::receipt::{MemberReceipts, Receipt};
use wire::signal::SignalDelivery;
use wire::{DeviceId, UserId};
use xxhash_rust::xxh3::xxh3_64;

pub use announcer::Announcer;
pub use uncommitted::Uncommitted;

/// Upper estimates of the size of a user's cursors and of a device's cursor, in bytes.
const USER_BYTES: usize = 192;
const DEVICE_BYTES: usize = 32;

/// Maximum number of devices shown per member. Those with the highest cursors are chosen.
const DEVICES_SHOWN: usize = 16;

/// Hashes a device id to one of 256 numbers per user, because a user can create any number of
/// device ids. If two devices have the same number, only the one with the higher cursor is kept.
#[must_use]
pub fn device_number(device: Option<&DeviceId>) -> u8 {
    let name = device.map_or("", DeviceId::as_str);
    let [number, ..] = xxh3_64(name.as_bytes()).to_le_bytes();
    number
}

/// The members' cursors as reported to the shard owner.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownCursors {
    users: BTreeMap<UserId, Cursors>,
    /// Total number of device cursors across all users.
    devices: usize,
}

#[derive(Clone, Debug, Default)]
struct Cursors {
    /// The highest seq read, and whether that receipt is shared with other members.
    read: (u64, bool),
    /// The highest seq delivered to any device.
    delivered: u64,
    /// Delivery cursors by [`device_number`], each with whether the device was attended.
    devices: BTreeMap<u8, (u64, bool)>,
}

/// The effects of a reported receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiptUpdate {
    /// Receipts to commit to the log.
    pub receipts: Vec<Receipt>,
    /// The signal to send to watchers, or `None` if it would contain nothing new.
    pub delivery: Option<SignalDelivery>,
    /// Maximum number of users who receive the signal.
    pub audience: usize,
}

/// A receipt as reported by a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedReceipt {
    /// True for a read receipt, false for a delivery receipt.
    pub read: bool,
    pub seq: u64,
    pub private: bool,
    /// See [`Receipt::away`].
    pub away: bool,
}

impl KnownCursors {
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.users.len() * USER_BYTES + self.devices * DEVICE_BYTES
    }

    /// Advances a user's cursors. Returns whether each of these advanced: the read cursor, the
    /// device's delivery cursor, and the delivery cursor across all devices.
    pub(crate) fn advance(
        &mut self,
        user: &UserId,
        device: Option<&DeviceId>,
        reported: ReportedReceipt,
    ) -> [bool; 3] {
        // Only a channel can have this many readers. Dropping the cursors is safe, as the module
        // documentation explains.
        if self.users.len() > GROUP_MEMBERS {
            *self = Self::default();
        }
        let cursors = match self.users.get_mut(user) {
            Some(cursors) => cursors,
            None => self.users.entry(user.clone()).or_default(),
        };
        let device_cursor = cursors.devices.entry(device_number(device)).or_insert_with(|| {
            self.devices += 1;
            (0, false)
        });
        [
            reported.read && raise(&mut cursors.read, (reported.seq, !reported.private)),
            raise(device_cursor, (reported.seq, !reported.away)),
            raise(&mut cursors.delivered, reported.seq),
        ]
    }
}

/// Raises a cursor to `position`, and returns whether it was lower.
fn raise<T: Copy + Ord>(cursor: &mut T, position: T) -> bool {
    let is_higher = *cursor < position;
    *cursor = position.max(*cursor);
    is_higher
}

/// Combines `receipts` into the read and delivery positions of `members`, ordered by user, as shown
/// to `reader`.
#[must_use]
pub fn member_receipts<'a>(
    members: impl IntoIterator<Item = &'a UserId>,
    receipts: Vec<Receipt>,
    reader: &UserId,
) -> Vec<MemberReceipts> {
    let empty = |user: &UserId| MemberReceipts {
        user_id: user.clone(),
        read_seq: Some(0),
        delivered_seq: 0,
        devices: Vec::new(),
        is_private: false,
    };
    let mut found: BTreeMap<UserId, MemberReceipts> =
        members.into_iter().map(|user| (user.clone(), empty(user))).collect();
    for Receipt { user, read, device, seq, private, .. } in receipts {
        let Some(member) = found.get_mut(&user) else { continue };
        member.is_private |= private;
        if private && user != *reader {
            // A hidden read must not move `delivered_seq` either. If the delivery is visible, it
            // has a receipt of its own.
            member.read_seq = None;
            continue;
        }
        member.delivered_seq = seq.max(member.delivered_seq);
        match device {
            Some(device) => member.devices.push((device, seq)),
            None if !read => {}
            None => member.read_seq = member.read_seq.map(|read| read.max(seq)),
        }
    }
    let newest_devices = |mut member: MemberReceipts| {
        member.devices.sort_by_key(|(_, seq)| Reverse(*seq));
        member.devices.truncate(DEVICES_SHOWN);
        member
    };
    found.into_values().map(newest_devices).collect()
}

#[cfg(test)]
mod tests;
