//! Replay protection for stream tokens: each token opens at most one session at this edge.

use limits::ExpiringMap;

/// Maximum number of remembered tokens. A token lives for a minute at most.
const TOKENS_MAX: usize = 1_000_000;

/// The expiry time of each spent token, by token number.
pub(crate) struct SpentTokens(ExpiringMap<u128, Option<u64>>);

impl Default for SpentTokens {
    fn default() -> Self {
        Self(ExpiringMap::new(TOKENS_MAX))
    }
}

impl SpentTokens {
    /// Marks a token as spent. Returns false if it already was, or if the table is full.
    pub(crate) fn spend(&self, number: u128, exp_ms: u64) -> bool {
        self.0.update(number, || None, |spent| spent.replace(exp_ms).is_none()).unwrap_or(false)
    }

    pub(crate) fn evict_expired(&self, now_ms: u64) {
        self.0.evict(|exp_ms| *exp_ms <= Some(now_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_spent_once_and_evicted_after_it_expires() {
        let tokens = SpentTokens::default();
        assert!(tokens.spend(1, 100) && tokens.spend(2, 200));
        assert!(!tokens.spend(1, 100));
        tokens.evict_expired(150);
        assert_eq!(tokens.0.len(), 1);
    }
}
