//! What this edge leaves undone while it is late with its work. The rule is
//! [`limits::overload`].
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

pub(crate) mod monitor;

use std::sync::atomic::{AtomicUsize, Ordering};

use limits::overload::Work;
use wire::ErrorCode;
use wire::command::Refusal;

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
