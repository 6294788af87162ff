//! The state of a zone's backup and of its drills, which any of its nodes can read from the store.

use std::time::Duration;

use service::{Call, Reply, ServiceContext};
use store::{Mark, Store, StoreError};
use tasks::clock::unix_time;
use topology::world::Zone;
use wire::client::http::BackupsResponse;
use wire::command::Refusal;
use wire::{Epoch, ErrorCode, Position, Slot};

use crate::backup_owner::status_shard;

/// The slot of this mark is the time until which the backup is complete, in Unix seconds.
pub const LAST_BACKUP: &str = "last-backup";
const DRILL_STARTED: &str = "drill-started";
const DRILL_PASSED: &str = "drill-passed";
const DRILL_FAILED: &str = "drill-failed";

/// A working backup records its progress every minute.
const LAG_MAX: Duration = Duration::from_secs(10 * 60);
const DRILL_INTERVAL: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// The time before a zone's first drill, and between the attempts at a later one.
const DRILL_PAUSE: Duration = Duration::from_secs(6 * 60 * 60);
const DRILL_AGE_MAX: Duration = Duration::from_secs(8 * 24 * 60 * 60);

/// An event in a zone's series of drills.
#[derive(Clone, Copy)]
pub enum Drill {
    Started,
    Passed,
    Failed,
}

impl Drill {
    /// Records that the event has just happened.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn record(self, store: &dyn Store, zone: &Zone) -> Result<(), StoreError> {
        let name = match self {
            Self::Started => DRILL_STARTED,
            Self::Passed => DRILL_PASSED,
            Self::Failed => DRILL_FAILED,
        };
        // The epochs count the events, and so order them whatever the clock has shown.
        let state = BackupState::read(store, zone).await?;
        let epoch = state.started.epoch.max(state.passed.epoch).max(state.failed.epoch);
        let at = Position { epoch: Epoch(epoch.0 + 1), slot: Slot(unix_time().as_secs()) };
        store.write_mark(status_shard(zone), &Mark::Consumer(name.into()), at).await
    }
}

/// The marks of a zone. Each slot is a time in Unix seconds, or 0.
pub struct BackupState {
    backup: Position,
    started: Position,
    passed: Position,
    failed: Position,
}

impl BackupState {
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn read(store: &dyn Store, zone: &Zone) -> Result<Self, StoreError> {
        Ok(Self {
            backup: read_mark(store, zone, LAST_BACKUP).await?,
            started: read_mark(store, zone, DRILL_STARTED).await?,
            passed: read_mark(store, zone, DRILL_PASSED).await?,
            failed: read_mark(store, zone, DRILL_FAILED).await?,
        })
    }

    /// Returns whether [`Drill::Started`] was ever recorded. Its first record only starts the clock.
    #[must_use]
    pub fn has_drills(&self) -> bool {
        self.started != Position::default()
    }

    /// A drill waits for a working backup, because it would only repeat that failure.
    #[must_use]
    pub fn is_drill_due(&self) -> bool {
        age(self.backup) < LAG_MAX
            && age(self.started) > DRILL_PAUSE
            && (self.has_failed() || age(self.passed) > DRILL_INTERVAL)
    }

    fn has_failed(&self) -> bool {
        self.failed.epoch > self.passed.epoch
    }

    /// The errors give no details, because the admins of all tenants see them.
    #[must_use]
    pub fn report(&self) -> BackupsResponse {
        let to_ms = |mark: Position| (mark.slot.0 > 0).then_some(mark.slot.0 * 1_000);
        let last_drill = if self.has_failed() { self.failed } else { self.passed };
        let counted_from = if last_drill.slot.0 > 0 { last_drill } else { self.started };
        let drill_error = if self.has_failed() {
            Some("the last drill of a restore has failed; the server's log has the reason")
        } else if self.has_drills() && age(counted_from) > DRILL_AGE_MAX {
            Some("no drill of a restore has finished for over a week")
        } else {
            None
        };
        let (last_success_ms, lag) = (to_ms(self.backup), age(self.backup));
        BackupsResponse {
            configured: last_success_ms.is_some(),
            last_success_ms,
            error: last_success_ms
                .filter(|_| lag > LAG_MAX)
                .map(|_| format!("the backup is {} minutes behind", lag.as_secs() / 60)),
            last_drill_ms: to_ms(last_drill),
            drill_error: drill_error.map(str::to_owned),
            ..BackupsResponse::default()
        }
    }
}

async fn read_mark(store: &dyn Store, zone: &Zone, name: &str) -> Result<Position, StoreError> {
    Ok(store.mark(status_shard(zone), &Mark::Consumer(name.into())).await?.unwrap_or_default())
}

/// A date in the future, from a wrong clock, counts like one in the past.
fn age(mark: Position) -> Duration {
    Duration::from_secs(unix_time().as_secs().abs_diff(mark.slot.0))
}

/// Answers `GET /v1/backups` for an edge, which has checked the caller's role.
pub(crate) async fn serve(context: &ServiceContext, call: Call) -> Result<Reply, Refusal> {
    let zone = context.world.zone_of(&call.head.tenant).ok_or_else(|| call.unsupported())?;
    let state = BackupState::read(&*context.store, zone).await;
    let state =
        state.map_err(|_| Refusal::new(ErrorCode::HomeUnavailable, "the store is unavailable"))?;
    Ok(Reply::json(200, &state.report()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the number of an event and its age in hours.
    fn mark((epoch, age_h): (u64, i64)) -> Position {
        let seconds = unix_time().as_secs().saturating_add_signed(-age_h * 3_600);
        if epoch == 0 {
            return Position::default();
        }
        Position { epoch: Epoch(epoch), slot: Slot(seconds) }
    }

    #[test]
    fn a_drill_is_weekly_and_a_failed_or_missed_one_is_reported() {
        const NONE: (u64, i64) = (0, 0);
        const NOW: (u64, i64) = (1, 0);
        for (marks, is_due, has_error) in [
            ([NOW, (1, 1), NONE, NONE], false, false),
            ([NOW, (1, 7), NONE, NONE], true, false),
            ([NOW, (2, 100), (3, 100), NONE], false, false),
            ([NOW, (2, 170), (3, 170), NONE], true, false),
            ([(1, 1), (2, 200), (3, 200), NONE], false, true),
            ([(1, 1), (1, 200), NONE, NONE], false, true),
            ([NOW, (4, 1), (3, 2), (5, 1)], false, true),
            ([NOW, (4, 7), (3, 8), (5, 7)], true, true),
            ([NOW, (4, 1), (5, 1), (3, -900)], false, false),
            ([NOW, (2, -900), (3, -900), NONE], true, true),
        ] {
            let [backup, started, passed, failed] = marks.map(mark);
            let state = BackupState { backup, started, passed, failed };
            let report = state.report();
            let found = (state.is_drill_due(), report.drill_error.is_some());
            assert_eq!(found, (is_due, has_error), "{marks:?}");
            assert_eq!(report.error.is_some(), marks[0] != NOW);
        }
    }
}
