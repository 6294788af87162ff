//! How much anybody may ask: token buckets for each user, and one for each tenant. From the
//! [gate](crate::gate) and the [session](crate::session), before anything goes to a home.
//!
//! Their sizes are the tenant's ([`TenantLimits`]). A bucket that is full again is forgotten. What a
//! user takes at other edges of the region is counted [behind them](regional).

mod devices;
mod quotas;
pub(crate) mod regional;

use std::collections::HashMap;
use std::hash::Hash;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use governor::clock::{Clock, MonotonicClock};
use governor::state::{InMemoryState, NotKeyed, keyed::HashMapStateStore};
use governor::{NotUntil, Quota, RateLimiter};
use region_cache::Charge;
use topology::World;
use topology::world::TenantLimits;
use wire::command::{Actor, Refusal};
use wire::{ErrorCode, TenantId, UserId};

use crate::admission::shedding;
pub(crate) use devices::{DeviceGroup, device_type};
use quotas::{Quotas, as_durations, non_zero};
use regional::{RegionalRates, Usage};

/// A client that was told to wait less would ask again before its next frames are here, and have
/// them taken out of order.
const RETRY_MIN: Duration = Duration::from_millis(500);
/// What a request gets of history on average, while a user asks as often as they may.
const HISTORY_BYTES_PER_REQUEST: u32 = 128 * 1024;
/// A user who sends the largest bodies as fast as they may gets them on a hundred sessions in time.
const FRAME_BYTES_PER_SEND: u64 = 100 * wire::limits::BODY_BYTES as u64;

type KeyedLimiter<K> = RateLimiter<K, HashMapStateStore<K>, MonotonicClock>;
pub(crate) type DirectLimiter = RateLimiter<NotKeyed, InMemoryState, MonotonicClock>;

/// See the module.
pub(crate) struct RateLimits {
    tenants: RwLock<HashMap<TenantId, Arc<TenantBuckets>>>,
    pub(crate) regional: RegionalRates,
    /// See [`RateLimits::set_shedding`].
    is_shedding: AtomicBool,
}

/// The buckets of one tenant.
struct TenantBuckets {
    people: Buckets,
    bots: Buckets,
    all_sends: Option<DirectLimiter>,
}

/// The buckets of users who have the same limits.
struct Buckets {
    limits: TenantLimits,
    quotas: Quotas,
    sends: KeyedLimiter<UserId>,
    conversations: KeyedLimiter<UserId>,
    members: KeyedLimiter<UserId>,
    requests: KeyedLimiter<UserId>,
    frames: KeyedLimiter<UserId>,
}

/// So many a second, whoever asks.
pub(crate) fn per_second(max: u16) -> DirectLimiter {
    single(Quota::per_second(non_zero(max)))
}

fn single(quota: Quota) -> DirectLimiter {
    RateLimiter::new(quota, InMemoryState::default(), MonotonicClock)
}

fn keyed<K: Hash + Eq + Clone>(quota: Quota) -> KeyedLimiter<K> {
    RateLimiter::new(quota, HashMapStateStore::default(), MonotonicClock)
}

impl TenantBuckets {
    fn new(limits: &TenantLimits) -> Self {
        let (people, bots) = (Buckets::new(limits), Buckets::new(&limits.of_bots()));
        Self { all_sends: people.quotas.all_sends.map(single), people, bots }
    }

    fn of(&self, user: Option<&UserId>) -> &Buckets {
        if user.is_some_and(UserId::is_bot) { &self.bots } else { &self.people }
    }
}

impl Buckets {
    fn new(limits: &TenantLimits) -> Self {
        let quotas = Quotas::of(limits);
        Self {
            sends: keyed(quotas.sends),
            conversations: keyed(quotas.conversations),
            members: keyed(quotas.members),
            requests: keyed(quotas.requests),
            frames: keyed(quotas.frames),
            quotas,
            limits: limits.clone(),
        }
    }

