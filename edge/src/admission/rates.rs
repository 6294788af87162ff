//! Request rate limits: token buckets per user, and one per tenant. They apply before a request is
//! sent to a shard owner.
//!
//! The tenant's [`TenantLimits`] set the bucket sizes. Full buckets are evicted. Usage at the
//! region's other edges is counted asynchronously by [`regional`].

mod devices;
mod quotas;
pub(crate) mod regional;

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use governor::clock::{Clock, MonotonicClock};
use governor::state::{InMemoryState, NotKeyed, keyed::HashMapStateStore};
use governor::{NotUntil, Quota, RateLimiter};
use limits::{Capacity, Pool, PoolPermit, TokenBucket};
use parking_lot::{Mutex, RwLock};
use region_cache::Charge;
use topology::World;
use topology::world::TenantLimits;
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, TenantId, UserId};

use crate::admission::shedding;
pub(crate) use devices::{DeviceGroup, device_type};
use quotas::{Quotas, as_durations, non_zero};
use regional::{RegionalRates, Usage};

/// Minimum retry delay. With less, a retry could interleave with frames that the client has already
/// sent, and reorder its messages.
pub(crate) const RETRY_MIN: Duration = Duration::from_millis(500);
/// The wasted frames per second that the sessions of a user share, beyond their minimum allowance.
const WASTED_PER_SECOND: u16 = 1_024;
/// The average history volume per request for a user at the full request rate.
const HISTORY_BYTES_PER_REQUEST: u32 = 128 * 1024;

pub(super) type KeyedLimiter<K> = RateLimiter<K, HashMapStateStore<K>, MonotonicClock>;
pub(crate) type DirectLimiter = RateLimiter<NotKeyed, InMemoryState, MonotonicClock>;
/// A bucket can take an hour to refill, and an edge may not keep a user ID for that long.
type UserHash = u64;

pub(crate) struct RateLimits {
    tenants: RwLock<HashMap<TenantId, LazyBuckets>>,
    pub(crate) regional: RegionalRates,
    /// The webhook posts in flight, by URL. The slots of their requests bound them.
    posts: Pool<TenantId, String>,
    /// See [`RateLimits::set_shedding`].
    is_shedding: AtomicBool,
}

struct TenantBuckets {
    people: Buckets,
    bots: Buckets,
    /// The only bucket of the tenant's backend.
    app: DirectLimiter,
    /// An edge cannot verify the URL of an incoming webhook. It therefore checks this bucket before
    /// it forwards a post and charges it only on success, so that invalid posts cost nothing.
    all_sends: Option<Mutex<TokenBucket>>,
}

/// The buckets of a class of users that share the same limits.
struct Buckets {
    limits: TenantLimits,
    quotas: Quotas,
    /// Randomly keyed, so that nobody can choose an ID that shares the bucket of another user.
    hasher: RandomState,
    sends: KeyedLimiter<UserHash>,
    /// Charged a second's worth for each message while messages are shed.
    shed_sends: KeyedLimiter<UserHash>,
    conversations: KeyedLimiter<UserHash>,
    /// See [`RateLimits::acquire_placement`].
    placements: KeyedLimiter<UserHash>,
    members: KeyedLimiter<UserHash>,
    requests: KeyedLimiter<UserHash>,
    connects: KeyedLimiter<UserHash>,
    frames: KeyedLimiter<UserHash>,
    wasted: KeyedLimiter<UserHash>,
}

/// Creates an unkeyed limiter of `max` events per second.
pub(crate) fn per_second(max: u16) -> DirectLimiter {
    direct(Quota::per_second(non_zero(max)))
}

fn direct(quota: Quota) -> DirectLimiter {
    RateLimiter::new(quota, InMemoryState::default(), MonotonicClock)
}

pub(super) fn keyed<K: Hash + Eq + Clone>(quota: Quota) -> KeyedLimiter<K> {
    RateLimiter::new(quota, HashMapStateStore::default(), MonotonicClock)
}

