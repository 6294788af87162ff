//! A user's last sign-out and the last removal of each device, as times or as numbers. 0 means never.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maximum number of entries for a user's removed devices. A further one extends the oldest removal to all
/// devices, so that no token becomes valid again.
pub(super) const DEVICES_MAX: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marks {
    #[serde(rename = "user_ms")]
    pub(super) sign_out: u64,
    #[serde(rename = "all_devices_ms")]
    all_devices: u64,
    /// By the hash of the device, and also by [`remote_key`] if another device has removed it.
    pub(super) devices: BTreeMap<String, u64>,
    /// The last removal of a device by another one.
    #[serde(rename = "remote_removal_ms", default, skip_serializing_if = "Option::is_none")]
    last_remote: Option<u64>,
}

impl Marks {
    /// Marks the removal of the device with this hash, or else a sign-out.
    pub(super) fn new(device: Option<&str>, is_remote: bool, mark: u64) -> Self {
        let Some(hash) = device else { return Self { sign_out: mark, ..Self::default() } };
        let keys = is_remote.then(|| remote_key(hash)).into_iter().chain([hash.to_owned()]);
        let devices = keys.map(|key| (key, mark)).collect();
        Self { devices, last_remote: is_remote.then_some(mark), ..Self::default() }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.sign_out = self.sign_out.max(other.sign_out);
        self.last_remote = self.last_remote.max(other.last_remote);
        for (key, other_mark) in &other.devices {
            let mark = self.devices.entry(key.clone()).or_default();
            *mark = (*mark).max(*other_mark);
        }
        let mut marks: Vec<u64> = self.devices.values().copied().collect();
        marks.sort_unstable();
        let overflow = marks.into_iter().nth_back(DEVICES_MAX).unwrap_or(0);
        self.all_devices = self.all_devices.max(other.all_devices).max(overflow);
        self.devices.retain(|_, mark| *mark > self.all_devices);
    }

    pub(super) fn removal(&self, hash: &str) -> u64 {
        self.devices.get(hash).copied().unwrap_or(self.all_devices)
    }

    /// Returns the last removal of a device by another one.
    pub(super) fn remote_removal(&self, hash: &str) -> u64 {
        self.removal(&remote_key(hash)).min(self.last_remote_removal())
    }

    pub(super) fn last_remote_removal(&self) -> u64 {
        self.last_remote.unwrap_or(0)
    }

    pub(super) fn highest(&self) -> u64 {
        self.devices.values().copied().fold(self.sign_out.max(self.all_devices), u64::max)
    }

    /// Replaces each mark above `limit` with a function of the number of its revocation.
    pub(super) fn replace_above(
        &mut self,
        limit: u64,
        numbers: &Self,
        stand_in: impl Fn(u64) -> u64,
    ) {
        let devices = self.devices.iter_mut().map(|(key, mark)| (mark, numbers.removal(key)));
        let remote = self.last_remote.as_mut().map(|mark| (mark, numbers.last_remote_removal()));
        let others =
            [(&mut self.sign_out, numbers.sign_out), (&mut self.all_devices, numbers.highest())];
        for (mark, number) in devices.chain(remote).chain(others) {
            if *mark > limit {
                *mark = stand_in(number);
            }
        }
    }
}

fn remote_key(device_hash: &str) -> String {
    format!("remote:{device_hash}")
}
