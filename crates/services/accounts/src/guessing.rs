//! Token buckets for failed attempts, by account and by address. Successes are free, so a team can
//! share an address. The buckets are in the memory of the node that serves a region's calls.
//!
//! A stranger must not lock the owner out. A device or address that has signed in to the account
//! before therefore has its own limits, as with OWASP's "device cookies".

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use limits::TokenBucket;
use lru::LruCache;
use parking_lot::Mutex;
use service::Call;
use wire::command::Refusal;
use wire::service::ADDRESS_HEADER;
use wire::{DeviceId, ErrorCode, TenantId};

use crate::hashing::Hasher;

const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(131_072).expect("the value is non-zero");

/// Returns the client's IPv4 address or IPv6 /64.
pub(crate) fn address_of(call: &Call) -> String {
    call.header(ADDRESS_HEADER).unwrap_or_default().to_owned()
}

/// An attempt to present a password.
#[derive(Clone, Copy)]
pub(crate) struct Guess<'a> {
    pub(crate) name_key: &'a str,
    /// The password's hash, if the account exists. A new password has new buckets.
    pub(crate) hash: Option<&'a str>,
    pub(crate) address: &'a str,
    /// The device, if it has signed in to the account before.
    pub(crate) known_device: Option<&'a DeviceId>,
}

pub(crate) struct Attempts {
    /// One account's failures from one address or known device.
    sources: Buckets,
    addresses: Buckets,
    /// An address's failures that name a known device. Other members can see device ids.
    device_claims: Buckets,
    accounts: Buckets,
    /// Admits addresses without a recent failure when an account's bucket is empty.
    reserves: Buckets,
    /// An account's failures from familiar addresses. A stolen refresh token can add any address.
    familiar_totals: Buckets,
    secrets: Buckets,
    refreshes: Buckets,
    /// The accounts and addresses of earlier successes.
    familiar: Mutex<LruCache<u64, ()>>,
    hasher: RandomState,
}

impl Attempts {
    pub(crate) fn new() -> Self {
        Self {
            sources: Buckets::new(10, Duration::from_secs(60)),
            addresses: Buckets::new(60, Duration::from_secs(5)),
            device_claims: Buckets::new(60, Duration::from_secs(5)),
            accounts: Buckets::new(20, Duration::from_secs(60)),
            reserves: Buckets::new(15, Duration::from_secs(180)),
            familiar_totals: Buckets::new(30, Duration::from_secs(30)),
            secrets: Buckets::new(60, Duration::from_secs(5)),
            refreshes: Buckets::new(120, Duration::from_secs(1)),
            familiar: Mutex::new(LruCache::sparse(ENTRIES_MAX)),
            hasher: RandomState::new(),
        }
    }

    /// Returns whether a password is correct, or `rate_limited` if it may not be checked now.
    pub(crate) async fn verify(
        &self,
        tenant: &TenantId,
        guess: Guess<'_>,
        password: String,
    ) -> Result<bool, Refusal> {
        self.check(guess, Instant::now())?;
        let hasher = Hasher::acquire(tenant, guess.address).await?;
        // Concurrent guesses have all passed the first check.
        self.check(guess, Instant::now())?;
        let is_correct = hasher.verify(password, guess.hash.map(str::to_owned)).await?;
        if is_correct {
            self.record_success(guess.name_key, guess.address);
        } else {
            self.reject(guess, Instant::now())?;
        }
        Ok(is_correct)
    }

    /// Records a wrong password. Returns `rate_limited` if only its known device had admitted it,
    /// because another response would reveal that the account exists.
    fn reject(&self, guess: Guess<'_>, now: Instant) -> Result<(), Refusal> {
        let outcome = match guess.known_device {
            Some(_) => self.check(Guess { known_device: None, ..guess }, now),
            None => Ok(()),
        };
        self.record_failure(guess, now);
        outcome
    }

    fn check(&self, guess: Guess<'_>, now: Instant) -> Result<(), Refusal> {
        let Guess { name_key, hash, address, known_device } = guess;
        let target = (name_key, hash);
        if known_device.is_some()
            && self.sources.peek((target, known_device), now).check(1, now).is_ok()
            && self.device_claims.peek(address, now).check(1, now).is_ok()
        {
            return Ok(());
        }
        let source = self.sources.peek((target, address), now);
        source.check(1, now).map_err(rate_limited)?;
        if self.is_familiar(guess) && self.familiar_totals.peek(target, now).check(1, now).is_ok() {
            return Ok(());
        }
        self.addresses.peek(address, now).check(1, now).map_err(rate_limited)?;
        if source.is_full(now) && self.reserves.peek(target, now).check(1, now).is_ok() {
            return Ok(());
        }
        self.accounts.peek(target, now).check(1, now).map_err(rate_limited)
    }

    fn record_failure(&self, guess: Guess<'_>, now: Instant) {
        let Guess { name_key, hash, address, known_device } = guess;
        let target = (name_key, hash);
        count_failure("password");
        if known_device.is_some() {
            _ = self.sources.take((target, known_device), now);
            _ = self.device_claims.take(address, now);
        }
        if self.is_familiar(guess) {
            _ = self.familiar_totals.take(target, now);
        }
        _ = self.sources.take((target, address), now);
        _ = self.addresses.take(address, now);
        if self.accounts.take(target, now).is_err() {
            _ = self.reserves.take(target, now);
        }
    }

    fn is_familiar(&self, guess: Guess<'_>) -> bool {
        self.familiar.lock().contains(&self.hasher.hash_one((guess.name_key, guess.address)))
    }