    /// How what was taken is counted over all edges. None: it is not, any more.
    fn quota(&self, kind: &str) -> Option<Quota> {
        let Quotas { sends, all_sends, conversations, members, requests, frames } = self.quotas;
        match kind {
            SEND => Some(sends),
            ALL_SENDS => all_sends,
            FRAME => Some(frames),
            REQUEST => Some(requests),
            CONVERSATION => Some(conversations),
            MEMBERS => Some(members),
            _ => None,
        }
    }
}

const SEND: &str = "send";
/// Those of a tenant.
const ALL_SENDS: &str = "all-sends";
const FRAME: &str = "frame";
const REQUEST: &str = "request";
const CONVERSATION: &str = "conversation";
const MEMBERS: &str = "members";

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// A message, or a change of one.
    Send,
    /// A frame of a session that is none.
    Frame,
    /// A request over HTTP, whatever it asks for.
    Request,
    /// A conversation.
    Conversation,
    /// So many users are added to one.
    Members(u32),
}

impl RateLimits {
    pub(crate) fn new(world: &World) -> Self {
        let (tenants, regional) = (RwLock::default(), RegionalRates::default());
        let rates = Self { tenants, regional, is_shedding: AtomicBool::new(false) };
        rates.take_tenants(world);
        rates
    }

    /// Counts by the limits of these tenants from now on. Who has asked for how much is forgotten of
    /// those tenants whose limits change.
    pub(crate) fn take_tenants(&self, world: &World) {
        let mut known = self.tenants.write().unwrap_or_else(PoisonError::into_inner);
        let buckets = world.tenants.iter().map(|tenant| {
            let kept = known.get(&tenant.id).filter(|kept| kept.people.limits == tenant.limits);
            let buckets =
                kept.cloned().unwrap_or_else(|| Arc::new(TenantBuckets::new(&tenant.limits)));
            (tenant.id.clone(), buckets)
        });
        *known = buckets.collect();
    }

    /// While messages are shed, each counts as many as its user may send in a second: whoever sends
    /// much pays for it, and everybody may say something.
    pub(crate) fn set_shedding(&self, is_shedding: bool) {
        self.is_shedding.store(is_shedding, Ordering::Relaxed);
    }

    fn of(&self, tenant: &TenantId) -> Option<Arc<TenantBuckets>> {
        self.tenants.read().unwrap_or_else(PoisonError::into_inner).get(tenant).cloned()
    }

    /// The limits of a tenant.
    pub(crate) fn limits(&self, tenant: &TenantId) -> TenantLimits {
        self.of(tenant).map_or_else(TenantLimits::default, |found| found.people.limits.clone())
    }

    /// The pace at which a user of a tenant gets history: their requests, each with a page of
    /// ordinary size.
    pub(crate) fn history_bytes_per_second(&self, tenant: &TenantId) -> u32 {
        let requests = u32::from(self.limits(tenant).requests_per_minute);
        requests.saturating_mul(HISTORY_BYTES_PER_REQUEST) / 60
    }

    /// The pace of a user's [turns](crate::transport::turns). It grows with what they may send.
    pub(crate) fn frame_bytes_per_second(&self, tenant: &TenantId) -> u64 {
        let sends = self.of(tenant).map_or(0, |found| found.people.limits.sends_per_second);
        u64::from(sends.max(TenantLimits::default().sends_per_second)) * FRAME_BYTES_PER_SEND
    }