/// A tenant's limits, and its buckets from its first request on.
#[derive(Clone)]
struct LazyBuckets {
    limits: TenantLimits,
    buckets: OnceLock<Arc<TenantBuckets>>,
}

impl TenantBuckets {
    fn new(limits: &TenantLimits) -> Self {
        let (people, bots) = (Buckets::new(limits), Buckets::new(&limits.for_bots()));
        let all_sends = people.quotas.all_sends.map(|quota| {
            let burst = quota.burst_size().get();
            Mutex::new(TokenBucket::new(quota.replenish_interval(), burst, Instant::now()))
        });
        Self { all_sends, app: direct(people.quotas.app), people, bots }
    }

    fn for_user(&self, user: Option<&UserId>) -> &Buckets {
        if user.is_some_and(UserId::is_bot) { &self.bots } else { &self.people }
    }
}

impl Buckets {
    fn new(limits: &TenantLimits) -> Self {
        let quotas = Quotas::from_limits(limits);
        Self {
            sends: keyed(quotas.sends),
            shed_sends: keyed(quotas.sends),
            conversations: keyed(quotas.conversations),
            placements: keyed(quotas.conversations),
            members: keyed(quotas.members),
            requests: keyed(quotas.requests),
            connects: keyed(quotas.requests),
            frames: keyed(quotas.frames),
            wasted: keyed(Quota::per_second(non_zero(
                limits.sends_per_second.max(WASTED_PER_SECOND),
            ))),
            quotas,
            hasher: RandomState::new(),
            limits: limits.clone(),
        }
    }

    /// Returns the quota for a kind of regional usage, or `None` if it is no longer limited.
    fn quota(&self, kind: &str) -> Option<Quota> {
        let Quotas { sends, all_sends, conversations, members, requests, frames, app } =
            self.quotas;
        match kind {
            SEND => Some(sends),
            ALL_SENDS => all_sends,
            FRAME => Some(frames),
            REQUEST | CONNECT => Some(requests),
            CONVERSATION => Some(conversations),
            MEMBERS => Some(members),
            APP => Some(app),
            _ => None,
        }
    }
}

const SEND: &str = "send";
/// The messages of a whole tenant.
const ALL_SENDS: &str = "all-sends";
const FRAME: &str = "frame";
const REQUEST: &str = "request";
const CONNECT: &str = "connect";
const CONVERSATION: &str = "conversation";
const MEMBERS: &str = "members";
/// The requests of a tenant's backend.
const APP: &str = "app";
/// The requests that a message of the backend costs in addition while messages are shed.
const APP_SHEDDING_COST: NonZeroU32 = NonZeroU32::new(9).expect("the value is non-zero");

/// The bucket that a request is charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// A new message, or an edit, deletion or reaction.
    Send,
    /// Any other frame of a session.
    Frame,
    /// An HTTP request that opens a session. A busy conversation causes many long polls, which must
    /// not use up the budget for sending.
    Connect,
    /// Any other HTTP request.
    Request,
    /// A new conversation.
    Conversation,
    /// Adding this many members to a conversation.
    Members(u32),
}

impl RateLimits {
    pub(crate) fn new(world: &World) -> Self {
        let (tenants, regional) = (RwLock::default(), RegionalRates::default());
        let posts = Pool::reserving(Capacity::new(usize::MAX));
        let is_shedding = AtomicBool::new(false);
        let rates = Self { tenants, regional, posts, is_shedding };
        rates.set_tenant_limits(world);
        rates
    }

    /// Applies the tenants' current limits. The buckets of a tenant are reset if its limits have
    /// changed.
    pub(crate) fn set_tenant_limits(&self, world: &World) {
        let mut tenants = self.tenants.write();
        let buckets = world.tenants.iter().map(|tenant| {
            let existing =
                tenants.get(&tenant.id).filter(|existing| existing.limits == tenant.limits);
            let new = || LazyBuckets { limits: tenant.limits.clone(), buckets: OnceLock::new() };
            (tenant.id.clone(), existing.cloned().unwrap_or_else(new))
        });
        *tenants = buckets.collect();
    }

