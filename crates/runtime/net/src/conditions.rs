//! Network conditions between regions: partitions ("cuts"), one-way delays, packet loss and rate
//! limits.
//!
//! All nodes of a process share one table, which can be changed while they run. Regions are
//! identified by number.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::Instant;

/// The delivery outcome of one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The datagram arrives after this delay.
    Arrives(Duration),
    /// The datagram is dropped.
    Lost,
}

/// The shared table of conditions. Clones are cheap and refer to the same table.
#[derive(Clone)]
pub struct Conditions {
    shared: Arc<Shared>,
}

struct Shared {
    /// True if no link is cut or lossy, so that received datagrams need no lookup.
    is_clear: AtomicBool,
    table: RwLock<Table>,
    traffic: Mutex<Traffic>,
}

/// The state that datagrams change, for each direction between two regions.
struct Traffic {
    rng: StdRng,
    /// When the last datagram was sent, and whether it was lost.
    last: HashMap<(u16, u16), (Instant, bool)>,
    /// When the bottleneck has forwarded all its queued datagrams.
    idle_at: HashMap<(u16, u16), Instant>,
}

impl Traffic {
    /// Samples a Gilbert-Elliott model in continuous time: a burst loses every datagram, and the
    /// state of the previous datagram matters less the longer ago it was sent.
    fn is_lost(&mut self, direction: (u16, u16), link: &Link) -> bool {
        let (now, mut probability) = (Instant::now(), link.loss);
        let memory = link.burst.mul_f64(1.0 - link.loss);
        if let Some((at, was_lost)) = self.last.get(&direction).filter(|_| !memory.is_zero()) {
            let correlation = (-(now - *at).div_duration_f64(memory)).exp();
            probability += (f64::from(*was_lost) - link.loss) * correlation;
        }
        let is_lost = self.rng.random::<f64>() < probability;
        self.last.insert(direction, (now, is_lost));
        is_lost
    }

    /// Returns how long a datagram takes to pass the bottleneck, or `None` if its queue is full.
    fn enqueue(
        &mut self,
        direction: (u16, u16),
        limit: Bottleneck,
        bytes: usize,
    ) -> Option<Duration> {
        let now = Instant::now();
        let idle_at = self.idle_at.entry(direction).or_insert(now);
        let start = now.max(*idle_at);
        if start - now > limit.queue {
            return None;
        }
        *idle_at =
            start + Duration::from_secs_f64(bytes as f64 / f64::from(limit.bytes_per_s.get()));
        Some(if limit.is_policer { Duration::ZERO } else { *idle_at - now })
    }
}

#[derive(Default)]
struct Table {
    /// Region and registration number of each address. The number keeps a stale registration from
    /// removing its successor.
    regions: HashMap<SocketAddr, (u16, u64)>,
    registrations: u64,
    links: HashMap<(u16, u16), Link>,
}

/// The conditions between two regions. They are the same in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Link {
    /// Whether the link is cut, so that no datagram arrives.
    pub cut: bool,
    /// One-way delay. Applied only by a [`crate::ConditionedNet`] with delays enabled.
    pub delay: Duration,
    /// Probability that a datagram is lost, in 0..=1.
    pub loss: f64,
    /// Mean duration of a burst of losses. With zero, losses are independent.
    pub burst: Duration,
    /// The link's rate limit. It applies where the delay does.
    pub bottleneck: Option<Bottleneck>,
}

/// A rate limit with a drop-tail queue, which all nodes of the two regions share.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bottleneck {
    /// The rate in each direction.
    pub bytes_per_s: NonZeroU32,
    /// A datagram that would wait longer is dropped.
    pub queue: Duration,
    /// Whether it is a token bucket instead, which drops the same datagrams but delays none.
    pub is_policer: bool,
}

fn pair(a: u16, b: u16) -> (u16, u16) {
    (a.min(b), a.max(b))
}

