//! The known edges, and the rules for moving between them. Performs no I/O; the caller passes in
//! time and randomness.

use std::time::Duration;

use tokio::time::Instant;

/// All edges are measured again after this time.
pub(super) const MEASURE_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The interval at which a nearer edge that is unavailable is checked, and the minimum interval
/// between measurements of all edges.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A move must shorten the round trip by this much, and by a quarter.
const GAIN_MIN: Duration = Duration::from_millis(20);
const HOLD_MIN: Duration = Duration::from_secs(1);
const HOLD_MAX: Duration = Duration::from_secs(5 * 60);
/// An edge that acknowledged nothing may respond to probes all the same.
const HOLD_AFTER_STALL: Duration = Duration::from_secs(60);
const EDGES_MAX: usize = 32;

pub(crate) struct Ranking {
    /// The time for which a new session stays at its edge.
    pub(super) hold: Duration,
    /// The factor of all delays, which spreads out the clients that lost the same edge.
    pub(super) jitter: f64,
    /// The edge of the current or last session.
    pub(super) current: String,
    edges: Vec<Edge>,
    measured_at: Option<Instant>,
    has_reconnected: bool,
    /// When `hold` was last raised.
    raised_at: Option<Instant>,
}

#[derive(Default)]
struct Edge {
    url: String,
    /// The last measured round-trip time. It is kept while the edge is down.
    rtt: Option<Duration>,
    is_down: bool,
    /// Whether the edge may not serve the user's zone.
    is_excluded: bool,
}

impl Ranking {
    /// `random` is in `0..1`.
    pub(super) fn new(random: f64) -> Self {
        Self {
            hold: HOLD_MIN,
            jitter: 1.0 + random / 2.0,
            current: String::new(),
            edges: Vec::new(),
            measured_at: None,
            has_reconnected: false,
            raised_at: None,
        }
    }

    /// Records the start of a session. Unless it is a move, the network may have changed.
    pub(crate) fn on_session(&mut self, url: &str, is_move: bool, now: Instant) {
        url.clone_into(&mut self.current);
        self.has_reconnected |= !is_move;
        if self.raised_at.is_some_and(|at| now >= at + MEASURE_INTERVAL) {
            self.hold = HOLD_MIN;
        }
        if is_move {
            self.hold = (self.hold * 2).min(HOLD_MAX);
            self.raised_at = Some(now);
        }
    }

    pub(crate) fn on_stall(&mut self, now: Instant) {
        self.hold = self.hold.max(HOLD_AFTER_STALL);
        self.raised_at = Some(now);
    }

    pub(crate) fn exclude(&mut self, url: &str) {
        self.add(url);
        if let Some(edge) = self.edges.iter_mut().find(|edge| edge.url == url) {
            edge.is_excluded = true;
        }
    }

    pub(super) fn add(&mut self, url: &str) {
        if self.edges.len() < EDGES_MAX && self.edges.iter().all(|edge| edge.url != url) {
            self.edges.push(Edge { url: url.to_owned(), ..Edge::default() });
        }
    }

    /// Records the result of a probe.
    pub(super) fn record(&mut self, url: &str, rtt: Option<Duration>) {
        if let Some(edge) = self.edges.iter_mut().find(|edge| edge.url == url) {
            edge.is_down = rtt.is_none();
            edge.rtt = rtt.or(edge.rtt);
        }
    }

    pub(super) fn has_measured(&self) -> bool {
        self.measured_at.is_some()
    }

    /// Returns the edges to probe: all of them if the results are old, or else the unmeasured ones.
    pub(super) fn begin_measurement(&mut self, seeds: &[String], now: Instant) -> Vec<String> {
        let lifetime = if self.has_reconnected { RECHECK_INTERVAL } else { MEASURE_INTERVAL };
        if self.measured_at.is_some_and(|at| now < at + lifetime) {
            return self.unmeasured();
        }
        self.measured_at = Some(now);
        self.has_reconnected = false;
        // An edge that still exists is listed again.
        let nearer = self.nearer();
        self.edges.retain(|it| !it.is_down || nearer.contains(&it.url) || seeds.contains(&it.url));
        for url in seeds.iter().chain([&self.current.clone()]) {
            self.add(url);
        }
        self.ranked().map(|edge| edge.url.clone()).collect()
    }

