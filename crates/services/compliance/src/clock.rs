//! Measures the age of data, so that neither a wrong wall clock nor a downtime decides when it is
//! deleted.
//!
//! A zone's store records the time while the mesh runs, and each jump of it. A jump forward is a
//! downtime or a mistake, and nothing tells them apart. Data from before it ages by [`BELIEVED_MS`]
//! at once, and then twice as fast as the clock until it has caught up. Later data is not affected.
//! A jump back withdraws the time that it skips.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use conversation::dates::{BELIEVED_MS, is_future};
use serde::{Deserialize, Serialize};
use store::{Mark, Store, StoreError};
use tasks::clock::unix_ms;
use topology::world::Zone;
use wire::command::Refusal;
use wire::timeline::BEHIND_MS_MAX;
use wire::{Epoch, Position, Slot, TenantId};

use crate::Shared;
use crate::backup_owner::status_shard;
use crate::zone_scan::unreadable;

const HOUR_MS: u64 = 3_600_000;
/// The slot of this mark is in Unix seconds. Its epoch counts the jumps, which lets the slot fall.
const LAST_TIME: &str = "last-time";
/// The precision of that mark.
const STEP_MS: u64 = HOUR_MS;
const JUMPS_MAX: u64 = 64;
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Two consecutive readings of the clock that are far apart, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Jump {
    from_ms: u64,
    to_ms: u64,
}

impl Jump {
    fn between(from_ms: u64, to_ms: u64) -> Option<Self> {
        let is_jump = to_ms > from_ms + BELIEVED_MS || is_future(from_ms, to_ms);
        is_jump.then_some(Self { from_ms, to_ms })
    }

    /// Returns the names of the marks that store the jump with this number.
    fn names(number: u64) -> [String; 2] {
        ["from", "to"].map(|end| format!("jump-{}-{end}", number % JUMPS_MAX))
    }
}

/// The correction of a clock that had jumped far ahead.
pub(crate) struct Correction {
    pub(crate) at_ms: u64,
    /// The dates that the wrong clock showed. The right one repeats them later.
    pub(crate) dates: Range<u64>,
}

/// A reading of this machine's clock, together with the earlier jumps.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    now_ms: u64,
    jumps: Vec<Jump>,
    /// The skipped times that do not count yet.
    doubted: Vec<Range<u64>>,
    /// The dates that a clock showed while it was behind, and the time that they stand for.
    misdated: Vec<(Range<u64>, u64)>,
    /// If the clock was recently set far back, the time that it had reached.
    reached_ms: Option<u64>,
}

impl Clock {
    /// Returns a clock that has never jumped.
    #[must_use]
    pub fn at(now_ms: u64) -> Self {
        Self { now_ms, ..Self::default() }
    }

    /// Returns a clock that had these jumps when it was last read, at `last_ms`.
    #[must_use]
    pub fn after(mut jumps: Vec<Jump>, last_ms: u64, now_ms: u64) -> Self {
        jumps.extend(Jump::between(last_ms, now_ms));
        let (mut clock, mut since_ms) = (Self::at(now_ms), 0);
        for (index, &jump) in jumps.iter().enumerate() {
            if jump.to_ms < jump.from_ms {
                clock.set_back(jump);
            } else {
                clock.set_forward(jump, since_ms);
            }
            since_ms = jump.to_ms;
            let until_ms = jumps.get(index + 1).map_or(now_ms, |next| next.from_ms);
            clock.run(until_ms.saturating_sub(since_ms));
        }
        jumps.drain(..jumps.len().saturating_sub(JUMPS_MAX as usize));
        Self { jumps, ..clock }
    }