impl Conditions {
    /// Creates a table without cuts, delays or loss. `seed` seeds the random packet loss.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            shared: Arc::new(Shared {
                is_clear: AtomicBool::new(true),
                table: RwLock::default(),
                traffic: Mutex::new(Traffic {
                    rng: StdRng::seed_from_u64(seed),
                    last: HashMap::new(),
                    idle_at: HashMap::new(),
                }),
            }),
        }
    }

    /// Drops all datagrams between `a` and `b` until [`Conditions::heal`] is called.
    pub fn cut(&self, a: u16, b: u16) {
        self.change(a, b, |link| link.cut = true);
    }

    /// Ends a cut. Delay and loss remain unchanged.
    pub fn heal(&self, a: u16, b: u16) {
        self.change(a, b, |link| link.cut = false);
    }

    /// Sets the one-way delay between `a` and `b` for subsequent datagrams.
    pub fn set_delay(&self, a: u16, b: u16, delay: Duration) {
        self.change(a, b, |link| link.delay = delay);
    }

    /// Sets the loss probability between `a` and `b`, clamped to 0..=1.
    pub fn set_loss(&self, a: u16, b: u16, loss: f64) {
        self.change(a, b, |link| link.loss = loss.clamp(0.0, 1.0));
    }

    /// Sets the mean duration of the bursts in which losses between `a` and `b` occur.
    pub fn set_burst(&self, a: u16, b: u16, burst: Duration) {
        self.change(a, b, |link| link.burst = burst);
    }

    /// Sets or removes the rate limit between `a` and `b`.
    pub fn set_bottleneck(&self, a: u16, b: u16, bottleneck: Option<Bottleneck>) {
        self.change(a, b, |link| link.bottleneck = bottleneck);
    }

    /// Returns the conditions between `a` and `b`.
    #[must_use]
    pub fn link(&self, a: u16, b: u16) -> Link {
        self.read(|table| table.links.get(&pair(a, b)).copied().unwrap_or_default())
    }

    /// Returns the region of an address registered with [`Conditions::register`].
    #[must_use]
    pub fn region_of(&self, addr: SocketAddr) -> Option<u16> {
        self.read(|table| table.regions.get(&addr).map(|(region, _)| *region))
    }

    /// Registers `addr` in `region` until the returned [`Gate`] is dropped.
    #[must_use]
    pub fn register(&self, addr: SocketAddr, region: u16) -> Gate {
        let mut table = self.shared.table.write();
        table.registrations += 1;
        let registration = table.registrations;
        table.regions.insert(addr, (region, registration));
        Gate { conditions: self.clone(), addr, region, registration }
    }

    /// Decides whether and when a datagram of `bytes` from `region` reaches `other`. Within a
    /// region, and to an unregistered address, datagrams arrive immediately.
    #[must_use]
    pub fn delivery(&self, region: u16, other: SocketAddr, bytes: usize) -> Delivery {
        let found = self.read(|table| {
            let (other, _) = *table.regions.get(&other)?;
            Some(((region, other), *table.links.get(&pair(region, other))?))
        });
        let Some((direction, link)) = found else { return Delivery::Arrives(Duration::ZERO) };
        let traffic = || self.shared.traffic.lock();
        if link.cut || (link.loss > 0.0 && traffic().is_lost(direction, &link)) {
            return Delivery::Lost;
        }
        let queued = match link.bottleneck {
            Some(limit) => traffic().enqueue(direction, limit, bytes),
            None => Some(Duration::ZERO),
        };
        queued.map_or(Delivery::Lost, |queued| Delivery::Arrives(queued + link.delay))
    }

    fn read<T>(&self, f: impl FnOnce(&Table) -> T) -> T {
        f(&self.shared.table.read())
    }

    fn change(&self, a: u16, b: u16, change: impl FnOnce(&mut Link)) {
        let mut table = self.shared.table.write();
        change(table.links.entry(pair(a, b)).or_default());
        let is_clear = table.links.values().all(|link| !link.cut && link.loss == 0.0);
        self.shared.is_clear.store(is_clear, Ordering::Release);
    }
}

impl std::fmt::Debug for Conditions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.read(|table| {
            f.debug_struct("Conditions").field("links", &table.links).finish_non_exhaustive()
        })
    }
}

/// A socket's registration in the table, which also filters incoming datagrams. Dropping it removes
/// the registration.
#[derive(Debug)]
pub struct Gate {
    conditions: Conditions,
    addr: SocketAddr,
    region: u16,
    registration: u64,
}