    pub(super) fn unmeasured(&self) -> Vec<String> {
        self.ranked().filter(|edge| edge.rtt.is_none()).map(|edge| edge.url.clone()).collect()
    }

    /// Returns the edges in the order in which to try them.
    pub(super) fn order(&self, mut seeds: Vec<String>) -> Vec<String> {
        let mut urls: Vec<_> = self.ranked().map(|edge| edge.url.clone()).collect();
        seeds.retain(|seed| !urls.contains(seed));
        urls.extend(seeds);
        urls.sort_by_key(|url| *url != self.current);
        urls
    }

    /// Returns the edges that were clearly nearer than the current one when they last responded.
    pub(super) fn nearer(&self) -> Vec<String> {
        self.ranked().filter(|edge| self.is_nearer(edge)).map(|edge| edge.url.clone()).collect()
    }

    /// Returns the edge to move to.
    pub(super) fn best(&self) -> Option<String> {
        let best = self.ranked().next()?;
        (!best.is_down && self.is_nearer(best)).then(|| best.url.clone())
    }

    /// Returns whether a nearer edge is down, or the application's first one has never responded.
    pub(super) fn awaits_recovery(&self) -> bool {
        let first = self.edges.first().filter(|edge| !edge.is_excluded);
        !self.nearer().is_empty() || first.is_some_and(|edge| edge.rtt.is_none())
    }

    fn is_nearer(&self, edge: &Edge) -> bool {
        let current = self.edges.iter().find(|edge| edge.url == self.current);
        let rtts = edge.rtt.zip(current.and_then(|edge| edge.rtt));
        rtts.is_some_and(|(rtt, current)| rtt + GAIN_MIN.max(current / 4) <= current)
    }

    fn ranked(&self) -> impl Iterator<Item = &Edge> {
        let mut edges: Vec<_> = self.edges.iter().filter(|edge| !edge.is_excluded).collect();
        edges.sort_by_key(|edge| (edge.is_down, edge.rtt.unwrap_or(Duration::MAX)));
        edges.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the ranking of a client whose session is at `far`.
    fn measured(now: Instant) -> Ranking {
        let mut ranking = Ranking::new(0.0);
        ranking.on_session("far", false, now);
        ranking.begin_measurement(&[], now);
        for (url, ms) in
            [("far", Some(200)), ("dead", None), ("close", Some(35)), ("near", Some(20))]
        {
            ranking.add(url);
            ranking.record(url, ms.map(Duration::from_millis));
        }
        ranking
    }

    #[test]
    fn a_session_moves_only_to_a_clearly_nearer_edge_that_can_serve_it() {
        let now = Instant::now();
        let mut ranking = measured(now);
        assert_eq!(ranking.order(Vec::new()), ["far", "near", "close", "dead"]);
        assert_eq!(ranking.best().unwrap(), "near");
        ranking.record("near", None);
        assert_eq!(ranking.best().unwrap(), "close");
        ranking.exclude("close");
        assert_eq!((ranking.best(), ranking.awaits_recovery()), (None, true));
        ranking.on_session("close", true, now);
        assert!(!ranking.awaits_recovery(), "15 ms are not worth a move");
    }

    #[test]
    fn a_reconnection_causes_a_measurement_and_a_move_does_not() {
        let start = Instant::now();
        let mut ranking = measured(start);
        let later = start + RECHECK_INTERVAL;
        ranking.on_session("near", true, start);
        assert_eq!(ranking.begin_measurement(&[], later), ["dead"]);
        ranking.on_session("near", false, later);
        assert_eq!(ranking.begin_measurement(&[], later), ["near", "close", "far"]);
    }

    #[test]
    fn moves_and_stalls_delay_the_next_move_until_the_client_has_settled() {
        let now = Instant::now();
        let mut ranking = measured(now);
        (0..3).for_each(|_| ranking.on_session("near", true, now));
        assert_eq!(ranking.hold.as_secs(), 8);
        ranking.on_stall(now);
        assert_eq!(ranking.hold.as_secs(), 60);
        ranking.on_session("far", false, now + MEASURE_INTERVAL);
        assert_eq!(ranking.hold.as_secs(), 1);
    }
}
