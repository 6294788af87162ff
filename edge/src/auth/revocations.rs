//! The [revoked tokens](wire::revocation) of each active tenant, and the first use of tokens that
//! are dated in the future.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;

use auth::{Claims, TokenKind};
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use wire::revocation::{Cutoffs, Postdated, add_postdated};
use wire::{Subject, TenantId, UserId};

use super::erased::ErasedUsers;
use super::follower::{ByTenant, Follower};

const POSTDATED_USERS_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");
/// A token may be this much further ahead than the user's earlier ones, and still count as new.
const LEAD_TOLERANCE_MS: u64 = 5_000;

pub(crate) struct Revocations {
    pub(super) tenants: ByTenant<TenantRevocations>,
    /// Notified when a poll has raised a cutoff. It has one listener.
    pub(crate) raised: Notify,
    /// The postdated tokens that this edge has seen. It publishes those that a revocation concerns.
    postdated: Mutex<LruCache<Subject, Postdated>>,
}

#[derive(Default)]
pub(super) struct TenantRevocations {
    users: RwLock<HashMap<Subject, Arc<Cutoffs>>>,
    pub(super) follower: Follower,
}

impl Revocations {
    pub(super) fn new() -> Self {
        Self {
            tenants: ByTenant::default(),
            raised: Notify::new(),
            postdated: Mutex::new(LruCache::sparse(POSTDATED_USERS_MAX)),
        }
    }

    /// Returns the known revocations of a user.
    pub(crate) fn of(&self, tenant: &TenantId, user: &UserId) -> Option<Arc<Cutoffs>> {
        let tenants = self.tenants.read();
        let users = tenants.get(tenant)?.users.read();
        if users.is_empty() {
            return None;
        }
        users.get(&Subject::of(tenant, user)).cloned()
    }

    /// Applies a stored revocation ahead of the next poll. An inactive tenant's first poll has it.
    pub(crate) fn insert(&self, tenant: &TenantId, new: Cutoffs) {
        if let Some(list) = self.tenants.get(tenant) {
            list.merge(new);
        }
    }

    /// Drops the cutoffs of erased users, whose tokens are all rejected.
    pub(crate) fn forget_erased(&self, erased: &ErasedUsers) {
        let tenants = self.tenants.read().clone();
        for (tenant, list) in tenants {
            let erasures = erased.of(&tenant);
            // Requests continue during the scan, which needs only the read lock.
            let subjects: Vec<Subject> =
                list.users.read().keys().filter(|it| erasures.contains(it)).cloned().collect();
            for subject in subjects {
                list.users.write().remove(&subject);
            }
        }
    }

    /// Replaces the roles of an account's token if they have changed since it was issued.
    pub(crate) fn update_roles(&self, claims: &mut Claims) {
        if let Some(known_ms) = claims.roles_ms
            && let Some(cutoffs) = self.of(&claims.tenant, &claims.user)
            && let Some((changed_ms, roles)) = cutoffs.roles_after(known_ms)
        {
            claims.roles.clone_from(roles);
            claims.roles_ms = Some(*changed_ms);
        }
    }

    /// Returns the tokens of a user that this edge has seen, and whose `iat` is not before `from_ms`.
    pub(crate) fn postdated_from(&self, subject: &Subject, from_ms: u64) -> Vec<(u64, u64)> {
        let all = self.postdated.lock().peek(subject).cloned().unwrap_or_default();
        all.into_iter().filter(|(iat_ms, _)| *iat_ms >= from_ms).collect()
    }

