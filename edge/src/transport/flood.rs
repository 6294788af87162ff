//! Detects a session whose frames cost the edge work and achieve nothing: frames over a rate limit,
//! invalid frames, pings, and tiny fragments.
//!
//! A client that obeys `retry_after_ms` still has frames in flight when it learns of the limit, so
//! each round has an allowance. A session that exceeds it is not read for the length of a round.
//! If its backlog does not clear in [`STRIKES_MAX`] rounds, it is closed.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::Sleep;
use wire::client::close;

use crate::admission::pacing::{LARGE_FRAME_BYTES, Paced};
use crate::admission::rates::RETRY_MIN;
use crate::client::Session;
use crate::outbox::Close;
use crate::shared::Shared;

/// The length of a round and of a pause, which is the usual `retry_after_ms`.
const ROUND_MS: u64 = RETRY_MIN.as_millis() as u64;
/// The wasted frames per round that a session gets even if its user's other sessions flood.
const ALLOWANCE_MIN: u32 = 32;
/// The wasted frames per round that a session gets at the default rate limits.
const ALLOWANCE: u32 = 256;
const STRIKES_MAX: u32 = 10;

pub(super) const FLOOD: Close =
    Close { code: close::POLICY, reason: "too many frames over the rate limit" };

#[derive(Default)]
pub(super) struct Flood {
    round_ends_ms: u64,
    wasted: u32,
    /// The exceeded allowances since the client last backed off.
    strikes: u32,
    /// Whether the edge has read all input since the last pause.
    has_drained: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Read,
    Pause { strikes: u32 },
    Close,
}

impl Flood {
    /// Records that the client has no more input pending.
    pub(super) fn mark_drained(&mut self) {
        self.has_drained = true;
    }

    /// Charges wasted frames, and closes the session if there are too many. Returns how long the
    /// client must not be read.
    pub(super) fn charge(
        &mut self,
        shared: &Shared,
        session: &Session,
        frames: usize,
        now_ms: u64,
    ) -> Option<Duration> {
        let mut delay = shared.admission.reserve(&session.actor, Paced::WastedFrames, frames);
        let frames = u32::try_from(frames).unwrap_or(u32::MAX);
        let allowance = || match shared.admission.rates.charge_wasted(&session.actor, frames) {
            Some(sends_per_second) => ALLOWANCE.max(sends_per_second),
            None => ALLOWANCE_MIN,
        };
        match self.record(frames, now_ms, allowance) {
            Verdict::Read => {}
            Verdict::Pause { strikes } => {
                metrics::counter!("hearth_edge_read_pauses_total").increment(1);
                delay = delay.max(Some(Duration::from_millis(ROUND_MS)));
                // The retry delay grows, so that a client that obeys it lets its backlog clear.
                if let Some(wait_ms) = session.sends_refused_ms(now_ms) {
                    let extended_ms = 2 * ROUND_MS * u64::from(strikes);
                    session.refuse_sends(now_ms, wait_ms.max(extended_ms));
                }
            }
            Verdict::Close => session.outbox.close(FLOOD),
        }
        delay
    }

    /// Counts wasted frames. `allowance` is only called beyond [`ALLOWANCE_MIN`].
    fn record(&mut self, frames: u32, now_ms: u64, allowance: impl FnOnce() -> u32) -> Verdict {
        if self.has_drained && now_ms >= self.round_ends_ms {
            *self = Self { round_ends_ms: now_ms + ROUND_MS, ..Self::default() };
        }
        self.wasted = self.wasted.saturating_add(frames);
        if self.wasted <= ALLOWANCE_MIN || self.wasted <= allowance() {
            return Verdict::Read;
        }
        let strikes = self.strikes + (frames / ALLOWANCE).max(1);
        *self = Self { round_ends_ms: now_ms + 2 * ROUND_MS, strikes, ..Self::default() };
        if strikes >= STRIKES_MAX { Verdict::Close } else { Verdict::Pause { strikes } }
    }
}

/// Charges a frame to the byte-rate limit, and returns a timer if the frame must wait.
pub(super) fn throttle(
    shared: &Shared,
    session: &Session,
    bytes: usize,
    weight: usize,
) -> Option<Pin<Box<Sleep>>> {
    if bytes < LARGE_FRAME_BYTES || session.outbox.closing().is_some() {
        return None;
    }
    let delay = shared.admission.reserve(&session.actor, Paced::FrameBytes, bytes * weight)?;
    Some(Box::pin(tokio::time::sleep(delay)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a backlog that is read as fast as allowed. Returns the number of pauses, or `None` if
    /// the session is closed.
    fn backlog(flood: &mut Flood, now_ms: &mut u64, frames: u32) -> Option<u32> {
        let mut pauses = 0;
        for _ in 0..frames {
            match flood.record(1, *now_ms, || ALLOWANCE) {
                Verdict::Read => {}
                Verdict::Pause { .. } => (pauses, *now_ms) = (pauses + 1, *now_ms + ROUND_MS),
                Verdict::Close => return None,
            }
        }
        flood.mark_drained();
        Some(pauses)
    }

    #[test]
    fn a_client_that_backs_off_is_never_closed_and_one_that_persists_is() {
        let (mut flood, mut now_ms) = (Flood::default(), 0);
        for (frames, pauses) in [(256, 0), (2_000, 7)].repeat(20) {
            assert_eq!(backlog(&mut flood, &mut now_ms, frames), Some(pauses));
            now_ms += ROUND_MS;
        }
        assert_eq!(backlog(&mut flood, &mut now_ms, 3_000), None);
    }
}
