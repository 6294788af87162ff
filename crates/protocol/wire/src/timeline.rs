//! The jumps of a zone's wall clock, by which a period keeps its length when a wrong clock is corrected.
//!
//! A jump back is an error or its correction. A gap, which is a jump forward, can also be a downtime. A
//! gap and a jump back of the same size enclose the dates of a wrong clock. If a jump has no such
//! match, the times are in doubt, so a *grant* ends at the earlier one and a *sanction* at the later.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Upper bound on the clock skew between two nodes. Each clock is off by at most one minute.
pub const CLOCK_SKEW_MS: u64 = 150_000;
/// A clock that was set back is taken to be right after this time.
pub const BEHIND_MS_MAX: u64 = 24 * 3_600_000;
const JUMPS_MAX: usize = 64;

/// A timeline that has not been read. It moves no period.
pub static UNREAD: Timeline = Timeline { jumps: Vec::new() };

/// The number of the jump that a date follows. It tells apart the dates that a clock has shown twice. The
/// default is that of the dates which releases 0.2.0 and 0.3.0 stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stretch(pub u64);

impl Stretch {
    /// Stands for every stretch in which the clock has shown the date.
    pub const UNKNOWN: Self = Self(u64::MAX);
}

/// Two consecutive readings of the clock, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Jump {
    stretch: Stretch,
    from_ms: u64,
    to_ms: u64,
}

impl Jump {
    fn is_back(self) -> bool {
        self.to_ms < self.from_ms
    }

    fn size_ms(self) -> i64 {
        i64::try_from(self.to_ms.abs_diff(self.from_ms)).unwrap_or(i64::MAX)
    }

    /// A gap may be somewhat longer than its jump back, because either can include a downtime.
    fn is_undone_by(self, later: Self) -> bool {
        let (back, gap) = if self.is_back() { (self, later) } else { (later, self) };
        if !back.is_back() || gap.is_back() {
            return false;
        }
        let (back_ms, gap_ms) = (back.from_ms - back.to_ms, gap.to_ms - gap.from_ms);
        (back_ms..=back_ms + back_ms / 8 + 2 * CLOCK_SKEW_MS).contains(&(gap_ms + CLOCK_SKEW_MS))
            && !(self.is_back() && later.from_ms > self.to_ms + BEHIND_MS_MAX)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Grant,
    Sanction,
}

/// The record of a zone's clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Timeline {
    /// Oldest first. The first is the first reading, and has no size.
    jumps: Vec<Jump>,
}

impl Timeline {
    /// Returns whether two consecutive readings are further apart than clocks may differ.
    #[must_use]
    pub fn is_jump(from_ms: u64, to_ms: u64) -> bool {
        from_ms.abs_diff(to_ms) > CLOCK_SKEW_MS
    }

    /// Returns the stretch of the present dates.
    #[must_use]
    pub fn stretch(&self) -> Stretch {
        self.jumps.last().map_or(Stretch::UNKNOWN, |it| it.stretch)
    }

    /// Records a reading. `last` is the previous one, which a restore or a crash can lose.
    pub fn observe(&mut self, last: Option<(Stretch, u64)>, now_ms: u64) {
        let newest = self.jumps.last().map(|&it| {
            // Without a later reading, the time since a jump counts as a gap only if it undoes it.
            let is_undone = it.is_undone_by(Jump { from_ms: it.to_ms, to_ms: now_ms, ..it });
            (it.stretch, if is_undone { it.to_ms } else { it.to_ms.max(now_ms) })
        });
        let last = last.filter(|(stretch, _)| newest.is_none_or(|it| it.0 <= *stretch));
        let (Stretch(number), last_ms) = last.or(newest).unwrap_or_default();
        if newest.is_none() || Self::is_jump(last_ms, now_ms) {
            let from_ms = if newest.is_some() { last_ms } else { now_ms };
            self.jumps.push(Jump { stretch: Stretch(number + 1), from_ms, to_ms: now_ms });
        }
        if self.jumps.len() > JUMPS_MAX {
            self.forget_oldest();
        }
    }

    /// Returns the period of a login, a link or an edit window by the present clock.
    #[must_use]
    pub fn grant(&self, period: Range<u64>, stretch: Stretch) -> Range<u64> {
        self.corrected(period, stretch, Kind::Grant)
    }

    /// Returns the period of a suspension by the present clock.
    #[must_use]
    pub fn sanction(&self, period: Range<u64>, stretch: Stretch) -> Range<u64> {
        self.corrected(period, stretch, Kind::Sanction)
    }