    /// While messages are shed, each one costs a full second of its user's quota. Heavy senders are
    /// throttled, and every user can still send occasionally.
    pub(crate) fn set_shedding(&self, is_shedding: bool) {
        self.is_shedding.store(is_shedding, Ordering::Relaxed);
    }

    fn tenant_buckets(&self, tenant: &TenantId) -> Option<Arc<TenantBuckets>> {
        let tenants = self.tenants.read();
        let LazyBuckets { limits, buckets } = tenants.get(tenant)?;
        Some(buckets.get_or_init(|| Arc::new(TenantBuckets::new(limits))).clone())
    }

    pub(crate) fn limits(&self, tenant: &TenantId) -> TenantLimits {
        self.tenant_buckets(tenant)
            .map_or_else(TenantLimits::default, |found| found.people.limits.clone())
    }

    /// Returns the per-user byte rate for history: one average page for each allowed request.
    pub(crate) fn history_bytes_per_second(&self, actor: &Actor) -> u32 {
        let limits = self.limits(&actor.tenant);
        let limits = if actor.is_backend() { limits.for_app() } else { limits };
        u32::from(limits.requests_per_minute).saturating_mul(HISTORY_BYTES_PER_REQUEST) / 60
    }

    /// Charges a request to its user.
    ///
    /// # Errors
    /// `rate_limited` with a retry delay, or `overloaded` for a message while messages are shed.
    pub(crate) fn acquire(&self, actor: &Actor, request: RequestKind) -> Result<(), Refusal> {
        // Unknown tenants are rejected elsewhere.
        let Some(tenant) = self.tenant_buckets(&actor.tenant) else { return Ok(()) };
        if actor.is_backend() {
            return self.acquire_for_app(&actor.tenant, &tenant.app, request);
        }
        let buckets = tenant.for_user(Some(&actor.user));
        let (user, is_shedding) = (&actor.user, self.is_shedding.load(Ordering::Relaxed));
        let key = &buckets.hasher.hash_one(user);
        let (result, kind, resource, count) = match request {
            RequestKind::Send => {
                // Check the user first, so that a rejected message does not consume the tenant's
                // quota.
                let regional = self.regional.acquire(&actor.tenant, Some(user), SEND, 0);
                let result = regional.and_then(|()| acquire_one(&buckets.sends, key));
                // Only a message within the user's rate is shed, which counts as the edge's failure.
                if is_shedding && result.is_ok() {
                    let cost = buckets.limits.sends_per_second.into();
                    acquire_n(&buckets.shed_sends, key, cost).map_err(|wait| {
                        let wait_ms = wait.max(RETRY_MIN).as_millis();
                        shedding::overloaded(u64::try_from(wait_ms).unwrap_or(u64::MAX))
                    })?;
                }
                let result = result.and_then(|()| self.acquire_all_sends(&actor.tenant, &tenant));
                (result, SEND, "messages", 1)
            }
            RequestKind::Frame => (acquire_one(&buckets.frames, key), FRAME, "frames", 1),
            RequestKind::Request => (acquire_one(&buckets.requests, key), REQUEST, "requests", 1),
            RequestKind::Connect => {
                (acquire_one(&buckets.connects, key), CONNECT, "new sessions", 1)
            }
            RequestKind::Conversation => {
                (acquire_one(&buckets.conversations, key), CONVERSATION, "new conversations", 1)
            }
            RequestKind::Members(n) => {
                (acquire_n(&buckets.members, key, n), MEMBERS, "new members", n)
            }
        };
        let result =
            result.and_then(|()| self.regional.acquire(&actor.tenant, Some(user), kind, count));
        result.map_err(|wait| rate_limited(wait.max(RETRY_MIN), kind, resource))
    }

    /// Returns whether an opening may write its pair record before it is known to be new and allowed.
    /// Such openings have the rate of new conversations, but do not use up that budget.
    pub(crate) fn acquire_placement(&self, actor: &Actor) -> bool {
        let Some(tenant) = self.tenant_buckets(&actor.tenant) else { return true };
        let buckets = tenant.for_user(Some(&actor.user));
        let key = &buckets.hasher.hash_one(&actor.user);
        actor.is_backend() || acquire_one(&buckets.placements, key).is_ok()
    }

