//! Load shedding, driven by [`limits::overload`].
//!
//! The load signal is the scheduling delay of a ready task, which every client frame also
//! experiences. Shed work is dropped, deferred, or rejected with `overloaded`:
//!
//! | work | effect of shedding |
//! |---|---|
//! | typing | dropped in both directions |
//! | presence | sent later as one snapshot |
//! | receipts | inbound ones are coalesced and deferred; outbound ones are dropped |
//! | reads | HTTP requests for history, inboxes and searches are rejected; backfills continue |
//! | connections | new sessions are rejected with a retry delay |
//! | messages | each costs a full second of its user's quota |

pub(crate) mod monitor;

use std::sync::atomic::{AtomicUsize, Ordering};

use limits::overload::Work;
use wire::ErrorCode;
use wire::command::Refusal;

/// The range of the random retry delay, which keeps rejected clients from retrying together.
const RETRY_MS: (u64, u64) = (1_000, 3_000);

/// The kinds of work that are currently shed.
#[derive(Default)]
pub(crate) struct Shedding {
    /// The length of the shed prefix of [`Work::ALL`].
    shed: AtomicUsize,
}

impl Shedding {
    pub(crate) fn shed(&self) -> &'static [Work] {
        &Work::ALL[..self.shed.load(Ordering::Relaxed)]
    }

    pub(crate) fn sheds(&self, work: Work) -> bool {
        self.shed().contains(&work)
    }

    /// Admits work unless its kind is shed.
    ///
    /// # Errors
    /// `overloaded`, with a retry delay.
    pub(crate) fn admit(&self, work: Work) -> Result<(), Refusal> {
        if self.sheds(work) {
            return Err(overloaded(rand::random_range(RETRY_MS.0..RETRY_MS.1)));
        }
        Ok(())
    }
}

/// Builds an `overloaded` error and counts it.
pub(crate) fn overloaded(retry_after_ms: u64) -> Refusal {
    metrics::counter!("hearth_edge_overloaded_total").increment(1);
    let refusal = Refusal::new(ErrorCode::Overloaded, "this edge is overloaded; retry later");
    Refusal { retry_after_ms: Some(retry_after_ms), ..refusal }
}
