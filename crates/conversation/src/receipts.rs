//! Receipts: how far members have read, and what their devices have got.
//!
//! A receipt is a cursor, and the highest counts. An owner knows what it was told since the
//! conversation came into memory, and what it does not know does no harm: the rows in the store
//! rank by seq ([`stamp_of_receipt`](crate::projection::stamp_of_receipt)), so an old receipt that
//! is written again changes nothing. Receipts travel to the log beside the changes
//! ([`LogFrame::receipts`](crate::log::LogFrame::receipts)), few at a time ([`Uncommitted`]), and to
//! other members at a bounded rate ([`Announcer`]).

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

/// Upper estimates for the cursors of a user and of a device, bytes.
const USER_BYTES: usize = 192;
const DEVICE_BYTES: usize = 32;

/// Devices of a member that are shown: those that are furthest.
const DEVICES_SHOWN: usize = 16;

/// The number of a device among those of its user. A user can name devices without end, so there are
/// 256 numbers; of two devices with one number, only the one that has more is remembered.
#[must_use]
pub fn device_number(device: Option<&DeviceId>) -> u8 {
    let name = device.map_or("", DeviceId::as_str);
    let [number, ..] = xxh3_64(name.as_bytes()).to_le_bytes();
    number
}

/// What an owner was told of the members' cursors.
#[derive(Clone, Debug, Default)]
pub(crate) struct Told {
    users: BTreeMap<UserId, Cursors>,
    /// Of all users.
    devices: usize,
}

#[derive(Clone, Debug, Default)]
struct Cursors {
    read: u64,
    /// On any device.
    delivered: u64,
    /// By [`device_number`].
    devices: BTreeMap<u8, u64>,
}

/// What a receipt changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News {
    /// To be committed.
    pub receipts: Vec<Receipt>,
    /// To be told to those who watch, unless they know.
    pub signalled: Option<SignalDelivery>,
    /// How many users are told at most.
    pub audience: usize,
}

/// What a member says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Said {
    /// False: a device has got it.
    pub read: bool,
    pub seq: u64,
    pub private: bool,
}

impl Told {
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.users.len() * USER_BYTES + self.devices * DEVICE_BYTES
    }

    /// Whether the user's cursors rise: the read one, the device's, and that of all their devices.
    pub(crate) fn raise(
        &mut self,
        user: &UserId,
        device: Option<&DeviceId>,
        said: Said,
    ) -> [bool; 3] {
        // Only a channel has more readers. Forgetting does no harm: see the module.
        if self.users.len() > GROUP_MEMBERS {
            *self = Self::default();
        }
        let cursors = match self.users.get_mut(user) {
            Some(cursors) => cursors,
            None => self.users.entry(user.clone()).or_default(),
        };
        let of_device = cursors.devices.entry(device_number(device)).or_insert_with(|| {
            self.devices += 1;
            0
        });
        let rises = |cursor: &mut u64| {
            let is_higher = *cursor < said.seq;
            *cursor = said.seq.max(*cursor);
            is_higher
        };
        let read = said.read && rises(&mut cursors.read);
        [read, rises(of_device), rises(&mut cursors.delivered)]
    }
}

/// How far these members are, in their order, by all that is known of them.
#[must_use]
pub fn of_members<'a>(
    members: impl IntoIterator<Item = &'a UserId>,
    receipts: Vec<Receipt>,
    reader: &UserId,
) -> Vec<MemberReceipts> {
    let nothing = |user: &UserId| MemberReceipts {
        user_id: user.clone(),
        read_seq: Some(0),
        delivered_seq: 0,
        devices: Vec::new(),
    };
    let mut found: BTreeMap<UserId, MemberReceipts> =
        members.into_iter().map(|user| (user.clone(), nothing(user))).collect();
    for Receipt { user, read, device, seq, private, .. } in receipts {
        let Some(member) = found.get_mut(&user) else { continue };
        member.delivered_seq = seq.max(member.delivered_seq);
        match device {
            Some(device) => member.devices.push((device, seq)),
            None if !read => {}
            None if private && user != *reader => member.read_seq = None,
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