    /// The backend pays once for each HTTP request, whatever that request does.
    fn acquire_for_app(
        &self,
        tenant: &TenantId,
        bucket: &DirectLimiter,
        request: RequestKind,
    ) -> Result<(), Refusal> {
        if matches!(request, RequestKind::Request | RequestKind::Connect) {
            let local = bucket.check().map_err(|wait| retry_delay(&wait));
            let result = local.and_then(|()| self.regional.acquire(tenant, None, APP, 1));
            return result
                .map_err(|wait| rate_limited(wait.max(RETRY_MIN), REQUEST, "requests from app:"));
        }
        let is_shed = request == RequestKind::Send && self.is_shedding.load(Ordering::Relaxed);
        if is_shed && matches!(bucket.check_n(APP_SHEDDING_COST), Ok(Err(_))) {
            return Err(shedding::overloaded(1_000));
        }
        Ok(())
    }

    fn acquire_all_sends(
        &self,
        tenant: &TenantId,
        buckets: &TenantBuckets,
    ) -> Result<(), Duration> {
        let Some(all) = &buckets.all_sends else { return Ok(()) };
        all.lock().acquire(1, Instant::now())?;
        self.regional.acquire(tenant, None, ALL_SENDS, 1)
    }

    /// Charges a change of members to the tenant's send rate, because it is delivered like a message.
    pub(crate) fn acquire_for_tenant(&self, actor: &Actor) -> Result<(), Refusal> {
        let tenant = &actor.tenant;
        let Some(buckets) = self.tenant_buckets(tenant).filter(|_| !actor.is_backend()) else {
            return Ok(());
        };
        self.acquire_all_sends(tenant, &buckets).map_err(tenant_limited)
    }

    /// Checks that the tenant's send rate covers all posts in flight to a webhook, including this
    /// one. The caller holds the permit until the post ends, and calls [`Self::charge_post`] if it
    /// succeeds.
    pub(crate) fn begin_post(
        &self,
        tenant: &TenantId,
        secret: &str,
    ) -> Result<Option<PoolPermit<TenantId, String>>, Refusal> {
        let Some(buckets) = self.tenant_buckets(tenant) else { return Ok(None) };
        let Some(all) = &buckets.all_sends else { return Ok(None) };
        let secret = secret.to_owned();
        let permit = self.posts.try_acquire(tenant.clone(), secret.clone(), 1).ok();
        let in_flight = u32::try_from(self.posts.held_by(tenant, &secret)).unwrap_or(u32::MAX);
        all.lock().check(in_flight, Instant::now()).map_err(tenant_limited)?;
        self.regional.acquire(tenant, None, ALL_SENDS, 0).map_err(tenant_limited)?;
        Ok(permit)
    }

    /// Charges a successful webhook post to the tenant's send rate.
    pub(crate) fn charge_post(&self, tenant: &TenantId) {
        let Some(buckets) = self.tenant_buckets(tenant) else { return };
        if let Some(all) = &buckets.all_sends {
            all.lock().charge(1, Instant::now());
            // The post has been accepted, so it is too late to reject it.
            let _ = self.regional.acquire(tenant, None, ALL_SENDS, 1);
        }
    }

    /// Charges frames that achieved nothing to their user. Returns the user's send rate per second,
    /// or `None` if the user's sessions together waste too many.
    pub(crate) fn charge_wasted(&self, actor: &Actor, frames: u32) -> Option<u32> {
        let tenant = self.tenant_buckets(&actor.tenant)?;
        let buckets = tenant.for_user(Some(&actor.user));
        acquire_n(&buckets.wasted, &buckets.hasher.hash_one(&actor.user), frames).ok()?;
        Some(buckets.limits.sends_per_second.into())
    }