    fn corrected(&self, period: Range<u64>, stretch: Stretch, kind: Kind) -> Range<u64> {
        let Some(first) = self.jumps.first() else { return period };
        let shift_ms = if stretch < first.stretch {
            // It began before the first reading.
            let jump = Jump { from_ms: period.start, ..*first };
            if jump.is_back() && Self::is_jump(jump.from_ms, jump.to_ms) {
                -jump.size_ms()
            } else {
                0
            }
        } else {
            self.shift_ms(period.start, stretch, kind)
        };
        period.start.saturating_add_signed(shift_ms)..period.end.saturating_add_signed(shift_ms)
    }

    fn shift_ms(&self, date_ms: u64, stretch: Stretch, kind: Kind) -> i64 {
        let errors = self.errors(kind);
        let shift_of = |stretch: Stretch| -> i64 {
            errors.iter().filter(|it| it.0.contains(&stretch)).map(|it| it.1).sum()
        };
        if stretch <= self.stretch() {
            return shift_of(stretch);
        }
        let shifts = self.stretches_showing(date_ms).map(shift_of);
        match kind {
            Kind::Grant => shifts.fold(0, i64::min),
            Kind::Sanction => shifts.max().unwrap_or(0),
        }
    }

    fn stretches_showing(&self, date_ms: u64) -> impl Iterator<Item = Stretch> {
        let ends = self.jumps.iter().skip(1).map(|next| next.from_ms).chain([u64::MAX]);
        let showing = self.jumps.iter().zip(ends).filter(move |(jump, end_ms)| {
            (jump.to_ms.saturating_sub(CLOCK_SKEW_MS)..end_ms.saturating_add(CLOCK_SKEW_MS))
                .contains(&date_ms)
        });
        showing.map(|(jump, _)| jump.stretch)
    }

    /// Returns the stretches whose clock differed from the present one, each with its correction.
    fn errors(&self, kind: Kind) -> Vec<(Range<Stretch>, i64)> {
        let (pairs, single) = self.matched();
        let mut errors = Vec::new();
        for [first, second] in pairs {
            // If another gap matches the jump back, the first may have been a downtime.
            if kind == Kind::Sanction
                && second.is_back()
                && let Some(later) = single
                    .iter()
                    .find(|it| it.stretch > second.stretch && second.is_undone_by(**it))
            {
                errors.push((second.stretch..later.stretch, second.size_ms()));
                continue;
            }
            let shift_ms = match kind {
                _ if first.is_back() => first.size_ms(),
                Kind::Grant => -first.size_ms().max(second.size_ms()),
                Kind::Sanction => -second.size_ms(),
            };
            errors.push((first.stretch..second.stretch, shift_ms));
        }
        for back in single.iter().filter(|it| it.is_back()) {
            // Any longer downtime may hide the other jump.
            let mut gaps = single.iter().filter(|it| {
                kind == Kind::Sanction && !it.is_back() && it.size_ms() >= back.size_ms()
            });
            let earlier = gaps.clone().rfind(|it| it.stretch < back.stretch);
            errors.push(if let Some(later) = gaps.find(|it| it.stretch > back.stretch) {
                (back.stretch..later.stretch, back.size_ms())
            } else {
                (earlier.map(|it| it.stretch).unwrap_or_default()..back.stretch, -back.size_ms())
            });
        }
        errors
    }

    /// Returns the jumps that undo each other, and the rest.
    fn matched(&self) -> (Vec<[Jump; 2]>, Vec<Jump>) {
        let (mut pairs, mut single) = (Vec::new(), Vec::<Jump>::new());
        for &jump in self.jumps.iter().skip(1) {
            match single.iter().rposition(|it| it.is_undone_by(jump)) {
                Some(index) => pairs.push([single.remove(index), jump]),
                None => single.push(jump),
            }
        }
        (pairs, single)
    }

    /// Downtimes go first, because they move no period.
    fn forget_oldest(&mut self) {
        let ((pairs, single), newest) = (self.matched(), self.stretch());
        let downtime = single.iter().find(|it| !it.is_back() && it.stretch != newest);
        let oldest = downtime.map(|it| [*it; 2]).or(pairs.first().copied());
        let stretches = oldest.unwrap_or([self.jumps[1]; 2]).map(|it| it.stretch);
        self.jumps.retain(|it| it.stretch == newest || !stretches.contains(&it.stretch));
    }
}

/// A reading of a zone's clock.
#[derive(Clone, Debug, Default)]
pub struct Now {
    /// In Unix milliseconds.
    pub ms: u64,
    /// The jumps until then.
    pub timeline: Arc<Timeline>,
}

impl Now {
    /// Returns a reading whose timeline is unread.
    #[must_use]
    pub fn at(ms: u64) -> Self {
        Self { ms, ..Self::default() }
    }
}