    pub(crate) fn record_success(&self, name_key: &str, address: &str) {
        self.familiar.lock().put(self.hasher.hash_one((name_key, address)), ());
    }

    /// Counts a wrong code or refresh token, and returns `rate_limited` after too many. Valid ones
    /// are never refused, because 128 random bits cannot be guessed.
    pub(crate) fn record_wrong_secret(&self, address: &str, now: Instant) -> Result<(), Refusal> {
        count_failure("secret");
        self.secrets.take(address, now).map_err(rate_limited)
    }

    /// Limits the writes that the refreshes of one login cause.
    pub(crate) fn admit_refresh(&self, login_id: &str, now: Instant) -> Result<(), Refusal> {
        self.refreshes.take(login_id, now).map_err(rate_limited)
    }
}

/// Buckets by the hash of a key. The one that was charged least recently is evicted first.
struct Buckets {
    burst: u32,
    interval: Duration,
    entries: Mutex<LruCache<u64, TokenBucket>>,
    hasher: RandomState,
}

impl Buckets {
    fn new(burst: u32, interval: Duration) -> Self {
        let entries = Mutex::new(LruCache::sparse(ENTRIES_MAX));
        Self { burst, interval, entries, hasher: RandomState::new() }
    }

    fn peek(&self, key: impl Hash, now: Instant) -> TokenBucket {
        let bucket = self.entries.lock().peek(&self.hasher.hash_one(key)).cloned();
        bucket.unwrap_or_else(|| TokenBucket::new(self.interval, self.burst, now))
    }

    fn take(&self, key: impl Hash, now: Instant) -> Result<(), Duration> {
        let full = || TokenBucket::new(self.interval, self.burst, now);
        self.entries.lock().get_or_insert_mut(self.hasher.hash_one(key), full).acquire(1, now)
    }
}

pub(crate) fn count_failure(kind: &'static str) {
    metrics::counter!("hearth_accounts_failures_total", "kind" => kind).increment(1);
}

fn rate_limited(wait: Duration) -> Refusal {
    count_failure("rate_limited");
    let refusal = Refusal::new(ErrorCode::RateLimited, "too many attempts; try again later");
    Refusal { retry_after_ms: u64::try_from(wait.as_millis() + 1).ok(), ..refusal }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guess<'a>(name: &'a str, address: &'a str) -> Guess<'a> {
        Guess { name_key: name, hash: None, address, known_device: None }
    }

    /// Returns the number of wrong guesses that are admitted.
    fn exhaust(attempts: &Attempts, guess: Guess<'_>, now: Instant) -> usize {
        let mut count = 0;
        while attempts.check(guess, now).is_ok() {
            attempts.record_failure(guess, now);
            count += 1;
        }
        count
    }

    #[test]
    fn a_distributed_attack_is_bounded_and_does_not_lock_the_owner_out() {
        let (attempts, now) = (Attempts::new(), Instant::now());
        attempts.record_success("ann", "home");
        let attack = |n: u32| exhaust(&attempts, guess("ann", &n.to_string()), now);
        assert_eq!([0, 1, 2, 3].map(attack), [10, 10, 1, 1]);
        assert!(attempts.check(guess("ann", "hotel"), now).is_ok());
        assert_eq!((4..999).map(attack).sum::<usize>(), 13);
        assert_eq!(exhaust(&attempts, guess("ann", "home"), now), 10);
        let phone = DeviceId::new("phone").unwrap();
        let from_phone = Guess { known_device: Some(&phone), ..guess("ann", "0") };
        assert_eq!(exhaust(&attempts, from_phone, now), 10);
    }

    #[test]
    fn a_known_device_does_not_change_the_response_to_a_wrong_password() {
        let (attempts, now) = (Attempts::new(), Instant::now());
        let phone = DeviceId::new("phone").unwrap();
        let from_phone = Guess { known_device: Some(&phone), ..guess("ann", "cafe") };
        assert!(attempts.reject(from_phone, now).is_ok());
        assert_eq!(exhaust(&attempts, guess("ann", "cafe"), now), 9);
        assert!(attempts.check(from_phone, now).is_ok());
        assert_eq!(attempts.reject(from_phone, now).unwrap_err().code, ErrorCode::RateLimited);
    }

    #[test]
    fn refreshing_from_many_addresses_does_not_lift_the_limits() {
        let (attempts, now) = (Attempts::new(), Instant::now());
        let attack = |n: u32| {
            attempts.record_success("ann", &n.to_string());
            exhaust(&attempts, guess("ann", &n.to_string()), now)
        };
        assert_eq!((0..999).map(attack).sum::<usize>(), 35);
    }

    #[test]
    fn password_spraying_is_bounded_and_spares_the_users_at_that_address() {
        let (attempts, now) = (Attempts::new(), Instant::now());
        attempts.record_success("ann", "office");
        let attack = |n: u32| exhaust(&attempts, guess(&n.to_string(), "office"), now);
        assert_eq!((0..999).map(attack).sum::<usize>(), 60);
        assert!(attempts.check(guess("ann", "office"), now).is_ok());
        let phone = DeviceId::new("phone").unwrap();
        let imitate = |n: u32| {
            let name = n.to_string();
            exhaust(&attempts, Guess { known_device: Some(&phone), ..guess(&name, "office") }, now)
        };
        assert_eq!((0..999).map(imitate).sum::<usize>(), 60);
    }
}
