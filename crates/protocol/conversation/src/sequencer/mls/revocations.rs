//! Remembers which devices the recent revocations concern, so that a member who keeps deleting
//! devices does not invalidate the verification of every addition.

use std::collections::BTreeMap;

use wire::change::{MlsAction, StreamPosition};
use wire::{DeviceId, UserId};
use xxhash_rust::xxh3::xxh3_64;

/// At this many entries, all of them are folded into [`Revocations::of_anyone`].
const ENTRIES_MAX: usize = 256;
/// Upper estimate of the size of one entry, in bytes.
const ENTRY_BYTES: usize = 96;

#[derive(Clone, Debug, Default)]
pub(super) struct Revocations {
    /// The last revocation whose device is not remembered, such as one from before the load.
    of_anyone: StreamPosition,
    /// Keyed by the hashes of the user and the device.
    recent: BTreeMap<(u64, Option<u64>), StreamPosition>,
}

impl Revocations {
    pub(super) fn after(of_anyone: StreamPosition) -> Self {
        Self { of_anyone, recent: BTreeMap::new() }
    }

    pub(super) fn record(&mut self, action: &MlsAction, at: StreamPosition) {
        if let MlsAction::Revoked { user, device } = action
            && self.recent.len() < ENTRIES_MAX
        {
            self.recent.insert((hash(user.as_str()), *device), at);
        } else {
            *self = Self::after(at);
        }
    }

    /// Returns whether a revocation after `known` may concern the device.
    pub(super) fn affect(&self, user: &UserId, device: &DeviceId, known: StreamPosition) -> bool {
        let keys = [None, Some(hash(device.as_str()))].map(|device| (hash(user.as_str()), device));
        self.of_anyone > known || keys.iter().any(|key| self.recent.get(key) > Some(&known))
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.recent.len() * ENTRY_BYTES
    }
}

pub(super) fn hash(id: &str) -> u64 {
    xxh3_64(id.as_bytes())
}