    /// Reads the clock, and brings the zone's record up to date.
    ///
    /// # Errors
    /// Fails if the record is unreadable.
    pub async fn read(store: &dyn Store, zone: &Zone) -> Result<Self, StoreError> {
        let last = store.mark(status_shard(zone), &Mark::Consumer(LAST_TIME.into())).await?;
        let mut count = last.map_or(0, |last| last.epoch.0);
        let jumps = read_jumps(store, zone, count).await?;
        let now_ms = unix_ms();
        let last_ms = last.map_or(now_ms, |last| last.slot.0 * 1_000);
        let mut writes = Vec::new();
        if Jump::between(last_ms, now_ms).is_some() {
            tracing::warn!(
                zone = zone.name,
                last_ms,
                now_ms,
                "the clock has jumped, or the mesh was stopped"
            );
            count += 1;
            writes.extend(Jump::names(count).into_iter().zip([last_ms, now_ms]));
        }
        if last.is_none() || !writes.is_empty() || now_ms.abs_diff(last_ms) > STEP_MS {
            writes.push((LAST_TIME.to_owned(), now_ms));
        }
        for (name, ms) in writes {
            let at = Position { epoch: Epoch(count), slot: Slot(ms / 1_000) };
            // Deletions must continue on a full disk, and the next reading repeats the writes.
            if store.write_mark(status_shard(zone), &Mark::Consumer(name.into()), at).await.is_err()
            {
                break;
            }
        }
        Ok(Self::after(jumps, last_ms, now_ms))
    }

    pub(crate) async fn of_tenant(shared: &Shared, tenant: &TenantId) -> Result<Self, Refusal> {
        let zone = shared.zone_of(tenant)?;
        Box::pin(Self::read(&*shared.context.store, zone)).await.map_err(unreadable)
    }

    /// Returns the age by which data with this date may be deleted. A future date has none.
    #[must_use]
    pub fn age(&self, ts_ms: u64) -> Duration {
        let corrected = self.misdated.iter().rfind(|(dates, _)| dates.contains(&ts_ms));
        let ts_ms = corrected.map_or(ts_ms, |(_, true_ms)| *true_ms);
        let doubted = self.doubted.iter().map(|it| it.end.saturating_sub(it.start.max(ts_ms)));
        Duration::from_millis(self.now_ms.saturating_sub(ts_ms).saturating_sub(doubted.sum()))
    }

    /// Returns when data with this date will have an age, if skipped time delays that.
    pub(crate) fn delayed_until_ms(&self, ts_ms: u64, age: Duration) -> Option<u64> {
        let age_after = |elapsed_ms| {
            let mut later = Self { now_ms: self.now_ms + elapsed_ms, ..self.clone() };
            later.run(elapsed_ms);
            later.age(ts_ms)
        };
        let missing = age.checked_sub(self.age(ts_ms))?;
        // Data ages at least as fast as the clock, so a bisection finds the time.
        let (mut early_ms, mut late_ms) = (0, u64::try_from(missing.as_millis()).ok()?);
        while early_ms < late_ms {
            let middle_ms = early_ms.midpoint(late_ms);
            if age_after(middle_ms) < age { early_ms = middle_ms + 1 } else { late_ms = middle_ms }
        }
        let until_ms = self.now_ms + late_ms;
        (Duration::from_millis(until_ms.saturating_sub(ts_ms)) > age).then_some(until_ms)
    }