    /// Converts local usage into a regional charge. Returns `None` if the tenant no longer has this
    /// limit.
    pub(crate) fn to_charge(&self, Usage { key, count }: &Usage) -> Option<Charge> {
        let (tenant, user, kind) = key.clone();
        let quota = self.tenant_buckets(&tenant)?.for_user(user.as_ref()).quota(kind)?;
        let (cost, burst) = as_durations(quota, *count);
        Some(Charge { tenant, user, kind, cost, burst })
    }

    /// Evicts the buckets that have refilled completely.
    pub(crate) fn evict_expired(&self) {
        let tenants = self.tenants.read();
        let all: Vec<_> = tenants.values().filter_map(|it| it.buckets.get().cloned()).collect();
        drop(tenants);
        for buckets in all.iter().flat_map(|tenant| [&tenant.people, &tenant.bots]) {
            for bucket in [
                &buckets.sends,
                &buckets.shed_sends,
                &buckets.conversations,
                &buckets.placements,
                &buckets.members,
                &buckets.requests,
                &buckets.connects,
                &buckets.frames,
                &buckets.wasted,
            ] {
                bucket.retain_recent();
                bucket.shrink_to_fit();
            }
        }
    }
}

fn acquire_one<K: Hash + Eq + Clone>(bucket: &KeyedLimiter<K>, key: &K) -> Result<(), Duration> {
    bucket.check_key(key).map_err(|wait| retry_delay(&wait))
}

/// Takes `n` tokens, capped at the bucket's capacity. The size of a single request is limited
/// elsewhere.
fn acquire_n(bucket: &KeyedLimiter<UserHash>, key: &UserHash, n: u32) -> Result<(), Duration> {
    let Some(n) = NonZeroU32::new(n) else { return Ok(()) };
    match bucket.check_key_n(key, n) {
        Ok(result) => result.map_err(|wait| retry_delay(&wait)),
        Err(governor::InsufficientCapacity(max)) => {
            let max = NonZeroU32::new(max).unwrap_or(NonZeroU32::MIN);
            match bucket.check_key_n(key, max) {
                Ok(result) => result.map_err(|wait| retry_delay(&wait)),
                Err(_) => Ok(()),
            }
        }
    }
}

fn retry_delay(wait: &NotUntil<Instant>) -> Duration {
    wait.wait_time_from(MonotonicClock.now())
}

fn tenant_limited(wait: Duration) -> Refusal {
    rate_limited(wait.max(RETRY_MIN), SEND, "messages in this tenant")
}

/// Builds a `rate_limited` error and counts it.
pub(crate) fn rate_limited(wait: Duration, kind: &'static str, resource: &str) -> Refusal {
    metrics::counter!("hearth_edge_rate_limited_total", "kind" => kind).increment(1);
    let refusal =
        Refusal::new(ErrorCode::RateLimited, format!("rate limit exceeded: too many {resource}"));
    let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
    Refusal { retry_after_ms: Some(wait_ms), ..refusal }
}

#[cfg(test)]
mod tests {
    use region_cache::{InProcess, SoftState as _};

    use super::*;

