//! What this edge leaves undone while it is late with its work. The rule is
//! [`conversation::overload`].
//!
//! The measure is how long a task that is due waits until it runs. The frames of all clients wait as
//! long. What is shed is dropped, put off, or refused with `overloaded`:
//!
//! | work | while it is shed |
//! |---|---|
//! | typing | dropped, from clients and to them |
//! | presence | told later, all at once |
//! | receipts | those of clients wait here, and only the last of each goes on; to clients they are dropped |
//! | reads | pages, inboxes and searches over HTTP are refused. Sessions that catch up are served |
//! | connections | new sessions are refused, each with a time to come again |
//! | messages | each counts as many as a user may send in a second |

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use conversation::overload::{Overload, Work};
use wire::ErrorCode;
use wire::command::Refusal;

use crate::shared::Shared;

/// Whoever is refused comes again after the first of these, or later, up to the second: not all of
/// them together.
const RETRY_MS: (u64, u64) = (1_000, 3_000);

/// What is shed now.
#[derive(Default)]
pub(crate) struct Shedding {
    /// So many of [`Work::ALL`].
    shed: AtomicUsize,
}

impl Shedding {
    pub(crate) fn shed(&self) -> &'static [Work] {
        &Work::ALL[..self.shed.load(Ordering::Relaxed)]
    }

    pub(crate) fn sheds(&self, work: Work) -> bool {
        self.shed().contains(&work)
    }

    /// Lets work pass that is not shed.
    ///
    /// # Errors
    /// `overloaded`, with a time to come again.
    pub(crate) fn admit(&self, work: Work) -> Result<(), Refusal> {
        if self.sheds(work) {
            return Err(refused(rand::random_range(RETRY_MS.0..RETRY_MS.1)));
        }
        Ok(())
    }
}

/// The answer to work that is shed.
pub(crate) fn refused(retry_after_ms: u64) -> Refusal {
    metrics::counter!("hearth_edge_overloaded_total").increment(1);
    let refusal = Refusal::new(ErrorCode::Overloaded, "this edge is late with its work; wait");
    Refusal { retry_after_ms: Some(retry_after_ms), ..refusal }
}

/// Decides what is shed, as told several times a second.
pub(crate) struct Delays {
    overload: Overload,
    delay: metrics::Gauge,
    shed: metrics::Gauge,
}

impl Delays {
    pub(crate) fn new(shared: &Shared) -> Self {
        let edge = shared.node.to_string();
        Self {
            overload: Overload::new(Work::ALL, shared.now_ms()),
            delay: metrics::gauge!("hearth_edge_delay_seconds", "edge" => edge.clone()),
            shed: metrics::gauge!("hearth_edge_shed_kinds", "edge" => edge),
        }
    }

    /// A task runs now that was due so long ago.
    pub(crate) fn note(&mut self, shared: &Shared, late: Duration) {
        let now_ms = shared.now_ms();
        self.overload.waited(late, now_ms);
        let (shed, delay) = (self.overload.shed(), self.overload.delay());
        shared.shedding.shed.store(shed.len(), Ordering::Relaxed);
        shared.rates.set_scarce(shed.contains(&Work::Messages));
        let is_open = !shed.contains(&Work::Connections);
        shared.starts.look(delay, is_open, tokio::time::Instant::now());
        self.delay.set(delay.as_secs_f64());
        self.shed.set(shed.len() as f64);
        if self.overload.take_report(now_ms) {
            let delay_ms = delay.as_millis();
            if shed.is_empty() {
                tracing::info!(edge = %shared.node, delay_ms, "work does not wait any more, nothing is shed");
            } else {
                tracing::warn!(edge = %shared.node, delay_ms, ?shed, "work waits too long, shedding some of it");
            }
        }
    }
}
