//! Daily upload limits per user, counted on each node for each tenant. Performs no I/O.
//!
//! Creating an upload consumes quota and a table key before any data arrives. Without this limit,
//! one user could exhaust both for the whole tenant.

use std::collections::HashMap;

use wire::command::Refusal;
use wire::{ErrorCode, UserId};

use crate::config::Config;
use crate::id::DAY_MS;

#[derive(Default)]
pub(crate) struct Allowances {
    day: u64,
    /// Number of files and bytes per user. Cleared at the start of each day.
    used: HashMap<UserId, (u32, u64)>,
}

impl Allowances {
    /// Counts one file, or returns `quota_exceeded`.
    pub(crate) fn charge(
        &mut self,
        user: &UserId,
        bytes: u64,
        config: &Config,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if now_ms / DAY_MS != self.day {
            *self = Self { day: now_ms / DAY_MS, used: HashMap::new() };
        }
        let (files_max, bytes_max) = (config.user_files_per_day, config.user_bytes_per_day);
        let (files, used) = self.used.entry(user.clone()).or_default();
        if *files >= files_max || bytes > bytes_max.saturating_sub(*used) {
            let message = format!(
                "a user may upload at most {files_max} files and {bytes_max} bytes per day"
            );
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
        (*files, *used) = (*files + 1, *used + bytes);
        Ok(())
    }

    /// Reverses [`Self::charge`] for an upload that could not be created.
    pub(crate) fn refund(&mut self, user: &UserId, bytes: u64) {
        if let Some((files, used)) = self.used.get_mut(user) {
            (*files, *used) = (files.saturating_sub(1), used.saturating_sub(bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_bytes_are_counted_per_user_and_day() {
        let config = Config { user_files_per_day: 2, user_bytes_per_day: 10, ..Config::default() };
        let [ann, eve] = ["ann", "eve"].map(|name| UserId::new(name).unwrap());
        let mut allowances = Allowances::default();
        let accepted = [8, 3, 1, 1].map(|bytes| allowances.charge(&eve, bytes, &config, 0).is_ok());
        assert_eq!(accepted, [true, false, true, false]);
        allowances.charge(&ann, 10, &config, 0).unwrap();
        allowances.refund(&ann, 10);
        allowances.charge(&ann, 10, &config, 0).unwrap();
        allowances.charge(&eve, 10, &config, DAY_MS).unwrap();
    }
}