    fn actor(user: &str) -> Actor {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new(user).unwrap());
        Actor { tenant, user, device: None }
    }

    fn count_admitted(rates: &RateLimits, user: &str, request: RequestKind, times: u32) -> u32 {
        (0..times).map(|_| u32::from(rates.acquire(&actor(user), request).is_ok())).sum()
    }

    #[test]
    fn each_user_has_a_separate_burst_of_each_kind() {
        let rates = RateLimits::new(&World::default_world());
        // On a slow machine some tokens may have been refilled.
        assert!((60..100).contains(&count_admitted(&rates, "ann", RequestKind::Send, 500)));
        assert!((50..52).contains(&count_admitted(&rates, "ann", RequestKind::Conversation, 500)));
        assert_eq!(count_admitted(&rates, "bob", RequestKind::Send, 60), 60);
        assert_eq!(count_admitted(&rates, "ann", RequestKind::Request, 600), 600);
        assert_eq!(count_admitted(&rates, "ann", RequestKind::Members(1_000), 100), 10);
        let wait = rates.acquire(&actor("ann"), RequestKind::Members(1_000)).unwrap_err();
        assert_eq!(wait.code, ErrorCode::RateLimited);
        assert!(wait.retry_after_ms.is_some_and(|ms| (300_000..361_000).contains(&ms)), "{wait:?}");
    }

    #[test]
    fn bots_have_separate_limits() {
        let rates = RateLimits::new(&World::default_world());
        assert!((150..500).contains(&count_admitted(&rates, "bot:1", RequestKind::Send, 500)));
        assert_eq!(count_admitted(&rates, "bot:1", RequestKind::Request, 3_000), 3_000);
    }

    #[test]
    fn shedding_limits_every_user_to_a_few_messages() {
        let rates = RateLimits::new(&World::default_world());
        rates.set_shedding(true);
        for user in ["ann", "bob"] {
            // On a slow machine some tokens may have been refilled.
            assert!((3..10).contains(&count_admitted(&rates, user, RequestKind::Send, 30)));
        }
        let refused = rates.acquire(&actor("ann"), RequestKind::Send).unwrap_err();
        assert_eq!(refused.code, ErrorCode::Overloaded);
        assert!(refused.retry_after_ms.is_some_and(|ms| ms <= 1_000), "{refused:?}");
        let flood =
            (0..1_000).filter_map(|_| rates.acquire(&actor("bob"), RequestKind::Send).err());
        let shed = flood.filter(|refusal| refusal.code == ErrorCode::Overloaded).count();
        assert!((20..100).contains(&shed), "beyond the user's rate it is `rate_limited`: {shed}");
        rates.set_shedding(false);
        assert!(count_admitted(&rates, "carl", RequestKind::Send, 60) == 60);
    }

    #[test]
    fn the_tenant_limit_applies_and_full_buckets_are_evicted() {
        let mut world = World::default_world();
        world.tenants[0].limits.tenant_sends_per_second = Some(5);
        let rates = RateLimits::new(&world);
        let sent: u32 =
            (0..50).map(|n| count_admitted(&rates, &format!("u{n}"), RequestKind::Send, 1)).sum();
        assert!((5..40).contains(&sent), "{sent}");
        let buckets = rates.tenant_buckets(&world.tenants[0].id).unwrap();
        assert_eq!(buckets.people.sends.len(), 50);
        while !buckets.people.sends.is_empty() {
            rates.evict_expired();
        }
    }

    /// Performs the once-a-second sync with the region cache.
    async fn sync_region(rates: &RateLimits, region: &InProcess) {
        let usage = rates.regional.drain_usage();
        let charges: Vec<_> = usage.iter().filter_map(|usage| rates.to_charge(usage)).collect();
        let waits = region.charge(&charges).await.unwrap();
        for (Charge { tenant, user, kind, .. }, wait) in charges.into_iter().zip(waits) {
            rates.regional.block((tenant, user, kind), wait);
        }
    }

    #[tokio::test]
    async fn the_sustained_rate_is_shared_across_edges() {
        let (region, world) = (InProcess::default(), World::default_world());
        let edges = [(); 6].map(|()| RateLimits::new(&world));
        for rates in &edges {
            rates.regional.set_alone(false);
            // No edge reaches its local limit.
            assert_eq!(count_admitted(rates, "ann", RequestKind::Send, 50), 50);
            sync_region(rates, &region).await;
        }
        assert_eq!(
            count_admitted(&edges[0], "ann", RequestKind::Send, 1),
            1,
            "this edge synced before the others"
        );
        sync_region(&edges[0], &region).await;
        for rates in [&edges[0], &edges[5]] {
            let refused = rates.acquire(&actor("ann"), RequestKind::Send).unwrap_err();
            assert_eq!(refused.code, ErrorCode::RateLimited);
            assert_eq!(
                count_admitted(rates, "bob", RequestKind::Send, 50),
                50,
                "other users are not affected"
            );
        }
        edges[0].regional.set_alone(true);
        assert_eq!(
            count_admitted(&edges[0], "ann", RequestKind::Send, 1),
            1,
            "the other edges are gone"
        );
    }
}
