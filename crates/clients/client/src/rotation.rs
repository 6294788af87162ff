//! Edge selection and reconnect backoff. Performs no I/O; the caller passes in time and randomness.

use std::collections::VecDeque;
use std::time::Duration;

use crate::endpoint::authority;

/// The order in which edges are tried: first those suggested by other edges, then the configured
/// ones, and last those that the client just left.
#[derive(Debug)]
pub(crate) struct Rotation {
    backoff_min: Duration,
    backoff_max: Duration,
    round: VecDeque<String>,
    suggested: VecDeque<String>,
    avoided: Vec<String>,
    /// Number of suggestions followed in this round. Bounded because two rejecting edges may
    /// suggest each other.
    followed: usize,
    failed_rounds: u32,
}

/// Maximum number of suggestions kept.
const SUGGESTED_MAX: usize = 8;

/// Returns whether `edge` may redirect the client to `other`. A TLS edge may only redirect to TLS
/// edges, since the token would otherwise be sent in cleartext.
pub(crate) fn may_redirect(edge: &str, other: &str) -> bool {
    let has_tls = |url| authority(url).is_ok_and(|it| it.tls);
    !has_tls(edge) || has_tls(other)
}

impl Rotation {
    pub(crate) fn new(backoff_min: Duration, backoff_max: Duration) -> Self {
        Self {
            backoff_min,
            backoff_max,
            round: VecDeque::new(),
            suggested: VecDeque::new(),
            avoided: Vec::new(),
            followed: 0,
            failed_rounds: 0,
        }
    }

    /// Records the alternatives suggested by edge `source`. They are tried first, and `source` is
    /// tried last.
    pub(crate) fn suggest(&mut self, source: &str, alternatives: &[String]) {
        self.avoid(source);
        for url in alternatives.iter().filter(|url| may_redirect(source, url)).take(SUGGESTED_MAX) {
            if url != source
                && !self.suggested.contains(url)
                && self.suggested.len() < SUGGESTED_MAX
            {
                self.suggested.push_back(url.clone());
            }
        }
    }

    /// Like [`Self::suggest`], for a `goaway`. An edge lists its own URL if other edges serve behind
    /// the same load balancer, and that URL is then tried first.
    pub(crate) fn redirect(&mut self, source: &str, alternatives: &[String]) {
        self.suggest(source, alternatives);
        if alternatives.iter().any(|url| url == source) {
            self.suggested.push_front(source.to_owned());
            self.suggested.truncate(SUGGESTED_MAX);
        }
    }

    /// Moves an edge to the end of the next round.
    pub(crate) fn avoid(&mut self, edge: &str) {
        if !self.avoided.iter().any(|avoided| avoided == edge) {
            self.avoided.push(edge.to_owned());
        }
    }

    /// Starts a round over the configured edges.
    pub(crate) fn begin_round(&mut self, edges: Vec<String>) {
        self.followed = 0;
        let avoided = std::mem::take(&mut self.avoided);
        let (last, first): (Vec<_>, Vec<_>) =
            edges.into_iter().partition(|edge| avoided.contains(edge));
        self.round = first.into_iter().chain(last).collect();
    }

    /// Returns the next edge to try, or `None` at the end of the round.
    pub(crate) fn next(&mut self) -> Option<String> {
        if self.followed < SUGGESTED_MAX
            && let Some(url) = self.suggested.pop_front()
        {
            self.followed += 1;
            self.round.retain(|edge| *edge != url);
            return Some(url);
        }
        self.round.pop_front()
    }

    /// Records a failed round and returns the delay before the next. Uses full jitter to spread out
    /// the thousands of clients that may have lost the same edge. `random` is in `0..1`.
    pub(crate) fn next_backoff(&mut self, random: f64) -> Duration {
        let ceiling =
            self.backoff_min.saturating_mul(1 << self.failed_rounds.min(16)).min(self.backoff_max);
        self.failed_rounds = self.failed_rounds.saturating_add(1);
        ceiling.mul_f64(random.clamp(0.0, 1.0))
    }

    /// Resets the backoff after a session has lasted long enough to count as stable.
    pub(crate) fn reset_backoff(&mut self) {
        self.failed_rounds = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rotation() -> Rotation {
        Rotation::new(Duration::from_millis(100), Duration::from_secs(3))
    }

    fn round(rotation: &mut Rotation) -> String {
        std::iter::from_fn(|| rotation.next()).collect()
    }

    fn edges() -> Vec<String> {
        ["a", "b", "c"].map(str::to_owned).to_vec()
    }

    #[test]
    fn suggested_edges_come_first_and_the_redirecting_edge_last() {
        let mut rotation = rotation();
        rotation.begin_round(edges());
        assert_eq!(round(&mut rotation), "abc");
        rotation.suggest("a", &["c".into(), "d".into(), "a".into()]);
        rotation.begin_round(edges());
        assert_eq!(round(&mut rotation), "cdba");
        rotation.begin_round(edges());
        assert_eq!(round(&mut rotation), "abc", "an edge is avoided for one round only");
    }

    #[test]
    fn a_goaway_that_lists_its_own_url_keeps_the_client_at_that_load_balancer() {
        let mut rotation = rotation();
        rotation.redirect("b", &["b".into(), "c".into()]);
        rotation.begin_round(edges());
        assert_eq!(round(&mut rotation), "bca");
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit_and_resets_after_a_session() {
        let mut rotation = rotation();
        let pauses: Vec<_> = (0..8).map(|_| rotation.next_backoff(1.0).as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_000, 3_000, 3_000]);
        assert_eq!(
            rotation.next_backoff(0.5).as_millis(),
            1_500,
            "jitter spreads clients over the whole interval"
        );
        rotation.reset_backoff();
        assert_eq!(rotation.next_backoff(1.0).as_millis(), 100);
    }

    #[test]
    fn a_round_ends_even_if_edges_keep_suggesting_each_other() {
        let mut rotation = rotation();
        rotation.begin_round(edges());
        let refuse = |_| rotation.next().map(|edge| rotation.suggest(&edge, &edges()));
        assert_eq!((0..100).map_while(refuse).count(), 1 + SUGGESTED_MAX);
    }

    #[test]
    fn a_tls_edge_cannot_redirect_to_a_plaintext_edge() {
        let mut rotation = rotation();
        rotation.suggest("https://a", &["http://b".into(), "https://c".into()]);
        assert_eq!(round(&mut rotation), "https://c");
    }

    #[test]
    fn the_number_of_suggestions_is_bounded() {
        let mut rotation = rotation();
        let many: Vec<_> = (0..100).map(|n| n.to_string()).collect();
        rotation.suggest("a", &many);
        rotation.suggest("a", &many);
        assert_eq!(rotation.suggested.len(), SUGGESTED_MAX);
    }
}
