//! Checks that detect an unreliable run. Each returns a human-readable warning, or `None` if it
//! passes.

use super::load::Outcome;

/// Fewer samples do not give a meaningful median.
const SAMPLES_MIN: u64 = 30;
/// Fraction of one CPU above which the load generator may be the bottleneck.
const GENERATOR_CPU_MAX: f64 = 0.9;
/// Limits for the p50 and p99 delay between a send's scheduled and actual time.
const LATENESS_MAX_MS: (f64, f64) = (2.0, 25.0);
/// Limit for the range of the control's rounds, as a fraction of their median.
const CONTROL_SPREAD_MAX: f64 = 0.3;
/// Limit for the fraction of all CPU time used by unrelated programs.
const FOREIGN_CPU_MAX: f64 = 0.4;
/// Limit for the load generator's fraction of the machine's memory.
const GENERATOR_MEMORY_MAX: f64 = 0.5;

/// Checks that this program, which is the load generator and often the mesh too, is optimised.
pub(super) fn check_build() -> Option<String> {
    cfg!(debug_assertions).then(|| {
        "this is a development build; meaningful figures need `cargo build --release`".into()
    })
}

/// Checks that the load generator kept up with its schedule.
pub(super) fn check_generator(load: &str, outcome: &Outcome) -> Option<String> {
    let late = |quantile, max| outcome.lateness.quantile(quantile).filter(|ms| *ms > max);
    if let Some(share) = outcome.generator_cpu.filter(|share| *share > GENERATOR_CPU_MAX) {
        let percent = share * 100.0;
        return Some(format!(
            "{load}: the load generator was saturated, using {percent:.0} % of a core"
        ));
    }
    let ms = late(0.99, LATENESS_MAX_MS.1).or(late(0.5, LATENESS_MAX_MS.0))?;
    Some(format!("{load}: the load generator was saturated and sent up to {ms:.0} ms late"))
}

/// Checks that no send was rejected, lost or duplicated, and that no session was closed.
pub(super) fn check_delivery(load: &str, outcome: &Outcome) -> Option<String> {
    let refused = outcome.rejected.iter().map(|(code, count)| format!("{count} rejected ({code})"));
    let mut errors: Vec<_> = refused.collect();
    for (count, label) in [
        (outcome.incomplete, "never completed"),
        (outcome.duplicates, "arrived twice"),
        (outcome.closed, "sessions closed"),
    ] {
        errors.extend((count > 0).then(|| format!("{count} {label}")));
    }
    let errors = Some(errors.join(", ")).filter(|errors| !errors.is_empty())?;
    Some(format!("{load}: out of {} sends, {errors}", outcome.sent))
}

/// Checks that the ramp-up ended because the mesh was saturated. In that last step, the mesh may
/// reject sends and the load generator may lag on a busy machine. However, the mesh must stay up
/// and must account for most of the delay.
pub(super) fn check_last_step(load: &str, outcome: &Outcome, bound_ms: f64) -> Option<String> {
    if outcome.closed > 0
        || outcome.complete.is_empty()
        || outcome.rejected.contains_key("rate_limited")
    {
        return check_delivery(load, outcome);
    }
    let is_busy = outcome.generator_cpu > Some(GENERATOR_CPU_MAX);
    check_generator(load, outcome)
        .filter(|_| is_busy || outcome.lateness.p99() > Some(bound_ms / 2.0))
}

/// Checks the sample count. `fewest` is the smallest count of any row.
pub(super) fn check_sample_count(fewest: u64) -> Option<String> {
    (fewest < SAMPLES_MIN).then(|| {
        format!(
            "too few samples: a row has {fewest}, but {SAMPLES_MIN} are required; raise \
         --seconds or --rate"
        )
    })
}

pub(super) fn check_control_spread(spread: Option<f64>) -> Option<String> {
    let percent = spread.filter(|spread| *spread > CONTROL_SPREAD_MAX)? * 100.0;
    Some(format!("the control is unstable: its rounds differ by {percent:.0} %"))
}

pub(super) fn check_machine_load(foreign_share: f64) -> Option<String> {
    let percent = foreign_share * 100.0;
    (foreign_share > FOREIGN_CPU_MAX)
        .then(|| format!("the machine is busy: other programs used {percent:.0} % of its CPU time"))
}

/// Checks the load generator's memory use, given its peak and the machine's total in KiB.
pub(super) fn check_memory(memory: Option<(f64, f64)>) -> Option<String> {
    let (peak, _) = memory.filter(|(peak, total)| peak / total > GENERATOR_MEMORY_MAX)?;
    Some(format!(
        "the load generator used {:.0} MiB, more than half of the machine's memory",
        peak / 1024.0
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_busy_or_late_generator_causes_a_warning() {
        let mut outcome = Outcome { generator_cpu: Some(0.5), ..Outcome::default() };
        (0..98).for_each(|_| outcome.lateness.record(Duration::from_micros(100)));
        assert_eq!(check_generator("load", &outcome), None);
        (0..2).for_each(|_| outcome.lateness.record(Duration::from_millis(80)));
        assert!(check_generator("load", &outcome).unwrap().ends_with("80 ms late"));
        let busy = Outcome { generator_cpu: Some(0.97), ..Outcome::default() };
        assert!(check_generator("load", &busy).unwrap().ends_with("97 % of a core"));
    }

    #[test]
    fn failed_sends_are_counted_by_kind() {
        assert_eq!(check_delivery("load", &Outcome::default()), None);
        let refused = [("overloaded".to_owned(), 2)].into();
        let outcome = Outcome { sent: 9, rejected: refused, incomplete: 1, ..Outcome::default() };
        let expected_warning = "load: out of 9 sends, 2 rejected (overloaded), 1 never completed";
        assert_eq!(check_delivery("load", &outcome).unwrap(), expected_warning);
    }

    #[test]
    fn a_ramp_up_may_end_in_rejections_but_not_in_closed_sessions() {
        let refused = [("overloaded".to_owned(), 2)].into();
        let mut outcome = Outcome { rejected: refused, ..Outcome::default() };
        outcome.complete.record(Duration::from_millis(200));
        assert_eq!(check_last_step("load", &outcome, 100.0), None);
        outcome.lateness.record(Duration::from_millis(60));
        assert!(check_last_step("load", &outcome, 100.0).unwrap().contains("generator"));
        outcome.closed = 1;
        assert!(check_last_step("load", &outcome, 100.0).unwrap().contains("1 sessions closed"));
    }

    #[test]
    fn each_check_warns_only_beyond_its_limit() {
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
