//! Remembers who was removed from a group, so that they cannot return by an older invite link.

use std::collections::BTreeMap;

use wire::UserId;

use crate::projection::MemberRow;

/// Maximum number of removals that are remembered individually.
const REMOVALS_MAX: usize = 20_000;
/// Upper estimate of the size of one entry, in bytes.
const REMOVAL_BYTES: usize = 192;

/// The former members whom another member removed.
#[derive(Clone, Debug, Default)]
pub(super) struct Removals {
    ver_by_user: BTreeMap<UserId, u64>,
    /// Removals up to this `ver` were dropped to bound the map, so they apply to every user.
    forgotten_ver: u64,
}

impl Removals {
    pub(super) fn load(&mut self, rows: &[MemberRow]) {
        rows.iter().for_each(|row| self.set(&row.user, row.removed_ver));
    }

    /// Records that the user was removed at `ver`. A `ver` of 0 clears the record.
    pub(super) fn set(&mut self, user: &UserId, ver: u64) {
        if ver <= self.forgotten_ver {
            self.ver_by_user.remove(user);
            return;
        }
        self.ver_by_user.insert(user.clone(), ver);
        if self.ver_by_user.len() > REMOVALS_MAX {
            let mut vers: Vec<u64> = self.ver_by_user.values().copied().collect();
            let median = *vers.select_nth_unstable(REMOVALS_MAX / 2).1;
            self.ver_by_user.retain(|_, ver| *ver > median);
            self.forgotten_ver = median;
        }
    }

    /// Returns whether the user may have been removed after `ver`.
    pub(super) fn is_removed_after(&self, user: &UserId, ver: u64) -> bool {
        self.ver_by_user.get(user).copied().unwrap_or(self.forgotten_ver) > ver
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        self.ver_by_user.len() * REMOVAL_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_is_bounded_and_a_forgotten_removal_still_applies() {
        let user = |n: u64| UserId::new(format!("user-{n}")).unwrap();
        let (mut removals, last) = (Removals::default(), 3 * REMOVALS_MAX as u64);
        (1..=last).for_each(|n| removals.set(&user(n), n));
        assert!(removals.ver_by_user.len() <= REMOVALS_MAX);
        assert!((1..=last).all(|n| removals.is_removed_after(&user(n), n - 1)));
        assert!(!removals.is_removed_after(&user(0), last - 100), "recent links still work");
    }
}
