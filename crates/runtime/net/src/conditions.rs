//! Network conditions between regions: partitions ("cuts"), one-way delays and packet loss.
//!
//! All nodes of a process share one table, which can be changed while they run. Regions are
//! identified by number.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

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
    rng: Mutex<StdRng>,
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
    /// Probability that a datagram is lost, in 0..=1. Losses are independent.
    pub loss: f64,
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
                rng: Mutex::new(StdRng::seed_from_u64(seed)),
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

    /// Decides whether and when a datagram from `region` reaches `other`. Within a region, and to
    /// an unregistered address, datagrams arrive immediately.
    #[must_use]
    pub fn delivery(&self, region: u16, other: SocketAddr) -> Delivery {
        let link = self.read(|table| {
            let (other, _) = *table.regions.get(&other)?;
            table.links.get(&pair(region, other)).copied()
        });
        let Some(link) = link else { return Delivery::Arrives(Duration::ZERO) };
        if link.cut || (link.loss > 0.0 && self.draw() < link.loss) {
            return Delivery::Lost;
        }
        Delivery::Arrives(link.delay)
    }

    fn draw(&self) -> f64 {
        self.shared.rng.lock().random()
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
            || self.conditions.delivery(self.region, from) != Delivery::Lost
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
        assert_eq!(conditions.delivery(1, addr(2)), Delivery::Lost);
        conditions.heal(2, 1);
        assert!(one.passes(addr(2)) && two.passes(addr(1)) && !one.is_cut(addr(2)));
        assert_eq!(conditions.delivery(1, addr(2)), Delivery::Arrives(Duration::from_millis(40)));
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

    #[test]
    fn dropping_an_old_socket_keeps_the_new_registration_of_its_port() {
        let conditions = Conditions::new(1);
        let old = conditions.register(addr(1), 1);
        let _new = conditions.register(addr(1), 2);
        drop(old);
        assert_eq!(conditions.region_of(addr(1)), Some(2));
    }
}
