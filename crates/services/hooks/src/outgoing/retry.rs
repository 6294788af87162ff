//! The retry policy for deliveries. It is based on stored times, so deadlines survive a restart.

use std::time::Duration;

use tasks::Backoff;

use crate::Config;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Upper bound applied to `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// The outcome of one POST.
#[derive(Clone, Copy, Debug)]
pub(super) enum Attempt {
    Answered {
        status: u16,
        retry_after: Option<Duration>,
    },
    /// The connection failed or the request timed out.
    Unreachable,
    /// The egress rules forbid the address. Nothing was sent.
    Forbidden,
}

impl Attempt {
    pub(super) fn status(self) -> Option<u16> {
        if let Self::Answered { status, .. } = self { Some(status) } else { None }
    }

    /// Returns the API's error code for a failed attempt.
    pub(super) fn error(self) -> Option<&'static str> {
        match self {
            Self::Answered { status: 200..300, .. } => None,
            Self::Answered { .. } => Some("status"),
            Self::Unreachable => Some("unreachable"),
            Self::Forbidden => Some("address_forbidden"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Delivered,
    Retry(Duration),
    DeadLetter,
    /// The receiver does not want any more events.
    Gone,
}

impl Verdict {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Retry(_) => "retry",
            Self::DeadLetter => "dead_letter",
            Self::Gone => "gone",
        }
    }
}

pub(super) struct Policy {
    pause_max: Duration,
    window: Duration,
}

impl Policy {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            pause_max: Duration::from_millis(config.retry_backoff_max_ms.get()),
            window: Duration::from_secs(config.retry_window_s),
        }
    }

    pub(super) fn backoff(&self) -> Backoff {
        Backoff::new(PAUSE_MIN.min(self.pause_max), self.pause_max)
    }

    /// Decides what to do after an attempt. `pause` is the next delay of the [`Policy::backoff`].
    pub(super) fn decide(&self, attempt: Attempt, age: Duration, pause: Duration) -> Verdict {
        if attempt.error().is_none() {
            Verdict::Delivered
        } else if attempt.status() == Some(410) {
            Verdict::Gone
        } else if age >= self.window {
            Verdict::DeadLetter
        } else if let Attempt::Answered { retry_after: Some(requested), .. } = attempt {
            Verdict::Retry(requested.min(RETRY_AFTER_MAX).max(pause))
        } else {
            Verdict::Retry(pause)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn an_unreachable_receiver_is_retried_every_few_minutes_for_a_day() {
        let policy = Policy::new(&Config::default());
        let (mut age, mut attempts, mut backoff) = (Duration::ZERO, 0, policy.backoff());
        while let Verdict::Retry(pause) =
            policy.decide(Attempt::Unreachable, age, backoff.next_pause())
        {
            (age, attempts) = (age + pause, attempts + 1);
        }
        assert!((24 * HOUR..=24 * HOUR + policy.pause_max).contains(&age), "{age:?}");
        assert!((288..600).contains(&attempts), "{attempts}");
    }

    #[test]
    fn every_failure_except_410_is_retried_for_a_day() {
        let policy = Policy::new(&Config::default());
        for status in (300..600).filter(|status| *status != 410) {
            let attempt = Attempt::Answered { status, retry_after: None };
            let verdicts = [23, 24].map(|hours| policy.decide(attempt, hours * HOUR, PAUSE_MIN));
            assert_eq!(verdicts, [Verdict::Retry(PAUSE_MIN), Verdict::DeadLetter], "{status}");
        }
    }

    #[test]
    fn status_and_retry_after_determine_the_verdict_within_bounds() {
        let policy = Policy::new(&Config::default());
        for (status, retry_after, age, verdict) in [
            (204, None, 99 * HOUR, Verdict::Delivered),
            (410, None, HOUR, Verdict::Gone),
            (302, None, HOUR, Verdict::Retry(PAUSE_MIN)),
            (429, Some(HOUR / 2), HOUR, Verdict::Retry(HOUR / 2)),
            (429, Some(Duration::ZERO), HOUR, Verdict::Retry(PAUSE_MIN)),
            (503, Some(Duration::MAX), HOUR, Verdict::Retry(HOUR)),
            (400, None, Duration::ZERO, Verdict::Retry(PAUSE_MIN)),
            (413, Some(HOUR), HOUR, Verdict::Retry(HOUR)),
            (408, None, HOUR, Verdict::Retry(PAUSE_MIN)),
            (429, None, HOUR, Verdict::Retry(PAUSE_MIN)),
            (500, None, 24 * HOUR, Verdict::DeadLetter),
        ] {
            let attempt = Attempt::Answered { status, retry_after };
            assert_eq!(policy.decide(attempt, age, PAUSE_MIN), verdict, "{status}");
        }
    }
}
