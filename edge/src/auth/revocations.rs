//! The [revoked tokens](wire::revocation) of each active tenant, and the first use of tokens that
//! are dated in the future.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use auth::{Claims, TokenKind};
use conversation::dates;
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use tasks::clock::unix_ms;
use tokio::sync::Notify;
use tokio::time::Instant;
use wire::revocation::{
    Cutoffs, FIRST_GENERATION, Issued, Postdated, StandIn, TokenRevocation, add_postdated,
};
use wire::{Subject, TenantId, UserId};

use super::erased::ErasedUsers;
use super::follower::{ByTenant, Follower, Status};

const POSTDATED_USERS_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");
/// A token may be this much further ahead than the user's earlier ones, and still count as new.
const LEAD_TOLERANCE_MS: u64 = 5_000;
/// How long before a first poll the absence of notices is taken to mean that nothing was revoked.
const QUIET_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Revocations {
    pub(super) tenants: ByTenant<TenantRevocations>,
    /// Notified when a poll has raised a cutoff. It has one listener.
    pub(crate) raised: Notify,
    /// The postdated tokens that this edge has seen. It publishes those that a revocation concerns.
    postdated: Mutex<LruCache<Subject, Postdated>>,
    /// When this edge started, or was last notified of a revocation.
    notified_at: Mutex<Instant>,
}

#[derive(Default)]
pub(super) struct TenantRevocations {
    users: RwLock<HashMap<Subject, Known>>,
    pub(super) follower: Follower,
}

#[derive(Clone)]
struct Known {
    cutoffs: Arc<Cutoffs>,
    /// All of these revocations were made before this instant.
    learned_at: Instant,
}

impl Revocations {
    pub(super) fn new() -> Self {
        Self {
            tenants: ByTenant::default(),
            raised: Notify::new(),
            postdated: Mutex::new(LruCache::sparse(POSTDATED_USERS_MAX)),
            // `iat` is rounded down to a second.
            notified_at: Mutex::new(ago(Duration::from_secs(1))),
        }
    }

    /// Returns the revocations that apply to a user's tokens. A cutoff in the future would reject a
    /// provider's new tokens, so a [`StandIn`] takes its place.
    pub(crate) fn of(&self, tenant: &TenantId, user: &UserId) -> Option<Arc<Cutoffs>> {
        let (known, now_ms) = (self.known(tenant, user)?, unix_ms());
        Some(match known.stand_in_ms(user, now_ms) {
            Some(stand_in_ms) => Arc::new(known.cutoffs.redated(now_ms, stand_in_ms)),
            None => known.cutoffs,
        })
    }

    /// Fixes the stand-in of a user who needs one and has none. The caller stores the result, so that
    /// other edges and restarts do not choose a later one.
    pub(super) fn choose_stand_in(&self, tenant: &TenantId, user: &UserId) -> Option<StandIn> {
        let now_ms = unix_ms();
        let known =
            self.known(tenant, user).filter(|it| it.cutoffs.stand_in_ms(now_ms).is_none())?;
        let ts_ms = known.stand_in_ms(user, now_ms)?;
        let mut correction = TokenRevocation::new(known.cutoffs.subject.clone(), None, 0);
        let stand_in = StandIn { generation: known.cutoffs.generation(), ts_ms };
        correction.stand_in = Some(stand_in);
        self.tenants.get(tenant)?.merge(correction.into(), known.learned_at);
        Some(stand_in)
    }

    /// Returns a user's revocations as they are stored.
    pub(crate) fn stored(&self, tenant: &TenantId, user: &UserId) -> Option<Arc<Cutoffs>> {
        self.known(tenant, user).map(|known| known.cutoffs)
    }

    /// Returns the age of what a request creates. While its token is valid, that is the user's present
    /// generation. No sign-out of a user affects a backend that acts for them.
    pub(crate) fn stamp(&self, claims: &Claims) -> Issued {
        let Claims { tenant, user, device, issued, app, .. } = claims;
        let present = match self.of(tenant, user) {
            Some(it) if app.is_none() && it.cause(device.as_ref(), *issued).is_some() => None,
            Some(cutoffs) => Some(cutoffs.generation()),
            None => Some(FIRST_GENERATION),
        };
        Issued { generation: issued.generation.max(present), ..*issued }
    }

    /// Returns an instant after every revocation that a poll of this list can find.
    pub(super) fn learned_at(&self, list: &TenantRevocations) -> Instant {
        if list.follower.status() == Status::Current {
            return Instant::now();
        }
        // The request that has caused a first poll has a token from before it.
        ago(QUIET_MAX).max(*self.notified_at.lock())
    }

    fn known(&self, tenant: &TenantId, user: &UserId) -> Option<Known> {
        let tenants = self.tenants.read();
        let users = tenants.get(tenant)?.users.read();
        if users.is_empty() {
            return None;
        }
        users.get(&Subject::of(tenant, user)).cloned()
    }

    /// Applies a stored revocation ahead of the next poll. An inactive tenant's first poll has it.
    pub(crate) fn insert(&self, tenant: &TenantId, new: Cutoffs) {
        *self.notified_at.lock() = Instant::now();
        if let Some(list) = self.tenants.get(tenant) {
            list.merge(new, Instant::now());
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
        if issued.generation.is_some() || claims.kind == TokenKind::Stream {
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

impl Known {
    /// Returns `None` unless the user's tokens are judged by a cutoff that lies in the future.
    fn stand_in_ms(&self, user: &UserId, now_ms: u64) -> Option<u64> {
        if user.is_account() || user.is_bot() || !self.cutoffs.is_ahead(now_ms) {
            return None;
        }
        let age_ms = u64::try_from(self.learned_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let learned_ms = now_ms.saturating_sub(age_ms).max(self.cutoffs.stand_in_ms_min(now_ms));
        let stored_ms = self.cutoffs.stand_in_ms(now_ms);
        Some(stored_ms.filter(|ms| !dates::is_future(*ms, now_ms)).unwrap_or(learned_ms))
    }
}

fn ago(duration: Duration) -> Instant {
    Instant::now().checked_sub(duration).unwrap_or_else(Instant::now)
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
    pub(super) fn merge(&self, new: Cutoffs, learned_at: Instant) -> bool {
        let mut users = self.users.write();
        let known = users.get(&new.subject);
        let merged = new.merged(known.map(|it| &*it.cutoffs));
        let learned_at = match known {
            Some(known) if *known.cutoffs == merged => return false,
            Some(known) if known.cutoffs.generation() == merged.generation() => known.learned_at,
            Some(_) | None => learned_at,
        };
        users.insert(merged.subject.clone(), Known { cutoffs: Arc::new(merged), learned_at });
        true
    }
}

#[cfg(test)]
mod tests {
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
        let account = Claims { issued: external.issued.or_unnumbered(), ..external.clone() };
        let stream = Claims { kind: TokenKind::Stream, ..external.clone() };
        let dates = [external, account, stream].map(|claims| {
            let (Dating::Known(date_ms) | Dating::Suspect(date_ms)) =
                Revocations::new().date_of(&claims, now_ms);
            date_ms
        });
        assert_eq!(dates, [now_ms, iat_ms, iat_ms]);
    }
}
