use super::*;

const HOUR_MS: u64 = 3_600_000;
const YEAR: i64 = 365 * 24;

fn ms(hours: i64) -> u64 {
    (50 * YEAR + hours).unsigned_abs() * HOUR_MS
}

/// Returns the timeline of a clock that was first read at hour -100.
fn timeline(jumps: &[(i64, i64)]) -> Timeline {
    let mut timeline = Timeline::default();
    timeline.observe(None, ms(-100));
    for &(from, to) in jumps {
        timeline.observe(Some((timeline.stretch(), ms(from))), ms(to));
    }
    timeline
}

/// Checks the hours at which a grant and a sanction start that are dated `start`.
#[track_caller]
fn check(timeline: &Timeline, start: i64, stretch: Stretch, expected: [i64; 2]) {
    let period = |start| ms(start)..ms(start + 5);
    let found = [timeline.grant(period(start), stretch), timeline.sanction(period(start), stretch)];
    assert_eq!(found, expected.map(period));
}

#[test]
fn a_downtime_counts() {
    check(&timeline(&[(0, 64), (70, YEAR)]), -1, Stretch(1), [-1, -1]);
}

#[test]
fn a_correction_moves_only_the_periods_of_the_wrong_clock() {
    for error in [2, 10, YEAR, -2, -YEAR] {
        let once = [(0, error), (error + 3, 3)];
        let twice = [&once[..], &[(4, 4 + error), (4 + error, 4)]].concat();
        for timeline in [timeline(&once), timeline(&twice)] {
            check(&timeline, -1, Stretch(1), [-1, -1]);
            check(&timeline, error + 1, Stretch(2), [1, 1]);
            check(&timeline, 3, Stretch(3), [3, 3]);
        }
    }
}

#[test]
fn a_period_does_not_return_at_its_wrong_date() {
    let mut jumps = vec![(0, YEAR), (YEAR, 0)];
    jumps.extend((0..200).map(|day| (24 * day + 10, 24 * day + 24)));
    let timeline = timeline(&jumps);
    assert_eq!(timeline.jumps.len(), JUMPS_MAX);
    check(&timeline, YEAR, Stretch(2), [0, 0]);
    check(&timeline, YEAR, Stretch::UNKNOWN, [0, YEAR]);
    check(&timeline, YEAR, timeline.stretch(), [YEAR, YEAR]);
}

#[test]
fn a_period_keeps_running_while_the_clock_is_behind() {
    check(&timeline(&[(0, -YEAR)]), -1, Stretch(1), [-1 - YEAR; 2]);
}

#[test]
fn in_doubt_a_grant_ends_early_and_a_sanction_late() {
    // The clock was ahead before a weekend, or since then.
    let ahead = timeline(&[(0, 64), (70, 60)]);
    check(&ahead, -1, Stretch(1), [-11, -1]);
    check(&ahead, 65, Stretch(2), [55, 55]);
    // It was right after the jump back, or only after the weekend.
    let behind = timeline(&[(0, -10), (-5, 59)]);
    check(&behind, -20, Stretch(1), [-30, -20]);
    check(&behind, -6, Stretch(2), [-6, 4]);
    // A downtime of the same size is a coincidence after a day.
    check(&timeline(&[(0, -10), (40, 50)]), -20, Stretch(1), [-30, -20]);
    // Either gap can be the downtime.
    let both = timeline(&[(-60, -50), (0, -10), (-9, 1)]);
    check(&both, -1, Stretch(2), [-11, -1]);
    check(&both, -10, Stretch(3), [-10, 0]);
}

#[test]
fn a_period_of_an_earlier_release_starts_by_the_first_reading() {
    let timeline = timeline(&[]);
    check(&timeline, YEAR, Stretch::default(), [-100, -100]);
    check(&timeline, -200, Stretch::default(), [-200, -200]);
}

#[test]
fn the_restore_of_a_backup_from_a_clock_that_was_ahead_is_a_correction() {
    let mut timeline = timeline(&[(0, YEAR)]);
    timeline.observe(None, ms(2));
    check(&timeline, YEAR + 1, Stretch(2), [1, 3]);
    check(&timeline, -1, Stretch(1), [-1, -1]);
}

#[test]
fn a_clock_that_was_behind_is_corrected_even_if_its_last_reading_is_lost() {
    // After a restore there is none. After a crash, or for another node, it can precede the jump.
    for last in [None, Some((Stretch(1), ms(0)))] {
        let mut timeline = timeline(&[(0, -YEAR)]);
        timeline.observe(last, ms(0));
        check(&timeline, -1, Stretch(1), [-1, -1]);
        check(&timeline, -YEAR, Stretch(2), [0, 0]);
    }
}
