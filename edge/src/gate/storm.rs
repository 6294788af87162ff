//! How many sessions start at once. When an edge has died, thousands of clients come to the others
//! together; an edge that takes all of them serves nobody.
//!
//! An edge measures how late its own work is done. While that is late for longer than a moment,
//! fewer sessions may start at once. Whoever is refused gets a slot to come again: the slots follow
//! each other as fast as sessions have started lately.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Work that waits so long for its turn is late.
const LATE: Duration = Duration::from_millis(100);
/// So many may always start at once.
const LEAST: f64 = 128.0;
/// Sessions started in a second, before it was ever measured, and the least that is believed.
const RATE: f64 = 500.0;
const RATE_MIN: f64 = 20.0;
/// The first slot is so far away, and the last.
const SLOT_MIN: Duration = Duration::from_millis(250);
const SLOT_MAX: Duration = Duration::from_secs(30);
/// Share of the newest measurement in the rate.
const NEWEST: f64 = 0.3;

/// See the module.
pub(crate) struct Starts(Mutex<State>);

/// One session that starts. Dropped, it has started, or has given up.
pub(crate) struct Start(Arc<Starts>);

struct State {
    most: f64,
    /// So many may start at once, now.
    at_once: f64,
    /// Otherwise none starts.
    is_open: bool,
    starting: usize,
    /// Since the last look.
    started: u32,
    has_refused: bool,
    looked: Instant,
    /// Sessions that start in a second when more want to.
    rate: f64,
    next_slot: Instant,
}

impl Starts {
    pub(crate) fn new(most: usize, now: Instant) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            most: most as f64,
            at_once: most as f64,
            is_open: true,
            starting: 0,
            started: 0,
            has_refused: false,
            looked: now,
            rate: RATE,
            next_slot: now,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a session start.
    ///
    /// # Errors
    /// How long its client is to wait before it comes again.
    pub(crate) fn begin(self: &Arc<Self>, now: Instant) -> Result<Start, Duration> {
        let mut state = self.lock();
        if state.is_open && (state.starting as f64) < state.at_once {
            state.starting += 1;
            return Ok(Start(self.clone()));
        }
        state.has_refused = true;
        let slot = state.next_slot.max(now + SLOT_MIN).min(now + SLOT_MAX);
        state.next_slot = slot + Duration::from_secs_f64(1.0 / state.rate);
        Err(slot - now)
    }

    /// Several times a second: how late work is done, for a while already, and whether new sessions
    /// are taken at all.
    pub(crate) fn look(&self, late: Duration, is_open: bool, now: Instant) {
        let mut state = self.lock();
        let passed = now.saturating_duration_since(state.looked).as_secs_f64();
        let started = f64::from(std::mem::take(&mut state.started));
        state.looked = now;
        // While none may start, the rate is not known.
        let was_open = std::mem::replace(&mut state.is_open, is_open);
        if std::mem::take(&mut state.has_refused) && passed > 0.0 && was_open {
            let measured = started / passed;
            state.rate = (state.rate + (measured - state.rate) * NEWEST).max(RATE_MIN);
        }
        let at_once = if late > LATE { state.at_once * 0.7 } else { state.at_once * 1.1 };
        state.at_once = at_once.max(LEAST).min(state.most);
    }
}

impl Drop for Start {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.starting -= 1;
        state.started += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TURN: Duration = Duration::from_millis(125);

    #[test]
    fn an_edge_that_is_late_lets_fewer_in_at_once_and_gives_the_others_slots() {
        let begun = Instant::now();
        let starts = Starts::new(1_000, begun);
        let all: Vec<_> = (0..1_000).map(|_| starts.begin(begun).ok().unwrap()).collect();
        assert_eq!(starts.begin(begun).err(), Some(SLOT_MIN));
        drop(all);
        let mut now = begun;
        for _ in 0..20 {
            now += TURN;
            starts.look(LATE * 2, true, now);
        }
        let mut held: Vec<_> = (0..128).map(|_| starts.begin(now).ok().unwrap()).collect();
        // Ten start in each turn, and more want to.
        for _ in 0..40 {
            held.drain(..10);
            held.extend((0..10).map_while(|_| starts.begin(now).ok()));
            assert!(starts.begin(now).is_err());
            now += TURN;
            starts.look(LATE * 2, true, now);
        }
        now += SLOT_MAX;
        let waits: Vec<_> = (0..=80).map(|_| starts.begin(now).err().unwrap()).collect();
        let second = waits[80] - waits[0];
        assert!((second.as_secs_f64() - 1.0).abs() < 0.2, "80 in a second start: {second:?}");
        assert!((0..10_000).all(|_| starts.begin(now).err().unwrap() <= SLOT_MAX));
        for _ in 0..40 {
            starts.look(Duration::ZERO, true, now);
        }
        held.extend((0..2_000).map_while(|_| starts.begin(now).ok()));
        assert_eq!(held.len(), 1_000, "it is not late any more");
        held.clear();
        starts.look(LATE * 9, false, now);
        assert!(starts.begin(now).is_err(), "new sessions are shed");
        starts.look(LATE * 9, true, now);
        assert!(starts.begin(now).is_ok());
    }
}