    /// Returns the date of a token by Hearth's clock. That is no later than its first use, or a token
    /// from an issuer whose clock is ahead could outlive a later revocation.
    pub(crate) fn date_of(&self, claims: &Claims, now_ms: u64) -> Dating {
        let Claims { tenant, user, device, issued, .. } = claims;
        let iat_ms = issued.user_ms;
        // The date of an account's token identifies its login.
        if claims.roles_ms.is_some() || claims.kind == TokenKind::Stream {
            return Dating::Known(iat_ms);
        }
        let cutoffs = self.of(tenant, user);
        let published = cutoffs.as_ref().and_then(|it| it.postdated.get(&iat_ms)).copied();
        let mut postdated = self.postdated.lock();
        if iat_ms <= now_ms && postdated.is_empty() {
            return Dating::Known(published.unwrap_or(iat_ms));
        }
        let subject = Subject::of(tenant, user);
        let seen = postdated.get(&subject).and_then(|it| it.get(&iat_ms)).copied();
        if let Some(date_ms) = seen.into_iter().chain(published).min() {
            return Dating::Known(date_ms);
        }
        if iat_ms <= now_ms {
            return Dating::Known(iat_ms);
        }
        let mut date_ms = now_ms;
        let earliest_ms = iat_ms.saturating_sub(auth::SKEW_S * 1_000);
        if let Some(cutoffs) = cutoffs
            && let cutoff_ms = cutoffs.valid_from_ms(device.as_ref())
            && earliest_ms < cutoff_ms
        {
            // The tokens that the cutoff has overtaken show how far the issuer's clock is ahead.
            let leads =
                cutoffs.postdated.range(cutoff_ms..).map(|(iat, date)| iat.saturating_sub(*date));
            let lead_ms = leads.max().unwrap_or(0);
            if iat_ms > now_ms + lead_ms + LEAD_TOLERANCE_MS {
                return Dating::Suspect(earliest_ms);
            }
            date_ms = date_ms.min(iat_ms.saturating_sub(lead_ms));
        }
        add_postdated(postdated.get_or_insert_mut(subject, Postdated::new), iat_ms, date_ms);
        Dating::Known(date_ms)
    }
}

/// The date of a token, in Unix milliseconds.
pub(crate) enum Dating {
    Known(u64),
    /// The token is new to Hearth, but may be this old and so precede a recent revocation.
    Suspect(u64),
}

impl TenantRevocations {
    pub(super) fn clear(&self) {
        *self.users.write() = HashMap::new();
    }

    /// Returns whether a cutoff has risen. None ever falls, so a stale response revives no token.
    pub(super) fn merge(&self, new: Cutoffs) -> bool {
        let mut users = self.users.write();
        let known = users.get(&new.subject).map(Arc::as_ref);
        let merged = new.merged(known);
        let has_risen = known != Some(&merged);
        if has_risen {
            users.insert(merged.subject.clone(), Arc::new(merged));
        }
        has_risen
    }
}

#[cfg(test)]
mod tests {
    use wire::revocation::TokenRevocation;

    use super::*;

    #[test]
    fn an_erasure_drops_only_that_users_cutoffs() {
        let (revocations, erased) = (Revocations::new(), ErasedUsers::default());
        let tenant = TenantId::new("demo").unwrap();
        revocations.tenants.get_or_insert(&tenant);
        let users = ["ann", "bob"].map(|name| UserId::new(name).unwrap());
        for user in &users {
            let revocation = TokenRevocation::new(Subject::of(&tenant, user), None, 1);
            revocations.insert(&tenant, revocation.into());
        }
        erased.insert(&tenant, &users[0]);
        revocations.forget_erased(&erased);
        assert_eq!(users.map(|user| revocations.of(&tenant, &user).is_some()), [false, true]);
    }

    #[test]
    fn a_postdated_token_is_dated_by_its_first_use_unless_hearth_has_issued_it() {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new("ann").unwrap());
        let issuer = auth::DevIssuer::from_seed([1; 32]);
        let options = auth::VerifierOptions {
            tenants: vec![tenant.clone()],
            issuers: Vec::new(),
            dev: Some(issuer.public_key()),
            stream: auth::StreamKey::from_seed([2; 32]),
        };
        let (verifier, now_ms) = (auth::Verifier::new(options).unwrap(), 1_000);
        let token = issuer.issue(&tenant, &user, None, 60, 5_000);
        let external = verifier.verify_identity(&token, now_ms).unwrap();
        let iat_ms = external.issued.user_ms;
        // A logout finds its tokens by their date.
        let account = Claims { roles_ms: Some(0), ..external.clone() };
        let stream = Claims { kind: TokenKind::Stream, ..external.clone() };
        let dates = [external, account, stream].map(|claims| {
            let (Dating::Known(date_ms) | Dating::Suspect(date_ms)) =
                Revocations::new().date_of(&claims, now_ms);
            date_ms
        });
        assert_eq!(dates, [now_ms, iat_ms, iat_ms]);
    }
}
