//! When a run is not to be trusted. Each rule gives its reason in words for people, or nothing.

use super::load::Outcome;

/// Fewer give no median worth the name.
const SAMPLES_MIN: u64 = 30;
/// Of one core. Above it, the generator may be what limits the rate.
const GENERATOR_CPU_MAX: f64 = 0.9;
/// Half of the sends may be later than the first, and one in a hundred later than the second.
const LATENESS_MAX_MS: (f64, f64) = (2.0, 25.0);
/// The range of the control's rounds, as a share of their median.
const CONTROL_SPREAD_MAX: f64 = 0.3;
/// Of all CPUs, by programs that are no part of the run.
const FOREIGN_CPU_MAX: f64 = 0.4;
/// Of the machine's memory.
const GENERATOR_MEMORY_MAX: f64 = 0.5;

/// Whether the generator kept up.
pub(super) fn check_generator(load: &str, outcome: &Outcome) -> Option<String> {
    let late = |quantile, max| outcome.lateness.at(quantile).filter(|ms| *ms > max);
    if let Some(share) = outcome.generator_cpu.filter(|share| *share > GENERATOR_CPU_MAX) {
        let percent = share * 100.0;
        return Some(format!("{load}: the generator was saturated, at {percent:.0} % of a core"));
    }
    let ms = late(0.99, LATENESS_MAX_MS.1).or(late(0.5, LATENESS_MAX_MS.0))?;
    Some(format!("{load}: the generator was saturated, and sent up to {ms:.0} ms late"))
}

/// Whether everything that was sent was served.
pub(super) fn check_delivery(load: &str, outcome: &Outcome) -> Option<String> {
    let refused = outcome.refused.iter().map(|(code, count)| format!("{count} refused ({code})"));
    let mut troubles: Vec<_> = refused.collect();
    for (count, what) in [
        (outcome.incomplete, "never complete"),
        (outcome.doubles, "arrived twice"),
        (outcome.closed, "sessions closed"),
    ] {
        troubles.extend((count > 0).then(|| format!("{count} {what}")));
    }
    let troubles = Some(troubles.join(", ")).filter(|troubles| !troubles.is_empty())?;
    Some(format!("{load}: of {} sends, {troubles}", outcome.sent))
}

/// Whether it was the mesh's own limit that ended a rise. It may refuse there, and the generator may
/// be late on a full machine; but the mesh must live, and the delay must be mostly its own.
pub(super) fn check_last_step(load: &str, outcome: &Outcome, bound_ms: f64) -> Option<String> {
    if outcome.closed > 0
        || outcome.complete.len() == 0
        || outcome.refused.contains_key("rate_limited")
    {
        return check_delivery(load, outcome);
    }
    let is_busy = outcome.generator_cpu > Some(GENERATOR_CPU_MAX);
    check_generator(load, outcome)
        .filter(|_| is_busy || outcome.lateness.p99() > Some(bound_ms / 2.0))
}

/// `fewest`: of the row that has the fewest.
pub(super) fn check_sample_count(fewest: u64) -> Option<String> {
    (fewest < SAMPLES_MIN).then(|| {
        format!("too few samples: a row has {fewest}, and needs {SAMPLES_MIN}; raise --seconds or --rate")
    })
}

pub(super) fn check_control_spread(spread: Option<f64>) -> Option<String> {
    let percent = spread.filter(|spread| *spread > CONTROL_SPREAD_MAX)? * 100.0;
    Some(format!("the control is unstable: its rounds differ by {percent:.0} %"))
}

pub(super) fn check_machine_load(foreign_share: f64) -> Option<String> {
    let percent = foreign_share * 100.0;
    (foreign_share > FOREIGN_CPU_MAX)
        .then(|| format!("the machine is busy: other programs took {percent:.0} % of its CPUs"))
}

/// KiB: the generator's peak, and the machine's.
pub(super) fn check_memory(memory: Option<(f64, f64)>) -> Option<String> {
    let (held, _) = memory.filter(|(held, all)| held / all > GENERATOR_MEMORY_MAX)?;
    Some(format!(
        "the generator took {:.0} MiB, more than half of the machine's memory",
        held / 1024.0
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_generator_that_is_busy_or_late_is_named() {
        let mut outcome = Outcome { generator_cpu: Some(0.5), ..Outcome::default() };
        (0..98).for_each(|_| outcome.lateness.record(Duration::from_micros(100)));
        assert_eq!(check_generator("load", &outcome), None);
        (0..2).for_each(|_| outcome.lateness.record(Duration::from_millis(80)));
        assert!(check_generator("load", &outcome).unwrap().ends_with("80 ms late"));
        let busy = Outcome { generator_cpu: Some(0.97), ..Outcome::default() };
        assert!(check_generator("load", &busy).unwrap().ends_with("97 % of a core"));
    }

    #[test]
    fn sends_that_were_not_served_are_counted_by_kind() {
        assert_eq!(check_delivery("load", &Outcome::default()), None);
        let refused = [("overloaded".to_owned(), 2)].into();
        let outcome = Outcome { sent: 9, refused, incomplete: 1, ..Outcome::default() };
        let said = "load: of 9 sends, 2 refused (overloaded), 1 never complete";
        assert_eq!(check_delivery("load", &outcome).unwrap(), said);
    }

    #[test]
    fn a_rise_may_end_in_refusals_but_not_in_a_dead_mesh() {
        let refused = [("overloaded".to_owned(), 2)].into();
        let mut outcome = Outcome { refused, ..Outcome::default() };
        outcome.complete.record(Duration::from_millis(200));
        assert_eq!(check_last_step("load", &outcome, 100.0), None);
        outcome.lateness.record(Duration::from_millis(60));
        assert!(check_last_step("load", &outcome, 100.0).unwrap().contains("generator"));
        outcome.closed = 1;
        assert!(check_last_step("load", &outcome, 100.0).unwrap().contains("1 sessions closed"));
    }

    #[test]
    fn each_bound_is_a_doubt_only_when_it_is_passed() {
        assert!(check_sample_count(30).is_none() && check_sample_count(29).is_some());
        assert!(
            check_control_spread(Some(0.3)).is_none() && check_control_spread(Some(0.31)).is_some()
        );
        assert!(check_machine_load(0.4).is_none() && check_machine_load(0.41).is_some());
        assert!(
            check_memory(Some((5.0, 10.0))).is_none() && check_memory(Some((6.0, 10.0))).is_some()
        );
    }
}
