//! Replay protection for stream tokens: each token opens at most one session at this edge.

use limits::TenantMap;
use wire::TenantId;

/// Maximum number of remembered tokens. A token lives for a minute at most.
const TOKENS_MAX: usize = 1_000_000;

/// The expiry time of each spent token, by token number.
pub(crate) struct SpentTokens(TenantMap<TenantId, u128, Option<u64>>);

impl Default for SpentTokens {
    fn default() -> Self {
        Self(TenantMap::new(TOKENS_MAX))
    }
}

impl SpentTokens {
    /// Marks a token as spent. Returns false if it already was, or if the tenant has no room.
    pub(crate) fn spend(&self, tenant: &TenantId, number: u128, exp_ms: u64) -> bool {
        let key = (tenant.clone(), number);
        self.0.update(key, || None, |spent| spent.replace(exp_ms).is_none()).unwrap_or(false)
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
        let (tokens, tenant) = (SpentTokens::default(), TenantId::new("t").unwrap());
        assert!(tokens.spend(&tenant, 1, 100) && tokens.spend(&tenant, 2, 200));
        assert!(!tokens.spend(&tenant, 1, 100));
        tokens.evict_expired(150);
        assert_eq!(tokens.0.len(), 1);
    }

    #[test]
    fn one_tenant_cannot_fill_the_table() {
        let tokens = SpentTokens(TenantMap::new(90));
        let [busy, other] = ["busy", "other"].map(|name| TenantId::new(name).unwrap());
        assert_eq!((0..100).filter(|number| tokens.spend(&busy, *number, 1)).count(), 80);
        assert!(tokens.spend(&other, 100, 1));
    }
}
