//! Rate limiting for log lines that remote parties can trigger at will.

use std::time::Duration;

use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);

/// Allows one log line per second.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    last: Option<Instant>,
}

impl Sampler {
    /// Returns `true` at most once per second.
    pub(crate) fn take(&mut self) -> bool {
        let now = Instant::now();
        let due = self.last.is_none_or(|last| now - last >= INTERVAL);
        if due {
            self.last = Some(now);
        }
        due
    }
}