    /// Returns the time that it is at least, in Unix milliseconds.
    pub(crate) fn earliest_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.doubted.iter().map(|it| it.end - it.start).sum())
    }

    /// Returns the time that it is at most, in Unix milliseconds.
    pub(crate) fn latest_ms(&self) -> u64 {
        self.now_ms.max(self.reached_ms.unwrap_or(0))
    }

    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    #[must_use]
    pub fn is_future(&self, ts_ms: u64) -> bool {
        is_future(ts_ms, self.now_ms)
    }

    /// Returns whether this clock is more likely to be wrong than the dates that are in its future.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.reached_ms.is_some()
    }

    #[must_use]
    pub fn jumps(&self) -> &[Jump] {
        &self.jumps
    }

    /// If the clock was recently set back, returns the range that contains the time that it had reached.
    pub(crate) fn shown_before(&self) -> Option<Range<u64>> {
        let &Jump { from_ms, to_ms } = self.jumps.last()?;
        let is_recent = self.is_future(from_ms) && self.now_ms < to_ms + BEHIND_MS_MAX;
        is_recent.then_some(from_ms..from_ms + 2 * STEP_MS)
    }

    /// Returns the corrections, except those that a later jump has taken back.
    pub(crate) fn corrections(&self) -> impl Iterator<Item = Correction> {
        self.jumps.windows(2).enumerate().filter_map(|(index, pair)| {
            let (ahead, back) = (pair[0], pair[1]);
            let is_undone = ahead.from_ms <= back.to_ms + STEP_MS
                && back.to_ms + BELIEVED_MS < ahead.to_ms.min(back.from_ms);
            let skips_to_it = |it: &Jump| (it.from_ms..it.to_ms + STEP_MS).contains(&ahead.to_ms);
            let is_redone = self.jumps[index + 2..].iter().any(skips_to_it);
            let dates = ahead.to_ms.saturating_sub(STEP_MS)..back.from_ms + 2 * STEP_MS;
            (is_undone && !is_redone).then_some(Correction { at_ms: back.to_ms, dates })
        })
    }

    fn set_back(&mut self, Jump { from_ms, to_ms }: Jump) {
        let mut reached_ms = self.reached_ms.unwrap_or(from_ms);
        for doubted in self.doubted.iter_mut().filter(|it| it.end > to_ms) {
            reached_ms = reached_ms.min(doubted.start);
            doubted.end = to_ms.saturating_sub(BELIEVED_MS);
        }
        self.reached_ms = (reached_ms > to_ms + BELIEVED_MS).then_some(reached_ms);
    }

    /// `since_ms` is the end of the previous jump.
    fn set_forward(&mut self, Jump { mut from_ms, to_ms }: Jump, since_ms: u64) {
        if let Some(reached_ms) = self.reached_ms.take() {
            let dates = since_ms..from_ms + 2 * STEP_MS;
            from_ms = reached_ms.clamp(from_ms, to_ms);
            self.misdated.push((dates, from_ms));
        }
        self.doubted.push(from_ms..to_ms.saturating_sub(BELIEVED_MS));
    }

    fn run(&mut self, elapsed_ms: u64) {
        self.doubted.iter_mut().for_each(|doubted| doubted.start += elapsed_ms);
        self.doubted.retain(|doubted| !doubted.is_empty());
        self.reached_ms.take_if(|_| elapsed_ms > BEHIND_MS_MAX);
    }
}

/// Returns the recorded jumps up to the number `count`, oldest first.
async fn read_jumps(store: &dyn Store, zone: &Zone, count: u64) -> Result<Vec<Jump>, StoreError> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let marks = store.cursors(status_shard(zone)).await?;
    let jump = |number| {
        let [from_ms, to_ms] = Jump::names(number).map(|name| {
            let found = marks.iter().find(|(it, at)| *it == name && at.epoch == Epoch(number));
            found.map(|(_, at)| at.slot.0 * 1_000)
        });
        Some(Jump { from_ms: from_ms?, to_ms: to_ms? })
    };
    Ok((count.saturating_sub(JUMPS_MAX) + 1..=count).filter_map(jump).collect())
}

/// Keeps a zone's record current. Never returns.
pub async fn follow(store: Arc<dyn Store>, zone: Zone) {
    loop {
        if let Err(error) = Box::pin(Clock::read(&*store, &zone)).await {
            tracing::debug!(%error, zone = zone.name, "failed to record the time");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_ages_by_the_time_that_has_certainly_passed() {
        const YEAR: i64 = 365 * 24;
        let ms = |hours: i64| (50 * YEAR + hours).unsigned_abs() * HOUR_MS;
        let check = |case, jumps: &[(i64, i64)], now, ts, age_h: u64| {
            let jumps = jumps.iter().map(|it| Jump { from_ms: ms(it.0), to_ms: ms(it.1) });
            let age = Clock::after(jumps.collect(), ms(now), ms(now)).age(ms(ts));
            assert_eq!(age.as_secs() / 3_600, age_h, "{case}");
        };
        check("a year ahead", &[(0, YEAR)], YEAR, -5, 21);
        check("ahead again", &[(0, YEAR), (YEAR, 0), (0, YEAR)], YEAR, -5, 21);
        check("corrected", &[(0, YEAR), (YEAR, 1)], 9, -5, 14);
        check("catching up", &[(0, 64)], 74, -5, 41);
        check("caught up", &[(0, 64)], 200, -5, 205);
        check("written after a downtime", &[(0, YEAR)], YEAR + 9, YEAR + 1, 8);
        check("then a weekend off", &[(0, YEAR), (YEAR + 99, YEAR + 163)], YEAR + 300, YEAR, 300);
        check("written before it was behind", &[(0, -YEAR), (-YEAR, 1)], 9, -50, 59);
        check("written while it was behind", &[(0, -YEAR), (-YEAR, 1)], 9, -YEAR, 9);
    }
}