impl Gate {
    /// Returns whether a datagram from `from` should be delivered. This samples the packet loss, so
    /// call it once per datagram.
    #[must_use]
    pub fn passes(&self, from: SocketAddr) -> bool {
        self.conditions.shared.is_clear.load(Ordering::Acquire)
            || self.conditions.delivery(self.region, from, 0) != Delivery::Lost
    }

    /// Returns whether the link to the region of `from` is cut. Use this for datagrams whose loss
    /// was already sampled by the sender.
    #[must_use]
    pub fn is_cut(&self, from: SocketAddr) -> bool {
        if self.conditions.shared.is_clear.load(Ordering::Acquire) {
            return false;
        }
        self.conditions
            .region_of(from)
            .is_some_and(|other| self.conditions.link(self.region, other).cut)
    }

    #[must_use]
    pub fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    #[must_use]
    pub fn region(&self) -> u16 {
        self.region
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        let mut table = self.conditions.shared.table.write();
        if table
            .regions
            .get(&self.addr)
            .is_some_and(|(_, registration)| *registration == self.registration)
        {
            table.regions.remove(&self.addr);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn a_cut_applies_in_both_directions_until_healed_and_keeps_the_delay() {
        let conditions = Conditions::new(1);
        let (one, two) = (conditions.register(addr(1), 1), conditions.register(addr(2), 2));
        conditions.set_delay(2, 1, Duration::from_millis(40));
        conditions.cut(1, 2);
        assert!(!one.passes(addr(2)) && !two.passes(addr(1)) && one.is_cut(addr(2)));
        assert_eq!(conditions.delivery(1, addr(2), 1), Delivery::Lost);
        conditions.heal(2, 1);
        assert!(one.passes(addr(2)) && two.passes(addr(1)) && !one.is_cut(addr(2)));
        assert_eq!(
            conditions.delivery(1, addr(2), 1),
            Delivery::Arrives(Duration::from_millis(40))
        );
    }

    #[test]
    fn datagrams_within_a_region_and_from_unregistered_addresses_pass() {
        let conditions = Conditions::new(1);
        let (one, _same) = (conditions.register(addr(1), 1), conditions.register(addr(2), 1));
        conditions.cut(1, 2);
        assert!(one.passes(addr(2)) && one.passes(addr(99)));
    }

    #[test]
    fn the_seed_determines_packet_loss() {
        let drawn = |seed| {
            let conditions = Conditions::new(seed);
            let (one, _two) = (conditions.register(addr(1), 1), conditions.register(addr(2), 2));
            conditions.set_loss(1, 2, 0.3);
            (0..1000).map(|_| one.passes(addr(2))).collect::<Vec<_>>()
        };
        assert_eq!(drawn(7), drawn(7));
        assert_ne!(drawn(7), drawn(8));
        let lost = drawn(7).iter().filter(|passed| !**passed).count();
        assert!((200..400).contains(&lost), "{lost} of 1000 at 30 %");
    }

    #[tokio::test(start_paused = true)]
    async fn bursts_keep_the_loss_rate_but_take_consecutive_datagrams() {
        let conditions = Conditions::new(1);
        let (one, _two) = (conditions.register(addr(1), 1), conditions.register(addr(2), 2));
        conditions.set_loss(1, 2, 0.1);
        conditions.set_burst(1, 2, Duration::from_millis(10));
        let mut lost = Vec::new();
        for _ in 0..20_000 {
            tokio::time::advance(Duration::from_millis(1)).await;
            lost.push(!one.passes(addr(2)));
        }
        let bursts = lost.split(|is_lost| !is_lost).filter(|run| !run.is_empty());
        let (count, total) = (bursts.clone().count(), bursts.flatten().count());
        assert!((150..250).contains(&count) && (1_500..2_500).contains(&total), "{count}, {total}");
    }

    #[test]
    fn dropping_an_old_socket_keeps_the_new_registration_of_its_port() {
        let conditions = Conditions::new(1);
        let old = conditions.register(addr(1), 1);
        let _new = conditions.register(addr(1), 2);
        drop(old);
        assert_eq!(conditions.region_of(addr(1)), Some(2));
    }
}