    /// Counts what a user asks.
    ///
    /// # Errors
    /// `rate_limited`, with the time after which it would be taken: nothing is counted then.
    /// `overloaded` for a message that would be taken if none were shed.
    pub(crate) fn take(&self, actor: &Actor, request: RequestKind) -> Result<(), Refusal> {
        // A tenant that the world does not know is refused elsewhere.
        let Some(tenant) = self.of(&actor.tenant) else { return Ok(()) };
        let buckets = tenant.of(Some(&actor.user));
        let (user, is_shedding) = (&actor.user, self.is_shedding.load(Ordering::Relaxed));
        let (taken, kind, what, count) = match request {
            RequestKind::Send => {
                // Whoever is refused uses up nothing of the tenant's.
                let waits = self.regional.take(&actor.tenant, Some(user), SEND, 0);
                let price = if is_shedding { buckets.limits.sends_per_second } else { 1 };
                let taken = waits.and_then(|()| take_n(&buckets.sends, user, price.into()));
                let taken = taken.and_then(|()| match &tenant.all_sends {
                    Some(all) => all
                        .check()
                        .map_err(|wait| wait_of(&wait))
                        .and_then(|()| self.regional.take(&actor.tenant, None, ALL_SENDS, 1)),
                    None => Ok(()),
                });
                (taken, SEND, "messages", 1)
            }
            RequestKind::Frame => (take_one(&buckets.frames, user), FRAME, "frames", 1),
            RequestKind::Request => (take_one(&buckets.requests, user), REQUEST, "requests", 1),
            RequestKind::Conversation => {
                (take_one(&buckets.conversations, user), CONVERSATION, "new conversations", 1)
            }
            RequestKind::Members(n) => {
                (take_n(&buckets.members, user, n), MEMBERS, "new members", n)
            }
        };
        let taken = taken.and_then(|()| self.regional.take(&actor.tenant, Some(user), kind, count));
        taken.map_err(|wait| {
            let wait = wait.max(RETRY_MIN);
            if request == RequestKind::Send && is_shedding {
                return shedding::refused(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
            }
            refused(wait, kind, what)
        })
    }

    /// What the region is to count for this edge. None: the tenant has no such limit any more.
    pub(crate) fn charge(&self, Usage { key, count }: &Usage) -> Option<Charge> {
        let (tenant, user, kind) = key.clone();
        let quota = self.of(&tenant)?.of(user.as_ref()).quota(kind)?;
        let (cost, burst) = as_durations(quota, *count);
        Some(Charge { tenant, user, kind, cost, burst })
    }

    /// Forgets the buckets that are full.
    pub(crate) fn evict_expired(&self) {
        let tenants = self.tenants.read().unwrap_or_else(PoisonError::into_inner);
        let all: Vec<_> = tenants.values().cloned().collect();
        drop(tenants);
        for buckets in all.iter().flat_map(|tenant| [&tenant.people, &tenant.bots]) {
            for bucket in [
                &buckets.sends,
                &buckets.conversations,
                &buckets.members,
                &buckets.requests,
                &buckets.frames,
            ] {
                bucket.retain_recent();
                bucket.shrink_to_fit();
            }
        }
    }
}

fn take_one<K: Hash + Eq + Clone>(bucket: &KeyedLimiter<K>, key: &K) -> Result<(), Duration> {
    bucket.check_key(key).map_err(|wait| wait_of(&wait))
}

/// More than the bucket holds is as much as it holds: the request was within its own limits.
fn take_n(bucket: &KeyedLimiter<UserId>, key: &UserId, n: u32) -> Result<(), Duration> {
    let Some(n) = NonZeroU32::new(n) else { return Ok(()) };
    match bucket.check_key_n(key, n) {
        Ok(taken) => taken.map_err(|wait| wait_of(&wait)),
        Err(governor::InsufficientCapacity(max)) => {
            let max = NonZeroU32::new(max).unwrap_or(NonZeroU32::MIN);
            match bucket.check_key_n(key, max) {
                Ok(taken) => taken.map_err(|wait| wait_of(&wait)),
                Err(_) => Ok(()),
            }
        }
    }
}

fn wait_of(wait: &NotUntil<Instant>) -> Duration {
    wait.wait_time_from(MonotonicClock.now())
}

/// The answer to what is too much.
pub(crate) fn refused(wait: Duration, kind: &'static str, what: &str) -> Refusal {
    metrics::counter!("hearth_edge_rate_limited_total", "kind" => kind).increment(1);
    let refusal =
        Refusal::new(ErrorCode::RateLimited, format!("too many {what} in a short time; wait"));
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

    fn taken(rates: &RateLimits, user: &str, request: RequestKind, times: u32) -> u32 {
        (0..times).map(|_| u32::from(rates.take(&actor(user), request).is_ok())).sum()
    }

    #[test]
    fn a_user_has_a_burst_of_each_kind_and_takes_nothing_from_others() {
        let rates = RateLimits::new(&World::default_world());
        // A slow machine may have refilled some.
        assert!((60..100).contains(&taken(&rates, "ann", RequestKind::Send, 500)));
        assert!((50..52).contains(&taken(&rates, "ann", RequestKind::Conversation, 500)));
        assert_eq!(taken(&rates, "bob", RequestKind::Send, 60), 60);
        assert_eq!(taken(&rates, "ann", RequestKind::Request, 600), 600);
        assert_eq!(taken(&rates, "ann", RequestKind::Members(1_000), 100), 10);
        let wait = rates.take(&actor("ann"), RequestKind::Members(1_000)).unwrap_err();
        assert_eq!(wait.code, ErrorCode::RateLimited);
        assert!(wait.retry_after_ms.is_some_and(|ms| (300_000..361_000).contains(&ms)), "{wait:?}");
    }

    #[test]
    fn a_bot_has_limits_of_its_own() {
        let rates = RateLimits::new(&World::default_world());
        assert!((150..500).contains(&taken(&rates, "bot:1", RequestKind::Send, 500)));
        assert_eq!(taken(&rates, "bot:1", RequestKind::Request, 3_000), 3_000);
    }

    #[test]
    fn while_messages_are_shed_everybody_may_send_a_few_and_nobody_many() {
        let rates = RateLimits::new(&World::default_world());
        rates.set_shedding(true);
        for user in ["ann", "bob"] {
            // A slow machine may have refilled some.
            assert!((3..10).contains(&taken(&rates, user, RequestKind::Send, 100)));
        }
        let refused = rates.take(&actor("ann"), RequestKind::Send).unwrap_err();
        assert_eq!(refused.code, ErrorCode::Overloaded);
        assert!(refused.retry_after_ms.is_some_and(|ms| ms <= 1_000), "{refused:?}");
        rates.set_shedding(false);
        assert!(taken(&rates, "carl", RequestKind::Send, 60) == 60);
    }

    #[test]
    fn a_tenant_may_have_a_bound_of_its_own_and_full_buckets_are_forgotten() {
        let mut world = World::default_world();
        world.tenants[0].limits.tenant_sends_per_second = Some(5);
        let rates = RateLimits::new(&world);
        let sent: u32 =
            (0..50).map(|n| taken(&rates, &format!("u{n}"), RequestKind::Send, 1)).sum();
        assert!((5..40).contains(&sent), "{sent}");
        let buckets = rates.of(&world.tenants[0].id).unwrap();
        assert_eq!(buckets.people.sends.len(), 50);
        while !buckets.people.sends.is_empty() {
            rates.evict_expired();
        }
    }

    /// What an edge does once a second.
    async fn sync_region(rates: &RateLimits, region: &InProcess) {
        let taken = rates.regional.taken();
        let charges: Vec<_> = taken.iter().filter_map(|taken| rates.charge(taken)).collect();
        let waits = region.charge(&charges).await.unwrap();
        for (Charge { tenant, user, kind, .. }, wait) in charges.into_iter().zip(waits) {
            rates.regional.refuse((tenant, user, kind), wait);
        }
    }

    #[tokio::test]
    async fn a_user_who_spreads_over_edges_has_no_more_than_at_one_in_the_long_run() {
        let (region, world) = (InProcess::default(), World::default_world());
        let edges = [(); 6].map(|()| RateLimits::new(&world));
        for rates in &edges {
            rates.regional.set_alone(false);
            // None of them has a reason of its own to refuse more.
            assert_eq!(taken(rates, "ann", RequestKind::Send, 50), 50);
            sync_region(rates, &region).await;
        }
        assert_eq!(
            taken(&edges[0], "ann", RequestKind::Send, 1),
            1,
            "it was told before the others"
        );
        sync_region(&edges[0], &region).await;
        for rates in [&edges[0], &edges[5]] {
            let refused = rates.take(&actor("ann"), RequestKind::Send).unwrap_err();
            assert_eq!(refused.code, ErrorCode::RateLimited);
            assert_eq!(taken(rates, "bob", RequestKind::Send, 50), 50, "others are not held up");
        }
        edges[0].regional.set_alone(true);
        assert_eq!(taken(&edges[0], "ann", RequestKind::Send, 1), 1, "the others are gone");
    }
}
